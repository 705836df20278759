import assert from 'node:assert/strict';
import { test } from 'node:test';
import { waitReasonOf } from './erasure.ts';

test('names the problem of a member that has not begun an erasure', () => {
  const erasure = { entry: 0, setAside: [] };
  const slow = { kind: 'disk-slow', severity: 'warning', message: 'the disk is slow' } as const;
  const full = { kind: 'disk-full', severity: 'problem', message: 'the disk is full' } as const;
  assert.equal(waitReasonOf({ erasure, findings: [slow] }), 'it has not begun yet');
  assert.equal(waitReasonOf({ erasure, findings: [slow, full] }), full.message);
  assert.equal(waitReasonOf({ erasure: { ...erasure, waitsFor: 'a reader' }, findings: [full] }), 'a reader');
});
