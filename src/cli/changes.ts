/** Lists the recent log entries that changed a database, so that users can find a restore point before a mistake. */

import { counted } from '../lib/counted.ts';
import { listChanges, type Change, type PastOptions } from '../point-in-time/index.ts';

/** Enough to fill one screen. */
const SHOWN = 20;

/** `option` is the flag that selects a restore point in the calling command. */
export async function showChanges(options: PastOptions, database: string, option: string): Promise<number> {
  let count = 0;
  let newest: Change | undefined;
  for await (const change of listChanges(options, database)) {
    if (count === 0) {
      newest = change;
      console.log(`changes to ${database}, newest first:`);
    }
    if (count === SHOWN) {
      console.log(`For earlier changes, add ${option} ${change.isAbandoned ? timeOf(change.timeMs) : change.entry}.`);
      break;
    }
    count++;
    console.log(`  entry ${change.entry}, ${timeOf(change.timeMs)}: ${counted(change.pages, 'page')}`);
  }
  if (newest === undefined) {
    console.log(`the archive has no changes to ${database} up to that point`);
    return 1;
  }
  const { entry, timeMs, isAbandoned } = newest;
  console.log(
    isAbandoned
      ? `These entry numbers belong to an earlier timeline, so specify a time instead: ${option} ${timeOf(timeMs - 1)} is the state before entry ${entry}.`
      : `To get the state before a change, use the previous entry: ${option} ${entry - 1} is the state before entry ${entry}.`,
  );
  return 0;
}

const timeOf = (ms: number): string => new Date(ms).toISOString();
