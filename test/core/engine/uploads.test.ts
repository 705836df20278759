/** Replacing a database with a large file takes several turns of the event loop, and anything may happen between them. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MEMBER_IDENTITY, SqlError, UPLOAD_CHUNK_BYTES } from '../../../src/core/engine/index.ts';
import { EngineWorld, type EngineClient } from '../../support/engine/engine-world.ts';

const PAGES = 10_000;

interface Replacement {
  readonly world: EngineWorld;
  readonly client: EngineClient;
  /** The outcome of the upload. */
  readonly outcome: (SqlError | undefined)[];
}

/** Uploads a file of 10,000 pages to database x, whose table has the row 'old'. Returns while its last chunk is being written. */
async function replace(): Promise<Replacement> {
  const world = await EngineWorld.create();
  const [source, client] = [world.connect('source'), world.connect('x')];
  world.exec(source, "CREATE TABLE t (a); INSERT INTO t VALUES ('new')");
  world.exec(client, "CREATE TABLE t (a); INSERT INTO t VALUES ('old')");
  const image = world.engine.pinImage('source', MEMBER_IDENTITY)!;
  const file = Buffer.alloc(PAGES * 4096);
  Buffer.concat([...image.plainPages()]).copy(file);
  image.release();
  file.writeUInt32BE(PAGES, 28);
  const upload = world.engine.beginUpload('x', MEMBER_IDENTITY, true);
  const outcome: (SqlError | undefined)[] = [];
  for (let offset = 0; offset < file.length; offset += UPLOAD_CHUNK_BYTES) {
    const isLast = offset + UPLOAD_CHUNK_BYTES >= file.length;
    upload.add(file.subarray(offset, offset + UPLOAD_CHUNK_BYTES), isLast, error => {
      if (isLast || error !== undefined) outcome.push(error);
    });
  }
  assert.deepEqual(outcome, []);
  return { world, client, outcome };
}

const rows = ({ world, client }: Replacement): unknown => world.query(client, 'SELECT a FROM t');

test('during an upload, reads see the old content and writes wait', async () => {
  const replacement = await replace();
  const { world, client, outcome } = replacement;
  const reader = world.connect('x');
  reader.query('SELECT a FROM t');
  client.exec("INSERT INTO t VALUES ('newer')");
  assert.deepEqual(reader.take(), { kind: 'rows', columns: ['a'], rows: [['old']] });
  world.settle();
  assert.deepEqual(outcome, [undefined]);
  assert.equal(client.take().kind, 'result');
  assert.deepEqual(rows(replacement), [['new'], ['newer']]);
  assert.equal(world.database('x').store.size, PAGES);
  world.close();
});

test('a leader deposed during an upload keeps the old content', async () => {
  const replacement = await replace();
  const { world, outcome } = replacement;
  const { slabs } = world.engine.pool;
  world.clock.turn();
  world.loseLeadership();
  assert.equal(outcome[0]?.code, 10_250);
  world.turn();
  assert.ok(slabs.usedImages < 100, 'the new pages are free again');
  world.lead();
  const client = world.connect('x');
  assert.deepEqual(rows({ ...replacement, client }), [['old']]);
  world.exec(client, "INSERT INTO t VALUES ('next')");
  assert.deepEqual(rows({ ...replacement, client }), [['old'], ['next']]);
  assert.equal(outcome.length, 1);
  world.close();
});

test('a disk failure during an upload keeps the old content', async () => {
  const replacement = await replace();
  const { world, client, outcome } = replacement;
  world.clock.turn();
  world.engine.writeFailed(() => new SqlError(13, 'database or disk is full'));
  world.turn();
  assert.equal(outcome[0]?.code, 13);
  world.engine.writeRecovered();
  world.exec(client, "INSERT INTO t VALUES ('next')");
  assert.deepEqual(rows(replacement), [['old'], ['next']]);
  assert.ok(world.engine.pool.slabs.usedImages < 100, 'the new pages are free again');
  world.close();
});
