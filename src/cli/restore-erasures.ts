/** Warns of restore points inside an erasure, which a restored cluster resumes (design rules, "Erasure"). */

import { DqliteError } from '../base/lib/errors.ts';
import { PERMISSIONS_DATABASE } from '../base/lib/internal-databases.ts';
import { listHistory, openPast } from '../recovery/point-in-time/index.ts';
import type { Change, Past, PastOptions } from '../recovery/point-in-time/index.ts';
import { isoTime } from './changes.ts';
import { printNotice } from './print.ts';

/** Prints a warning if any database, or the given one, is being erased at the restore point. */
export async function warnOfErasures(options: PastOptions, past: Past, database?: string): Promise<void> {
  try {
    const pending = await past.pendingErasures();
    const names = pending.filter(name => name === (database ?? name));
    if (names.length === 0) return;
    printNotice(
      `warning: the erasure of ${names.join(', ')} is in progress at entry ${past.entry}. ` +
        'A node that is restored to that entry with --dir resumes it, and deletes the data.',
    );
    const start = await findStart({ ...options, at: past.at }, pending.length);
    const before = start && pointBefore(start);
    if (before === undefined) printNotice('To keep the data, restore it to a file with --database.');
    else
      printNotice(
        `To keep the data, use --at ${typeof before === 'number' ? before : isoTime(before.getTime())}, the state before the erasure.`,
      );
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error;
    printNotice(`warning: the check for unfinished erasures failed: ${error.message}`);
  }
}

/** Like `warnOfErasures`, for the state before a change. */
export async function warnOfErasureBefore(options: PastOptions, change: Change, database: string): Promise<void> {
  // Retention may have removed that state. A restore to it then reports the error.
  await using past = await openPast({ ...options, at: pointBefore(change) }).catch(() => undefined);
  if (past !== undefined) await warnOfErasures(options, past, database);
}

const pointBefore = ({ entry, timeMs, isAbandoned }: Change): number | Date =>
  isAbandoned === true ? new Date(timeMs - 1) : entry - 1;

/** Returns the latest commit before which no erasure was in progress. Erasures can overlap, so it counts them. */
async function findStart(options: PastOptions, pendingCount: number): Promise<Change | undefined> {
  let count = pendingCount;
  for await (const commit of listHistory(options, PERMISSIONS_DATABASE, { tables: ['erasing'] })) {
    for (const { inserted, deleted } of commit.tables) count -= inserted - deleted;
    if (count === 0) return commit;
  }
  return undefined;
}
