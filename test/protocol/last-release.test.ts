/** The bits and fields that 1.0.0-rc.5 reads from this version during a rolling upgrade. They are literals on purpose. */

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { connect } from '../../src/client/index.ts';
import { encodeFeatures, withDeltas, withDiskReport } from '../../src/core/raft/features.ts';
import type { WireRequest } from '../../src/protocol/wire/index.ts';
import { requests } from '../support/client/connection.ts';
import { FakeServer } from '../support/client/fake-server.ts';
import { TestNode } from '../support/cluster/node.ts';

const EXTENSION_ID = 0x2b65_646f_6e6c_7164n;

let server: TestNode;
before(async () => {
  server = await TestNode.start();
});
after(() => server.close());

async function jsonOf(request: WireRequest): Promise<Record<string, unknown>> {
  const response = await (await server.raw()).call(request);
  assert.ok(response.kind === 'report');
  return JSON.parse(response.json) as Record<string, unknown>;
}

test('the Raft feature word has the signature, the election timeout and the flags', () => {
  assert.equal(encodeFeatures(1000), 0xd700_03e8_0000_0000n);
  assert.equal(withDeltas(encodeFeatures(0, true, true)), 0xd700_0000_0000_0032n);
});

test('the Raft feature word has the state of the disk, and both scales of spare space', () => {
  const wordOf = (spareBytes: number): bigint =>
    withDiskReport(encodeFeatures(0), { state: 'impaired', latencyMs: 7, spareBytes });
  assert.equal(wordOf(2 ** 28), 0xd700_0000_001d_0c80n);
  assert.equal(wordOf(2 ** 31), 0xd718_0000_001d_4000n);
});

test('a client requests the session feature before it opens a database', async t => {
  const fake = await FakeServer.start();
  t.after(() => fake.stop());
  let requested: WireRequest | undefined;
  fake.react = request => {
    if (request.kind === 'client') requested = request;
    return 'default';
  };
  const db = await connect({ servers: [fake.address], database: 'app.db', optimistic: false });
  t.after(() => db.close());
  await db.exec('DELETE FROM t');
  assert.deepEqual(requested, { kind: 'client', id: EXTENSION_ID, features: 0x8040_0013 });
});

test('a server echoes each feature bit that a client requests, except unassigned ones and "disk full"', async () => {
  const connection = await server.raw();
  for (let position = 0; position < 32; position++) {
    const bit = 2 ** position;
    const welcome = await connection.call(requests.client(EXTENSION_ID, bit));
    assert.ok(welcome.kind === 'welcome');
    assert.equal(welcome.features, (bit & 0xc5c8_013f) >>> 0, `bit ${position}`);
  }
});

test('a report has the fields whose absence marks a member as outdated', async () => {
  const report = await jsonOf({ kind: 'report' });
  assert.deepEqual(report['rights'], { isOn: false, hasLimitedClients: false, hasQuotas: false, hasFrozen: false });
  assert.deepEqual(report['erasure'], { entry: 0, setAside: [] });
  for (const field of ['version', 'findings', 'uptimeMs', 'limits', 'timing']) assert.ok(field in report, field);
});

test('responses have the fields by which a client detects freezing, quotas, erasure and statistics patterns', async () => {
  const { frozen, quotas, entry } = await jsonOf({ kind: 'rights', change: '' });
  assert.deepEqual([frozen, quotas, typeof entry], [[], [], 'number']);
  const { match } = await jsonOf({ kind: 'statistics', json: '{"match":"a*"}' });
  assert.equal(match, 'a*');
});
