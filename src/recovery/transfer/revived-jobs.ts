/** Warns before a database returns to an earlier state. It keeps its name and cluster, so its queues do not hold their jobs. */

import { countWithNoun } from '../../base/lib/counted.ts';
import { JOB_TABLE } from '../../base/lib/helper-tables.ts';
import type { SourceDatabase } from './source-database.ts';

const HAS_TABLE = `SELECT count(*) FROM pragma_table_info('${JOB_TABLE}') WHERE name = 'state'`;
const UNFINISHED = `SELECT count(*) FROM ${JOB_TABLE} WHERE state NOT IN ('failed', 'held', 'schedule', 'origin')`;

/** Returns a note if `source`, which the note calls `subject`, has unfinished jobs. */
export async function revivedJobNotes(source: SourceDatabase, subject: string): Promise<string[]> {
  const count = (sql: string): Promise<number> => source.withFetchRetry(() => Number([...source.query(sql)][0]![0]));
  const jobs = (await count(HAS_TABLE)) === 0 ? 0 : await count(UNFINISHED);
  if (jobs === 0) return [];
  const risk = 'Jobs that come from this database are not held, and run again even if they have finished since';
  return [`${subject} has ${countWithNoun(jobs, 'unfinished job')} in ${JOB_TABLE}. ${risk}: see docs/guides/jobs.md`];
}
