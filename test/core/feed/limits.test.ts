/** The memory and the disk space that listeners can keep in use. */

import assert from 'node:assert/strict';
import { rm } from 'node:fs/promises';
import { test, type TestContext } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { administer, connect, type Client } from '../../../src/client/index.ts';
import { UnreadResponse } from '../../../src/core/engine/index.ts';
import { VersionComparison } from '../../../src/core/feed/comparison.ts';
import { ChangeFeeds, type FeedEvent, type FeedRequest } from '../../../src/core/feed/index.ts';
import { encodeEvent, expandChunks } from '../../../src/node/http/plain/server-sent-event.ts';
import { BtreeFile } from '../../../src/core/row-diff/file.ts';
import { eventMessage } from '../../../src/core/server/event-message.ts';
import { FeedSender } from '../../../src/core/server/feed-sender.ts';
import { TestNode, type StartOptions } from '../../support/cluster/node.ts';
import { freePort } from '../../support/ports.ts';
import { until, within } from '../../support/wait.ts';

const MIB = 2 ** 20;

async function start(
  t: TestContext,
  options: StartOptions,
): Promise<{ node: TestNode; db: Client; feeds: ChangeFeeds }> {
  const address = `127.0.0.1:${await freePort()}`;
  const node = await TestNode.start({ ...options, address, bind: address });
  const db = await connect({ servers: [address], database: 'app' });
  t.after(async () => {
    await db.close();
    await within(node.node.close(), 'the end of the node');
    await rm(node.directory, { recursive: true });
  });
  const subscribe = t.mock.method(ChangeFeeds.prototype, 'subscribe');
  const feed = db.changes();
  await feed.next();
  await feed.return();
  const feeds = subscribe.mock.calls[0]!.this as ChangeFeeds;
  subscribe.mock.restore();
  return { node, db, feeds };
}

/** A listener whose connection is full after each event, until `read` is called. */
function listener(
  { node, feeds }: { node: TestNode; feeds: ChangeFeeds },
  options: Partial<FeedRequest>,
  eventBytes = 0,
) {
  const events: FeedEvent[] = [];
  const errors: Error[] = [];
  const unread = new UnreadResponse(node.engine.unread, () => subscription.close());
  const sink = {
    isFull: false,
    send(event: FeedEvent): void {
      events.push(event);
      sink.isFull = true;
      unread.set(eventBytes);
    },
    heartbeat() {},
    end: (error: Error) => void errors.push(error),
  };
  const subscription = feeds.subscribe({ key: 'app', user: '', ...options }, sink);
  const read = (): void => {
    sink.isFull = false;
    unread.set(0);
    subscription.drained();
  };
  return { events, errors, read };
}

test('a change feed buffers only a few parts of an event when rows are large', async t => {
  const { db } = await start(t, {});
  await db.exec('CREATE TABLE t (body)');
  for (let i = 0; i < 7; i++) await db.exec('INSERT INTO t VALUES (zeroblob(?))', [4 * MIB]);
  const part = t.mock.method(VersionComparison.prototype, 'part');
  for await (const { partial } of db.changes({ initial: true, after: `${'f'.repeat(32)}-1` })) if (!partial) break;
  assert.ok((part.mock.calls.at(-1)!.this as VersionComparison).hasDropped(1));
});

test('a change feed sends large values in slices, at every alignment and across several tables', async t => {
  const { db } = await start(t, {});
  await db.exec('CREATE TABLE a (id INTEGER PRIMARY KEY, x, y, z); CREATE TABLE b (id INTEGER PRIMARY KEY, x, y, z)');
  const send = t.mock.method(FeedSender.prototype, 'send');
  const feed = db.changes();
  await feed.next();
  const size = 300_000;
  const texts = ['a', 'a\0', '\u{1f600}', 'é'].map(unit => unit.repeat(size / unit.length));
  const rows = Array.from({ length: 8 }, (_, id) => {
    const text = 'x'.repeat(id + (id >> 2)) + texts[id % 4]!;
    return { id, x: text, y: new Uint8Array(Buffer.alloc(4 * size + id, `${id}123456`)), z: id };
  });
  for (const { id, x, y, z } of rows) await db.exec('INSERT INTO a VALUES (?, ?, ?, ?)', [id, x, y, z]);
  // One part, in which a table with a large value follows another table.
  await db.exec('BEGIN; INSERT INTO a (id) VALUES (8); INSERT INTO b SELECT id, x, 1, 2 FROM a WHERE id = 0; COMMIT');
  const expected = [...rows, { id: 8, x: null, y: null, z: null }, { id: 0, x: rows[0]!.x, y: 1, z: 2 }];
  const received: unknown[] = [];
  for await (const { changes } of feed) if (received.push(...changes.map(({ after }) => after)) >= 10) break;
  assert.ok(isDeepStrictEqual(received, expected), 'the rows are intact');
  const copied = send.mock.calls.map(call => eventMessage(call.arguments[0]).bytes.length);
  assert.ok(Math.max(...copied) < 4096, 'no large value is copied into a message');
});

test('a change feed streams large rows directly from their pages, even after later commits', async t => {
  const setup = await start(t, { engine: { flushBytes: 4096 } });
  const { db } = setup;
  await db.exec('CREATE TABLE t (n, text, blob, last)');
  const payload = t.mock.method(BtreeFile.prototype, 'payload');
  const feed = db.changes();
  await feed.next();
  const slow = listener(setup, {});
  await until(() => slow.events.length === 1, 'the feed has started');
  slow.read();
  const rows: unknown[] = [undefined];
  const received: unknown[][] = [];
  for (const sql of [
    "INSERT INTO t VALUES (1, char(65279) || printf('%.*c', 400000, '\u{1f600}'), randomblob(1500001), 'end')",
    'UPDATE t SET n = 1000',
    // Only the last byte of a large value changes.
    "UPDATE t SET blob = unhex(hex(substr(blob, 1, 1500000)) || iif(substr(blob, -1) = x'00', '01', '00'))",
    "UPDATE t SET text = text || CAST(x'00ff41f09f' AS TEXT)",
    "UPDATE t SET text = 'short', blob = NULL",
  ]) {
    await db.exec(sql);
    rows.push((await db.query('SELECT * FROM t'))[0]);
    const { changes } = (await within(feed.next(), 'an event')).value!;
    received.push(...changes.map(({ before, after }) => [before ?? undefined, after]));
  }
  const expected = rows.slice(1).map((row, i) => [rows[i], row]);
  assert.ok(isDeepStrictEqual(received, expected), 'the rows are intact');
  assert.ok(
    payload.mock.calls.every(call => call.arguments[0].payloadBytes < MIB),
    'no large row is assembled in memory',
  );
  // The other listener is still inside its first event.
  const text = Buffer.concat([...expandChunks(encodeEvent(slow.events[1]!).pieces)]).toString();
  const { after } = JSON.parse(text.slice(text.indexOf('{'))).changes[0];
  const blob = new Uint8Array(Buffer.from(after.blob.base64, 'base64'));
  assert.ok(isDeepStrictEqual({ ...after, blob }, rows[1]), 'the server-sent event is intact');
});

test('a listener that stops reading inside a large row is disconnected before its pages are released', async t => {
  const setup = await start(t, { engine: { changeHistoryBytes: MIB / 4, changeHistoryMs: 1000 } });
  const { db, feeds } = setup;
  await db.exec('CREATE TABLE t (body)');
  const { events, errors, read } = listener(setup, {});
  await until(() => events.length === 1, 'the feed has started');
  read();
  await db.exec('INSERT INTO t VALUES (randomblob(2000000))');
  await until(() => events.length === 2, 'the event has begun');
  await db.exec('DELETE FROM t');
  await until(() => errors.length > 0, 'the listener is disconnected');
  assert.match(errors[0]!.message, /stopped reading a large row/);
  assert.equal(feeds.recentVersions.heldByListeners.size, 0);
});

test('large events wait while unread responses are at their limit, but small events do not', async t => {
  const setup = await start(t, { engine: { maxUnreadBytes: 3 * MIB } });
  const { db, node } = setup;
  // On a slow machine, the node would disconnect the listeners that do not read.
  t.mock.method(node.engine.unread, 'admit', () => {});
  await db.exec('CREATE TABLE small (x); CREATE TABLE t (body); INSERT INTO t VALUES (zeroblob(1000000)), (0)');
  const feed = db.changes({ tables: ['small'] });
  await feed.next();
  const listeners = Array.from({ length: 10 }, (_, i) =>
    listener(setup, { initial: true, tables: ['t', `${i}`] }, MIB),
  );
  const served = (): typeof listeners => listeners.filter(({ events }) => events.length > 0);
  await until(() => served().length >= 4, 'the limit is reached');
  for (let i = 0; i < 20; i++) {
    await db.exec('INSERT INTO small VALUES (1)');
    await within(feed.next(), 'a small event');
  }
  assert.equal(served().length, 4);
  await until(() => {
    for (const { read } of listeners) read();
    return listeners.every(({ events }) => events.length === 2);
  }, 'all listeners have their rows');
});

test("a new listener's initial rows are not delayed by the row diff of a large commit", async t => {
  const setup = await start(t, {});
  const { db } = setup;
  await db.exec('CREATE TABLE t (body)');
  const slow = listener(setup, {});
  await until(() => slow.events.length === 1, 'the feed has started');
  slow.read();
  const { part } = VersionComparison.prototype;
  let isComparing = false;
  t.mock.method(VersionComparison.prototype, 'part', function (this: VersionComparison, number: number) {
    if (this.key.from === undefined) return part.call(this, number);
    isComparing = true;
    return undefined;
  });
  await db.exec('INSERT INTO t VALUES (zeroblob(1000000))');
  await until(() => isComparing, 'the endless diff has begun');
  const { events } = listener(setup, { initial: true });
  await until(() => events.length === 1, 'the initial rows arrive');
});

test('a stalled listener stops pinning an old version in the page file', async t => {
  const setup = await start(t, { engine: { changeHistoryBytes: MIB / 4, changeHistoryMs: 2000, flushBytes: 4096 } });
  const { db, feeds, node } = setup;
  // One commit, because a commit that arrives during a flush stays in memory.
  await db.exec('BEGIN; CREATE TABLE t (body); INSERT INTO t VALUES (randomblob(1000000)); COMMIT');
  const { store } = node.database('app');
  await until(() => store.storedAt(store.committed) !== undefined, 'the pages are in the page file');
  const { events, read } = listener(setup, {});
  await until(() => events.length === 1, 'the feed has started');
  await db.exec('UPDATE t SET body = randomblob(1000000)');
  await until(() => feeds.recentVersions.heldByListeners.size === 0, 'the version is released');
  read();
  await until(() => events.at(-1)!.reset, 'the reset');
});

test('a stalled listener does not block an erasure', async t => {
  const setup = await start(t, {});
  await setup.db.exec("CREATE TABLE t AS SELECT 'private' AS body");
  const { events, read } = listener(setup, {});
  await until(() => events.length === 1, 'the feed has started');
  await administer({ servers: [setup.node.node.address] }).erase('app', { timeoutMs: 20_000 });
  read();
  await until(() => events.at(-1)!.reset, 'the reset');
});
