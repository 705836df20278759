/** Coordination between application instances: `once` and `lock`. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { after, before, test } from 'node:test';
import type { Client } from '../../src/client/index.ts';
import type { DqliteError } from '../../src/base/lib/errors.ts';
import { Node } from '../../src/node/index.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const directory = temporaryDirectory({ after });
let node: Node;

before(async () => {
  node = await Node.start({ address: `127.0.0.1:${await freePort()}`, directory: path.join(directory, 'node') });
});
after(() => node.close());

const instances = (database: string, count: number): Promise<Client[]> =>
  Promise.all(Array.from({ length: count }, () => node.connect(database)));

test('once() takes effect once per key and returns the same result to every caller', async () => {
  const clients = await instances('once.db', 4);
  const [db] = clients as [Client];
  await db.exec('CREATE TABLE orders (id INTEGER PRIMARY KEY, item)');
  let runs = 0;
  const order = (client: Client, key: string): Promise<{ id: number; item: string }> =>
    client.once(key, async tx => {
      runs++;
      return (await tx.sql<{
        id: number;
        item: string;
      }>`INSERT INTO orders (item) VALUES ('book') RETURNING *`.first())!;
    });
  const results = await Promise.all([...clients, ...clients].map(client => order(client, 'a')));
  assert.deepEqual(results, Array(8).fill({ id: 1, item: 'book' }));
  assert.deepEqual(await db.query('SELECT count(*) AS n FROM orders'), [{ n: 1 }]);
  assert.ok(runs >= 1);
  assert.deepEqual(await order(db, 'b'), { id: 2, item: 'book' });
  assert.equal(await db.once('nothing', async () => {}), undefined);
  assert.equal(await db.once('nothing', async () => 'ignored'), undefined);
  // A failure leaves the key free.
  await assert.rejects(
    db.once('c', () => Promise.reject(new Error('no'))),
    /^Error: no$/,
  );
  assert.equal(await db.once('c', async () => 1), 1);
  await assert.rejects(
    db.once('d', async () => 1n),
    { code: 'USAGE', committed: false },
  );
  await assert.rejects(
    db.once('', async () => 1),
    { code: 'USAGE' },
  );
});

test('idempotency keys expire after their retention period', async () => {
  const [db] = (await instances('forget.db', 1)) as [Client];
  assert.equal(await db.once('old', async () => 1, { keepMs: -1000 }), 1);
  assert.equal(await db.once('new', async () => 2), 2);
  assert.equal(await db.once('old', async () => 3), 3);
  // A key also expires if no other key has been used since.
  assert.equal(await db.once('quiet', async () => 4), 4);
  await db.exec("UPDATE dqlite_once SET until = 1 WHERE key = 'quiet'");
  assert.equal(await db.once('quiet', async () => 5), 5);
  assert.equal(await db.once('quiet', async () => 6), 5);
});

test('only one instance holds a lock at a time, and a dead instance loses it', async () => {
  const clients = await instances('lock.db', 3);
  let inside = 0;
  let count = 0;
  const work = async (): Promise<void> => {
    assert.equal(++inside, 1);
    await clients[0]!.query('SELECT 1');
    inside--;
    count++;
  };
  await Promise.all([...clients, ...clients].map(client => client.lock('job', work)));
  assert.equal(count, 6);
  // An instance that was killed has left its row.
  await clients[0]!.exec("INSERT INTO dqlite_lock VALUES ('job', 'a dead one', 7)");
  const startMs = performance.now();
  await clients[1]!.lock('job', work, { leaseMs: 300 });
  assert.ok(performance.now() - startMs >= 300, 'the lease had not ended');
  await assert.rejects(
    clients[1]!.lock('job', () => Promise.reject(new Error('no'))),
    /^Error: no$/,
  );
  assert.equal(await clients[2]!.lock('job', async () => 'free'), 'free');
  for (const leaseMs of [0, -1, Infinity, Number.NaN]) {
    await assert.rejects(clients[2]!.lock('job', work, { leaseMs }), { code: 'USAGE' });
  }
});

test('a write that outlasts the lease does not make its owner lose the lock', async () => {
  const [db, other] = (await instances('long.db', 2)) as [Client, Client];
  await db.exec('CREATE TABLE t (a)');
  // During a long write the owner survives a stall of 0.4 leases, and a busy machine can stall it for a second.
  const leaseMs = 4000;
  const order: string[] = [];
  let waiting: Promise<void> | undefined;
  await db.lock(
    'job',
    async signal => {
      waiting = other.lock('job', async () => void order.push('the other'), { leaseMs });
      for (const write of ['first', 'second']) {
        await db.transaction(async tx => {
          await tx.exec('INSERT INTO t VALUES (1)');
          const startMs = performance.now();
          await until(() => performance.now() - startMs > 1.1 * leaseMs, 'the lease would have ended');
        });
        signal.throwIfAborted();
        order.push(write);
      }
    },
    { leaseMs },
  );
  await waiting;
  assert.deepEqual(order, ['first', 'second', 'the other']);
});

test('a lock owner is notified when it loses the lock or its own signal is aborted', async () => {
  const [db, other] = (await instances('lost.db', 2)) as [Client, Client];
  const lost = db.lock(
    'job',
    async signal => {
      await other.exec("UPDATE dqlite_lock SET owner = 'another'");
      await until(() => signal.aborted, 'the signal');
      signal.throwIfAborted();
    },
    { leaseMs: 200 },
  );
  await assert.rejects(lost, { code: 'ABORTED', message: /^the lock "job" was lost/ });
  const controller = new AbortController();
  const waiting = db.lock('job', async () => {}, { signal: controller.signal });
  controller.abort(new Error('enough'));
  await assert.rejects(waiting, { code: 'ABORTED' });
});

test('closing a client releases its locks immediately', async () => {
  const [db, other] = (await instances('closed.db', 2)) as [Client, Client];
  let reason: unknown;
  let hasBegun = false;
  const job = db.lock('job', async signal => {
    hasBegun = true;
    await until(() => signal.aborted, 'the signal');
    reason = signal.reason;
  });
  await until(() => hasBegun, 'the job');
  await db.close();
  await job;
  assert.equal((reason as DqliteError).code, 'CLOSED');
  assert.equal(await other.lock('job', async () => 'free', { leaseMs: 600_000 }), 'free');
  await assert.rejects(
    db.lock('job', async () => {}),
    { code: 'CLOSED' },
  );
});
