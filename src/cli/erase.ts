/** `dqlite-node delete --erase`: runs an erasure, and prints what it has and has not reached. */

import type { Cluster, UnreachedMember } from '../client/index.ts';
import { printLine, printNotice } from './print.ts';

/** Waits are printed at this interval, so the short steps of a normal erasure print nothing. */
const PROGRESS_INTERVAL_MS = 10_000;

const UNREACHED_TEXTS: Readonly<Record<UnreachedMember['reason'], string>> = {
  down: 'is down or unreachable, and erases the data when it returns',
  spare: 'is a spare, and erases any data that it has when it is promoted',
  unsupported: 'runs C dqlite: upgrade it to dqlite-node, or replace it with an empty node',
};

export async function erase(cluster: Cluster, database: string): Promise<void> {
  const waits = new Map<string, string | undefined>();
  const printWaits = (): void => {
    for (const [address, reason] of waits) if (reason !== undefined) printNotice(`Waiting for ${address}: ${reason}.`);
    waits.clear();
  };
  const timer = setInterval(printWaits, PROGRESS_INTERVAL_MS);
  const { existed, entry, erased, unreached, setAside, archives } = await cluster
    .erase(database, { onWait: (address, reason) => waits.set(address, reason) })
    .finally(() => clearInterval(timer));
  printLine(`Erased ${database}, up to entry ${entry}, from ${erased.join(', ')}. The grants on its name are revoked.`);
  if (!existed) printLine('No database had this name: it was deleted earlier, or the name is misspelled.');
  printLine('Not reached:');
  for (const { address, reason } of unreached) printLine(`  ${address} ${UNREACHED_TEXTS[reason]}.`);
  for (const { address, file } of setAside) printLine(`  ${file} in the data directory of ${address}: delete it.`);
  for (const { location, expires } of archives) {
    if (expires === undefined) printLine(`  The archive from before a restore, ${location}, never expires: delete it.`);
    else printLine(`  This cluster's archive in ${location}: retention should remove the last copy by ${expires}.`);
  }
  printLine('  Any forks, exports and other copies. Erase each fork by its own name.');
}
