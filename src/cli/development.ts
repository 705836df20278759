/** Lets the commands that look at a database use the working directory's development node, if nothing names a cluster. */

import { existsSync } from 'node:fs';
import { absolutePath, nodejsHost, withNet, type Host } from '../base/host/index.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { fetchClusterIdAt } from '../client/cluster/index.ts';
import { CLUSTER_KEY } from '../core/replica/cluster-identity.ts';
import { IdFile } from '../core/replica/id-file.ts';
import { DEVELOPMENT_ADDRESS, DEVELOPMENT_DIRECTORY, developmentNet } from '../node/embed/development-record.ts';
import { notRunningError, runningAddressOf } from '../node/embed/development-record.ts';
import { clusterTargetOf, CONNECTION_OPTIONS } from './connection-options.ts';
import { printNotice } from './print.ts';

export const DEVELOPMENT_HELP = `Without -s, credentials or a DQLITE_* variable, it uses the development node of embed() in the working directory.`;

const NOT_RUNNING_HINT = 'start your application first, or name a cluster with -s host:port';

/** Any other variable suggests a production machine, even if it names no server. */
const isClusterVariable = (name: string): boolean => name.startsWith('DQLITE_') && name !== 'DQLITE_NODE_HISTORY';

/** Like `clusterTargetOf`, but falls back to the development node. Rejects with DqliteError CONNECTION if that is not running. */
export async function clusterOrDevelopmentTargetOf(
  ...[values, mayBePlain]: Parameters<typeof clusterTargetOf>
): Promise<ReturnType<typeof clusterTargetOf>> {
  const hasOption = Object.keys(CONNECTION_OPTIONS).some(name => values[name as keyof typeof values] !== undefined);
  if (hasOption || Object.keys(process.env).some(isClusterVariable) || !existsSync(DEVELOPMENT_DIRECTORY))
    return clusterTargetOf(values, mayBePlain);

  const { directory, address, clusterId } = await findDevelopmentNode();
  printNotice(`Using the development node in ${DEVELOPMENT_DIRECTORY}, at ${address}.`);
  if (address !== DEVELOPMENT_ADDRESS)
    printNotice(`Its member address is ${DEVELOPMENT_ADDRESS}, but that port was taken: do not pass it to -s.`);
  const base = nodejsHost();
  const host: Host & { readonly clusterId: string } = {
    ...withNet(base, developmentNet(base.net, directory, NOT_RUNNING_HINT)),
    clusterId,
  };
  return { servers: [DEVELOPMENT_ADDRESS], host };
}

/** Returns a line to append to an error, or an empty string if no development node runs here. */
export function developmentHint(): Promise<string> {
  return findDevelopmentNode().then(
    ({ address }) => `\n  hint: for the development node in this directory, use -s ${address}`,
    () => '',
  );
}

/** Rejects with DqliteError. */
async function findDevelopmentNode(): Promise<Record<'directory' | 'address' | 'clusterId', string>> {
  const directory = absolutePath(DEVELOPMENT_DIRECTORY);
  const address = runningAddressOf(directory);
  if (address === undefined) throw notRunningError(directory, NOT_RUNNING_HINT);
  const host = nodejsHost();
  const clusterId = await fetchClusterIdAt(host, address);
  if (clusterId === undefined) {
    throw new DqliteError('CONNECTION', `the development node in ${directory} does not respond at ${address}`, {
      hint: 'check that your application is running, and not suspended',
    });
  }
  // A record can outlive its node, and another process may then have both its process id and its port.
  if (clusterId !== (await IdFile.open(host.files, directory)).note(CLUSTER_KEY))
    throw notRunningError(directory, NOT_RUNNING_HINT);
  return { directory, address, clusterId };
}
