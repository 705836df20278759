/** A client that exhausts a shared limit leaves other identities their shares. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createSecret, issueClientFile, parseSecretFile } from '../../../src/base/host/tls/secret.ts';
import type { Client } from '../../../src/client/index.ts';
import { ChangeFeeds } from '../../../src/core/feed/index.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { until } from '../../support/wait.ts';

const secret = createSecret();
const greedy = issueClientFile(parseSecretFile(secret, 'secret'), 'greedy');
const modest = issueClientFile(parseSecretFile(secret, 'secret'), 'modest');

for (const multiplex of [false, true]) {
  test(`another identity gets 8 connections above the limit, repeatedly (multiplex: ${multiplex})`, async t => {
    const cluster = await TestCluster.start(t, 1, { secret, maxConnections: 10 });
    const open = async ({ text }: typeof greedy, count: number): Promise<Client[]> => {
      const clients: Client[] = [];
      while (clients.length < count) clients.push(await cluster.client('app', { secret: text, multiplex }));
      return clients;
    };
    const isRejected = ({ text }: typeof greedy): Promise<void> =>
      until(
        () =>
          cluster.client('app', { secret: text, acquireTimeoutMs: 200 }).then(
            () => assert.fail('the connection was accepted'),
            (error: Error) => error.message.includes('too many connections'),
          ),
        'the node rejects the connection',
      );
    await open(greedy, 10);
    await isRejected(greedy);
    for (const client of await open(modest, 8)) await client.close();
    await open(modest, 8);
    await isRejected(modest);
  });
}

test('another identity gets live queries and feeds above their limits, repeatedly', async t => {
  const { mock } = t.mock.method(ChangeFeeds.prototype, 'addHeartbeatStream');
  const cluster = await TestCluster.start(t, 1, { secret });
  const first = await cluster.client('app', { secret: greedy.text });
  await first.exec('CREATE TABLE t (a); INSERT INTO t VALUES (1)');
  let id = 0;
  const live = (db: Client, bytes: number): AsyncIterator<unknown> =>
    db.sql`SELECT ${id++}, ${'x'.repeat(bytes)} IS NULL`.live()[Symbol.asyncIterator]();
  for (const bytes of [60_000, 10_000]) {
    await assert.rejects(
      async () => {
        for (;;) await live(first, bytes).next();
      },
      { sqliteName: 'SQLITE_NOMEM' },
    );
  }
  const feeds = mock.calls[0]!.this as ChangeFeeds;
  mock.restore();
  while (feeds.admissionError(greedy.client) === undefined)
    feeds.addHeartbeatStream(greedy.client, { heartbeat() {}, end() {} });

  for (let round = 0; round < 10; round++) {
    await using db = await cluster.client('app', { secret: modest.text });
    assert.equal((await live(db, 10_000).next()).done, false);
    assert.equal((await db.changes({ initial: true })[Symbol.asyncIterator]().next()).done, false);
    await assert.rejects(live(db, 130_000).next(), { sqliteName: 'SQLITE_NOMEM' });
  }
});
