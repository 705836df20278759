/** `dqlite-node verify`: proves that the databases of a running cluster can be restored from its archive. */

import { LeaderAccess } from '../client/internal.ts';
import { connectionOf, CONNECTION_OPTIONS, CONNECTION_USAGE } from './connection-options.ts';
import { readOptions } from './usage.ts';

const USAGE = `dqlite-node verify -s <host:port,...>

Asks a node to read the archive up to the current log entry and compare every page with its databases. Nodes also do
this automatically once a day. Exits with 1 if the archive differs or cannot be restored.

${CONNECTION_USAGE}`;

const OPTIONS = { ...CONNECTION_OPTIONS, help: { type: 'boolean', short: 'h' } } as const;

export async function verifyCommand(args: string[]): Promise<number> {
  const values = readOptions(args, OPTIONS, USAGE);
  if (values.help === true) {
    console.log(USAGE);
    return 0;
  }
  const { servers, host } = connectionOf(values, USAGE);
  const { cluster } = new LeaderAccess(host, servers, false);
  const { entry, defect } = await cluster.proveArchive();
  console.log(
    defect === undefined
      ? `the archive matches the databases up to entry ${entry}`
      : `entry ${entry} cannot be restored: ${defect}`,
  );
  return defect === undefined ? 0 : 1;
}
