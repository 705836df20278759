/** Hrana over WebSocket, at the leader and through a follower. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { execute, PATIENT, results, valuesOf } from '../../support/http/http.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { within } from '../../support/wait.ts';
import { HranaClient } from '../../support/http/websocket.ts';

const onStream = (id: number, request: object): object => ({ ...request, stream_id: id });

test('streams and cursors share one WebSocket, on the leader and through a follower', async t => {
  const cluster = await TestCluster.start(t, 3, { http: { address: '127.0.0.1:0' } });
  const leader = await cluster.leader();
  const follower = cluster.members.find(member => member !== leader)!;
  await results(leader.node.httpAddress!, execute('CREATE TABLE t (a)'));
  for (const { node } of [leader, follower]) {
    const client = new HranaClient(t, node.httpAddress!);
    // Send everything at once: no request may be lost during the leader search.
    await client.send(
      { type: 'hello', jwt: null },
      client.request({ type: 'open_stream', stream_id: 1 }),
      client.request(onStream(1, execute('INSERT INTO t VALUES (1) RETURNING a'))),
      client.request(onStream(1, execute('SELECT nothing'))),
    );
    assert.equal((await client.next()).type, 'hello_ok');
    assert.equal((await client.next()).response?.type, 'open_stream');
    const { response } = await client.next();
    assert.deepEqual(valuesOf({ type: 'ok', response: response! }), [['1']]);
    assert.equal((await client.next()).error?.code, 'SQLITE_ERROR');

    const sql = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 5000) SELECT n FROM s';
    await client.ask({ type: 'open_cursor', stream_id: 1, cursor_id: 7, batch: { steps: [{ stmt: { sql } }] } });
    let rows = 0;
    for (let isDone = false; !isDone;) {
      const { response: piece } = await client.ask({ type: 'fetch_cursor', cursor_id: 7, max_count: 800 });
      assert.ok(piece!.entries!.length <= 800);
      rows += piece!.entries!.filter(entry => (entry as { type: string }).type === 'row').length;
      isDone = piece!.done!;
    }
    assert.equal(rows, 5000);
    await client.ask({ type: 'close_cursor', cursor_id: 7 });

    // A transaction ends with its connection.
    await client.ask(onStream(1, execute('BEGIN IMMEDIATE')));
    client.socket.terminate();
    const [written] = await results(node.httpAddress!, execute('INSERT INTO t VALUES (2)'));
    assert.equal(written?.type, 'ok', JSON.stringify(written));
  }
});

test('a client can pipeline many cursor fetches before the first rows are ready', async t => {
  const node = await TestNode.start({ http: { address: '127.0.0.1:0' } });
  t.after(() => node.close());
  const client = new HranaClient(t, node.node.httpAddress!);
  const steps = ['CREATE TABLE t (a)', 'INSERT INTO t VALUES (1), (2), (3) RETURNING a'].map(sql => ({
    stmt: { sql },
  }));
  const fetch = { type: 'fetch_cursor', cursor_id: 1, max_count: 2 };
  await client.send(
    { type: 'hello', jwt: null },
    client.request({ type: 'open_stream', stream_id: 1 }),
    client.request({ type: 'open_cursor', stream_id: 1, cursor_id: 1, batch: { steps } }),
    ...Array.from({ length: 10 }, () => client.request(fetch)),
  );
  for (let i = 0; i < 3; i++) await client.next();
  const pieces = [];
  for (let i = 0; i < 10; i++) pieces.push(await client.next());
  assert.deepEqual(
    pieces.map(piece => piece.request_id),
    [3, 4, 5, 6, 7, 8, 9, 10, 11, 12],
  );
  const entries = pieces.flatMap(({ response }) => response!.entries as { type: string }[]);
  const insert = ['step_begin', 'row', 'row', 'row', 'step_end'];
  assert.deepEqual(
    entries.map(({ type }) => type),
    ['step_begin', 'step_end', ...insert],
  );
  assert.equal(pieces.at(-1)?.response?.done, true);

  // One fetch is enough for a short result.
  await client.send(
    client.request({
      type: 'open_cursor',
      stream_id: 1,
      cursor_id: 2,
      batch: { steps: [{ stmt: { sql: 'VALUES (1)' } }] },
    }),
    client.request({ type: 'fetch_cursor', cursor_id: 2, max_count: 10 }),
  );
  await client.next();
  assert.equal((await client.next()).response?.done, true);
  client.socket.close();
  await client.closed;
});

test('a stopping node answers pending requests and closes its WebSockets', async t => {
  const cluster = await TestCluster.start(t, 3, { http: { address: '127.0.0.1:0' } });
  const leader = await cluster.leader();
  const follower = cluster.members.find(member => member !== leader)!;
  await results(leader.node.httpAddress!, execute('CREATE TABLE t (a)'));
  for (const member of [follower, leader]) {
    const [owner, writer] = [
      new HranaClient(t, member.node.httpAddress!),
      new HranaClient(t, member.node.httpAddress!),
    ];
    for (const client of [owner, writer]) {
      await client.send({ type: 'hello', jwt: null });
      await client.next();
      await client.ask({ type: 'open_stream', stream_id: 1 });
    }
    await owner.ask(onStream(1, execute('BEGIN IMMEDIATE')));
    await writer.send(writer.request(onStream(1, execute('INSERT INTO t VALUES (1)'))));
    await writer.send({ type: 'hello', jwt: null });
    assert.equal((await writer.next()).type, 'hello_ok', 'the write waits for the lock');
    await within(member.stop(), 'the end of the node');
    assert.equal((await writer.next()).response?.type, 'execute');
    assert.deepEqual([await owner.closed, await writer.closed], [1012, 1012]);
  }
});

test('a client that disappears without closing does not keep the write lock', async t => {
  const node = await TestNode.start({ http: { address: '127.0.0.1:0' }, ...PATIENT });
  t.after(() => node.close());
  const address = node.node.httpAddress!;
  const client = new HranaClient(t, address);
  await client.send({ type: 'hello', jwt: null });
  await client.next();
  await client.ask({ type: 'open_stream', stream_id: 1 });
  await client.ask(onStream(1, execute('BEGIN IMMEDIATE')));
  const pinged = new Promise(resolve => client.socket.once('ping', resolve));
  node.host.clock.leap(2000);
  await within(pinged, 'a ping');
  await client.ask(onStream(1, { type: 'get_autocommit' }));
  // The client stops reading, even pings.
  client.socket.pause();
  const [written] = await results(address, execute('CREATE TABLE t (a)'));
  assert.equal(written?.type, 'ok', JSON.stringify(written));
});

test('a client that answers pings only while it waits for a response keeps its transaction', async t => {
  const node = await TestNode.start({ http: { address: '127.0.0.1:0' } });
  t.after(() => node.close());
  const client = new HranaClient(t, node.node.httpAddress!);
  await client.send({ type: 'hello', jwt: null });
  await client.next();
  await client.ask({ type: 'open_stream', stream_id: 1 });
  await client.ask(onStream(1, execute('BEGIN IMMEDIATE')));
  for (let round = 0; round < 2; round++) {
    client.socket.pause();
    node.host.clock.leap(10_000);
    client.socket.resume();
    assert.equal((await client.ask(onStream(1, execute('CREATE TABLE IF NOT EXISTS t (a)')))).error, undefined);
  }
  assert.equal((await client.ask(onStream(1, execute('COMMIT')))).error, undefined);
  await client.ask({ type: 'close_stream', stream_id: 1 });
});

test('closing a stream closes its cursors, including unread ones', async t => {
  const node = await TestNode.start({ http: { address: '127.0.0.1:0' } });
  t.after(() => node.close());
  const client = new HranaClient(t, node.node.httpAddress!);
  await client.send({ type: 'hello', jwt: null });
  await client.next();
  const endless = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s) SELECT n FROM s';
  const batch = { steps: [{ stmt: { sql: endless } }] };
  for (let round = 0; round < 3; round++) {
    await client.ask({ type: 'open_stream', stream_id: 1 });
    assert.equal((await client.ask({ type: 'open_cursor', stream_id: 1, cursor_id: 1, batch })).error, undefined);
    assert.equal((await client.ask({ type: 'close_stream', stream_id: 1 })).response?.type, 'close_stream');
  }
});

test('a client that pipelines more requests than the node buffers keeps its transaction', async t => {
  // Longer than two pings, whose pongs the node cannot read meanwhile.
  const node = await TestNode.start({ http: { address: '127.0.0.1:0' }, engine: { busyTimeoutMs: 7000 } });
  t.after(() => node.close());
  const client = new HranaClient(t, node.node.httpAddress!);
  await client.send({ type: 'hello', jwt: null });
  await client.next();
  for (const id of [1, 2]) await client.ask({ type: 'open_stream', stream_id: id });
  await client.ask(onStream(1, execute('BEGIN IMMEDIATE')));
  const waiting = Array.from({ length: 1000 }, () => client.request(onStream(2, execute('SELECT 1'))));
  await client.send(client.request(onStream(2, execute('BEGIN IMMEDIATE'))), ...waiting);
  assert.equal((await client.next()).error?.code, 'SQLITE_BUSY');
  for (const _ of waiting) assert.equal((await client.next()).error, undefined);
  assert.equal((await client.ask(onStream(1, execute('COMMIT')))).error, undefined);
  for (const id of [1, 2]) await client.ask({ type: 'close_stream', stream_id: id });
});

test('a client that does not fetch the rows of its write transaction releases the write lock', async t => {
  const node = await TestNode.start({ http: { address: '127.0.0.1:0' }, ...PATIENT });
  t.after(() => node.close());
  const address = node.node.httpAddress!;
  const client = new HranaClient(t, address);
  await client.send({ type: 'hello', jwt: null });
  await client.next();
  await client.ask({ type: 'open_stream', stream_id: 1 });
  const endless = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s) SELECT n FROM s';
  const steps = ['BEGIN IMMEDIATE', endless].map(sql => ({ stmt: { sql } }));
  await client.ask({ type: 'open_cursor', stream_id: 1, cursor_id: 1, batch: { steps } });
  const [written] = await results(address, execute('CREATE TABLE t (a)'));
  assert.equal(written?.type, 'ok', JSON.stringify(written));
  await client.ask({ type: 'close_cursor', cursor_id: 1 });
  const { error } = await client.ask(onStream(1, execute('COMMIT')));
  assert.match(error!.message, /the client did not read any rows for 4 s/);
  await client.ask({ type: 'close_stream', stream_id: 1 });
});

test('a stopping node closes its WebSockets, even if the client does not read', async t => {
  const node = await TestNode.start({ http: { address: '127.0.0.1:0' } });
  const clients = [new HranaClient(t, node.node.httpAddress!), new HranaClient(t, node.node.httpAddress!)];
  for (const client of clients) {
    await client.send({ type: 'hello', jwt: null });
    await client.next();
  }
  clients[1]!.socket.pause();
  await node.close();
  assert.equal(await clients[0]!.closed, 1012);
});

test('an invalid Hrana message or a wrong token closes the connection', async t => {
  const node = await TestNode.start({ http: { address: '127.0.0.1:0', tokens: ['correct-horse-battery'] } });
  t.after(() => node.close());
  const address = node.node.httpAddress!;
  const wrong = new HranaClient(t, address);
  await wrong.send({ type: 'hello', jwt: 'wrong' }, { type: 'request' });
  assert.equal((await wrong.next()).error?.code, 'UNAUTHORIZED');
  assert.equal(await wrong.closed, 1008);
  const silent = new HranaClient(t, address);
  await silent.send({ type: 'request', request_id: 1, request: { type: 'open_stream', stream_id: 1 } });
  assert.equal(await silent.closed, 1002);
  const right = new HranaClient(t, address);
  await right.send({ type: 'hello', jwt: 'correct-horse-battery' });
  assert.equal((await right.next()).type, 'hello_ok');
  assert.equal((await right.ask({ type: 'fetch_cursor', cursor_id: 1, max_count: 1 })).error?.code, 'REQUEST_INVALID');
  await right.send({ type: 'request', request_id: 'x' });
  assert.equal(await right.closed, 1002);
  assert.equal(await new HranaClient(t, address, ['soap']).closed, 1006);
});

test('a write that is waiting for the lock is canceled if its client closes the stream and then disconnects', async t => {
  const node = await TestNode.start({ http: { address: '127.0.0.1:0' }, ...PATIENT });
  t.after(() => node.close());
  const [owner, writer] = [new HranaClient(t, node.node.httpAddress!), new HranaClient(t, node.node.httpAddress!)];
  for (const client of [owner, writer]) {
    await client.send({ type: 'hello', jwt: null });
    await client.next();
    await client.ask({ type: 'open_stream', stream_id: 1 });
  }
  await owner.ask(onStream(1, execute('BEGIN IMMEDIATE')));
  await writer.send(
    writer.request(onStream(1, execute('CREATE TABLE t (a)'))),
    writer.request({ type: 'close_stream', stream_id: 1 }),
    writer.request({ type: 'open_stream', stream_id: 2 }),
  );
  // This is the response to the last request, so the node has read the others.
  assert.equal((await writer.next()).response?.type, 'open_stream');
  await node.queued('app', 1);
  writer.socket.terminate();
  await node.queued('app', 0);
  await owner.ask({ type: 'close_stream', stream_id: 1 });
});

test('closing a cursor cancels its endless read, and the stream stays usable', async t => {
  const engine = { maxStatementMs: 0, maxFastMs: 0 };
  const node = await TestNode.start({ http: { address: '127.0.0.1:0' }, engine });
  t.after(() => node.close());
  const client = new HranaClient(t, node.node.httpAddress!);
  await client.send({ type: 'hello', jwt: null });
  await client.next();
  await client.ask({ type: 'open_stream', stream_id: 1 });
  const endless = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s) SELECT max(n) FROM s';
  const steps = [{ stmt: { sql: endless } }, { stmt: { sql: endless } }];
  await client.ask({ type: 'open_cursor', stream_id: 1, cursor_id: 1, batch: { steps } });
  await client.ask({ type: 'close_cursor', cursor_id: 1 });
  const { response } = await client.ask(onStream(1, execute('SELECT 1')));
  assert.deepEqual(valuesOf({ type: 'ok', response: response! }), [['1']]);
  await client.ask({ type: 'close_stream', stream_id: 1 });
});

test('a leader change closes idle WebSockets on every node, and others after their last response', async t => {
  const cluster = await TestCluster.start(t, 3, { http: { address: '127.0.0.1:0' } });
  const leader = await cluster.leader();
  const clients = [leader, ...cluster.members].map(({ node }) => new HranaClient(t, node.httpAddress!));
  for (const client of clients) {
    await client.send({ type: 'hello', jwt: null });
    await client.next();
    await client.ask({ type: 'open_stream', stream_id: 1 });
    await client.ask(onStream(1, execute('SELECT 1')));
  }
  const [busy, ...idle] = clients as [HranaClient, ...HranaClient[]];
  await busy.ask({ type: 'open_cursor', stream_id: 1, cursor_id: 1, batch: { steps: [] } });
  await cluster.admin.transfer();
  for (const client of idle) assert.equal(await within(client.closed, 'an idle socket closes'), 1012);
  assert.equal((await busy.ask({ type: 'close_cursor', cursor_id: 1 })).type, 'response_ok');
  assert.equal(await within(busy.closed, 'the last socket closes'), 1012);
});
