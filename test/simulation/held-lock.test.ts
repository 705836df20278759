/** A client's pool while another client holds the write lock for a long time, in simulated time. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Client, Transaction } from '../../src/client/index.ts';
import { LockWorld, PROMPT_MS } from './lock-world.ts';

const INSERT = 'INSERT INTO t VALUES (1)';
const PATIENT = { busyTimeoutMs: 60_000 };
/** Longer than the default `acquireTimeoutMs`. */
const MIGRATION_MS = 12_000;

/** Each inserts one row. */
const WRITES: Record<string, (db: Client) => PromiseLike<unknown>> = {
  statement: db => db.exec(INSERT),
  script: db => db.exec(`${INSERT}; DELETE FROM t WHERE 0`),
  batch: db => db.batch([{ sql: 'INSERT INTO t VALUES (?)', parameters: [1] }]),
  returning: db => db.query(`${INSERT} RETURNING x`),
  pragma: db => db.exec('PRAGMA user_version = 1').then(() => db.exec(INSERT)),
  immediate: db => db.transaction(tx => tx.exec(INSERT)),
  lazy: db => db.transaction(tx => tx.exec(INSERT), { mode: 'lazy' }),
  deferred: db => db.transaction(tx => tx.exec(INSERT), { mode: 'deferred' }),
  concurrent: db => db.transaction(tx => tx.exec(INSERT), { mode: 'concurrent' }),
};

const times = <T>(length: number, call: () => T): T[] => Array.from({ length }, call);

for (const [name, write] of Object.entries(WRITES)) {
  test(`reads continue while writes wait for the lock (${name})`, () =>
    LockWorld.run(async (world, operator) => {
      for (const maxConnections of [2, 3]) {
        await using db = await world.client({ maxConnections, lockTimeoutMs: 5000 });
        for (const holder of [operator, db])
          assert.deepEqual(await world.behindLock(holder, 800, () => times(4, () => write(db)), db), []);
      }
    }));
}

test('a larger busyTimeoutMs lets every kind of write outlast a long lock', () =>
  LockWorld.run(async (world, operator) => {
    for (const maxConnections of [undefined, 1, 2]) {
      await using db = await world.client({ ...PATIENT, maxConnections });
      async function reserved(): Promise<void> {
        await using connection = await db.reserve();
        await connection.exec(INSERT);
      }
      const writes = [...Object.values(WRITES), ...(maxConnections === 2 ? [] : [reserved])];
      const start = () => times(3, () => writes.map(write => write(db))).flat();
      assert.deepEqual(
        await world.behindLock(operator, MIGRATION_MS, start, maxConnections === 1 ? undefined : db),
        [],
      );
      assert.equal((await db.exec('DELETE FROM t')).rowsAffected, 3 * writes.length);
    }
  }));

for (const [name, options, limitMs, advice] of [
  ['the default', {}, 10_000, 'busyTimeoutMs'],
  ['an extended', { busyTimeoutMs: 6000 }, 16_000, 'busyTimeoutMs'],
  ['an explicit', { ...PATIENT, acquireTimeoutMs: 1000 }, 1000, 'acquireTimeoutMs'],
] as const) {
  test(`a write behind writers fails after ${name} timeout, blames the lock, and leaves reads alone`, () =>
    LockWorld.run(async (world, operator) => {
      await using db = await world.client({ ...options, maxConnections: 2, lockTimeoutMs: 60_000 });
      const [error] = await world.behindLock(operator, limitMs + 500, () => times(4, () => db.exec(INSERT)), db);
      assert.deepEqual([error?.code, error?.committed], ['TIMEOUT', false]);
      assert.match(error!.message, new RegExp(`within ${limitMs} ms`));
      assert.match(error!.hint!, new RegExp(`write lock: raise ${advice}`));
    }));
}

test('a script is not resent after SQLITE_BUSY', () =>
  LockWorld.run(async (world, operator) => {
    await using db = await world.client({ ...PATIENT, lockTimeoutMs: 10 });
    const [error] = await world.behindLock(operator, 300, () => [WRITES['script']!(db)]);
    assert.equal(error?.sqliteName, 'SQLITE_BUSY');
  }));

test('reserve() can take maxConnections, and busyTimeoutMs does not extend a wait without writers', () =>
  LockWorld.run(async world => {
    await using db = await world.client({ ...PATIENT, maxConnections: 2 });
    await using _first = await db.reserve();
    await db.exec(INSERT, [], { timeoutMs: PROMPT_MS });
    await using _second = await db.reserve({ timeoutMs: PROMPT_MS });
    await assert.rejects(db.reserve(), {
      message: /within 10000 ms.*2 reserved connections/,
      hint: /row loop or transaction/,
    });
  }));

test('a transaction without the lock can await writes', () =>
  LockWorld.run(async world => {
    await using db = await world.client({ maxConnections: 2 });
    async function writeOutside(): Promise<void> {
      for (let i = 0; i < 5; i++) await db.exec(INSERT);
    }
    for (const mode of ['deferred', 'concurrent', 'lazy'] as const)
      await db.transaction(writeOutside, { mode, timeoutMs: 500 });
  }));

test('a write does not wait for the end of a transaction that keeps reading', () =>
  LockWorld.run(async world => {
    await using db = await world.client({ maxConnections: 2 });
    const reading = db.transaction(
      async tx => {
        for (let i = 0; i < 30; i++) await Promise.all([tx.query('SELECT x FROM t'), world.sleep(50)]);
      },
      { mode: 'deferred' },
    );
    await db.exec(INSERT, [], { timeoutMs: 500 });
    await db.exec(INSERT, [], { timeoutMs: PROMPT_MS });
    await reading;
  }));

async function openStream(db: Client): Promise<AsyncIterator<unknown>> {
  const long = 'WITH c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c LIMIT 100000) SELECT zeroblob(1000) FROM c';
  const rows = db.query(long)[Symbol.asyncIterator]();
  await rows.next();
  return rows;
}

test('in the default pool, reads continue beside a stream that opens after the writes have queued', () =>
  LockWorld.run(async (world, operator) => {
    await using db = await world.client({});
    const streaming = world.sleep(50).then(() => openStream(db));
    assert.deepEqual(await world.behindLock(operator, 800, () => times(20, () => db.exec(INSERT)), db), []);
    await (
      await streaming
    ).return!();
  }));

test('a write gets its turn in a pool that is full of streams', () =>
  LockWorld.run(async world => {
    await using db = await world.client({});
    const streams = await Promise.all(times(16, () => openStream(db)));
    const write = db.exec(INSERT, [], { timeoutMs: 2000 });
    const later = openStream(db);
    await world.sleep(100);
    await streams.pop()!.return!();
    await write;
    for (const rows of [...streams, await later]) await rows.return!();
  }));

test('an open stream does not use up the connection that writes leave for reads', () =>
  LockWorld.run(async (world, operator) => {
    for (const maxConnections of [undefined, 3]) {
      await using db = await world.client({ maxConnections });
      const rows = await openStream(db);
      assert.deepEqual(await world.behindLock(operator, 800, () => times(20, () => db.exec(INSERT)), db), []);
      await rows.return!();
    }
  }));

const SNAPSHOT = (db: Client) => db.transaction(tx => tx.query('SELECT x FROM t'), { mode: 'deferred' });
const READ_OPTIMISTICALLY = (db: Client) => db.transaction(tx => tx.query('SELECT x FROM t'), { mode: 'concurrent' });

test('lock holders can await read-only transactions while others queue for the lock', () =>
  LockWorld.run(async world => {
    for (const maxConnections of [2, 4, 5, 10]) {
      for (const read of [SNAPSHOT, READ_OPTIMISTICALLY]) {
        await using db = await world.client({ maxConnections, timeoutMs: 12 * PROMPT_MS });
        await Promise.all(times(12, () => db.transaction(tx => read(db).then(() => tx.exec(INSERT)))));
      }
    }
  }));

test('a lock holder can await a read-only transaction that was queued before it got the lock', () =>
  LockWorld.run(async world => {
    await using db = await world.client({ maxConnections: 2, timeoutMs: 500 });
    const holding = db.transaction(() => reading);
    const reading = SNAPSHOT(db);
    await holding;
  }));

test('a transaction without the lock gets a prompt response to the writes that it awaits', () =>
  LockWorld.run(async world => {
    await using db = await world.client({ maxConnections: 2 });
    for (const mode of ['deferred', 'concurrent', 'lazy'] as const) {
      for (const write of Object.values(WRITES))
        await db.transaction(async () => write(db), { mode, timeoutMs: PROMPT_MS });
    }
  }));

test('transactions of every mode can await reads after a pause, while their peers wait for a connection', () =>
  LockWorld.run(async world => {
    async function work(tx: Transaction): Promise<void> {
      await tx.exec(INSERT);
      await world.sleep(30);
      await db.query('SELECT x FROM t');
    }
    await using db = await world.client({ maxConnections: 3, timeoutMs: 2000 });
    for (const mode of ['immediate', 'lazy', 'deferred', 'concurrent'] as const)
      await Promise.all(times(12, () => db.transaction(work, { mode })));
    for (const mode of ['immediate', 'lazy', 'concurrent'] as const)
      await Promise.all(
        Array.from({ length: 12 }, (_, i) => world.sleep(7 * i).then(() => db.transaction(work, { mode }))),
      );
  }));

test('a reserved connection that has written only a temporary table can await a write', () =>
  LockWorld.run(async world => {
    await using db = await world.client({ maxConnections: 2 });
    await using connection = await db.reserve();
    await connection.exec('BEGIN; CREATE TEMP TABLE scratch (x)');
    await db.exec(INSERT, [], { timeoutMs: PROMPT_MS });
    await connection.exec('INSERT INTO scratch VALUES (1)');
    await db.exec(INSERT, [], { timeoutMs: PROMPT_MS });
  }));
