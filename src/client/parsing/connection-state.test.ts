import assert from 'node:assert/strict';
import { test } from 'node:test';
import { scanSql } from '../../base/sql/statements.ts';
import { analyzeConnectionStateUse } from './connection-state.ts';

const isRefused = (sql: string): boolean =>
  analyzeConnectionStateUse(sql, scanSql(sql).statements).hazard !== undefined;

test('rejects SQL that depends on the state of a single connection', () => {
  const refused = [
    'SELECT LAST_INSERT_ROWID ( /* of whom? */ )',
    'WITH x AS (SELECT changes() AS n) SELECT n FROM x',
    'UPDATE t SET a = 1; INSERT INTO u VALUES (last_insert_rowid())',
    'SELECT changes(); DELETE FROM t',
    'CREATE TEMPORARY VIEW v AS SELECT 1',
    'CREATE TABLE IF NOT EXISTS temp.basket (a)',
    'BEGIN; CREATE TEMP TABLE basket (a); COMMIT',
  ];
  for (const sql of refused) assert.ok(isRefused(sql), sql);
});

test('accepts SQL that only appears to depend on connection state', () => {
  const allowed = [
    "INSERT INTO log VALUES ('changes()') -- changes()",
    'INSERT INTO changes (a, b) VALUES (1, 2)',
    'CREATE TABLE changes (temp REAL)',
    'SELECT temp FROM weather',
    'CREATE TRIGGER r AFTER INSERT ON t BEGIN INSERT INTO log VALUES (last_insert_rowid()); END',
    'UPDATE t SET a = 1; INSERT INTO t SELECT 1 WHERE changes() = 0',
    'CREATE TEMP TABLE x AS SELECT 1; INSERT INTO t SELECT * FROM x',
  ];
  for (const sql of allowed) assert.ok(!isRefused(sql), sql);
});
