/** Optimistic client transactions, which hold no lock while the callback runs. */

import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import path from 'node:path';
import { inspect } from 'node:util';
import { after, before, test } from 'node:test';
import { connect, type Client, type ExecResult, type Transaction } from '../../src/client/index.ts';
import { Node } from '../../src/node/index.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const directory = temporaryDirectory({ after });
let node: Node;
let db: Client;

before(async () => {
  node = await Node.start({
    address: `127.0.0.1:${await freePort()}`,
    directory: path.join(directory, 'node'),
    engine: { maxStepMs: 60_000 },
  });
  db = await node.connect('concurrent.db');
  await db.exec('CREATE TABLE account (id INTEGER PRIMARY KEY, n INTEGER); INSERT INTO account VALUES (1, 0), (2, 0)');
});
after(() => node.close());

async function add(id: number, options: { retries?: number; mode?: 'concurrent' }): Promise<void> {
  await db.transaction(async tx => {
    const row = await tx.sql<{ n: number }>`SELECT n FROM account WHERE id = ${id}`.first();
    await tx.sql`UPDATE account SET n = ${row!.n + 1} WHERE id = ${id}`;
  }, options);
}

test('an optimistic transaction does not wait for other transactions, and is retried if they change data that it read', async () => {
  let release!: () => void;
  const released = new Promise<void>(resolve => (release = resolve));
  let runs = 0;
  const slow = db.transaction(
    async tx => {
      const row = await tx.sql<{ n: number }>`SELECT n FROM account WHERE id = 1`.first();
      if (++runs === 1) await released;
      await tx.sql`UPDATE account SET n = ${row!.n + 10} WHERE id = 1`;
    },
    { retries: 1 },
  );
  // These would wait for the write lock.
  await add(1, { retries: 5 });
  await db.exec('UPDATE account SET n = n + 100 WHERE id = 1');
  release();
  await slow;
  assert.deepEqual(await db.query('SELECT n FROM account WHERE id = 1'), [{ n: 111 }]);
  assert.equal(runs, 2);
});

test('concurrent increments of one row each take effect exactly once', async () => {
  await Promise.all(Array.from({ length: 60 }, () => add(2, { retries: 3 })));
  assert.deepEqual(await db.query('SELECT n FROM account WHERE id = 2'), [{ n: 60 }]);
  // Without retries, the caller gets the conflict error.
  const results = await Promise.allSettled([add(2, { mode: 'concurrent' }), add(2, { mode: 'concurrent' })]);
  const failed = results.filter(({ status }) => status === 'rejected') as PromiseRejectedResult[];
  for (const { reason } of failed) assert.equal(reason.sqliteName, 'SQLITE_BUSY_SNAPSHOT');
  const [{ n }] = (await db.query('SELECT n FROM account WHERE id = 2')) as [{ n: number }];
  assert.equal(n, 62 - failed.length);
});

test('rowids increase in commit order, and rowids that the callback has not read cause no conflict', async () => {
  await db.exec('CREATE TABLE outbox (id INTEGER PRIMARY KEY AUTOINCREMENT, event)');
  const results = await db.transaction(
    async tx => {
      const first = await tx.exec("INSERT INTO outbox (event) VALUES ('slow 1')");
      await tx.exec('UPDATE account SET n = n WHERE id = 1');
      const second = await tx.sql`INSERT INTO outbox (event) VALUES ('slow 2')`.result();
      await db.exec("INSERT INTO outbox (event) VALUES ('quick')");
      return [first, second] as const;
    },
    { mode: 'concurrent' },
  );
  const events = await db.query('SELECT * FROM outbox', [], { rows: 'array' });
  assert.deepEqual(events.flat(), [1, 'quick', 2, 'slow 1', 3, 'slow 2']);
  assert.deepEqual(results[0], { rowsAffected: 1, lastInsertId: 2n });
  assert.equal(inspect(results[0]), '{ rowsAffected: 1, lastInsertId: 2n }');
  assert.equal(JSON.stringify(results[0]), '{"rowsAffected":1,"lastInsertId":2}');
  assert.equal(results[1].lastInsertId, 3n);
});

test('a rowid that the callback has read never changes, and a conflict on it is retried with the write lock', async () => {
  await db.exec('CREATE TABLE parent (id INTEGER PRIMARY KEY, name); CREATE TABLE child (parent, name)');
  let runs = 0;
  const add = (name: number): Promise<void> =>
    db.transaction(
      async tx => {
        runs++;
        const { lastInsertId } = await tx.exec('INSERT INTO parent (name) VALUES (?)', [name]);
        await tx.exec('INSERT INTO child VALUES (?, ?)', [lastInsertId, name]);
      },
      { retries: 20 },
    );
  await Promise.all(Array.from({ length: 20 }, (_, name) => add(name)));
  const pairs = 'SELECT count(*) AS n FROM parent JOIN child ON id = parent AND parent.name = child.name';
  assert.deepEqual(await db.query(pairs), [{ n: 20 }]);
  assert.ok(runs > 20 && runs <= 40, `${runs} runs`);
});

test('an INSERT that the callback did not await still reports the rowid that was committed', async () => {
  await db.exec('CREATE TABLE late (name)');
  let other: Promise<unknown> | undefined;
  let inserted: Promise<ExecResult> | undefined;
  await db.transaction(
    async tx => {
      await tx.query('SELECT 1 FROM late WHERE 0');
      await (other ??= db.exec("INSERT INTO late VALUES ('other')"));
      inserted = tx.exec("INSERT INTO late VALUES ('mine')").then(async result => {
        await new Promise(resolve => setImmediate(resolve));
        return { ...result };
      });
    },
    { retries: 3 },
  );
  assert.equal((await inserted!).lastInsertId, 2n);
});

test('a callback that masks a conflict with its own error is retried', async () => {
  let runs = 0;
  await db.transaction(
    async tx => {
      await tx.exec('UPDATE account SET n = n WHERE id = 1');
      await tx.query('SELECT n FROM account WHERE id = 1');
      if (runs++ === 0) await db.exec('UPDATE account SET n = n + 1 WHERE id = 1');
      await tx.query('PRAGMA user_version').catch(() => Promise.reject(new Error('query failed')));
    },
    { retries: 3 },
  );
  assert.equal(runs, 2);
});

/** Takes far longer than a statement may without the lock. */
const SLOW_UPDATE = `UPDATE log SET n = n + iif(n = 1, 10,
  (WITH RECURSIVE c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < 600000) SELECT min(i) FROM c))`;

test('a transaction stays atomic if a long write fails to get the lock and the callback continues', async () => {
  await using impatient = await node.connect('concurrent.db', { lockTimeoutMs: 0 });
  await db.exec('CREATE TABLE log (n); INSERT INTO log VALUES (1), (2)');
  const numbers = async (on: Client | Transaction): Promise<unknown[]> =>
    (await on.query('SELECT n FROM log', [], { rows: 'array' })).flat();
  const work = async (tx: Transaction): Promise<void> => {
    await tx.exec('INSERT INTO log VALUES (3)');
    await db.transaction(() => assert.rejects(tx.exec(SLOW_UPDATE), { sqliteName: 'SQLITE_BUSY' }));
    assert.deepEqual(await numbers(tx), [1, 2, 3]);
    await tx.exec('INSERT INTO log VALUES (4)');
  };
  const failing = (tx: Transaction): Promise<void> => work(tx).then(() => Promise.reject(new Error('undo')));
  await assert.rejects(impatient.transaction(failing, { mode: 'concurrent' }), { message: 'undo' });
  assert.deepEqual(await numbers(db), [1, 2]);
  await impatient.transaction(work, { mode: 'concurrent' });
  assert.deepEqual(await numbers(db), [1, 2, 3, 4]);
});

test('a read followed by a long write conflicts only if another client has written in between', async () => {
  await using client = await node.connect('search.db');
  await client.exec(
    'CREATE TABLE log (n); INSERT INTO log VALUES (1), (2); CREATE VIRTUAL TABLE note USING fts5(text)',
  );
  const run = (between: () => unknown): Promise<void> =>
    client.transaction(
      async tx => {
        await tx.query("SELECT * FROM note('tea')");
        await between();
        await tx.exec(SLOW_UPDATE);
      },
      { mode: 'concurrent' },
    );
  await assert.rejects(
    run(() => client.exec("INSERT INTO note VALUES ('tea')")),
    { sqliteName: 'SQLITE_BUSY_SNAPSHOT' },
  );
  await run(() => {});
  assert.deepEqual(await client.query('SELECT n FROM log'), [{ n: 11 }, { n: 3 }]);
});

test('an INSERT with many parameters reports its reassigned rowid, and the result object is mutable', async () => {
  await using client = await node.connect('parameters.db');
  await client.exec('CREATE TABLE log (n)');
  const values = Array.from({ length: 300 }, (_, i) => i);
  const result = await client.transaction(
    async tx => {
      const inserted = await tx.exec(`INSERT INTO log SELECT 1 IN (${values.map(() => '?').join()})`, values);
      await client.exec('INSERT INTO log VALUES (0)');
      return inserted;
    },
    { mode: 'concurrent' },
  );
  assert.equal(result.lastInsertId, 2n);
  assert.equal(Object.assign(result, { lastInsertId: 5n }).lastInsertId, 5n);
});

test('aborting interrupts the first statement, which is pipelined after BEGIN', async () => {
  const slow =
    'WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c WHERE x < 1e7) SELECT x FROM c WHERE x % 10 = 0';
  const controller = new AbortController();
  let statement!: Promise<unknown>;
  const work = async (tx: Transaction): Promise<void> => {
    statement = tx.query(slow).first();
    // After this round trip, the response to BEGIN has arrived.
    await db.sql`SELECT 1`;
    controller.abort();
    await statement;
  };
  await assert.rejects(db.transaction(work, { mode: 'concurrent', signal: controller.signal }), { code: 'ABORTED' });
  await assert.rejects(statement, { code: 'ABORTED' });
});

for (const [limit, options, connections] of [
  ['the default limit', {}, 21],
  ['an explicit limit', { maxConnections: 3 }, 4],
] as const) {
  test(`a read does not wait behind transactions that queue for the lock, with ${limit}`, async () => {
    await using client = await node.connect('concurrent.db', options);
    let queued!: Promise<unknown>;
    await client.transaction(async () => {
      queued = Promise.all(Array.from({ length: 40 }, () => client.transaction(async () => {})));
      await Promise.all(Array.from({ length: 5 }, (_, i) => client.query(`SELECT ${i}`)));
      const { busy, idle, opening } = client.pool;
      assert.equal(busy + idle + opening, connections);
    });
    await queued;
  });
}

for (const multiplex of [true, false]) {
  test(`reads wait for the open connections if the node refuses more, with multiplex: ${multiplex}`, async t => {
    const address = `127.0.0.1:${await freePort()}`;
    await using _limited = await Node.start({ address, directory: temporaryDirectory(t), maxConnections: 18 });
    await using client = await connect({
      servers: [address],
      database: 'limited.db',
      multiplex,
      busyTimeoutMs: 60_000,
    });
    const attempts = { opened: 0, refused: 0 };
    const count = (event: unknown): number => attempts['error' in (event as object) ? 'refused' : 'opened']++;
    let queued!: Promise<unknown>;
    await client.transaction(async () => {
      queued = Promise.all(Array.from({ length: 20 }, () => client.transaction(async () => {})));
      await until(() => client.pool.busy === 16, 'the transactions have their connections');
      subscribe('dqlite-node:client:connect', count);
      t.after(() => unsubscribe('dqlite-node:client:connect', count));
      // A statement that the client has not seen needs a connection of its own.
      await Promise.all(Array.from({ length: 400 }, (_, i) => client.query(`SELECT ${i}`)));
    });
    await queued;
    // Two connections fit. On a busy machine, a reply that takes 250 ms also makes the client reopen them.
    assert.ok(attempts.refused > 0 && attempts.opened < 16, JSON.stringify(attempts));
  });
}

test('calls wait behind a long transaction if the node allows fewer connections than the pool', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  await using _limited = await Node.start({ address, directory: temporaryDirectory(t), maxConnections: 8 });
  const options = { servers: [address], database: 'limited.db' };
  await using client = await connect({ ...options, busyTimeoutMs: 60_000 });
  let queued!: Promise<unknown>;
  await client.transaction(async () => {
    queued = Promise.all(Array.from({ length: 20 }, () => client.transaction(async () => {})));
    await until(() => client.pool.busy === 8 && client.pool.opening === 1, 'only one refused connection is retried');
    // This outlasts the default acquireTimeoutMs of the queued calls.
    await assert.rejects(connect({ ...options, acquireTimeoutMs: 11_000 }), {
      code: 'NO_LEADER',
      hint: /connection limit/,
    });
  });
  await queued;
});

test('transactions leave a connection for reads if the node allows no more than maxConnections', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  await using _limited = await Node.start({ address, directory: temporaryDirectory(t), maxConnections: 4 });
  await using client = await connect({ servers: [address], database: 'limited.db', maxConnections: 4 });
  let queued!: Promise<unknown>;
  await client.transaction(async () => {
    queued = Promise.all(Array.from({ length: 20 }, () => client.transaction(async () => {})));
    await until(() => client.pool.busy + client.pool.idle === 4, 'the node accepts no more connections');
    assert.equal(client.pool.busy, 3);
    await client.query('SELECT 1');
  });
  await queued;
});

test('a lone optimistic transaction reuses the ids that it has deleted, as SQLite does', async () => {
  await using client = await node.connect('reused.db', { optimistic: true });
  await client.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, n); INSERT INTO t (n) VALUES (1), (2), (3)');
  const rows = await client.transaction(async tx => {
    await tx.exec('DELETE FROM t WHERE n > 1');
    return await tx.query<{ id: number }>('INSERT INTO t (n) VALUES (4) RETURNING id');
  });
  assert.equal(rows[0]!.id, 2);
});
