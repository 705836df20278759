/** A cached statement keeps the plan for a repeated integer, and no execution sees the values of another. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SQLITE_OK, SQLITE_TOOBIG } from '../../base/lib/sqlite-codes.ts';
import { STMTSTATUS_MEMUSED } from './constants.ts';
import type { SqlStatement } from './index.ts';
import { prepare, run, stepAll, utf8, World, type Row } from './sqlite.test.helpers.ts';

const MAX_VALUE_BYTES = 200_000;
const world = await World.create({ maxValueBytes: MAX_VALUE_BYTES });
const ECHO = 'SELECT ?2, ?3 FROM t LIMIT ?1';

type Parameter = null | number | bigint | string | Uint8Array;

function bind(statement: SqlStatement, index: number, value: Parameter): number {
  if (value === null) return statement.bindNull(index);
  if (typeof value === 'bigint') return statement.bindInt64(index, value);
  if (typeof value === 'string') return statement.bindBytes(index, utf8(value), true);
  if (typeof value !== 'number') return statement.bindBytes(index, value, false);
  return Number.isInteger(value) ? statement.bindInt32(index, value) : statement.bindDouble(index, value);
}

function execute(statement: SqlStatement, ...values: Parameter[]): Row[] {
  for (const [i, value] of values.entries()) assert.equal(bind(statement, i + 1, value), SQLITE_OK);
  try {
    return stepAll(statement);
  } finally {
    statement.finish(true);
  }
}

/** Returns a statement that has run twice with `values`. */
function reused(sql: string, ...values: Parameter[]): SqlStatement {
  const connection = world.renew().connect();
  run(connection, 'CREATE TABLE t (a, state)');
  run(connection, 'CREATE INDEX open ON t (a) WHERE state = 1');
  run(connection, 'INSERT INTO t VALUES (1, 1), (1, 2), (1, 2)');
  const statement = prepare(connection, sql);
  for (let i = 0; i < 2; i++) execute(statement, ...values);
  return statement;
}

test('does not recompile a statement whose limit stays the same', () => {
  for (const limit of [1, 1n]) {
    const statement = reused(ECHO, limit, 'text', 7);
    const { recompileCount } = statement;
    for (let i = 0; i < 5; i++) assert.deepEqual(execute(statement, limit, `text ${i}`, i), [[`text ${i}`, i]]);
    assert.equal(statement.recompileCount, recompileCount);
    assert.equal(execute(statement, 2).length, 2);
  }
});

test('uses a partial index only for the value that matches it', () => {
  const statement = reused('SELECT count(*) FROM t WHERE a = 1 AND state = ?', 1);
  const { recompileCount } = statement;
  const observe = (...values: Parameter[]): object => {
    for (const [i, value] of values.entries()) bind(statement, i + 1, value);
    const observed = { rows: stepAll(statement), scansTable: statement.takeCost().fullScanSteps > 0 };
    statement.finish(true);
    return observed;
  };
  assert.deepEqual(observe(1), { rows: [[1]], scansTable: false });
  assert.equal(statement.recompileCount, recompileCount);
  assert.deepEqual(observe(2), { rows: [[2]], scansTable: true });
  assert.deepEqual(observe(1), { rows: [[1]], scansTable: false });
  assert.deepEqual(observe(), { rows: [[0]], scansTable: true });
});

test('a parameter that an execution does not supply is NULL', () => {
  const statement = reused(ECHO, 1);
  for (const value of [7, 2n ** 62n, 1.5, 'text', utf8('blob')]) {
    execute(statement, 1, value, value);
    assert.deepEqual(execute(statement, 1, 8), [[8, null]]);
    assert.deepEqual(execute(statement, 1), [[null, null]]);
  }
  assert.throws(() => execute(statement), /datatype mismatch/);
});

test('values are not reused after binding has failed partway', () => {
  const statement = reused(ECHO, 1, 7, 8);
  statement.bindInt32(1, 1);
  statement.bindInt32(2, 9);
  assert.equal(bind(statement, 3, new Uint8Array(MAX_VALUE_BYTES + 1)), SQLITE_TOOBIG);
  statement.finish(true);
  assert.deepEqual(execute(statement, 1), [[null, null]]);
});

test('releases a text or blob that has replaced an integer', () => {
  const statement = reused('SELECT ?2 IS NULL FROM t LIMIT ?1', 1, 7);
  const { exports } = world.sqlite;
  const usedBytes = (): number => exports.sqlite3_stmt_status(statement.pointer, STMTSTATUS_MEMUSED, 0);
  for (const value of ['x'.repeat(100_000), new Uint8Array(100_000)]) {
    execute(statement, 1, 7);
    execute(statement, 1, value);
    assert.ok(usedBytes() < 50_000, `the statement uses ${usedBytes()} bytes`);
  }
});
