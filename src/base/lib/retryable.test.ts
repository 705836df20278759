import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DqliteError, type ErrorCode } from './errors.ts';
import { hasTrait, maySucceedLater, maySucceedWithLeader } from './retryable.ts';

const LOST = ['CONNECTION', 'NOT_LEADER', 'LEADERSHIP_LOST'] as const;
const FINAL = [
  'SQLITE',
  'PROTOCOL',
  'CLOSED',
  'ABORTED',
  'DAMAGED',
  'IO',
  'LOCKED',
  'CONFIGURATION',
  'LIMIT',
  'USAGE',
  'UNSUPPORTED',
] as const;
const CODES: readonly ErrorCode[] = [...LOST, 'NO_LEADER', 'TIMEOUT', ...FINAL];

const codesWhere = (holds: (error: unknown) => boolean, clusterChanged = false): ErrorCode[] =>
  CODES.filter(code => holds(new DqliteError(code, 'failed', { clusterChanged })));

test('each question accepts exactly its error codes', () => {
  assert.deepEqual(
    codesWhere(error => hasTrait(error, 'lostLeader')),
    LOST,
  );
  assert.deepEqual(
    codesWhere(error => hasTrait(error, 'unanswered')),
    ['CONNECTION', 'LEADERSHIP_LOST'],
  );
  assert.deepEqual(
    codesWhere(error => hasTrait(error, 'movable')),
    ['CONNECTION', 'NOT_LEADER'],
  );
  assert.deepEqual(
    codesWhere(error => hasTrait(error, 'reconnectable')),
    ['CONNECTION', 'NOT_LEADER', 'NO_LEADER'],
  );
  assert.deepEqual(codesWhere(maySucceedWithLeader), [...LOST, 'NO_LEADER']);
  assert.deepEqual(codesWhere(maySucceedLater), [...LOST, 'NO_LEADER', 'TIMEOUT']);
});

test('a replaced cluster and a foreign error are never worth waiting for', () => {
  for (const holds of [maySucceedWithLeader, maySucceedLater]) {
    assert.deepEqual(codesWhere(holds, true), []);
    assert.equal(holds(Object.assign(new Error('failed'), { code: 'TIMEOUT' })), false);
  }
});
