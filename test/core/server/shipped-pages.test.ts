/** CHANGES ships the pages that a client-side transaction has changed. */

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { SqlError, type Session } from '../../../src/core/engine/index.ts';
import { EXTENSION_ID, feature, type WireRequest } from '../../../src/protocol/wire/index.ts';
import { ask } from '../../support/http/http.ts';
import { NODE_ID, TestNode } from '../../support/cluster/node.ts';
import { fails, requests, type Connection } from '../../support/client/connection.ts';
import { until } from '../../support/wait.ts';

let node: TestNode;
/** The pages of a database with a table. */
let file: Buffer;

before(async () => {
  node = await TestNode.start({
    http: { address: '127.0.0.1:0' },
    engine: { sqlite: { maxTransactionBytes: 2 ** 20 } },
  });
  const source = await node.connect('source');
  await source.exec("CREATE TABLE t (v); INSERT INTO t VALUES ('brought')");
  file = (await ask(node.node.httpAddress!, '/source/file')).body;
});

after(() => node.close());

interface Page {
  readonly number: number;
  readonly content: Uint8Array;
}

const pagesOf = (content: Buffer): Page[] =>
  Array.from({ length: content.length / 4096 }, (_, i) => ({
    number: i + 1,
    content: content.subarray(4096 * i, 4096 * (i + 1)),
  }));

/** By default, the pages are based on the latest committed state. */
function changes(pages: readonly Page[], size = file.length / 4096): Extract<WireRequest, { kind: 'changes' }> {
  const bytes = Buffer.alloc(pages.length * 4104);
  for (const [i, { number, content }] of pages.entries()) {
    bytes.writeUInt32LE(number, 4104 * i);
    bytes.set(content, 4104 * i + 8);
  }
  const base = node.node.metrics().appliedIndex;
  return { kind: 'changes', database: 0, size, lastInsertId: 7n, changes: 2, totalChanges: 5, base, pages: bytes };
}

/** Opens a database with one table. */
async function open(name: string): Promise<Connection> {
  const client = await node.connect(name);
  await client.exec("CREATE TABLE t (v); INSERT INTO t VALUES ('old')");
  return client;
}

test('pages shipped by a client take effect at COMMIT, even for connections that have already read the database', async () => {
  const [client, other] = [await open('app'), await node.connect('app')];
  assert.deepEqual(await other.query('SELECT v FROM t'), [['old']]);
  await client.exec('BEGIN IMMEDIATE');
  const [first, ...rest] = pagesOf(file);
  for (const pages of [rest, [first!]]) assert.deepEqual(await client.call(changes(pages)), { kind: 'empty' });
  assert.deepEqual(await other.query('SELECT v FROM t'), [['old']]);
  await client.exec('COMMIT');
  for (const connection of [client, other]) assert.deepEqual(await connection.query('SELECT v FROM t'), [['brought']]);
  assert.deepEqual(await client.query('SELECT last_insert_rowid(), changes(), total_changes()'), [[7, 2, 11]]);
  await client.exec("INSERT INTO t VALUES ('next')");
  assert.deepEqual(await other.query('PRAGMA integrity_check'), [['ok']]);
});

test('shipped pages are rejected without the write lock, together with other writes, or if they form an invalid database', async () => {
  const client = await open('refused');
  const isMisuse = /shipped only in a transaction that began with BEGIN IMMEDIATE/;
  await fails(client.call(changes(pagesOf(file))), 21, isMisuse);
  await client.exec('BEGIN');
  await fails(client.call(changes(pagesOf(file))), 21, isMisuse);
  await client.exec("ROLLBACK; BEGIN; INSERT INTO t VALUES ('mine')");
  await fails(client.call(changes(pagesOf(file))), 21, isMisuse);
  await client.exec('ROLLBACK');
  const [first] = pagesOf(file);
  const defects: readonly (readonly [Page, number, RegExp])[] = [
    [{ number: 0, content: first!.content }, 26, /invalid page number 0/],
    [{ number: 1, content: new Uint8Array(4096) }, 778, /magic string/],
  ];
  for (const [page, code, message] of defects) {
    await client.exec('BEGIN IMMEDIATE');
    await fails(client.call(changes([page])), code, message);
    // The client may have sent it already.
    await fails(client.exec('COMMIT'), code, message);
    await client.exec('ROLLBACK');
  }
  await client.exec('BEGIN IMMEDIATE');
  await client.call(changes(pagesOf(file)));
  await fails(client.exec("INSERT INTO t VALUES ('more')"), 21, /only COMMIT or ROLLBACK is allowed/);
  await client.exec('ROLLBACK');
  assert.deepEqual(await client.query('SELECT v FROM t'), [['old']]);
});

test('after the server aborts a transaction and the client rolls back, the next transaction can ship pages', async () => {
  const client = await open('ended');
  await client.exec('BEGIN IMMEDIATE');
  const [session] = node.database('ended').sessions as unknown as Set<Session>;
  session!.abort(new SqlError(516, 'it took too long'));
  await fails(client.call(changes(pagesOf(file))), 516, /rolled back: it took too long/);
  await fails(client.exec('COMMIT'), 516, /rolled back: it took too long/);
  await client.exec('ROLLBACK');
  await client.exec('BEGIN IMMEDIATE');
  await client.call(changes(pagesOf(file)));
  await client.exec('COMMIT');
  assert.deepEqual(await client.query('SELECT v FROM t'), [['brought']]);
});

test('a transaction with shipped pages is subject to the usual limits', async () => {
  const client = await open('large');
  await client.exec('BEGIN IMMEDIATE');
  const many = Array.from({ length: 257 }, (_, i) => ({ number: i + 10, content: new Uint8Array(4096) }));
  await fails(client.call(changes(many, 300)), 13, /maxTransactionBytes/);
  await client.exec('ROLLBACK');
  const connection = await node.raw();
  const welcome = await connection.call(requests.client(EXTENSION_ID, feature.extensions));
  assert.ok(welcome.kind === 'welcome' && welcome.features === feature.extensions);
  await fails(connection.call(changes([])), 12, /no database opened/);
});

test('shipped pages are rejected unless they are based on the newest version of the database', async () => {
  const [client, elsewhere] = [await open('base'), await node.connect('elsewhere')];
  const outdated = changes(pagesOf(file));
  await client.exec("INSERT INTO t VALUES ('acknowledged')");
  const current = changes(pagesOf(file));
  for (const request of [outdated, { ...current, base: current.base! + 1 }]) {
    await client.exec('BEGIN IMMEDIATE');
    // Requesting a read index does not make a wrong base acceptable.
    await client.call({ kind: 'readIndex', id: NODE_ID });
    await fails(client.call(request), 516, /was not up to date/);
    await fails(client.exec('COMMIT'), 516, /was not up to date/);
    await client.exec('ROLLBACK');
  }
  assert.deepEqual(await client.query('SELECT v FROM t'), [['old'], ['acknowledged']]);
  await elsewhere.exec('CREATE TABLE t (v)');
  await client.exec('BEGIN IMMEDIATE');
  await client.call(current);
  await client.exec('COMMIT');
  assert.deepEqual(await client.query('SELECT v FROM t'), [['brought']]);
});

test('shipped pages are rejected while an earlier write is uncommitted', async () => {
  const [client, other] = [await open('pending'), await node.connect('pending')];
  node.host.files.hold();
  const written = other.exec("INSERT INTO t VALUES ('pending')");
  await until(() => node.database('pending').hasUncommitted, 'the write is executed');
  await client.exec('BEGIN IMMEDIATE');
  await fails(client.call(changes(pagesOf(file))), 516, /was not up to date/);
  node.host.files.release();
  await written;
  await client.exec('ROLLBACK');
});

test('shipped pages without a base version are rejected, but counters alone need none', async () => {
  const client = await open('unstated');
  await client.exec('BEGIN IMMEDIATE');
  await client.call({ kind: 'readIndex', id: NODE_ID });
  await fails(client.call({ ...changes(pagesOf(file)), base: undefined }), 516, /may not have been up to date/);
  await client.exec('ROLLBACK; BEGIN IMMEDIATE');
  await client.call({ ...changes([], 0), base: undefined });
  await client.exec('ROLLBACK');
  assert.deepEqual(await client.query('SELECT v, last_insert_rowid() FROM t'), [['old', 7]]);
});
