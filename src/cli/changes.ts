/** Shows which log entries changed a database lately, so that users find the one before an accident. */

import { listChanges, type PastOptions } from '../point-in-time/index.ts';

/** More do not fit on a screen. */
const SHOWN = 20;

/** `option`: the one of this command that shows earlier changes. */
export async function showChanges(options: PastOptions, database: string, option: string): Promise<number> {
  let count = 0;
  let newest = 0;
  for await (const change of listChanges(options, database)) {
    if (count === 0) {
      newest = change.entry;
      console.log(`changes of ${database}, the newest first:`);
    }
    if (count === SHOWN) {
      console.log(`Earlier ones: add ${option} ${change.entry}.`);
      break;
    }
    count++;
    const pages = change.pages === 1 ? '1 page' : `${change.pages} pages`;
    console.log(`  entry ${change.entry}, ${new Date(change.timeMs).toISOString()}: ${pages}`);
  }
  if (count === 0) {
    console.log(`the archive has no changes of ${database} up to then`);
    return 1;
  }
  console.log(`Entry ${newest - 1} has the state before the change of entry ${newest}, and so on.`);
  return 0;
}
