/** With `reads: 'local'`, short reads run in the application's thread. Only their latency differs. */

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { real, type Client, type NamedParameters, type Parameter, type QueryOptions } from '../../src/client/index.ts';
import { Node } from '../../src/node/index.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

/** 300 parameters. SQL longer than 16 KiB always runs on the node. */
const MANY = Array.from({ length: 300 }, (_, i) => i);
const sumOfMany = (comment: string): string => `SELECT ${comment} ${MANY.map(() => '?').join(' + ')} AS sum`;

const DEADLINE_MS = 60_000;

const node = await Node.start({
  address: `127.0.0.1:${await freePort()}`,
  directory: temporaryDirectory({ after }),
});
after(() => node.close());

/** Returns a client that reads locally, and one that reads from the leader. */
async function connect(database: string): Promise<{ near: Client; far: Client }> {
  const options = { acquireTimeoutMs: DEADLINE_MS } as const;
  const near = await node.connect(database, { ...options, reads: 'local' });
  const far = await node.connect(database, options);
  await until(() => near.stalenessMs < Infinity, 'the node knows the age of its copy', DEADLINE_MS);
  await until(() => runsHere(near, 'SELECT 1'), 'SQLite runs in this thread', DEADLINE_MS);
  return { near, far };
}

/** Whether a read completes without a message, that is, while this thread runs only microtasks. */
async function runsHere(db: Client, sql: string, parameters: readonly Parameter[] = []): Promise<boolean> {
  let isDone = false;
  const query = db.query(sql, parameters).then(() => (isDone = true));
  for (let i = 0; i < 100 && !isDone; i++) await Promise.resolve();
  const ranHere = isDone;
  await query;
  return ranHere;
}

test('an in-process read returns the same result as the leader', async () => {
  const { near, far } = await connect('same.db');
  await near.exec(`CREATE TABLE t (id INTEGER PRIMARY KEY, yes BOOLEAN, day DATETIME, text TEXT, bytes BLOB, number REAL);
    INSERT INTO t VALUES (1, 1, '2026-05-05 12:00:00', 'é', x'00ff', 1.5), (2, NULL, NULL, NULL, NULL, NULL),
      (3, 0, 1777982400, 'a' || char(0) || 'b', zeroblob(5000), 7), (9007199254740993, 2, 'never', '', x'', -0.0)`);
  const all: readonly [sql: string, parameters?: readonly Parameter[] | NamedParameters, options?: QueryOptions][] = [
    ['SELECT * FROM t WHERE id < 4'],
    ['SELECT * FROM t WHERE id < 4', [], { rows: 'array', integers: 'bigint', blobs: 'base64', dates: 'date' }],
    ['SELECT * FROM t', [], { integers: 'string' }],
    ['SELECT * FROM t'],
    ['SELECT day FROM t', [], { dates: 'date', integers: 'string' }],
    ['SELECT ?, ?, ?, ?, ?, ?', [1, 2n ** 62n, 'text', new Uint8Array([1, 2]), new Date(0), real(1)]],
    ['SELECT :a AS a, :b AS b, typeof(:a) AS c', { a: true, b: null }],
    [sumOfMany(''), MANY],
    [sumOfMany(`/* ${'long '.repeat(4000)}*/`), MANY],
    ['SELECT "no column" FROM t'],
    ['SELECT * FROM absent'],
    ['SELECT abs(-9223372036854775808)'],
    ['SELECT 1 WHERE 0'],
    ['PRAGMA table_info(t)'],
    ['SELECT id, zeroblob(3000000) AS large FROM t LIMIT 2', [], { integers: 'string' }],
  ];
  const outcome = async (db: Client, [sql, parameters = [], options = {}]: (typeof all)[number]): Promise<unknown> => {
    const query = db.query(sql, parameters, { ...options, rows: options.rows as 'array' });
    return query.result().then(
      ({ columns, rows }) => ({ columns, rows }),
      (error: unknown) => ({ ...(error as object), message: String(error) }),
    );
  };
  for (const one of all) assert.deepEqual(await outcome(near, one), await outcome(far, one), one[0].slice(0, 60));
  await until(() => runsHere(near, 'SELECT * FROM t WHERE id = ?', [1]), 'a read in this thread');
  assert.ok(!(await runsHere(far, 'SELECT * FROM t WHERE id = ?', [1])));
});

test("in-process reads see the client's own writes and do not starve the event loop", async () => {
  const { near } = await connect('written.db');
  await near.exec('CREATE TABLE t (a)');
  for (let i = 1; i <= 100; i++) {
    await near.exec('INSERT INTO t VALUES (?)', [i]);
    assert.deepEqual(await near.sql`SELECT count(*) AS n, max(a) AS a FROM t`, [{ n: i, a: i }]);
  }
  let hasTurned = false;
  setImmediate(() => (hasTurned = true));
  const endMs = performance.now() + DEADLINE_MS;
  while (!hasTurned && performance.now() < endMs) await near.sql`SELECT count(*) FROM t`;
  assert.ok(hasTurned, 'the event loop has turned');
  const long =
    'WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < 1000000) SELECT count(*) AS n FROM c';
  assert.ok(!(await runsHere(near, long)), 'a long read does not hold this thread up');
  assert.deepEqual(await near.query(long), [{ n: 1_000_000 }]);
});

test('a rejected database name creates no database', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  const local = await Node.start({ address, directory: temporaryDirectory(t), thread: false });
  t.after(() => local.close());
  const { databases } = local.metrics();
  const db = await local.connect('app.db-wal', { reads: 'local' });
  await assert.rejects(db.sql`SELECT 1`.then(), /cannot end in "-wal"/);
  assert.equal(local.metrics().databases, databases);
});

test('every read sees the same account total during concurrent transfers', async () => {
  const { near, far } = await connect('bank.db');
  await far.exec('CREATE TABLE account (id INTEGER PRIMARY KEY, cents INTEGER, pad TEXT)');
  await far.exec('CREATE INDEX by_cents ON account (cents)');
  const ids = 'WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < 200)';
  await far.exec(`${ids} INSERT INTO account SELECT i, 1000, hex(zeroblob(600)) FROM c`);
  const move = `UPDATE account SET cents = cents + CASE id WHEN ?1 THEN 1 ELSE -1 END, pad = hex(randomblob(abs(random() % 600)))
    WHERE id IN (?1, ?2)`;
  let isOver = false;
  let moves = 0;
  const callers = Array.from({ length: 16 }, async (_, caller) => {
    for (; !isOver; moves++) {
      if (moves % 500 === 499) await far.exec('VACUUM');
      else await far.exec(move, [1 + ((7 * moves + caller) % 100), 101 + ((3 * moves + caller) % 100)]);
    }
  });
  const sums = [
    'SELECT sum(cents) AS sum, count(*) AS n FROM account',
    'SELECT sum(cents) AS sum, count(*) AS n FROM account INDEXED BY by_cents WHERE cents > 0',
  ];
  for (let i = 0; i < 2000 || moves < 1000; i++) {
    assert.deepEqual(await near.query(sums[i % 2]!), [{ sum: 200_000, n: 200 }]);
  }
  isOver = true;
  await Promise.all(callers);
});
