import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isReadOnlyRequest, isReadOnlyContinuation } from './repeatable.ts';

test('only requests without side effects are retried, wherever the SQL appears in the request', () => {
  const hrana = (sql: string): boolean =>
    isReadOnlyRequest({
      baton: null,
      requests: [{ type: 'execute', stmt: { sql, args: [{ value: 'x' }] } }, { type: 'close' }],
    });
  assert.equal(hrana('SELECT 1'), true);
  assert.equal(hrana('WITH a AS (SELECT 1) SELECT * FROM a'), true);
  assert.equal(hrana('WITH a AS (SELECT 1) DELETE FROM t'), false);
  assert.equal(hrana('SELECT 1; DELETE FROM t'), false);
  assert.equal(hrana('PRAGMA user_version = 1'), false);
  const steps = (...texts: string[]): object => ({ batch: { steps: texts.map(sql => ({ stmt: { sql } })) } });
  assert.equal(isReadOnlyRequest({ requests: [steps('BEGIN', 'SELECT 1', 'COMMIT')] }), true);
  assert.equal(isReadOnlyRequest({ requests: [steps('BEGIN', 'UPDATE t SET a = 1', 'COMMIT')] }), false);
  assert.equal(isReadOnlyRequest({ requests: [{ type: 'store_sql', sql_id: 1, sql: 'DROP TABLE t' }] }), false);
  assert.equal(isReadOnlyRequest({ statements: ['SELECT 1', { sql: 'SELECT 2' }] }), true);
  assert.equal(isReadOnlyRequest({ statements: ['SELECT 1', 'DELETE FROM t'] }), false);
});

test('a request that runs the stored SQL of its stream, or commits its transaction, may write', () => {
  const requestOf = (stmt: object) => ({ baton: 'b', requests: [{ type: 'execute', stmt }] });
  assert.equal(isReadOnlyContinuation(requestOf({ sql: 'SELECT 1', sql_id: null })), true);
  assert.equal(isReadOnlyContinuation(requestOf({ sql_id: 0 })), false);
  for (const sql of ['COMMIT', 'RELEASE outer']) assert.equal(isReadOnlyContinuation(requestOf({ sql })), false);
});
