/** Reads the findings of `PRAGMA quick_check` about indexes that have more or fewer entries than their table has rows. */

import { quoteName } from './quote.ts';
import { wordsOf } from './words.ts';

/** The heading that SQLite puts above structural errors. The wrong entry counts follow those, and then the errors in rows. */
export const STRUCTURE_HEADING = '*** in database main ***';

/** Returns the index if the finding is a wrong entry count. */
export function miscountedIndexOf(finding: string): string | undefined {
  return /^wrong # of entries in index (.*)$/s.exec(finding)?.[1];
}

/** Describes the problem and its repair. libSQL leaves the B-tree of a vector index empty, and SQLite cannot rebuild it. */
export function describeMiscountedIndex(index: string, definition?: string): string {
  const name = quoteName(index);
  const problem = `the index ${name} has the wrong number of entries, so queries can miss rows: repair it with`;
  if (definition === undefined)
    return `${problem} REINDEX ${name}, or with DROP INDEX ${name} if it is a libSQL vector index`;
  const isVectorIndex = wordsOf(definition).some(word => word.name === 'libsql_vector_idx');
  return `${problem} ${isVectorIndex ? 'DROP INDEX' : 'REINDEX'} ${name}`;
}
