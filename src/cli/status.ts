/** `dqlite-node status`: prints the state of a cluster. */

import { clusterStatus } from '../cluster/index.ts';
import { toJson } from '../lib/json.ts';
import { CONNECTION_USAGE, connectionOf, CONNECTION_OPTIONS } from './connection-options.ts';
import { Output } from './shell/io.ts';
import { restartCheckText, statusText } from './status-text.ts';
import { readOptions } from './usage.ts';

const USAGE = `dqlite-node status -s <host:port,...> [--json] [--restart-check]

${CONNECTION_USAGE}
  --json                   print JSON; ids are strings
  --restart-check          for a rolling restart: exit code 0 if the next node may be restarted. Problems of the archive
                           and of permissions are printed, but do not count

Shows who leads, whether one more node may fail, and how each member is. It asks the servers of the list and all members
at the same time, each for up to 2 s, and works while some are down or are C nodes.

Exit code 0: healthy. A server leads, every member answers, follows it and is not behind, no change of roles is due, and
every server of the list belongs to the cluster. 1: something is wrong, and the first lines (\`problems\` in JSON) say
what. 2: the command line is wrong.`;

const OPTIONS = {
  ...CONNECTION_OPTIONS,
  json: { type: 'boolean' },
  'restart-check': { type: 'boolean' },
  help: { type: 'boolean', short: 'h' },
} as const;

export async function statusCommand(args: string[]): Promise<number> {
  const values = readOptions(args, OPTIONS, USAGE);
  if (values.help === true) {
    console.log(USAGE);
    return 0;
  }
  let isChangingOver = false;
  const { servers, host } = connectionOf(values, USAGE, () => isChangingOver);
  let status = await clusterStatus(host, servers);
  if (!status.isHealthy && status.members.some(({ encryption }) => encryption?.plainTextUntil !== undefined)) {
    // The cluster gets its first secret: a member that has it already says so. The others speak plain text until they
    // are restarted.
    isChangingOver = true;
    status = await clusterStatus(host, servers);
  }
  const isRestartCheck = values['restart-check'] === true;
  const text = isRestartCheck ? restartCheckText : statusText;
  await new Output(process.stdout).write(values.json === true ? `${toJson(status, 2)}\n` : text(status));
  return (isRestartCheck ? status.restartBlockers : status.problems).length === 0 ? 0 : 1;
}
