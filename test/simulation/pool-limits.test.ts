/** The rules for a pool's size, beside holders and a node or total limit that refuses connections (design rules, "Pool admission"). */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { messageOf } from '../../src/base/lib/errors.ts';
import { Databases } from '../../src/client/databases/databases.ts';
import type { Client, DqliteError } from '../../src/client/index.ts';
import { LockWorld, PROMPT_MS } from './lock-world.ts';

const INSERT = 'INSERT INTO t VALUES (1)';
const LARGE = 'WITH c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c LIMIT 40) SELECT zeroblob(100000) FROM c';
const PROMPT = { timeoutMs: PROMPT_MS };
const DEFAULT_TIMEOUTS = {};

const times = <T>(length: number, call: () => T): T[] => Array.from({ length }, call);
const sizeOf = ({ pool }: Client): number => pool.busy + pool.idle + pool.opening;

/** Each keeps a connection until `body` resolves. */
const HOLDERS: Record<string, (db: Client, body: () => Promise<unknown>) => Promise<unknown>> = {
  lazy: (db, body) => db.transaction(body, { mode: 'lazy' }),
  deferred: (db, body) => db.transaction(body, { mode: 'deferred' }),
  async reserve(db, body) {
    await using _ = await db.reserve();
    await body();
  },
  async loop(db, body) {
    for await (const _ of db.query(LARGE)) return await body();
    return undefined;
  },
};

test('single reads and writes do not wait for holders, and the extra connections close when idle', () =>
  LockWorld.run(async world => {
    for (const maxConnections of [2, 5, undefined]) {
      await using db = await world.client({ maxConnections, idleTimeoutMs: 1000, checkIntervalMs: 500 });
      const ended = world.sleep(1000);
      const holding = Object.values(HOLDERS).flatMap(hold => times(40, () => hold(db, () => ended)));
      await world.sleep(500);
      await Promise.all(times(3, () => [db.query('SELECT x FROM t', [], PROMPT), db.exec(INSERT, [], PROMPT)]).flat());
      assert.equal(sizeOf(db), (maxConnections ?? 32) + 4);
      await Promise.all(holding);
      for (let i = 0; i < 20; i++) await Promise.all([db.exec(INSERT), world.sleep(100)]);
      assert.equal(sizeOf(db), 1);
    }
  }, DEFAULT_TIMEOUTS));

test('one kind of call alone uses at most maxConnections, besides one for reads', () =>
  LockWorld.run(async world => {
    for (const hold of Object.values(HOLDERS)) {
      await using db = await world.client({ maxConnections: 3 });
      const holding = times(10, () => hold(db, () => world.sleep(300)));
      await world.sleep(200);
      assert.equal(db.pool.busy, 3);
      assert.ok(sizeOf(db) <= 4);
      await Promise.all(holding);
    }
  }));

test('a backlog of other holders does not starve a transaction that takes the lock', () =>
  LockWorld.run(async world => {
    await using db = await world.client({ maxConnections: 2 });
    let isOver = false;
    const holding = ['deferred', 'reserve', 'loop'].flatMap(name =>
      times(6, async () => {
        while (!isOver) await HOLDERS[name]!(db, () => world.sleep(20));
      }),
    );
    await world.sleep(100);
    await db.transaction(tx => tx.exec(INSERT), { timeoutMs: 1000 }).finally(() => (isOver = true));
    await Promise.all(holding);
  }));

test('a lock holder can await a read while optimistic transactions wait for its lock', () =>
  LockWorld.run(async world => {
    await using db = await world.client({ maxConnections: 5 });
    let others!: Promise<unknown>;
    await db.transaction(async () => {
      others = Promise.all(times(20, () => db.transaction(tx => tx.exec(INSERT), { retries: 3 })));
      await world.sleep(300);
      await db.query('SELECT x FROM t', [], PROMPT);
    });
    await others;
  }, DEFAULT_TIMEOUTS));

test('a deadlock of nested loops fails all waiting holders at once, and names the loops', () =>
  LockWorld.run(async world => {
    await using db = await world.client({ maxConnections: 2 });
    const { loop } = HOLDERS;
    const nested = (): Promise<unknown> => loop!(db, () => loop!(db, async () => {}));
    const startMs = world.scheduler.nowMs;
    const outcomes = await Promise.allSettled([nested(), nested(), world.sleep(9000).then(nested)]);
    assert.ok(world.scheduler.nowMs - startMs < 11_000);
    for (const outcome of outcomes) {
      const error = (outcome as PromiseRejectedResult).reason as DqliteError;
      assert.equal(error.code, 'TIMEOUT');
      assert.match(error.message, /2 are in use \(2 row loops\)/);
    }
    await nested();
  }));

test('an expired wait does not fail other holders while the pool makes progress', () =>
  LockWorld.run(async world => {
    await using db = await world.client({ maxConnections: 3, acquireTimeoutMs: 1000 });
    await using _idle = await db.reserve();
    const reserve = (): Promise<unknown> => HOLDERS['reserve']!(db, () => world.sleep(300));
    const late = world.sleep(900).then(reserve);
    const outcomes = await Promise.allSettled(times(10, reserve));
    assert.equal(outcomes.filter(({ status }) => status === 'rejected').length, 2);
    await late;
  }));

test("an idle reserved connection does not make another client's lock look like a deadlock", () =>
  LockWorld.run(async (world, operator) => {
    await using db = await world.client({ maxConnections: 3, acquireTimeoutMs: 1000 });
    await using _idle = await db.reserve();
    const write = (): Promise<unknown> => db.transaction(tx => tx.exec(INSERT));
    const errors = await world.behindLock(operator, 1200, () => [...times(3, write), world.sleep(900).then(write)]);
    assert.equal(errors.length, 1);
    assert.match(errors[0]!.message, /^no connection became available within 1000 ms/);
  }, DEFAULT_TIMEOUTS));

test('a lock timeout ends a deadlock behind the lock holder, but spares calls that have only just queued', () =>
  LockWorld.run(async world => {
    for (const [delayMs, expected] of [
      [0, /may be deadlocked/],
      [4500, /^committed$/],
    ] as const) {
      await using db = await world.client({ maxConnections: 2 });
      const optimistic = (): Promise<unknown> => db.transaction(tx => tx.exec(INSERT), { mode: 'concurrent' });
      const startMs = world.scheduler.nowMs;
      let peers!: Promise<unknown>;
      const nested = db.transaction(async tx => {
        // These fill the pool, and wait for the lock.
        peers = Promise.allSettled(times(2, optimistic));
        await world.sleep(100);
        await tx.exec(INSERT);
        await world.sleep(delayMs);
        await Promise.all(times(3, () => HOLDERS['deferred']!(db, async () => {})));
      });
      assert.match(await nested.then(() => 'committed', messageOf), expected);
      assert.ok(world.scheduler.nowMs - startMs < 6000);
      await peers;
    }
  }, DEFAULT_TIMEOUTS));

/** Starts writes that wait for the lock. The first is canceled, so the queue has moved, and holders would yield to it. */
function queueWrites(db: Client): Promise<unknown> {
  const canceled = assert.rejects(db.exec(INSERT, [], { timeoutMs: 30 }), { code: 'TIMEOUT' });
  return Promise.all([canceled, ...times(10, () => db.exec(INSERT))]);
}

for (const name of ['deferred', 'reserve', 'loop']) {
  test(`a lock holder can await a second ${name} holder behind queued writes`, () =>
    LockWorld.run(async world => {
      await using db = await world.client({ maxConnections: 3 });
      const hold = HOLDERS[name]!;
      let writes!: Promise<unknown>;
      await hold(db, () =>
        db.transaction(async () => {
          writes = queueWrites(db);
          await world.sleep(100);
          await world.answered(
            hold(db, async () => {}),
            'the nested holder',
            500,
          );
        }),
      );
      await writes;
    }, DEFAULT_TIMEOUTS));
}

test('a lock holder with a temporary table can await a second holder behind queued writes', () =>
  LockWorld.run(async world => {
    await using db = await world.client({ maxConnections: 3 });
    await using _first = await db.reserve();
    let writes!: Promise<unknown>;
    await db.transaction(
      async tx => {
        await tx.exec('CREATE TEMP TABLE scratch (x)');
        await tx.exec(INSERT);
        writes = queueWrites(db);
        await world.sleep(100);
        await using _second = await db.reserve(PROMPT);
      },
      { mode: 'deferred' },
    );
    await writes;
  }, DEFAULT_TIMEOUTS));

test("another client's lock holder can await a second holder behind the writes that wait for its lock", () =>
  LockWorld.run(async (world, operator) => {
    await using db = await world.client({ maxConnections: 3 });
    await using _first = await db.reserve();
    let writes!: Promise<unknown>;
    await operator.transaction(async () => {
      writes = Promise.all(times(10, () => db.exec(INSERT)));
      await world.sleep(100);
      await using _second = await db.reserve(PROMPT);
    });
    await writes;
  }, DEFAULT_TIMEOUTS));

test('a holder that has yielded to queued writes starts when the call that awaits it takes the lock', () =>
  LockWorld.run(async (world, operator) => {
    await using db = await world.client({ maxConnections: 3 });
    await using _first = await db.reserve();
    const errors = await world.behindLock(operator, 300, () => [
      db.transaction(
        tx => Promise.all([tx.exec(INSERT), world.sleep(100).then(() => HOLDERS['reserve']!(db, async () => {}))]),
        { mode: 'lazy', timeoutMs: 1000 },
      ),
      world.sleep(20).then(() => queueWrites(db)),
    ]);
    assert.deepEqual(errors, []);
  }, DEFAULT_TIMEOUTS));

test('a holder that has yielded to a write starts when that write is canceled', () =>
  LockWorld.run(async (world, operator) => {
    await using db = await world.client({ maxConnections: 2 });
    await using _first = await db.reserve();
    const errors = await world.behindLock(operator, 2000, () => [
      db.exec(INSERT, [], { timeoutMs: 30 }),
      ...times(2, () => db.exec(INSERT)),
      db.exec(INSERT, [], { timeoutMs: 200 }),
      world.sleep(100).then(() => db.reserve({ timeoutMs: 100 + PROMPT_MS }).then(second => second.release())),
    ]);
    assert.deepEqual(
      errors.map(({ sql }) => sql),
      [INSERT, INSERT],
    );
  }, DEFAULT_TIMEOUTS));

test('transactions that fill the pool can await row loops beside a long loop', () =>
  LockWorld.run(async world => {
    await using db = await world.client({ maxConnections: 3 });
    const { loop, deferred } = HOLDERS;
    await loop!(db, () => Promise.all(times(10, () => deferred!(db, () => loop!(db, async () => {})))));
  }));

test('a lock timeout does not fail holders that only wait for a connection to open', () =>
  LockWorld.run(async world => {
    await using db = await world.client({ multiplex: false, connectTimeoutMs: 10_000 });
    const holding = db.transaction(() => world.sleep(6000));
    await world.sleep(10);
    const busy = assert.rejects(db.exec(INSERT), { sqliteName: 'SQLITE_BUSY' });
    await world.sleep(10);
    const { net } = world.clientHost;
    const connect = net.connect.bind(net);
    const reopened = world.sleep(5500);
    net.connect = (address, timeoutMs) => reopened.then(() => connect(address, timeoutMs));
    await Promise.all([holding, busy, ...times(3, () => HOLDERS['reserve']!(db, () => world.sleep(100)))]);
  }, DEFAULT_TIMEOUTS));

test('close() lets waiting calls and open loops finish', () =>
  LockWorld.run(async world => {
    const db = await world.client({ maxConnections: 2 });
    let rowCount = 0;
    async function loop(): Promise<void> {
      for await (const _ of db.query('VALUES (1), (2), (3)')) await world.sleep(100).then(() => rowCount++);
    }
    const looping = loop();
    await world.sleep(10);
    const holding = db.transaction(() => waiting);
    const waiting = db.transaction(tx => tx.query('SELECT 1'), { mode: 'deferred' });
    await db.close({ timeoutMs: 400 });
    assert.equal(rowCount, 3);
    await Promise.all([holding, looping]);
  }));

test('a waiting transaction starts at once after the connection for reads has closed as idle', () =>
  LockWorld.run(async world => {
    await using db = await world.client({ maxConnections: 2, idleTimeoutMs: 1000 });
    const lazy = (ms: number, options = {}) => db.transaction(() => world.sleep(ms), { mode: 'lazy', ...options });
    await Promise.all([lazy(5500), lazy(9000), lazy(0, { timeoutMs: 5500 + PROMPT_MS })]);
  }));

/** Transactions that each await a read fill the pool. */
async function checkReadsUnderLock(world: LockWorld, clients: readonly Client[]): Promise<void> {
  const work = (db: Client) => async () => {
    await world.sleep(30);
    await db.query('SELECT 1', [], PROMPT);
  };
  await Promise.all(clients.flatMap(db => times(12, () => db.transaction(work(db)))));
}

test('transactions leave a connection for reads if the total limit allows no extra one', () =>
  LockWorld.run(async world => {
    for (const [names, limits] of [
      [['a'], { maxTotalConnections: 2 }],
      [['a'], { maxTotalConnections: 4, maxConnections: 4 }],
      [['a', 'b'], { maxTotalConnections: 6, maxConnections: 3 }],
    ] as const) {
      await using all = new Databases({ servers: world.addresses, ...limits }, world.clientHost);
      const clients = names.map(name => all.get(name));
      await checkReadsUnderLock(world, clients);
      assert.ok(clients.reduce((sum, db) => sum + sizeOf(db), 0) <= limits.maxTotalConnections);
    }
  }));

test('a write leaves the last connection of the total limit only to a transaction that uses the lock', () =>
  LockWorld.run(async world => {
    await using all = new Databases({ servers: world.addresses, maxTotalConnections: 2 }, world.clientHost);
    const db = all.get('x.db');
    await db.transaction(() => db.exec(INSERT, [], PROMPT), { mode: 'lazy' });
    const reading = () => db.transaction(() => world.sleep(30).then(() => db.query('SELECT 1', [], PROMPT)));
    await Promise.all(times(6, () => [reading(), db.exec(INSERT)]).flat());
  }));

test('a transaction that was held back starts when another database frees its connections', () =>
  LockWorld.run(async world => {
    const limits = { maxConnections: 2, maxTotalConnections: 4 };
    await using all = new Databases({ servers: world.addresses, ...limits }, world.clientHost);
    const others = times(2, () => HOLDERS['reserve']!(all.get('other.db'), () => world.sleep(100)));
    await world.sleep(10);
    const db = all.get('x.db');
    await db.transaction(() => db.transaction(async () => {}, { mode: 'deferred', timeoutMs: 100 + PROMPT_MS }));
    await Promise.all(others);
  }));

test('a transaction takes the last connection of the total limit instead of timing out beside it', () =>
  LockWorld.run(async world => {
    const options = { servers: world.addresses, maxTotalConnections: 2, acquireTimeoutMs: 1000 };
    await using all = new Databases(options, world.clientHost);
    const db = all.get('x.db');
    await db.transaction(() => db.transaction(tx => tx.exec(INSERT)), { mode: 'deferred' });
    assert.deepEqual(await db.query('SELECT x FROM t'), [{ x: 1 }]);
  }));
