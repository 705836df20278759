/** All databases share SQLite's heap. Idle clients that hold much of it must leave enough for the others. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defaultEngineOptions } from '../../../src/core/engine/index.ts';
import { fails, requests, type Connection } from '../../support/client/connection.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { until } from '../../support/wait.ts';

const MIB = 1024 * 1024;
const HEAP = 32 * MIB;
/** Briefly needs 6 MB. */
const USUAL = 'SELECT length(hex(zeroblob(2000000)))';

const lostStates = ({ log }: TestNode): number =>
  log.filter(({ message }) => message.startsWith("a client lost its connection's state")).length;

async function start(t: { after(work: () => Promise<void>): void }): Promise<TestNode> {
  const server = await TestNode.start({ engine: { sqlite: { ...defaultEngineOptions.sqlite, heapBytes: HEAP } } });
  t.after(() => server.close());
  return server;
}

test('the page caches of idle transactions leave heap space for other databases', async t => {
  const server = await start(t);
  const first = await server.connect('greedy');
  await first.exec(`
    CREATE TABLE t (v BLOB);
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 8000) INSERT INTO t SELECT zeroblob(1000) FROM n`);
  const clients = await server.connectMany('greedy', 8);
  const other = await server.connect('other');
  for (const client of clients) {
    await client.exec('PRAGMA cache_size=4096');
    await client.exec('BEGIN');
    assert.deepEqual(await client.query('SELECT sum(length(v)) FROM t'), [[8_000_000]]);
    assert.deepEqual(await other.query(USUAL), [[4_000_000]]);
  }
  // No client has lost any state.
  for (const client of clients) {
    assert.deepEqual(await client.query('SELECT count(*) FROM t'), [[8000]]);
    await client.exec('COMMIT');
  }
});

test('a scan reuses its cached pages instead of exhausting the heap', async t => {
  const server = await start(t);
  const first = await server.connect('greedy');
  await first.exec(`
    CREATE TABLE t (v BLOB);
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 16000) INSERT INTO t SELECT zeroblob(1000) FROM n`);
  // One full cache is too small to be reclaimed, and two exceed the heap.
  for (const client of await server.connectMany('greedy', 2)) {
    // Temporary tables keep the client's reads on this thread.
    await client.exec('CREATE TEMP TABLE pin (a); PRAGMA cache_size=1000000; BEGIN');
    assert.deepEqual(await client.query('SELECT sum(length(v)) FROM t'), [[16_000_000]]);
  }
  assert.equal(lostStates(server), 0);
});

test('hundreds of small idle transactions leave heap space for other databases', async t => {
  const server = await start(t);
  const first = await server.connect('greedy');
  await first.exec('CREATE TABLE t (a); INSERT INTO t VALUES (1)');
  const other = await server.connect('other');
  for (const client of await server.connectMany('greedy', 900)) {
    await client.exec('BEGIN');
    assert.deepEqual(await client.query('SELECT a FROM t'), [[1]]);
  }
  assert.deepEqual(await other.query(USUAL), [[4_000_000]]);
  assert.ok(lostStates(server) > 0);
});

test('statements that hold large values for stalled clients leave heap space for other clients', async t => {
  const server = await start(t);
  const other = await server.connect('other');
  const held = "(SELECT zeroblob(5000000) || '')";
  const endless = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)';
  const clients: Connection[] = [];
  for (let count = 1; count <= 8; count++) {
    const client = await server.connect('greedy');
    // Temporary tables keep the client's reads on this thread.
    await client.exec('CREATE TEMP TABLE t (a)');
    client.pause();
    client.send(requests.querySql(`${endless} SELECT substr(${held}, 1, 1), zeroblob(100000) FROM n`));
    clients.push(client);
    await until(
      () => server.engine.streams.size > 0 && server.host.net.pendingBytes > 0,
      'a client that does not read',
    );
    assert.deepEqual(await other.query(USUAL), [[4_000_000]]);
  }
  const lost = lostStates(server);
  assert.ok(lost > 0 && lost < 8, `${lost} results were ended`);
});

test('large temporary tables leave heap space for other clients', async t => {
  const server = await start(t);
  const other = await server.connect('other');
  const client = await server.connect('greedy');
  const columns = Array.from({ length: 100 }, (_, column) => `column_${column}_${'x'.repeat(6000)}`);
  for (let number = 0; number < 80 && lostStates(server) === 0; number++) {
    await client.exec(`CREATE TEMP TABLE t${number} (${columns.join()})`);
    assert.deepEqual(await other.query(USUAL), [[4_000_000]]);
  }
  assert.equal(lostStates(server), 1);
  await fails(client.query('SELECT 1'), 12, /no database opened/);
});
