import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ChangedRows, ChangesDigest, MAX_CHANGED_ROWS } from './index.ts';
import { prepare, run, stepAll, World } from './sqlite.test.helpers.ts';

test('the digest of a bulk write calls JavaScript only while row keys are collected', async t => {
  const connection = (await World.create()).connect();
  run(
    connection,
    `CREATE TABLE t AS WITH s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT ${MAX_CHANGED_ROWS}) SELECT n FROM s`,
  );
  const { mock } = t.mock.method(ChangesDigest.prototype, 'rowChanged');
  const digestOf = (expression: string, rows: ChangedRows) => {
    const statement = prepare(connection, `UPDATE t SET n = ${expression}`);
    const digest = new ChangesDigest(statement);
    digest.watch(() => rows.watch(statement, connection, () => stepAll(statement)));
    return digest.text;
  };
  const expected = digestOf('0', new ChangedRows(false));
  assert.notEqual(digestOf(`rowid = ${MAX_CHANGED_ROWS}`, new ChangedRows(false)), expected);
  assert.equal(mock.callCount(), 0);
  assert.equal(digestOf('0', new ChangedRows()), expected);
  assert.equal(mock.callCount(), MAX_CHANGED_ROWS / 2 + 1, 'an updated row has two keys');
});
