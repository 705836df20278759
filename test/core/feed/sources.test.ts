/** Feeds on forks, on a node in a worker thread, in a secondary process, and on nodes that have reported damage. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ChangeEvent } from '../../../src/client/index.ts';
import { StepReader } from '../../../src/core/feed/step-reader.ts';
import { Node } from '../../../src/node/index.ts';
import Database from '../../../src/drivers/sync/index.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { dqliteNode } from '../../support/cluster/serve.ts';
import { freePort } from '../../support/ports.ts';
import { SyncClient } from '../../support/sync/client.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until, within } from '../../support/wait.ts';

const CREATE = 'CREATE TABLE t (id INTEGER PRIMARY KEY)';

const summary = ({ changes }: Pick<ChangeEvent, 'changes'>): string[] =>
  changes.map(({ kind, key }) => `${kind} ${key.join()}`);

/** Skips the events that only advance the position. */
async function nextChanges(feed: AsyncIterator<ChangeEvent, void>): Promise<string[]> {
  for (;;) {
    const changes = summary((await within(feed.next(), 'an event')).value!);
    if (changes.length > 0) return changes;
  }
}

test('a feed on a fork delivers the copied rows, and then only the changes of the fork', async t => {
  const cluster = await TestCluster.start(t, 1);
  const [source, copy] = [await cluster.client('app'), await cluster.client('copy')];
  await source.exec(`${CREATE}; INSERT INTO t VALUES (1), (2)`);
  const [ofSource, early] = [source.changes(), copy.changes()];
  for (const feed of [ofSource, early]) await within(feed.next(), 'the start');
  const { code, stderr } = await dqliteNode(t, 'fork', '-s', cluster.servers.join(), 'app', '--as', 'copy');
  assert.equal(code, 0, stderr);
  const late = copy.changes({ initial: true });
  for (const feed of [early, late]) assert.deepEqual(await nextChanges(feed), ['insert 1', 'insert 2']);
  await source.exec('INSERT INTO t VALUES (3)');
  await copy.exec('DELETE FROM t WHERE id = 1');
  await source.exec('INSERT INTO t VALUES (4)');
  for (const feed of [early, late]) assert.deepEqual(await nextChanges(feed), ['delete 1']);
  assert.deepEqual([await nextChanges(ofSource), await nextChanges(ofSource)], [['insert 3'], ['insert 4']]);
});

test('an embedded node in a worker thread serves and resumes a feed', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  const node = await Node.start({ address, directory: temporaryDirectory(t), thread: true });
  try {
    const db = await node.connect('app');
    await db.exec(CREATE);
    const feed = db.changes();
    const { position } = (await within(feed.next(), 'the start')).value!;
    await db.exec('INSERT INTO t VALUES (1)');
    assert.deepEqual(await nextChanges(feed), ['insert 1']);
    assert.deepEqual(await nextChanges(db.changes({ after: position })), ['insert 1']);
  } finally {
    await node.close();
  }
});

test('a secondary process of the synchronous driver receives the writes of both processes', async t => {
  const options = { address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) };
  const primary = new SyncClient(t, options);
  await primary.run(CREATE);
  const db = new Database('app.db', options);
  try {
    const seen: string[] = [];
    db.changes().on('change', event => seen.push(...summary(event)));
    await primary.run('INSERT INTO t VALUES (1)');
    db.exec('DELETE FROM t');
    await until(() => seen.length >= 2, 'both changes');
    assert.deepEqual(seen, ['insert 1', 'delete 1']);
  } finally {
    db.close();
  }
});

test('a feed retries nodes that reported damage, and fails if no node can read a commit', async t => {
  const cluster = await TestCluster.start(t, 3);
  const db = await cluster.client('app');
  await db.exec(CREATE);
  const feed = db.changes();
  await within(feed.next(), 'the start');
  const damaged = (): never => {
    throw new Error('a damaged page');
  };
  const { mock } = t.mock.method(StepReader.prototype, 'read');
  // Only the node that serves the feed reads a commit, so there are more failures than nodes.
  for (let id = 1; id <= 4; id++) {
    mock.mockImplementationOnce(damaged);
    await db.exec('INSERT INTO t VALUES (?)', [id]);
    assert.deepEqual(await nextChanges(feed), [`insert ${id}`]);
  }
  mock.mockImplementation(damaged);
  await db.exec('DELETE FROM t');
  await assert.rejects(nextChanges(feed), /a damaged page/);
});

test('a feed includes an external content table that is named like a shadow table', async t => {
  const db = await (await TestCluster.start(t, 1)).client('app');
  await db.exec(`CREATE TABLE page_content (body); INSERT INTO page_content VALUES ('text');
    CREATE VIRTUAL TABLE page USING fts5 (body, content='page_content')`);
  assert.deepEqual(await nextChanges(db.changes({ initial: true })), ['insert 1']);
});
