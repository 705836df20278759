/**
 * The time limits on runners. An occasional report may need more time than ordinary reads, so a read can set its limit with
 * MySQL's hint: `MAX_EXECUTION_TIME(600000)`, in milliseconds, in a comment that begins with `/*+`.
 */

import { decodeUtf8 } from '../../../base/lib/bytes.ts';
import { defaultEngineOptions } from '../options.ts';
import { statementName } from '../text/sql-text.ts';

/** The advice appended to the error when a read exceeds its time limit. */
export const TIME_LIMIT_ADVICE =
  '. To raise the limit (up to one hour), add a hint: SELECT /*+ MAX_EXECUTION_TIME(600000) */ ...';
/** The highest limit that a read can request: one hour. */
const MAX_HINT_MS = 3_600_000;
/** Matches the hint before or after the first keyword. */
const TIME_HINT = /^\s*(?:\w+\s*)?\/\*\+\s*MAX_EXECUTION_TIME\s*\(\s*(\d+)\s*\)\s*\*\//i;
/** The hint must end within this many bytes. */
const HINT_SEARCH_BYTES = 200;

/** Returns a read's time limit in ms; 0 means none. A hint cannot exceed a `maxStatementMs` that is below the default. */
export function timeLimitOf(sql: Uint8Array, maxStatementMs: number): number {
  const hintMs = TIME_HINT.exec(decodeUtf8(sql.subarray(0, HINT_SEARCH_BYTES)))?.[1];
  if (hintMs === undefined) return maxStatementMs;
  const maxHintMs = allowsLongerLimit(maxStatementMs) ? Math.max(MAX_HINT_MS, maxStatementMs) : maxStatementMs;
  return Math.min(Math.max(1, Number(hintMs)), maxHintMs);
}

/** Whether `maxStatementMs` is at least the default. A lower limit is deliberate, so neither hints nor maintenance may exceed it. */
export function allowsLongerLimit(maxStatementMs: number): boolean {
  return maxStatementMs === 0 || maxStatementMs >= defaultEngineOptions.maxStatementMs;
}

/**
 * Whether a statement is maintenance: it needs `owner` permission, and its run time grows with the data. Maintenance lifts
 * the time limit for the rest of the transaction, because a table rebuild begins with CREATE TABLE and then copies the rows.
 */
export function isMaintenance(sql: Uint8Array, offset: number): boolean {
  return /^(?:VACUUM|REINDEX|ANALYZE|CREATE|ALTER|DROP)\b/.test(statementName(sql, offset));
}
