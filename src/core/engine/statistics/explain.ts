/** Finds the query plan of a normalized statement, and index advice. It never runs the statement. */

import type { Explanation, PlanStep } from '../../../base/lib/statement-statistics.ts';
import { SqlError, type SqlConnection } from '../../sqlite/index.ts';
import { adviseIndexes, costOf } from './index-advice.ts';
import { MORE } from './normalize.ts';
import { QueryPlanner } from './planner.ts';

/** What the statistics show about the real executions. Their plan can differ, because it may depend on literals. */
export interface ScanEvidence {
  /** An execution has scanned or sorted rows, or was canceled before its counters were known. */
  readonly mayScan: boolean;
  /** The rows that were returned or changed, for each scanned row. Undefined if that is unknown. */
  readonly yielded: number | undefined;
}

/** The size in `CAST(a AS VARCHAR(?))` cannot be a parameter, and has no effect. */
const TYPE_SIZE = /(\bas \w+(?: \w+)?) ?\(\?(?:, ?\?)?\)/gi;
/** The time for one statement's plan and advice. */
export const EXPLAIN_MS = 3000;

export function explain(
  connection: SqlConnection,
  text: string,
  { mayScan, yielded }: ScanEvidence,
  maxMs: number,
): Explanation {
  const sql = text.replaceAll(`(?${MORE})`, '(?, ?)').replaceAll(`)${MORE}`, ')').replaceAll(TYPE_SIZE, '$1');
  const planner = new QueryPlanner(connection, connection.sqlite.environment.monotonicMs() + maxMs);
  let plan: PlanStep[] = [];
  try {
    plan = planner.plan(sql);
    return { plan, advice: mayScan && costOf(plan) > 0 ? adviseIndexes(planner, sql, yielded) : [] };
  } catch (error) {
    if (!(error instanceof SqlError)) throw error;
    return { plan, advice: [], error: error.message };
  }
}
