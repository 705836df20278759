/**
 * A default transaction of an embedded client has the same results and outcome wherever it runs (design rules, "Lock grants").
 * `onBothPaths` compares it with the same transaction of a separate client, which the leader runs.
 */

import assert from 'node:assert/strict';
import { tracingChannel } from 'node:diagnostics_channel';
import { after, before, test, type TestContext } from 'node:test';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { sql as drizzleSql } from 'drizzle-orm';
import { Kysely, sql as kyselySql } from 'kysely';
import { connect, DqliteError, type Client, type Trace, type Transaction } from '../../../src/client/index.ts';
import { GrantedConnection, SlowDiskDetector } from '../../../src/core/engine/granted/index.ts';
import { ActivityMonitor, SEPARATE_ENTRY_ROWS } from '../../../src/core/engine/index.ts';
import { GrantedPages } from '../../../src/core/pages/index.ts';
import { drizzle } from '../../../src/drivers/drizzle/index.ts';
import { DqliteDialect } from '../../../src/drivers/kysely/index.ts';
import { PrismaDqlite } from '../../../src/drivers/prisma/index.ts';
import { Node } from '../../../src/node/index.ts';
import { GRANT_LIMITS, type TransactionPlacement } from '../../../src/protocol/wire/index.ts';
import { lastReleaseDirectory } from '../../support/builds/last-release.ts';
import { TestNode, type StartOptions } from '../../support/cluster/node.ts';
import { Placements } from '../../support/cluster/placements.ts';
import { serve } from '../../support/cluster/serve.ts';
import { fullTest, gateTestIf } from '../../support/gate.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

const SCHEMA = `
  CREATE TABLE t (id INTEGER PRIMARY KEY, v UNIQUE CHECK (v <> 'bad'));
  CREATE TABLE child (parent REFERENCES t DEFERRABLE INITIALLY DEFERRED);
  INSERT INTO t VALUES (1, 'first')`;
const INSERT = "INSERT INTO t (v) VALUES ('new')";
const numbers = (count: number): string => `WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${count})`;
const WITH_ITEMS = `${SCHEMA}; CREATE TABLE item AS ${numbers(300)} SELECT i AS a, i AS b FROM n`;
const ENDLESS = `${numbers(-1)} SELECT max(i) FROM n`;
/** Longer than a granted transaction may go without a request. */
const SILENCE_MS = 101;
/** Long enough for a database to be closed in this thread. */
const IDLE_MS = 71_000;
const MAX_OPEN_DATABASES = 16;

const freeAddress = async (): Promise<string> => `127.0.0.1:${await freePort()}`;

const names = new WeakMap<Client, string>();
const nameOf = (db: Client): string => names.get(db)!;

class Scene {
  readonly server: TestNode;
  readonly placements: Placements;
  #databases = 0;
  #opened = 0;

  constructor(server: TestNode) {
    this.server = server;
    this.placements = new Placements(server.node);
  }

  static async start(options: StartOptions = {}): Promise<Scene> {
    const address = await freeAddress();
    return new Scene(await TestNode.start({ address, bind: address, ...options }));
  }

  /** Returns a separate client of a new database. */
  async separate(schema = SCHEMA): Promise<Client> {
    return this.#create(database => connect({ servers: [this.server.address], database }), schema);
  }

  async #create(open: (name: string) => Promise<Client>, schema: string): Promise<Client> {
    const name = `db-${this.#databases++}`;
    const db = await open(name);
    names.set(db, name);
    await db.exec(schema);
    return db;
  }

  /** Returns an embedded client of a new database, which is ready for grants. */
  async embedded(schema = SCHEMA): Promise<Client> {
    // Only a few databases can be open for grants, and only idle ones are closed.
    if (++this.#opened % MAX_OPEN_DATABASES === 1) this.server.host.clock.leap(IDLE_MS);
    const db = await this.#create(name => this.server.node.connect(name), schema);
    await this.placements.warmUp(db);
    return db;
  }

  /** Runs `work` on a new database. */
  async on<T>(path: 'separate' | 'embedded', work: (db: Client) => Promise<T>, schema?: string): Promise<T> {
    await using db = await this[path](schema);
    return await work(db).finally(() => this.server.host.files.release());
  }
}

let scene: Scene;
before(async () => void (scene = await Scene.start()));
after(() => scene.server.close());

async function startScene(t: TestContext, options?: StartOptions): Promise<Scene> {
  const started = await Scene.start(options);
  t.after(() => started.server.close());
  return started;
}

/** Returns the value, or the fields of the error that an application can act on. */
async function outcomeOf(db: Client, work: PromiseLike<unknown>): Promise<unknown> {
  try {
    return await work;
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error;
    const { code, sqliteName, committed, message } = error;
    return { code, sqliteName, committed, message: message.replaceAll(nameOf(db), 'the database') };
  }
}

const valuesOf = async (db: Client): Promise<unknown[]> =>
  (await db.query('SELECT substr(v, 1, 10) FROM t ORDER BY id LIMIT 5', [], { rows: 'array' })).flat();

interface Compared {
  readonly outcome: unknown;
  readonly values: unknown[];
}

/** Asserts that `work` has the same outcome and leaves the same rows on both paths, and returns those. */
async function onBothPaths(
  placement: TransactionPlacement,
  work: (db: Client) => Promise<unknown>,
  schema?: string,
): Promise<Compared> {
  const run = async (db: Client): Promise<Compared> => ({
    outcome: await outcomeOf(db, work(db)),
    values: await valuesOf(db),
  });
  const expected = await scene.on('separate', run, schema);
  assert.deepEqual(await scene.placements.expect(placement, () => scene.on('embedded', run, schema)), expected);
  return expected;
}

const afterInsert =
  (work: (tx: Transaction, db: Client) => PromiseLike<unknown>) =>
  (db: Client): Promise<unknown> =>
    db.transaction(async tx => {
      await tx.exec(INSERT);
      return work(tx, db);
    });

const query = (sql: string): ReturnType<typeof afterInsert> => afterInsert(tx => tx.query(sql));

function assertFailed({ outcome, values }: Compared, expected: object, kept: readonly string[] = ['first']): void {
  assert.partialDeepStrictEqual(outcome, expected);
  assert.deepEqual(values, kept);
}

// --- Results and errors -------------------------------------------------------------------------------------------

test('a local transaction returns the same rows, ids and counts, and rolls back to its savepoints', async () => {
  const { values } = await onBothPaths('local', db =>
    db.transaction(async tx => [
      { ...(await tx.exec(INSERT)) },
      await tx
        .transaction(inner => inner.exec('DELETE FROM t').then(() => Promise.reject(new Error('undo'))))
        .catch(String),
      await tx.query("UPDATE t SET v = v || '!' RETURNING *"),
      await tx.query('SELECT *, last_insert_rowid(), changes() FROM t'),
    ]),
  );
  assert.deepEqual(values, ['first!', 'new!']);
});

for (const [sql, sqliteName, kept] of [
  [INSERT, 'SQLITE_CONSTRAINT_UNIQUE', ['first', 'new']],
  ["INSERT OR FAIL INTO t (v) VALUES ('kept'), ('bad')", 'SQLITE_CONSTRAINT_CHECK', ['first', 'new', 'kept']],
  ['SELECT missing FROM t', 'SQLITE_ERROR', ['first', 'new']],
] as const) {
  test(`a caught ${sqliteName} comes from the leader, and the transaction continues`, async () => {
    const compared = await onBothPaths(
      'moved error',
      afterInsert((tx, db) => outcomeOf(db, tx.query(sql))),
    );
    assertFailed(compared, { sqliteName }, kept);
  });
}

test('an error that ends the transaction fails its COMMIT', async () => {
  const work = afterInsert(tx => tx.exec("INSERT OR ROLLBACK INTO t (v) VALUES ('bad')").catch(() => {}));
  assertFailed(await onBothPaths('moved error', work), { committed: false });
});

test('a deferred foreign key fails the COMMIT', async () => {
  const compared = await onBothPaths('moved error', query('INSERT INTO child VALUES (9)'));
  assertFailed(compared, { sqliteName: 'SQLITE_CONSTRAINT_FOREIGNKEY', committed: false });
});

test('a move keeps the random numbers and times that the transaction has seen', async () => {
  const work = afterInsert(async tx => {
    const written = await tx.query("INSERT INTO t (v) VALUES (random() || strftime('%f')) RETURNING v");
    scene.server.host.clock.leap(5);
    await tx.query('PRAGMA user_version');
    assert.deepEqual(await tx.query('SELECT v FROM t WHERE id = 3'), written);
    await tx.exec('DELETE FROM t WHERE id = 3');
  });
  await onBothPaths('moved statement', work);
});

const MOVING: Record<string, [TransactionPlacement, (db: Client) => Promise<unknown>]> = {
  'a PRAGMA': ['moved statement', query('PRAGMA table_info(t)')],
  DDL: ['moved statement', query('CREATE TABLE copy AS SELECT * FROM t')],
  'a script': [
    'moved statement',
    afterInsert(async tx => (await tx.exec('DELETE FROM child; UPDATE t SET v = id')).rowsAffected),
  ],
  'a row loop': ['moved statement', afterInsert(tx => Array.fromAsync(tx.query('SELECT * FROM t')))],
  'long SQL': ['moved statement', query(`SELECT '${'x'.repeat(GRANT_LIMITS.sqlBytes)}' AS long`)],
  'the local time zone': ['moved statement', query("SELECT datetime(0, 'unixepoch', 'localtime')")],
  'a write in the local time zone': ['moved statement', query("INSERT INTO t (v) VALUES (date('2027-01-01', 'utc'))")],
  'a large result': ['moved size', query(`SELECT zeroblob(${2 * GRANT_LIMITS.valueBytes})`)],
  'a large parameter': [
    'moved size',
    afterInsert(tx => tx.query('SELECT length(?)', [new Uint8Array(GRANT_LIMITS.recordBytes)])),
  ],
  'many changed pages': [
    'moved size',
    afterInsert(async tx => {
      for (let i = 0; i < 40; i++) await tx.exec('INSERT INTO child VALUES (zeroblob(30000))');
      return (await tx.exec('DELETE FROM child')).rowsAffected;
    }),
  ],
};

for (const [name, [placement, work]] of Object.entries(MOVING)) {
  test(`${name} moves the transaction, with its earlier writes`, async () => {
    assert.ok((await onBothPaths(placement, work)).values.length > 1);
  });
}

/** Returns the CPU time of the longest statement in this thread, which a busy machine does not lengthen. */
function watchBlocking(t: TestContext): () => number {
  let longestMs = 0;
  const { attempt } = GrantedConnection.prototype;
  t.mock.method(
    GrantedConnection.prototype,
    'attempt',
    function (this: GrantedConnection, ...all: Parameters<typeof attempt>) {
      const start = process.threadCpuUsage();
      const result = attempt.apply(this, all);
      const { user, system } = process.threadCpuUsage(start);
      longestMs = Math.max(longestMs, (user + system) / 1000);
      return result;
    },
  );
  return () => longestMs;
}

test('an endless query stops early in this thread, and times out on the leader', async t => {
  const longestMs = watchBlocking(t);
  const work = afterInsert((tx, db) => outcomeOf(db, tx.query(ENDLESS, [], { timeoutMs: 300 })));
  assertFailed(await onBothPaths('moved slow', work), { code: 'TIMEOUT' }, ['first', 'new']);
  assert.ok(longestMs() < 100, `${longestMs()} ms`);
});

test('count(*) of a large table stops between two pages, and moves', async t => {
  const schema = `${SCHEMA}; CREATE TABLE large AS ${numbers(2000)} SELECT zeroblob(3000) FROM n`;
  const { clock } = scene.server.host;
  let reads = 0;
  const work = async (db: Client): Promise<unknown> => {
    // SQLite counts in one instruction. Each page takes 1 ms here.
    const { read } = GrantedPages.prototype;
    const slowRead = t.mock.method(
      GrantedPages.prototype,
      'read',
      function (this: GrantedPages, ...all: Parameters<typeof read>) {
        clock.leap(1);
        return read.apply(this, all);
      },
    );
    const rows = await db.transaction(tx => tx.query('SELECT count(*) AS n FROM large'));
    reads = slowRead.mock.callCount();
    slowRead.mock.restore();
    return rows;
  };
  assert.deepEqual((await onBothPaths('moved slow', work, schema)).outcome, [{ n: 2000 }]);
  assert.ok(reads < 200, `${reads} pages`);
});

test('an FTS5 option whose COMMIT has failed does not affect later transactions', async () => {
  const schema = `${SCHEMA}; CREATE VIRTUAL TABLE f USING fts5(a)`;
  const work = async (db: Client): Promise<unknown> => {
    const rejected = db.transaction(async tx => {
      await tx.exec("INSERT INTO f (f, rank) VALUES ('pgsz', 64)");
      await db.cluster.freeze(nameOf(db));
    });
    await assert.rejects(rejected, { sqliteName: 'SQLITE_READONLY_FROZEN' });
    await db.cluster.unfreeze(nameOf(db));
    // FTS5 reloads its options only if their version differs, and this gives them the version of the failed change.
    await db.exec("INSERT INTO f (f, rank) VALUES ('automerge', 8)");
    const words = Array.from({ length: 50 }, (_, i) => `w${i}`).join(' ');
    await db.transaction(tx => tx.exec('INSERT INTO f VALUES (?)', [words]));
    return db.query('SELECT count(*) FROM f_data');
  };
  await onBothPaths('local', work, schema);
});

test('a local COMMIT counts the rows that FTS5 writes', async () => {
  const schema = `${SCHEMA}; CREATE VIRTUAL TABLE f USING fts5(a, content = '', contentless_delete = 1);
    INSERT INTO f (rowid, a) VALUES (1, 'one')`;
  const totalOf = async (tx: Transaction) => (await tx.query<{ n: number }>('SELECT total_changes() AS n'))[0]!.n;
  const work = async (db: Client): Promise<number> => {
    const before = await db.transaction(async tx => {
      const total = await totalOf(tx);
      await tx.exec("INSERT OR REPLACE INTO f (rowid, a) VALUES (1, 'two')");
      return total;
    });
    return (await db.transaction(totalOf)) - before;
  };
  await onBothPaths('local', work, schema);
});

for (const [name, change] of Object.entries({
  'ALTER TABLE': 'ALTER TABLE item RENAME c TO c',
  'a table rebuild': `CREATE TABLE copy AS SELECT * FROM item; ALTER TABLE item RENAME TO old;
    CREATE TABLE item (id INTEGER PRIMARY KEY, a, b, c); INSERT INTO item SELECT * FROM copy; DROP TABLE old;
    CREATE INDEX item_ab ON item (a, b)`,
})) {
  test(`a move replays a write with the same query plan after ${name}`, async () => {
    const schema = `${SCHEMA}; CREATE TABLE item (id INTEGER PRIMARY KEY, a, b, c); CREATE INDEX item_ab ON item (a, b);
    ${numbers(200)} INSERT INTO item SELECT i, 1, -i, 0 FROM n; ANALYZE`;
    const work = async (db: Client): Promise<unknown> => {
      await db.exec(change);
      return db.transaction(async tx => {
        const updated = await tx.query(
          'UPDATE item SET c = 1 WHERE id = (SELECT id + c FROM item WHERE a = 1) RETURNING id',
        );
        await tx.query('PRAGMA user_version');
        return updated;
      });
    };
    await onBothPaths('moved statement', work, schema);
  });
}

test('a move replays a recompiled DELETE whose only WHERE is in a CTE', async () => {
  const remove = 'WITH x AS (SELECT 1 WHERE 1) DELETE FROM item';
  await using db = await scene.embedded(WITH_ITEMS);
  await assert.rejects(
    db.transaction(tx => tx.exec(remove).then(() => Promise.reject(new Error('undo')))),
    /undo/,
  );
  await db.exec('ANALYZE');
  await db.transaction(tx => tx.exec(remove));
  await db.exec('INSERT INTO item VALUES (1, 1); ANALYZE');
  const moving = () => db.transaction(tx => tx.exec(remove).then(() => tx.query('PRAGMA user_version')));
  await scene.placements.expect('moved statement', moving);
});

test('a PRAGMA that takes effect despite a syntax error keeps transactions on the leader', async () => {
  await using db = await scene.embedded();
  await using connection = await scene.server.node.connect(nameOf(db), { maxConnections: 1 });
  await assert.rejects(connection.exec('PRAGMA foreign_keys = 0 SELECT 1'), /syntax error/);
  const write = () => connection.transaction(tx => tx.exec('INSERT INTO child VALUES (99)'));
  await scene.placements.expect('declined connection-state', write);
});

test('settings that equal the defaults do not keep transactions on the leader', async () => {
  await using db = await scene.embedded();
  await db.exec('PRAGMA foreign_keys = ON');
  await db.transaction(tx => tx.exec('PRAGMA defer_foreign_keys = ON'));
  await scene.placements.expect('local', () => db.transaction(tx => tx.exec('DELETE FROM t')));
});

// --- Limits and interventions -------------------------------------------------------------------------------------

test('a leader whose requests are too small for the pages declines grants', async t => {
  const { server, placements } = await startScene(t, { maxRequestBytes: 65_536 });
  await using db = await server.node.connect('app.db');
  await db.exec(SCHEMA);
  const write = () => db.transaction(tx => tx.exec('UPDATE t SET v = randomblob(100000)'));
  await placements.expect('declined limits', write);
});

test('a transaction reads from an ordinary disk itself, and leaves a slow one to the leader', async t => {
  const slowScene = await startScene(t);
  const { server, placements } = slowScene;
  await using db = await slowScene.embedded();
  let readMs = 1;
  t.mock.method(SlowDiskDetector.prototype, 'endPeriodIfDue', function (this: SlowDiskDetector) {
    for (let i = 0; i < 100; i++) {
      this.readBegan();
      server.host.clock.leap(readMs);
      this.readEnded();
    }
  });
  await placements.warmUp(db);
  readMs = 10;
  await placements.expect('declined slow-disk', () => db.transaction(tx => tx.query('SELECT 1')));
});

const LOWER_LIMITS: readonly NonNullable<StartOptions['engine']>[] = [
  { transactionIdleTimeoutMs: 999 },
  { sqlite: { maxValueBytes: GRANT_LIMITS.valueBytes - 1 } },
  { maxStepMs: 99 },
  { maxStatementMs: 99 },
  { maxSpoolBytes: GRANT_LIMITS.resultBytes - 1 },
  { maxRowBytes: GRANT_LIMITS.resultBytes - 1 },
  { maxUnreadBytes: GRANT_LIMITS.resultBytes - 1 },
  { sqlite: { tempBytesPerConnection: GRANT_LIMITS.tempBytes - 1 } },
  { sqlite: { tempBytes: GRANT_LIMITS.tempBytes - 1 } },
  { sqlite: { maxTriggers: GRANT_LIMITS.triggers - 1 } },
  { sqlite: { cacheKib: GRANT_LIMITS.cacheKib } },
  { sqlite: { heapBytes: 48 * 2 ** 20 } },
];

for (const [i, engine] of LOWER_LIMITS.entries()) {
  gateTestIf(i < 2)(`a leader with ${JSON.stringify(engine)} declines grants`, async t => {
    const { server, placements } = await startScene(t, { engine });
    await using db = await server.node.connect('app.db');
    await db.exec(SCHEMA);
    await placements.expect('declined limits', () => db.transaction(tx => tx.exec('UPDATE t SET v = id')));
    assert.deepEqual(await valuesOf(db), ['1']);
  });
}

test("the leader's limit on the size of a transaction applies to shipped pages", async t => {
  const limited = await startScene(t, { engine: { sqlite: { maxTransactionBytes: 64 * 1024 } } });
  const work = (db: Client): Promise<unknown> =>
    outcomeOf(
      db,
      db.transaction(tx => tx.exec(`${numbers(4)} INSERT INTO t (v) SELECT randomblob(30000) FROM n`)),
    );
  const expected = await limited.on('separate', work);
  assert.partialDeepStrictEqual(expected, { sqliteName: 'SQLITE_FULL', committed: false });
  assert.deepEqual(await limited.placements.expect('local', () => limited.on('embedded', work)), expected);
});

test('a quota rejects growth, but not a transaction that only deletes', async () => {
  const withQuota =
    (sql: string) =>
    async (db: Client): Promise<unknown> => {
      await db.cluster.setQuota(nameOf(db), 4096);
      return db.transaction(tx => tx.query(sql));
    };
  const grown = await onBothPaths('local', withQuota('INSERT INTO t (v) VALUES (zeroblob(30000))'));
  assertFailed(grown, { committed: false });
  assert.deepEqual((await onBothPaths('local', withQuota('DELETE FROM t'))).values, []);
});

function cancelAsOperator(db: Client): void {
  // The list leaves out transactions that have just begun.
  scene.server.host.clock.leap(1000);
  const monitor = new ActivityMonitor(scene.server.engine);
  const holder = monitor.list().clients.find(client => client.database === nameOf(db) && client.holdsLock);
  assert.equal(monitor.cancel(holder!.id, 'an operator canceled it'), 'ended');
}

for (const [name, intervene, expected] of [
  ['a freeze', (db: Client) => db.cluster.freeze(nameOf(db)), { sqliteName: 'SQLITE_READONLY_FROZEN' }],
  ["an operator's cancellation", cancelAsOperator, { sqliteName: 'SQLITE_ABORT_ROLLBACK' }],
] as const) {
  test(`${name} fails the COMMIT`, async () => {
    assertFailed(
      await onBothPaths(
        'local',
        afterInsert(async (_, db) => intervene(db)),
      ),
      expected,
    );
  });

  test(`${name} fails the first statement after 100 ms`, async () => {
    const work = afterInsert(async (tx, db) => {
      await intervene(db);
      scene.server.host.clock.leap(SILENCE_MS);
      await tx.query('SELECT 1');
      assert.fail('the statement has succeeded');
    });
    assertFailed(await onBothPaths('moved aborted', work), expected);
  });
}

test('a transaction that only runs local statements is not idle', async t => {
  const impatient = await startScene(t, { engine: { transactionIdleTimeoutMs: 5000 } });
  const work = afterInsert(async tx => {
    for (let i = 0; i < 20; i++) {
      impatient.server.host.clock.leap(500);
      await tx.query('SELECT 1');
    }
  });
  await impatient.placements.expect('local', () => impatient.on('embedded', work));
});

// --- Cancellation -------------------------------------------------------------------------------------------------

test('a statement whose signal is already aborted does not run', async () => {
  const work = afterInsert((tx, db) => outcomeOf(db, tx.exec('DELETE FROM t', [], { signal: AbortSignal.abort() })));
  assertFailed(await onBothPaths('local', work), { code: 'ABORTED' }, ['first', 'new']);
});

test('a transaction whose signal is aborted rolls back', async () => {
  const work = (db: Client): Promise<unknown> => {
    const controller = new AbortController();
    return db.transaction(tx => tx.exec(INSERT).then(() => controller.abort()), { signal: controller.signal });
  };
  assertFailed(await onBothPaths('local', work), { code: 'ABORTED', committed: false });
});

test('a transaction that times out in the queue for the lock does not run', async () => {
  const work = afterInsert((_, db) =>
    outcomeOf(
      db,
      db.transaction(() => assert.fail('it has run'), { timeoutMs: 50 }),
    ),
  );
  assertFailed(await onBothPaths('local', work), { code: 'TIMEOUT' }, ['first', 'new']);
});

/** Runs a transaction whose lock follows an uncommitted UPDATE. `work` must call `release` to let that commit. */
const behindUncommitted =
  (work: (tx: Transaction, db: Client, release: () => void) => Promise<unknown>) =>
  async (db: Client): Promise<unknown> => {
    const { server } = scene;
    server.host.files.hold();
    const written = db.exec("UPDATE t SET v = 'pending'");
    await until(() => server.database(nameOf(db)).hasUncommitted, 'the write has run');
    const [result] = await Promise.all([
      db.transaction(tx => work(tx, db, () => server.host.files.release())),
      written,
    ]);
    return result;
  };

test('a read that waits for a commit times out, and the transaction continues', async () => {
  const work = behindUncommitted(async (tx, db, release) => {
    const outcome = await outcomeOf(db, tx.query('SELECT v FROM t', [], { timeoutMs: 50 }));
    release();
    await tx.exec(INSERT);
    return outcome;
  });
  assertFailed(await onBothPaths('local', work), { code: 'TIMEOUT' }, ['pending', 'new']);
});

test('a write that is canceled while it waits for a commit still succeeds', async () => {
  const work = behindUncommitted(async (tx, db, release) => {
    const signal = AbortSignal.timeout(200);
    signal.addEventListener('abort', () => setImmediate(release));
    return outcomeOf(db, tx.query("UPDATE t SET v = v || '!' RETURNING v", [], { signal }));
  });
  assert.deepEqual(await onBothPaths('local', work), { outcome: [{ v: 'pending!' }], values: ['pending!'] });
});

// --- What others see ----------------------------------------------------------------------------------------------

test('the change feed has the rows of a local transaction', async () => {
  const { outcome } = await onBothPaths('local', async db => {
    const feed = db.changes();
    await feed.next();
    await afterInsert(tx => tx.exec('DELETE FROM t WHERE id = 1'))(db);
    const { value } = await feed.next();
    await feed.return();
    return value!.changes;
  });
  assert.equal((outcome as unknown[]).length, 2);
});

test('a large transaction gets a separate log entry, so that it can be undone alone', async () => {
  const { outcome } = await onBothPaths(
    'local',
    async db => {
      const { server } = scene;
      const feed = db.changes();
      await feed.next();
      server.host.files.hold();
      const writes: Promise<unknown>[] = [];
      // The first entry occupies the disk, so the others could share the second.
      for (const [i, rows] of [1, 1, 1, SEPARATE_ENTRY_ROWS, 1].entries()) {
        const ran = Promise.withResolvers<unknown>();
        writes.push(
          db.transaction(tx =>
            tx.exec('UPDATE item SET b = 0 WHERE rowid > ?1 AND rowid <= ?1 + ?2', [50 * i, rows]).then(ran.resolve),
          ),
        );
        await ran.promise;
        await until(() => server.database(nameOf(db)).lock.owner === undefined, 'the COMMIT has arrived');
      }
      server.host.files.release();
      await Promise.all(writes);
      const sizes: number[] = [];
      for await (const { changes } of feed)
        if (sizes.push(changes.length) && sizes.reduce((sum, size) => sum + size) === SEPARATE_ENTRY_ROWS + 4) break;
      return Math.max(...sizes);
    },
    WITH_ITEMS,
  );
  assert.equal(outcome, SEPARATE_ENTRY_ROWS);
});

test('a local transaction has the same traces', async () => {
  const { outcome } = await onBothPaths('local', async db => {
    const seen: unknown[] = [];
    const asyncEnd = ({ name, attributes }: Trace): void =>
      void seen.push([
        name.replace(nameOf(db), ''),
        { ...attributes, 'db.namespace': attributes['db.namespace'] === nameOf(db) },
      ]);
    const nothing = (): void => {};
    const subscribers = { start: nothing, end: nothing, asyncStart: nothing, asyncEnd, error: nothing };
    const channels = ['query', 'transaction'].map(kind => tracingChannel<Trace, object>(`dqlite-node:${kind}`));
    for (const channel of channels) channel.subscribe(subscribers);
    await query('SELECT v FROM t')(db);
    for (const channel of channels) channel.unsubscribe(subscribers);
    return seen;
  });
  assert.ok((outcome as unknown[]).length >= 3);
});

for (const [placement, last] of [
  ['local', 'SELECT 2'],
  ['moved statement', 'PRAGMA user_version'],
] as const) {
  test(`the statements of a ${placement.split(' ')[0]} transaction count once in the statistics, and get index advice`, async () => {
    const work = async (db: Client): Promise<unknown> => {
      await db.transaction(async tx => {
        for (const a of [1, 2]) await tx.query('SELECT b FROM item WHERE a = ?', [a]);
        await tx.exec('UPDATE item SET b = 0 WHERE rowid <= 3');
        await tx.query(last);
      });
      const read = async (): Promise<unknown[][]> =>
        (await db.cluster.statementStatistics({ database: nameOf(db), explain: true })).statements
          .filter(({ sql }) => /^(?:SELECT b|UPDATE)/.test(sql))
          .map(one => [
            one.sql,
            one.calls,
            one.rowsReturned,
            one.rowsChanged,
            one.fullScanSteps,
            one.explanation?.advice.length,
          ])
          .sort();
      await until(async () => (await read()).length === 2, 'the report has arrived');
      return read();
    };
    const [select, update] = (await onBothPaths(placement, work, WITH_ITEMS)).outcome as unknown[][];
    assert.deepEqual(
      [select!.slice(1), update!.slice(1)],
      [
        [2, 2, 0, 598, 1],
        [1, 0, 3, 0, 0],
      ],
    );
  });
}

test('the metric counts each transaction with its placement and reason', async t => {
  const counted = await startScene(t, { http: { address: await freeAddress() } });
  const { placements, server } = counted;
  await using db = await counted.embedded();
  await placements.expect('moved statement', () => db.transaction(tx => tx.query('PRAGMA user_version')));
  const lines = [...Map.groupBy(placements.all, String)].map(([text, { length }]) => {
    const [placement, reason = 'none'] = text.split(' ');
    return `dqlite_embedded_transactions_total{placement="${placement}",reason="${reason}"} ${length}\n`;
  });
  await until(async () => {
    const metrics = await (await fetch(`http://${server.node.httpAddress}/metrics`)).text();
    return lines.every(line => metrics.includes(line));
  }, lines.join(''));
});

// --- Who gets grants ----------------------------------------------------------------------------------------------

test('Drizzle, Kysely and Prisma run their transactions in this thread', async () => {
  const write = 'UPDATE t SET v = v || 1';
  const { placements } = scene;
  await using db = await scene.embedded();
  await placements.expect('local', () =>
    drizzle(db).transaction(async tx => void (await tx.run(drizzleSql.raw(write)))),
  );
  const kysely = new Kysely({ dialect: new DqliteDialect(db) });
  await placements.expect('local', () => kysely.transaction().execute(tx => kyselySql.raw(write).execute(tx)));
  const prisma = await new PrismaDqlite(async () => db).connect();
  await placements.expect('local', async () => {
    const tx = await prisma.startTransaction();
    await tx.executeRaw({ sql: write, args: [], argTypes: [] });
    await tx.commit();
  });
  assert.match(String(await valuesOf(db)), /^first111/);
});

test('clients with optimistic, and those of connectMany, ask for no grants', async () => {
  const { placements, server } = scene;
  await using db = await scene.embedded();
  await using optimistic = await server.node.connect(nameOf(db), { optimistic: true });
  await using many = await server.node.connectMany();
  const { length } = placements.all;
  for (const client of [optimistic, many.get(nameOf(db))])
    await client.transaction(tx => tx.exec('UPDATE t SET v = v || 1'), { mode: 'immediate' });
  assert.deepEqual([placements.all.slice(length), await valuesOf(db)], [[], ['first11']]);
});

test('a default transaction does not conflict with an optimistic one that changes other rows', async () => {
  await using db = await scene.embedded();
  let runs = 0;
  const work = async (tx: Transaction): Promise<void> => {
    runs++;
    await tx.query('SELECT v FROM t WHERE id = 1');
    await tx.exec("UPDATE t SET v = 'mine' WHERE id = 1");
    await scene.placements.expect('declined optimistic', () =>
      db.transaction(other => other.exec("REPLACE INTO t VALUES (2, 'new')")),
    );
  };
  await using optimistic = await scene.server.node.connect(nameOf(db), { optimistic: true });
  await optimistic.transaction(work);
  assert.deepEqual([runs, await valuesOf(db)], [1, ['mine', 'new']]);
});

test('a connection with a temporary table runs its transactions on the leader', async () => {
  await using ready = await scene.embedded();
  await using db = await scene.server.node.connect(nameOf(ready), { maxConnections: 1 });
  await db.exec("CREATE TEMP TABLE t AS SELECT 'temporary' AS v");
  const rows = await scene.placements.expect('declined connection-state', () =>
    db.transaction(tx => tx.query('SELECT v FROM t')),
  );
  assert.deepEqual(rows, [{ v: 'temporary' }]);
});

fullTest('a leader of the last release runs the transactions of an embedded client', async t => {
  const leader = await freeAddress();
  await serve(t, { address: leader, directory: temporaryDirectory(t), root: lastReleaseDirectory() });
  const node = await Node.start({ address: await freeAddress(), directory: temporaryDirectory(t), join: [leader] });
  t.after(() => node.close());
  const placements = new Placements(node);
  const db = await node.connect('app.db');
  await db.exec(SCHEMA);
  for (let i = 0; i < 50; i++) await db.transaction(tx => tx.exec('INSERT INTO t (v) VALUES (?)', [i]));
  assert.deepEqual([node.isLeader, await db.query('SELECT count(*) AS n FROM t')], [false, [{ n: 51 }]]);
  assert.deepEqual(
    placements.all.filter(placement => !placement.startsWith('declined')),
    [],
  );
});

// --- Memory -------------------------------------------------------------------------------------------------------

setFlagsFromString('--expose-gc');
const collectGarbage = runInNewContext('gc') as () => void;

for (const [name, trigger] of [
  ['an erasure', (_: Scene, db: Client) => db.cluster.erase(nameOf(db))],
  ['a minute without transactions', ({ server }: Scene) => server.host.clock.leap(IDLE_MS)],
] as const) {
  test(`${name} frees the memory of this thread's SQLite`, async t => {
    const own = await startScene(t);
    let memory: WeakRef<object> | undefined;
    const { begin } = GrantedConnection.prototype;
    // A mock would keep its calls, and so the connection.
    GrantedConnection.prototype.begin = function (...all) {
      memory = new WeakRef(this.engine.sqlite.instance.memory);
      return begin.apply(this, all);
    };
    t.after(() => void (GrantedConnection.prototype.begin = begin));
    await using other = await own.embedded();
    await using db = await own.embedded();
    await query('SELECT * FROM t')(db);
    await trigger(own, db);
    await until(() => (collectGarbage(), memory!.deref() === undefined), 'the memory is freed', 10_000);
    await own.placements.warmUp(other);
  });
}

for (const mode of ['immediate', 'lazy'] as const)
  test(`the leader runs a stream of short ${mode} transactions of its own process, until a long one follows`, async () => {
    const { placements } = scene;
    await using db = await scene.embedded();
    const run = (statements: number): Promise<void> =>
      db.transaction(
        async tx => {
          for (let i = 0; i < statements; i++) await tx.exec('INSERT INTO child VALUES (1)');
        },
        { mode },
      );
    await placements.expect('local', () => run(4));
    const start = placements.all.length;
    await until(async () => (await run(3), placements.all.at(-1) === 'declined short'), 'a declined transaction');
    assert.ok(placements.all.length - start > 64);

    // Statements outside a transaction do not make it long.
    for (let i = 0; i < 4; i++) await db.exec('DELETE FROM child');
    await placements.expect('declined short', () => run(4));
    await placements.expect('local', () => run(1));
    assert.deepEqual(await db.query('SELECT count(*) > 4 AS ok FROM child'), [{ ok: 1 }]);
  });

test('short transactions return to the application once writers queue for the lock', async () => {
  const { placements } = scene;
  await using db = await scene.embedded();
  const run = (): Promise<unknown> => db.transaction(tx => tx.exec('INSERT INTO child VALUES (1)'));
  await until(async () => (await run(), placements.all.at(-1) === 'declined short'), 'a declined transaction');
  await until(async () => {
    const start = placements.all.length;
    await Promise.all(Array.from({ length: 8 }, run));
    return placements.all.slice(start).every(placement => placement === 'local');
  }, 'a burst that runs in this thread');
});

fullTest('only 16 databases are open in this thread, and an idle one makes room', async t => {
  const own = await startScene(t);
  const { server, placements } = own;
  await using clients = new AsyncDisposableStack();
  for (let i = 0; i < MAX_OPEN_DATABASES; i++) clients.use(await own.embedded());
  const db = clients.use(await server.node.connect('last.db'));
  await db.exec(SCHEMA);
  await placements.expect('declined databases', () => db.transaction(tx => tx.exec('DELETE FROM t')));
  for (let i = 0; i < 2; i++) {
    server.host.clock.leap(IDLE_MS / 2);
    await db.transaction(tx => tx.query('SELECT 1'));
  }
  await placements.warmUp(db);
});
