/** The thread on which an embedded node appends to its log. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { observedHost } from '../../../src/base/host/log-thread.test.helpers.ts';
import { createLogger } from '../../../src/base/host/index.ts';
import { Node, type NodeOptions } from '../../../src/node/index.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';
import { withFullPool } from '../../support/thread-pool.ts';
import { until, within } from '../../support/wait.ts';

async function start(scope: Scope, options: Partial<NodeOptions>): Promise<Node> {
  const started: Node[] = [];
  // Close the node before its directory is removed.
  scope.after(() => started[0]?.close());
  const address = options.address ?? `127.0.0.1:${await freePort()}`;
  started.push(await Node.start({ address, directory: options.directory ?? temporaryDirectory(scope), ...options }));
  return started[0]!;
}

test('an embedded leader and its followers commit while the thread pool is full', async t => {
  let readyThreads = 0;
  const logger = createLogger(
    () => (_, message) => void (readyThreads += Number(message === 'the log thread is ready')),
  );
  // A statement must not move to a runner, whose start needs the pool.
  const options = { logger, latencyMs: 1000, engine: { maxFastWriteMs: 60_000 } };
  const leader = await start(t, { ...options, id: 1n });
  const join = [leader.address];
  const nodes = [leader, await start(t, { ...options, join }), await start(t, { ...options, join })];
  await until(() => nodes.every(({ role }) => role === 'voter') && readyThreads === 3, 'three voters with log threads');
  const db = await leader.connect('app.db');
  await db.exec('CREATE TABLE t (a)');
  const insertMany = async (): Promise<void> => {
    for (let i = 0; i < 20; i++) await db.exec('INSERT INTO t VALUES (1)');
  };
  const callers = (): Promise<unknown> => Promise.all([insertMany(), insertMany(), insertMany(), insertMany()]);
  await callers();
  await withFullPool(t, async () => {
    await within(callers(), 'small writes');
    // No member writes this much on its own thread.
    await within(db.exec('INSERT INTO t VALUES (randomblob(1500000))'), 'a large write');
  });
  assert.deepEqual(await db.query('SELECT count(*) AS n FROM t').first(), { n: 161 });
});

test('a node stops if its log thread dies, and restarts with all its commits', async t => {
  const { host, ready } = observedHost();
  const place = { address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) };
  let onFailure: (error: unknown) => void;
  const failed = new Promise<unknown>(resolve => (onFailure = resolve));
  const node = await start(t, { ...place, host, onFailure: onFailure!, stderrLevel: 'silent' });
  const thread = await within(ready, 'the log thread');
  await (await node.connect('app.db')).exec('CREATE TABLE t (a); INSERT INTO t VALUES (7)');
  thread.stop();
  assert.match(String(await within(failed, 'the failure')), /the thread that writes the log has stopped/);
  await within(node.close(), 'the stop');
  const restarted = await start(t, place);
  assert.deepEqual(await (await restarted.connect('app.db')).query('SELECT a FROM t').first(), { a: 7 });
  await restarted.close();
});
