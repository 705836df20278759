import assert from 'node:assert/strict';
import { test } from 'node:test';
import { scanSql } from '../../../base/sql/statements.ts';
import type { LocalConnection } from './local-connection.ts';
import { LocalTransaction } from './local-transaction.ts';
import type { DatabaseHandle } from './handle.ts';

test('a BEGIN that fails leaves no transaction at the leader', () => {
  const calls: unknown[][] = [];
  const call = (...values: unknown[]): void => {
    calls.push(values);
    if (values[0] === 'begin') throw new Error('the copy was lost');
  };
  // The leader began the transaction before the error.
  const handle = { call, inTransaction: true } as unknown as DatabaseHandle;
  const transaction = new LocalTransaction(handle, { checkReplica: () => true } as unknown as LocalConnection);
  assert.throws(() => transaction.begin(true), /the copy was lost/);
  assert.deepEqual(calls, [
    ['begin', true],
    ['run', 'ROLLBACK', []],
  ]);
});

const runAsActive = (statement: () => unknown): unknown => statement();

test('a COMMIT that detects a lost write lock ends the transaction', () => {
  const calls: unknown[] = [];
  const call = (...values: unknown[]): object => {
    calls.push(values);
    return {};
  };
  const handle = { call, runAsActive } as unknown as DatabaseHandle;
  const local = {
    checkReplica: () => true,
    hasLostLock: false,
    inTransaction: true,
    begin: () => true,
    end: () => ({ written: undefined, counters: {} }),
    runTransactionControl(sql: string) {
      this.hasLostLock = sql === 'COMMIT';
      if (this.hasLostLock) throw new Error('a page is gone');
    },
  };
  const transaction = new LocalTransaction(handle, local as unknown as LocalConnection);
  transaction.begin(true);
  const run = (sql: string): unknown => transaction.runTransactionControl(sql, scanSql(sql).statements[0]!);
  run('BEGIN');
  assert.equal(transaction.isActive, true);
  assert.throws(() => run('COMMIT'), { code: 'SQLITE_ABORT_ROLLBACK', committed: false });
  assert.equal(transaction.isActive, false);
  assert.deepEqual(calls, [
    ['begin', true],
    ['rollBack', {}, true],
  ]);
});

test('after the write lock is lost, the outermost RELEASE fails, even if the savepoints share a name', () => {
  const calls: string[] = [];
  const handle = { runAsActive, call: (method: string) => calls.push(method) };
  const local = { hasLostLock: false, inTransaction: true, runTransactionControl() {}, end: () => ({}) };
  const transaction = new LocalTransaction(handle as unknown as DatabaseHandle, local as unknown as LocalConnection);
  const run = (sql: string): unknown => transaction.runTransactionControl(sql, scanSql(sql).statements[0]!);
  run('SAVEPOINT s');
  run('SAVEPOINT s');
  local.hasLostLock = true;
  run('RELEASE unknown');
  run('RELEASE s');
  assert.throws(() => run('RELEASE s'), { code: 'SQLITE_ABORT_ROLLBACK', committed: false });
  assert.deepEqual(calls, ['rollBack']);
});
