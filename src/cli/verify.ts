/** `dqlite-node verify`: checks that the databases of a running cluster can be restored from its archive. */

import { LeaderAccess } from '../client/internal.ts';
import { gapsText } from '../protocol/report.ts';
import { clusterTargetOf, CONNECTION_OPTIONS } from './connection-options.ts';
import { optionsHelp, parseOptions } from './options.ts';
import { printErrorText, printText } from './print.ts';

export const USAGE: string = `dqlite-node verify -s <host:port,...>

Asks a node to read the archive up to the current log entry and compare every page with its databases. Nodes also do
this automatically once a day. Exits with 1 if the archive differs or cannot be restored. A gap in the earlier restore
points of the retention period is a warning.

${optionsHelp(CONNECTION_OPTIONS)}`;

export async function run(args: string[]): Promise<number> {
  const values = parseOptions(args, CONNECTION_OPTIONS);
  const { servers, host } = clusterTargetOf(values);
  const { cluster } = new LeaderAccess(host, servers);
  const { entry, defect, gaps } = await cluster.verifyArchive();
  printText(
    defect === undefined
      ? `the archive matches the databases up to entry ${entry}`
      : `entry ${entry} cannot be restored: ${defect}`,
  );
  if (gaps !== undefined) printErrorText(`warning: ${gapsText(gaps)}`);
  return defect === undefined ? 0 : 1;
}
