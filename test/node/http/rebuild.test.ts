/** A table rebuild whose `PRAGMA foreign_keys=OFF` was sent on another stream. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { ask, execute, httpNode, results, valuesOf } from '../../support/http/http.ts';
import { HranaClient } from '../../support/http/websocket.ts';

const FAMILY = `CREATE TABLE parent (id INTEGER PRIMARY KEY); CREATE TABLE child (id REFERENCES parent ON DELETE CASCADE);
  INSERT INTO parent VALUES (1), (2); INSERT INTO child VALUES (1), (2)`;
const OFF = 'PRAGMA foreign_keys=OFF';
const DROP = '/* old */ drop table parent';
const REJECTED = /foreign_keys=OFF was sent on another HTTP stream/;
const http = { address: '127.0.0.1:0' };

async function script(address: string, sql: string, database = 'app', token = ''): Promise<string> {
  const headers = { authorization: `Bearer ${token}` };
  const { status, text } = await ask(address, `/${database}/execute`, { body: JSON.stringify({ sql }), headers });
  return status === 200 ? 'ok' : text;
}

const children = async (address: string): Promise<string> =>
  valuesOf((await results(address, execute('SELECT id FROM child')))[0]).join();

for (const [where, maxFastWriteMs] of [
  ['the main thread', 1000],
  ['a runner', 1],
] as const) {
  test(`DROP TABLE keeps child rows on ${where}`, async t => {
    const cluster = await TestCluster.start(t, 1, { http, engine: { maxFastWriteMs } });
    const address = (await cluster.leader()).node.httpAddress!;
    await script(address, FAMILY);
    if (where === 'a runner') {
      const fill =
        'WITH n(i) AS (SELECT 3 UNION ALL SELECT i + 1 FROM n LIMIT 30000) INSERT INTO parent SELECT i FROM n';
      assert.equal(await script(address, fill), 'ok');
    }
    await results(address, execute(OFF));
    assert.match(JSON.stringify(await results(address, execute(DROP))), REJECTED);
    for (const sql of [DROP, `BEGIN; ${DROP}; COMMIT`, `BEGIN CONCURRENT; ${DROP}; COMMIT`])
      assert.match(await script(address, sql), REJECTED, sql);
    assert.equal(await children(address), '1,2');
    assert.equal(await script(address, 'DELETE FROM parent WHERE id = 1'), 'ok');
    assert.equal(await children(address), '2');
    assert.equal(await script(address, 'CREATE VIRTUAL TABLE search USING fts5(a); DROP TABLE search'), 'ok');
    assert.equal(await script(address, `DELETE FROM child; ${DROP}`), 'ok');
  });
}

test('a script on a runner guards its DROP TABLE, and no other statement', async t => {
  const cluster = await TestCluster.start(t, 1, { http, engine: { maxFastWriteMs: 1 } });
  const address = (await cluster.leader()).node.httpAddress!;
  await script(address, `${FAMILY}; CREATE TABLE other (a)`);
  await script(address, OFF);
  const begin = `BEGIN;
    WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 900000) INSERT INTO other SELECT max(i) FROM n; SELECT 1`;
  assert.match(await script(address, `${begin}; INSERT INTO other VALUES (1); ${DROP}; COMMIT`), REJECTED);
  assert.equal(await script(address, `${begin}; DROP TABLE other; DELETE FROM parent WHERE id = 1; COMMIT`), 'ok');
  assert.equal(await children(address), '2');
});

test('storing an idempotency key does not count as a write that uses the setting', async t => {
  const address = await httpNode(t);
  for (const [database, sql, expected] of [
    ['one', OFF, REJECTED],
    ['two', `${OFF}; INSERT INTO parent VALUES (3)`, /^ok$/],
  ] as const) {
    await script(address, FAMILY, database);
    await ask(address, `/${database}/execute`, { body: JSON.stringify({ sql }), headers: { 'idempotency-key': 'a' } });
    assert.match(await script(address, DROP, database), expected);
  }
});

test('the guard applies to the streams of a WebSocket', async t => {
  const address = await httpNode(t);
  await script(address, FAMILY);
  const client = new HranaClient(t, address);
  await client.send({ type: 'hello' });
  await client.next();
  for (const id of [1, 2]) await client.ask({ type: 'open_stream', stream_id: id });
  await client.ask({ ...execute(OFF), stream_id: 1 });
  assert.match(JSON.stringify(await client.ask({ ...execute(DROP), stream_id: 2 })), REJECTED);
  for (const id of [1, 2]) await client.ask({ type: 'close_stream', stream_id: id });
});

test('the guard applies to one credential and database, and only to an unused setting', async t => {
  const [ada, bob] = ['a'.repeat(32), 'b'.repeat(32)];
  const address = await httpNode(t, [ada, bob]);
  for (const database of ['one', 'two', 'three']) await script(address, FAMILY, database, ada);
  await script(address, OFF, 'one', ada);
  assert.match(await script(address, DROP, 'one', ada), REJECTED);
  assert.equal(await script(address, DROP, 'one', bob), 'ok');
  await script(address, `${OFF}; INSERT INTO child VALUES (9)`, 'two', ada);
  assert.equal(await script(address, DROP, 'two', ada), 'ok');
  await script(address, OFF, 'three', ada);
  assert.equal(await script(address, `${OFF}; ${DROP}`, 'three', ada), 'ok');
});

test('the guard survives a leader change, and ends with ON through any node', async t => {
  const cluster = await TestCluster.start(t, 3, { http });
  const leader = await cluster.leader();
  const followers = cluster.members.filter(member => member !== leader);
  const addresses = followers.map(({ node }) => node.httpAddress!);
  for (const [i, address] of addresses.entries()) {
    await script(address, FAMILY, `db${i}`);
    await script(address, OFF, `db${i}`);
  }
  assert.equal(await leader.node.handover(), true);
  await cluster.leader(() => followers);
  for (const [i, address] of addresses.entries()) {
    assert.match(await script(address, DROP, `db${i}`), REJECTED);
    await script(leader.node.httpAddress!, 'PRAGMA foreign_keys=ON', `db${i}`);
    assert.equal(await script(address, DROP, `db${i}`), 'ok');
  }
});
