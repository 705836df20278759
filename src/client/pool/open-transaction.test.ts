import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Plan } from '../query/plan.ts';
import { leavesTransactionOpen } from './connection-state.ts';

test('recognizes scripts that would leave a pooled connection in a transaction', () => {
  const isOpen = (sql: string): boolean => leavesTransactionOpen(new Plan(sql));
  assert.equal(isOpen('BEGIN; SAVEPOINT s; ROLLBACK TO s'), true);
  assert.equal(isOpen('BEGIN; COMMIT; SAVEPOINT s; DELETE FROM t'), true);
  assert.equal(isOpen('BEGIN; DELETE FROM t /* \n;\nCOMMIT'), true);
  assert.equal(isOpen('BEGIN; SAVEPOINT s; ROLLBACK TO s; COMMIT'), false);
  assert.equal(isOpen('BEGIN; COMMIT; SAVEPOINT s; DELETE FROM t; RELEASE "S"'), false);
});
