/** Uploads of SQLite files: the old content is replaced only if the new file is intact. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { UPLOAD_CHUNK_BYTES } from '../../../src/core/engine/index.ts';
import { encodeUtf8 } from '../../../src/base/lib/bytes.ts';
import { EXTENSION_ID, feature, uploadOption } from '../../../src/protocol/wire/index.ts';
import { fileWithEmptyIndex } from '../../support/archive/random-databases.ts';
import { ask } from '../../support/http/http.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { until } from '../../support/wait.ts';
import { fails, requests, type Connection } from '../../support/client/connection.ts';

const MIB = 1024 * 1024;
const ROWS =
  'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 5000) SELECT n, hex(randomblob(100)) FROM s';

let node: TestNode;
let client: Connection;
/** A file of more than one chunk. */
let file: Buffer;

before(async () => {
  const engine = { sqlite: { maxTransactionBytes: 8 * MIB } };
  node = await TestNode.start({ http: { address: '127.0.0.1:0' }, engine });
  const source = await node.connect('source');
  await source.exec(
    `CREATE TABLE t AS ${ROWS}; INSERT INTO t SELECT * FROM t; INSERT INTO t SELECT * FROM t; CREATE INDEX i ON t (n)`,
  );
  file = (await ask(node.node.httpAddress!, '/source/file')).body;
  assert.ok(file.length > 4 * MIB && file.length < 8 * MIB);
  client = await node.connect('app');
  await client.exec("CREATE TABLE old (v); INSERT INTO old VALUES ('kept')");
});

after(() => node.close());

/** Sends a file over HTTP or with UPLOAD, and returns the response. */
type Send = (name: string, body: Buffer, replaces: boolean) => Promise<string>;

const put: Send = async (name, body, replaces) => {
  const path = `/${name}/file${replaces ? '?replace' : ''}`;
  const { status, text } = await ask(node.node.httpAddress!, path, { method: 'PUT', body });
  return `${status} ${text}`;
};

const upload: Send = async (name, body, replaces) => {
  const connection = await node.raw();
  const options = replaces ? uploadOption.replace : 0;
  try {
    for (let offset = 0; ; offset += UPLOAD_CHUNK_BYTES) {
      const content = body.subarray(offset, offset + UPLOAD_CHUNK_BYTES);
      const isLast = offset + content.length === body.length;
      const piece = { name: encodeUtf8(name), options: options | (isLast ? uploadOption.last : 0), content };
      const { kind } = await connection.call({ kind: 'upload', base: undefined, ...piece });
      if (isLast) return kind;
    }
  } catch (error) {
    return String(error);
  } finally {
    connection.close();
  }
};

/** Returns a copy in which page `page` is corrupt. */
function damaged(page: number): Buffer {
  const copy = Buffer.from(file);
  copy.fill(0x5a, (page - 1) * 4096, page * 4096);
  return copy;
}

for (const send of [put, upload]) {
  test(`an invalid replacement file changes nothing: ${send.name}`, async () => {
    const cases: readonly (readonly [what: string, body: Buffer, message: RegExp])[] = [
      ['damaged', damaged(1050), /the file is damaged: /],
      ['truncated', file.subarray(0, -4096), /the file size does not match its header/],
      ['cut off', file.subarray(0, 4_200_000), /the file size does not match its header/],
      ['encrypted', Buffer.concat([file.subarray(4096, 8192), file]), /magic string/],
      ['foreign', readFileSync(process.execPath).subarray(0, MIB), /magic string/],
      ['empty', Buffer.alloc(0), /shorter than one page/],
      ['too large', Buffer.concat([withSize(9 * MIB), Buffer.alloc(9 * MIB - 4096)]), /load it into a new database/],
    ];
    const { slabs } = node.engine.pool;
    const before = slabs.usedImages;
    for (const [what, body, message] of cases) {
      const answer = await send('app', body, true);
      assert.match(answer, message, what);
      assert.doesNotMatch(answer, /^(201|empty)/, what);
      assert.deepEqual(await client.query('SELECT v FROM old'), [['kept']], what);
    }
    await until(() => slabs.usedImages === before, 'the pages of refused files are free again');
  });

  test(`a damaged file is not loaded into an empty database and uses no space: ${send.name}`, async () => {
    for (const page of [2, 1050]) assert.match(await send('damaged', damaged(page), false), /the file is damaged/);
    const left = (): number => node.engine.databases.get('damaged')?.committedBytes ?? 0;
    await until(() => left() === 0, 'the room is free again');
  });
}

/** Returns page 1 of a file whose header states a size of `bytes` bytes. */
function withSize(bytes: number): Buffer {
  const page = Buffer.from(file.subarray(0, 4096));
  page.writeUInt32BE(bytes / 4096, 28);
  return page;
}

test("replacing a database's content is atomic, even for clients that have the database open", async () => {
  const other = await node.connect('app');
  await other.exec('BEGIN');
  assert.deepEqual(await other.query('SELECT v FROM old'), [['kept']]);
  assert.equal(await put('app', file, true), `201 ${file.length} bytes\n`);
  assert.deepEqual(await client.query('SELECT count(*), max(n) FROM t'), [[20_000, 5000]]);
  await fails(client.query('SELECT v FROM old'), 1, /no such table: old/);
  assert.deepEqual(await other.query('SELECT v FROM old'), [['kept']]);
  await other.exec('COMMIT');
  assert.deepEqual(await other.query('PRAGMA integrity_check'), [['ok']]);
  await client.exec('DELETE FROM t WHERE n > 1; VACUUM');
  const small = await ask(node.node.httpAddress!, '/app/file');
  assert.equal(await upload('app', file, true), 'empty');
  assert.match(await put('app', small.body, true), /^201/);
  assert.deepEqual(await client.query('SELECT count(*) FROM t'), [[4]]);
  assert.equal(node.database('app').committedBytes, small.body.length);
});

test('UPLOAD must be negotiated first, and an upload whose client disconnects changes nothing', async () => {
  const connection = await node.raw();
  const welcome = await connection.call(requests.client(EXTENSION_ID, feature.extensions));
  assert.ok(welcome.kind === 'welcome' && welcome.features === feature.extensions);
  const { slabs } = node.engine.pool;
  const before = slabs.usedImages;
  for (const [name, options] of [
    ['left', 0],
    ['app', uploadOption.replace],
  ] as const) {
    const sender = await node.raw();
    await sender.call({
      kind: 'upload',
      name: encodeUtf8(name),
      options,
      base: undefined,
      content: file.subarray(0, UPLOAD_CHUNK_BYTES),
    });
    assert.ok(slabs.usedImages >= before + 1000, 'the piece is there');
    sender.close();
    await until(() => slabs.usedImages <= before, 'the pages are free again');
  }
  assert.deepEqual(await client.query('SELECT count(*) FROM t'), [[4]]);
  assert.equal(await upload('sent', file, false), 'empty');
  assert.match(await upload('sent', file, false), /the database is not empty: .*import --replace/);
  const name = encodeUtf8('x-wal');
  await fails(
    connection.call({ kind: 'upload', name, options: 0, base: undefined, content: file.subarray(0, 4096) }),
    14,
    /cannot end in/,
  );
});

test('a conditional upload commits only if no entry after its base has changed that database', async t => {
  const db = await node.connect('conditional');
  await db.exec('CREATE TABLE t (a)');
  const content = (await ask(node.node.httpAddress!, '/conditional/file')).body;
  const connection = await node.raw();
  t.after(() => connection.close());
  const currentBase = (): number => node.node.metrics().commitIndex;
  const name = encodeUtf8('conditional');
  const whole = { kind: 'upload', name, options: uploadOption.last | uploadOption.replace, content } as const;
  const isRejected = (base: number): Promise<unknown> =>
    fails(connection.call({ ...whole, base }), 516, /may have changed/);

  let base = currentBase();
  await db.exec('INSERT INTO t VALUES (1)');
  await isRejected(base);

  base = currentBase();
  await db.exec('BEGIN IMMEDIATE; INSERT INTO t VALUES (2)');
  const waiting = isRejected(base);
  await until(() => node.database('conditional').lock.waiting === 1, 'the upload waits for the lock');
  await db.exec('COMMIT');
  await waiting;
  assert.deepEqual(await db.query('SELECT a FROM t'), [[1], [2]]);

  base = currentBase();
  await db.exec('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
  db.close();
  await until(() => !node.engine.databases.has('conditional'), 'the node has dropped the database');
  await isRejected(base);

  base = currentBase();
  await fails(connection.call({ ...whole, base: base + 1 }), 21, /must be a committed entry/);
  await fails(connection.call({ ...whole, options: uploadOption.last, base }), 21, /requires the option/);
  await connection.call({
    ...whole,
    options: uploadOption.replace,
    base: undefined,
    content: file.subarray(0, UPLOAD_CHUNK_BYTES),
  });
  await fails(connection.call({ ...whole, base }), 21, /the same in all chunks/);
  await (await node.connect('neighbor')).exec('CREATE TABLE t (a)');
  for (const target of [name, encodeUtf8('never opened')])
    assert.equal((await connection.call({ ...whole, name: target, base })).kind, 'empty');
});

test('the response to uploading a WAL-mode file warns that data may be missing', async () => {
  const wal = Buffer.from(file);
  wal.fill(2, 18, 20);
  assert.match(
    await put('wal', wal, false),
    /^201 \d+ bytes\nnote: .* latest changes are in the -wal file and were\nnot uploaded/,
  );
});

test('an index without entries fails an HTTP upload, unless it restores a backup', async () => {
  const body = fileWithEmptyIndex('libsql_vector_idx(v)');
  assert.match(await put('vectors', fileWithEmptyIndex('v'), false), /^4\d\d .*REINDEX \\"i/);
  assert.match(await put('vectors', body, false), /^4\d\d .*DROP INDEX \\"i/);
  assert.match(
    await put('vectors', fileWithEmptyIndex('libsql_vector_idx(v)) WHERE (id'), false),
    /^4\d\d .*DROP INDEX/,
  );
  assert.match(await put('vectors', body, true), /^201 .*\nwarning: the index "i"/);
});
