/** LIVE requests from clients that misbehave. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { ChangeFeeds } from '../../../src/core/feed/index.ts';
import { encodeUtf8 } from '../../../src/base/lib/bytes.ts';
import { SQLITE_IOERR_NOT_LEADER, SQLITE_MISUSE } from '../../../src/base/lib/sqlite-codes.ts';
import { liveAction, MAX_LIVE_BYTES, requestType, type WireRequest } from '../../../src/protocol/wire/index.ts';
import { encoded, fails, message, parameters, requests, type Connection } from '../../support/client/connection.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { until } from '../../support/wait.ts';

function live(action: number, id: number, sql = ''): WireRequest {
  const texts = { name: encodeUtf8('app'), after: '', digest: '', sql: encodeUtf8(sql) };
  return { kind: 'live', action, id, ...texts, parameters: parameters([]) };
}

async function start(t: TestContext): Promise<[TestNode, (isOpen?: boolean) => Promise<Connection>]> {
  const node = await TestNode.start();
  t.after(() => node.close());
  const connect = async (isOpen = true): Promise<Connection> => {
    const connection = await node.raw();
    if (isOpen) await connection.call(live(liveAction.open, 0));
    return connection;
  };
  return [node, connect];
}

async function untilFailure(connection: Connection): Promise<never> {
  for (;;) await connection.response();
}

test('an invalid request closes the connection and frees its live queries', async t => {
  const [{ engine }, connect] = await start(t);
  await fails((await connect(false)).call(live(liveAction.next, 1)), SQLITE_MISUSE, /must open a database/);
  const cases = [
    encoded(live(liveAction.open, 0)),
    encoded(live(liveAction.subscribe, 0, 'SELECT 2')),
    encoded(live(liveAction.subscribe, 1, 'SELECT 2')),
    encoded(live(9, 1)),
    encoded({ ...live(liveAction.subscribe, 2, 'SELECT 2'), after: 'yesterday' } as WireRequest),
    encoded(requests.querySql('SELECT 2')),
    message(requestType.live, new Uint8Array(8)),
    message(requestType.live, new Uint8Array(MAX_LIVE_BYTES + 8)).subarray(0, 16),
  ];
  for (const bytes of cases) {
    const connection = await connect();
    connection.send(live(liveAction.subscribe, 1, 'SELECT 1'), live(liveAction.next, 7), live(liveAction.end, 7));
    connection.write(bytes);
    await fails(untilFailure(connection), SQLITE_MISUSE, /invalid LIVE request/);
    assert.equal(engine.liveQueries.bytes, 0);
  }
});

test('WATCH rejects an unknown option', async t => {
  const [, connect] = await start(t);
  const watch = { kind: 'watch', name: encodeUtf8('app'), notBefore: 0, json: '{"table":["t"]}' } as const;
  await fails((await connect(false)).call(watch), SQLITE_MISUSE, /unknown option "table"/);
});

test('connections with live queries count toward the limit of listeners', async t => {
  const attend = t.mock.method(ChangeFeeds.prototype, 'addHeartbeatStream');
  const [, connect] = await start(t);
  await connect();
  const feeds = attend.mock.calls[0]!.this as ChangeFeeds;
  attend.mock.restore();
  for (let i = 1; i < 10_000; i++) feeds.addHeartbeatStream('member', { heartbeat() {}, end() {} });
  await fails(connect(), SQLITE_IOERR_NOT_LEADER, /already has 10000 listeners/);
});

test('the server buffers one result for a stalled client and sends the rest when it resumes reading', async t => {
  const [{ engine }, connect] = await start(t);
  const connection = await connect();
  connection.pause();
  const ids = Array.from({ length: 100 }, (_, i) => i + 1);
  connection.send(...ids.map(id => live(liveAction.subscribe, id, 'SELECT zeroblob(500000)')));
  await until(() => engine.unread.bytes > 0, 'the socket is full');
  assert.ok(engine.unread.bytes < 600_000, `${engine.unread.bytes} bytes are pending`);
  connection.resume();
  for (const missing = new Set(ids); missing.size > 0;) {
    const response = await connection.response();
    if (response.kind === 'live') assert.ok(missing.delete(response.id) && response.rows.length > 500_000);
  }
  connection.close();
  await until(() => engine.liveQueries.bytes === 0, 'the queries are freed');
});
