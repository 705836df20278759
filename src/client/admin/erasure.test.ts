import assert from 'node:assert/strict';
import { test } from 'node:test';
import { realClock } from '../../base/host/index.ts';
import { eraseDatabase, waitReasonOf } from './erasure.ts';

test('names the problem of a member that has not begun an erasure', () => {
  const erasure = { entry: 0, setAside: [] };
  const slow = { kind: 'disk-slow', severity: 'warning', message: 'the disk is slow' } as const;
  const full = { kind: 'disk-full', severity: 'problem', message: 'the disk is full' } as const;
  assert.equal(waitReasonOf({ erasure, findings: [slow] }), 'the erasure has not started yet');
  assert.equal(waitReasonOf({ erasure, findings: [slow, full] }), full.message);
  assert.equal(waitReasonOf({ erasure: { ...erasure, waitsFor: 'a reader' }, findings: [full] }), 'a reader');
});

test('gives no date for the archive that the cluster was restored from', async () => {
  const member = { id: '1', address: 'a:1', role: 'voter' };
  const archive = { place: '/archive', days: 7, restoredFrom: { cluster: 'old' } };
  const report = { ...member, members: [member], metrics: { term: 1 }, encryption: { isOn: false }, archive };
  const transport = {
    clock: { ...realClock, wallMs: () => 0 },
    requestChange: async () => '{"entry":5}',
    requestReport: async () => JSON.stringify({ ...report, erasure: { entry: 5, setAside: [] } }),
    databases: async () => [],
    servers: async () => [],
  };
  assert.deepEqual((await eraseDatabase(transport, 'tenant', {})).archives, [
    { location: '/archive', expires: '1970-01-10' },
    { location: '/archive/old', expires: undefined },
  ]);
});
