/** The total memory for large responses that clients do not read is limited. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { begin } from '../../support/http/http.ts';
import { fails, requests, type Connection } from '../../support/client/connection.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { until } from '../../support/wait.ts';

const MIB = 1024 * 1024;
/** More than the operating system buffers for a client that does not read. */
const ROW = 16 * MIB;
const LIMIT = 36 * MIB;
const REFUSAL = /would exceed 37748736 bytes \(maxUnreadBytes\)/;

async function greedy(server: TestNode): Promise<Connection> {
  const client = await server.connect('app');
  client.pause();
  client.send(requests.querySql(`SELECT zeroblob(${ROW})`));
  return client;
}

test("large unread rows do not use up the memory for other clients' responses", async t => {
  // Another thread would take time to start, during which clients would lose their responses.
  const engine = { maxUnreadBytes: LIMIT, maxFastWriteMs: 2000 };
  const server = await TestNode.start({ engine, http: { address: '127.0.0.1:0' } });
  t.after(() => server.close());
  const { unread } = server.engine;
  const other = await server.connect('app');
  await other.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT)');
  const clients: Connection[] = [];
  for (let count = 1; count <= 2; count++) {
    clients.push(await greedy(server));
    await until(() => unread.bytes >= count * ROW, 'an answer that waits for its client');
  }
  for (let count = 0; count < 4; count++) clients.push(await greedy(server));
  await fails(other.query(`SELECT zeroblob(${ROW})`), 7, REFUSAL);
  assert.ok(server.host.net.pendingBytes < LIMIT + MIB, `${server.host.net.pendingBytes} bytes wait`);
  // A write is rolled back if its rows are rejected.
  const returning = `INSERT INTO t (v) VALUES (printf('%.*c', ${7 * MIB}, 'x')) RETURNING v`;
  await fails(other.query(returning), 7, REFUSAL);
  assert.deepEqual(await other.query('SELECT count(*) FROM t'), [[0]]);

  // HTTP has the same limit.
  const sql = `SELECT printf('%.*c', ${ROW}, 'x')`;
  const batch = { steps: [{ stmt: { sql } }] };
  const cursor = await begin(server.node.httpAddress!, '/app/v3/cursor', { body: JSON.stringify({ batch }) });
  let text = '';
  for await (const piece of cursor) text += String(piece);
  assert.match(text, /^\{"baton".*\n\{"type":"step_error","step":0,.*maxUnreadBytes.*\n$/);

  // A client that does not read for ten seconds loses its memory to other clients.
  server.host.clock.leap(11_000);
  assert.equal((await other.query(`SELECT length(a) FROM (SELECT zeroblob(${ROW}) AS a)`))[0]![0], ROW);
  assert.equal((await other.query(`SELECT zeroblob(${ROW})`)).length, 1);
  assert.ok(server.log.some(({ message }) => message.startsWith('a client lost its answer')));
  // The other one still gets its row.
  clients[1]!.resume();
  assert.equal((await clients[1]!.rows()).rows.length, 1);
});
