/** Finds the write-ahead log and the rollback journal of an SQLite file (design rules, "Journals of a user's file"). */

import fs from 'node:fs';
import { canonicalPath } from './canonical-path.ts';

/** The first bytes of a rollback journal that SQLite would have to roll back (SQLite file format, section 3). */
const JOURNAL_MAGIC = Buffer.from('d9d505f920a163d7', 'hex');

/** Whether the file is a rollback journal with a partial transaction, from a crash or from a running writer. */
export function isHotJournal(journal: string): boolean {
  if (!fs.existsSync(journal)) return false;
  const start = Buffer.alloc(JOURNAL_MAGIC.length);
  const descriptor = fs.openSync(journal, 'r');
  try {
    fs.readSync(descriptor, start);
    return start.equals(JOURNAL_MAGIC);
  } finally {
    fs.closeSync(descriptor);
  }
}

/** Returns the journals that are named after exactly this path, and can change the content of a database. */
function pendingJournalsAt(path: string): string[] {
  const [wal, journal] = [`${path}-wal`, `${path}-journal`];
  const hasWal = fs.existsSync(wal) && fs.statSync(wal).size > 0;
  return [...(hasWal ? [wal] : []), ...(isHotJournal(journal) ? [journal] : [])];
}

/** Returns the journals that SQLite would apply to the file. They are beside the target of a symbolic link. */
export const pendingJournalsOf = (path: string): string[] => pendingJournalsAt(canonicalPath(path));

/** Returns a journal with content that SQLite would not find, because it is beside a symbolic link to the file. */
export function journalBesideLink(path: string): string | undefined {
  const target = canonicalPath(path);
  const isTargets = (journal: string): boolean =>
    canonicalPath(journal) === canonicalPath(target + journal.slice(path.length));
  return pendingJournalsAt(path).find(journal => !isTargets(journal));
}
