/** A table rebuild whose `PRAGMA foreign_keys=OFF` was sent on another stream. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodejsHost } from '../../../src/base/host/index.ts';
import { MemberAgent } from '../../../src/node/http/forwarding/member-agent.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { ask, execute, httpNode, results, valuesOf } from '../../support/http/http.ts';
import { HranaClient } from '../../support/http/websocket.ts';

const FAMILY = `CREATE TABLE parent (id INTEGER PRIMARY KEY); CREATE TABLE child (id REFERENCES parent ON DELETE CASCADE);
  INSERT INTO parent VALUES (1), (2); INSERT INTO child VALUES (1), (2)`;
const OFF = 'PRAGMA foreign_keys=OFF';
const DROP = '/* old */ drop table parent';
const REJECTED = /foreign_keys=OFF was sent on another HTTP stream/;
const HEADER = 'dqlite-node-lost-pragma';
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

test('the guard follows the pragmas within a script, and its error says what to do', async t => {
  const address = await httpNode(t);
  await script(address, FAMILY);
  const { code, message } = JSON.parse(await script(address, `BEGIN; ${OFF}; ROLLBACK; ${DROP}`));
  assert.equal(code, 'SQLITE_ERROR');
  assert.equal(
    message,
    'DROP TABLE would delete or change rows in other tables, because PRAGMA foreign_keys=OFF was sent on another HTTP ' +
      'stream and does not apply to this one. Send both on the same stream or in one request. Instead of drizzle-kit push, use ' +
      'drizzle-kit generate and dqlite-node migrate. If those rows should change, send PRAGMA foreign_keys=ON first',
  );
  assert.match(await script(address, `BEGIN; ${OFF}; ${DROP}`), /has no effect inside a transaction/);
  assert.equal(await script(address, `PRAGMA foreign_keys=ON; ${DROP}`), 'ok');
});

test('a leader without an HTTP listener exchanges records with members on every SQL route', async t => {
  const cluster = await TestCluster.start(t, 1);
  const { address } = await cluster.leader();
  const agent = new MemberAgent(nodejsHost(), address);
  t.after(() => agent.destroy());
  const forward = (route: string, fields: object, headers = {}) =>
    ask(address, `/caf%C3%A9/${route}`, { agent, headers, body: JSON.stringify(fields) });
  assert.equal((await forward('execute', { sql: FAMILY })).headers[HEADER], undefined);
  const copy = { [HEADER]: `1 ${Date.now() + 600_000}` };
  assert.match((await forward('execute', { sql: DROP }, copy)).text, REJECTED);
  const routes: Record<string, (sql: string) => object> = {
    execute: sql => ({ sql }),
    query: sql => ({ sql }),
    batch: sql => ({ statements: [sql] }),
    // This route rejects a PRAGMA that stands alone.
    rows: sql => ({ sql: `${sql}; PRAGMA user_version = 1`, changes: true, script: true }),
    'v1/execute': sql => ({ stmt: { sql } }),
    'v3/pipeline': sql => ({ requests: [execute(sql)] }),
    'v3/cursor': sql => ({ batch: { steps: [{ stmt: { sql } }] } }),
  };
  for (const [route, fieldsOf] of Object.entries(routes)) {
    assert.match(String((await forward(route, fieldsOf('PRAGMA foreign_keys=ON'))).headers[HEADER]), /^\d+ 0$/, route);
    assert.match(String((await forward(route, fieldsOf(OFF))).headers[HEADER]), /^\d{13} \d{13}$/, route);
    assert.match((await forward(route, fieldsOf(DROP))).text, REJECTED, route);
  }
  // A connection of the wire protocol keeps its settings, so it is not guarded.
  await (await cluster.client('café')).exec(DROP);
});

test('a client can neither see nor replace a record', async t => {
  const cluster = await TestCluster.start(t, 2, { http });
  const address = (await cluster.leader()).node.httpAddress!;
  await script(address, FAMILY);
  await script(address, OFF);
  const question = { body: JSON.stringify({ sql: 'SELECT 1' }), headers: { [HEADER]: '999999999999999 0' } };
  for (const { node } of cluster.members) {
    const { status, headers } = await ask(node.httpAddress!, '/app/query', question);
    assert.deepEqual([status, headers[HEADER]], [200, undefined]);
    assert.match(await script(address, DROP), REJECTED);
  }
});
