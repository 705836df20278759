/**
 * How long a read may compute on a runner. One report can need more time than all others should get. So a read may ask for
 * it with the hint that MySQL has: `MAX_EXECUTION_TIME(600000)`, in milliseconds, in a comment that begins with `/*+`.
 */

import { decodeUtf8 } from '../../lib/bytes.ts';
import { defaultEngineOptions } from '../options.ts';

/** What the error says to do if a read takes too long. */
export const MORE_TIME =
  '. To raise the limit to at most an hour, add a hint: SELECT /*+ MAX_EXECUTION_TIME(600000) */ ...';
/** The most that a read can ask for: an hour. */
const MAX_ASKED_MS = 3_600_000;
/** Behind the first word of the text, or before it. */
const ASKED = /^\s*(?:\w+\s*)?\/\*\+\s*MAX_EXECUTION_TIME\s*\(\s*(\d+)\s*\)\s*\*\//i;
/** Where such a comment ends at the latest. */
const HEAD_BYTES = 200;

/**
 * Returns the time limit of a read; 0 means none. If the node has a lower `maxStatementMs` than the default, nobody can
 * ask for more than that.
 */
export function timeLimitOf(sql: Uint8Array, maxStatementMs: number): number {
  const asked = ASKED.exec(decodeUtf8(sql.subarray(0, HEAD_BYTES)))?.[1];
  if (asked === undefined) return maxStatementMs;
  const isGenerous = maxStatementMs === 0 || maxStatementMs >= defaultEngineOptions.maxStatementMs;
  const most = isGenerous ? Math.max(MAX_ASKED_MS, maxStatementMs) : maxStatementMs;
  return Math.min(Math.max(1, Number(asked)), most);
}
