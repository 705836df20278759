/** Reads the findings of `PRAGMA quick_check` about indexes that have more or fewer entries than their table has rows. */

import { quoteName } from './quote.ts';

/** The heading that SQLite puts above structural errors. The wrong entry counts follow those, and then the errors in rows. */
export const STRUCTURE_HEADING = '*** in database main ***';

/** Returns the index if the finding is a wrong entry count. */
export function miscountedIndexOf(finding: string): string | undefined {
  return /^wrong # of entries in index (.*)$/s.exec(finding)?.[1];
}

/**
 * Selects the vector indexes of libSQL. It leaves their B-trees empty, and SQLite cannot rebuild them. The counts do not show
 * that for a partial index or an empty table.
 */
export const VECTOR_INDEXES_SQL =
  "SELECT name FROM sqlite_schema WHERE type = 'index' AND lower(sql) GLOB '*(*libsql_vector_idx*(*'";

/** Describes each problem and its repair. */
export function describeIndexProblems(miscounted: readonly string[], vectorIndexes: readonly string[]): string[] {
  return [...new Set([...miscounted, ...vectorIndexes])].map(index => {
    const name = quoteName(index);
    return vectorIndexes.includes(index)
      ? `the index ${name} is a libSQL vector index, so queries can miss rows: remove it with DROP INDEX ${name}`
      : `the index ${name} has the wrong number of entries, so queries can miss rows: repair it with REINDEX ${name}`;
  });
}
