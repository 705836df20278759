/** Reads that request a longer or shorter time limit. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { timeLimitOf } from './time-limit.ts';

const HINT = '/*+ MAX_EXECUTION_TIME(600000) */';

test('a max_execution_time hint sets the time limit of a read', () => {
  for (const [sql, maxStatementMs, expected] of [
    ['SELECT 1', 60_000, 60_000],
    ['SELECT 1', 0, 0],
    [`SELECT ${HINT} 1`, 60_000, 600_000],
    [` with/*+max_execution_time( 600000 )*/ n AS (SELECT 1) SELECT * FROM n`, 60_000, 600_000],
    [`${HINT} SELECT 1`, 60_000, 600_000],
    [`SELECT '${HINT}'`, 60_000, 60_000],
    ['SELECT /*+ MAX_EXECUTION_TIME(500) */ 1', 60_000, 500],
    ['SELECT /*+ MAX_EXECUTION_TIME(500) */ 1', 0, 500],
    ['SELECT /*+ MAX_EXECUTION_TIME(0) */ 1', 60_000, 1],
    ['SELECT /*+ MAX_EXECUTION_TIME(99999999999999999999) */ 1', 60_000, 3_600_000],
    // The operator wants short statements only.
    [`SELECT ${HINT} 1`, 5000, 5000],
    [`SELECT ${HINT} 1`, 7_200_000, 600_000],
  ] as const) {
    assert.equal(timeLimitOf(encodeUtf8(sql), maxStatementMs), expected, `${sql} | ${maxStatementMs}`);
  }
});
