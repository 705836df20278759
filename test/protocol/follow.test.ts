/** FOLLOW sends a database and each of its changes to another process on the same machine. */

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { nodejsHost } from '../../src/base/host/index.ts';
import { uint32At } from '../../src/base/lib/bytes.ts';
import type { Connection } from '../support/client/connection.ts';
import { TestNode } from '../support/cluster/node.ts';
import { until } from '../support/wait.ts';
import { MirrorStream, type MirrorUpdate } from '../../src/drivers/sync/thread/mirror-stream.ts';

let node: TestNode;
let client: Connection;

before(async () => {
  node = await TestNode.start();
  client = await node.connect('app');
  await client.exec('CREATE TABLE t (a); INSERT INTO t SELECT zeroblob(5e6)');
});

after(() => node.close());

/** The pages received so far. */
class Copy {
  readonly pages = new Map<number, string>();
  size = 0;
  index = 0;
  /** Messages that have completed a state. */
  states = 0;
  hasEnded = false;
  isRefused = false;

  readonly onRejected = (): void => {
    this.isRefused = true;
  };

  readonly onUpdate = ({ index, size, isLast, pages }: MirrorUpdate): void => {
    for (let start = 0; start < pages.length; start += 4104) {
      this.pages.set(uint32At(pages, start), Buffer.from(pages.subarray(start + 8, start + 4104)).toString('latin1'));
    }
    if (!isLast) return;
    this.size = size;
    this.index = index;
    this.states++;
  };

  readonly onEnd = (): void => {
    this.hasEnded = true;
  };

  /** Whether it matches the committed database. */
  isSame(): boolean {
    const { store } = node.database('app');
    if (this.size !== store.size) return false;
    const pages = Array.from({ length: store.size }, (_, i) => store.page(i + 1, store.committed));
    return pages.every((page, i) => Buffer.from(page).toString('latin1') === this.pages.get(i + 1));
  }
}

const follow = (copy: Copy, database = 'app'): Promise<MirrorStream> =>
  MirrorStream.open(nodejsHost().net, node.address, { database, maxBytes: 2 ** 30 }, copy);

test('a mirror tracks every kind of change to its database and reports its position', async () => {
  const copy = new Copy();
  const stream = await follow(copy);
  await until(() => copy.isSame(), 'the whole database has arrived');
  for (const sql of ['INSERT INTO t SELECT randomblob(1e5)', 'DELETE FROM t', 'VACUUM', 'CREATE TABLE u (a)']) {
    await client.exec(sql);
    await until(() => copy.isSame(), sql);
  }
  const { states } = copy;
  const index = node.node.metrics().appliedIndex;
  stream.requestUpdateAt(index);
  await until(() => copy.states > states && copy.index >= index, 'an answer without pages');
  stream.close();
  await until(() => copy.hasEnded, 'the end');
  assert.ok(!copy.isRefused);
});

test('a mirror is rejected if the database name is invalid', async () => {
  const copy = new Copy();
  await follow(copy, 'app-wal');
  await until(() => copy.hasEnded, 'the end');
  assert.ok(copy.isRefused);
  assert.equal(copy.states, 0);
});

test('a partial mirror receives the page numbers of all changes, but the content of only the pages that it requests', async () => {
  const big = await node.connect('big');
  await big.exec('CREATE TABLE t (a); INSERT INTO t SELECT randomblob(5e6)');
  const updates: MirrorUpdate[] = [];
  const copy = new Copy();
  const copied = (update: MirrorUpdate): void => {
    updates.push(update);
    copy.onUpdate(update);
  };
  const wanted = { database: 'big', maxBytes: 4096 };
  const stream = await MirrorStream.open(nodejsHost().net, node.address, wanted, {
    onUpdate: copied,
    onRejected: copy.onRejected,
    onEnd: copy.onEnd,
  });
  const next = async (cause: () => unknown): Promise<[MirrorUpdate['changed'], number[]]> => {
    copy.pages.clear();
    await cause();
    await until(() => updates.length > 0, 'an update arrives');
    return [updates.shift()!.changed, [...copy.pages.keys()]];
  };
  assert.deepEqual(await next(() => {}), ['all', []]);
  assert.deepEqual(await next(() => stream.fetch(7, 3)), [[], [9, 8, 7]]);
  assert.equal((await next(() => stream.fetch(1, 1e6)))[1].length, 64);
  assert.deepEqual(await next(() => stream.fetch(copy.size, 9)), [[], [copy.size]]);
  assert.deepEqual(await next(() => stream.fetch(0, 1)), [[], []]);
  assert.deepEqual(await next(() => big.exec('PRAGMA user_version = 1')), [[1], [1]]);
  const [changed, sent] = await next(() => big.exec('UPDATE t SET a = randomblob(5e6)'));
  assert.ok(changed!.length > 1000 && sent.length === 0);
  assert.deepEqual(await next(() => big.exec('INSERT INTO t SELECT zeroblob(7e7)')), ['all', []]);
  stream.close();
});

test("a stalled mirror does not increase the node's memory use", async () => {
  const connection = await node.raw();
  const { slabs } = node.engine.pool;
  await client.exec('INSERT INTO t SELECT zeroblob(2e7)');
  const before = slabs.usedImages;
  void connection.call({ kind: 'follow', name: Buffer.from('app'), maxBytes: 2 ** 30 }).catch(() => {});
  connection.pause();
  for (let i = 0; i < 30; i++) await client.exec('UPDATE t SET a = randomblob(1e6)');
  await until(() => slabs.usedImages < before + 1000, 'the 30 versions of 250 pages each are not kept');
  assert.equal(node.engine.streams.size, 1);
  connection.close();
  await until(() => node.engine.streams.size === 0, 'nothing is kept for it any more');
});
