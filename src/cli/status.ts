/** `dqlite-node status`: prints the state of a cluster. */

import { toJson } from '../base/lib/json.ts';
import { deriveStatus, surveyCluster, type ClusterStatus } from '../client/cluster/index.ts';
import { CONNECTION_OPTIONS } from './connection-options.ts';
import { clusterOrDevelopmentTargetOf, DEVELOPMENT_HELP } from './development.ts';
import { flag, optionsHelp, parseOptions } from './options.ts';
import { ShellOutput } from './shell/io.ts';
import { restartCheckText, statusText } from './status-text.ts';

const OPTIONS = {
  json: flag`print JSON, with ids as strings`,
  'restart-check': flag`for rolling restarts: exit with 0 if it is safe to restart the next node. Archive, permission and
    application problems are printed as warnings and do not affect the exit code. Before you restart an application's
    active machine, use plain status`,
  ...CONNECTION_OPTIONS,
};

export const USAGE: string = `dqlite-node status [-s <host:port,...>] [--json] [--restart-check]

Shows the leader, the state of each member, and how many more failures the cluster can tolerate. It queries the listed
servers and all members in parallel, for up to 2s each, and works even if some are down or run C dqlite.
${DEVELOPMENT_HELP}

${optionsHelp(OPTIONS)}

Exit codes:
  0  healthy: there is a leader, every member is up to date and could restart with all its data, the archive (if any)
     can be restored, no role change is pending, and every listed server belongs to the cluster. Warnings are allowed
  1  not healthy: the first lines of the output ("problems" in JSON) give the reasons
  2  usage error`;

export async function run(args: string[]): Promise<number> {
  const values = parseOptions(args, OPTIONS);
  let allowsPlaintext = false;
  const { servers, host } = await clusterOrDevelopmentTargetOf(values, () => allowsPlaintext);
  const isRestartCheck = values['restart-check'] === true;
  const fetchStatus = async (): Promise<ClusterStatus> =>
    deriveStatus(await surveyCluster(host, servers, undefined), { isRestartCheck });
  let status = await fetchStatus();
  if (!status.isHealthy && status.members.some(({ encryption }) => encryption?.plainTextUntil !== undefined)) {
    // The cluster is switching to encryption. Retry with plaintext allowed, for the members that have not restarted yet.
    allowsPlaintext = true;
    status = await fetchStatus();
  }
  const text = isRestartCheck ? restartCheckText : statusText;
  await new ShellOutput(process.stdout).write(values.json === true ? `${toJson(status, 2)}\n` : text(status));
  return (isRestartCheck ? status.restartBlockers : status.problems).length === 0 ? 0 : 1;
}
