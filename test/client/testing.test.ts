/** `dqlite-node/testing` in node:test. Vitest and Jest are tested in `test/interop/test-runners.test.ts`. */

import assert from 'node:assert/strict';
import { existsSync, readdirSync, readlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { connect } from '../../src/client/index.ts';
import { Replica } from '../../src/core/replica/index.ts';
import {
  closeTestDatabases,
  createTestCluster,
  createTestDatabase,
  type TestDatabase,
} from '../../src/node/testing/index.ts';
import { run } from '../support/child.ts';
import { ROOT } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const NUMBERS = 'WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 1000000)';

const column = async (rows: PromiseLike<readonly object[]>): Promise<unknown[]> => (await rows).flatMap(Object.values);

function unlinkedFiles(): number {
  if (process.platform !== 'linux') return 0;
  // The descriptor of the listing itself is closed by now.
  const links = readdirSync('/proc/self/fd')
    .map(name => `/proc/self/fd/${name}`)
    .filter(link => existsSync(link));
  return links.filter(link => /tmp-[\w-]+ \(deleted\)$/.test(readlinkSync(link))).length;
}

// This comes first, because the node of the test databases keeps its files open.
test('a test cluster keeps its rows across leader kills and restarts, and frees its file descriptors', async t => {
  const cluster = await createTestCluster(t);
  const db = await cluster.connect('app', { acquireTimeoutMs: 60_000 });
  assert.deepEqual(
    (await db.cluster.servers()).map(({ address, role }) => [address, role]),
    cluster.servers.map(address => [address, 'voter']),
  );
  await db.exec('CREATE TABLE t (a)');
  for (const round of [1, 2, 3]) {
    const killed = await cluster.killLeader();
    await db.once(String(round), tx => tx.sql`INSERT INTO t VALUES (${round})`);
    assert.notEqual(db.server, killed);
    await cluster.restart();
  }
  const other = await connect({ servers: cluster.servers, database: 'app', acquireTimeoutMs: 60_000 });
  assert.deepEqual(await column(other.sql`SELECT a FROM t`), [1, 2, 3]);
  await other.close();
  assert.ok(process.platform !== 'linux' || unlinkedFiles() > 0);
  await cluster.close();
  await assert.rejects(cluster.killLeader(), { code: 'CLOSED' });
  assert.equal(unlinkedFiles(), 0);
});

test('each test database is isolated, and is deleted and frees its port when its test ends', async t => {
  const observer = await createTestDatabase(t);
  let db!: TestDatabase;
  await t.test('a subtest gets a separate database', async inner => {
    db = await createTestDatabase(inner, { integers: 'bigint' });
    await db.exec('CREATE TABLE t AS SELECT 1 AS a');
    assert.deepEqual(await db.sql`SELECT a FROM t`, [{ a: 1n }]);
    assert.deepEqual(await observer.sql`SELECT * FROM sqlite_schema`, []);
    const other = await connect({ servers: db.servers, database: db.database });
    t.after(() => other.close());
    assert.deepEqual(await other.sql`SELECT a FROM t`, [{ a: 1 }]);
    // A failed test can leave the write lock held.
    await (await db.reserve()).exec('BEGIN IMMEDIATE');
  });
  assert.deepEqual(await observer.cluster.databases(), []);
  await assert.rejects(db.exec('DELETE FROM t'), { code: 'CLOSED' });
  await assert.rejects(connect({ servers: db.servers, database: db.database, acquireTimeoutMs: 50 }));
});

test('a fork starts with the rows of its template and does not modify the template', async t => {
  const template = await createTestDatabase(t);
  assert.deepEqual(await (await createTestDatabase(t, { template })).sql`SELECT * FROM sqlite_schema`, []);
  await template.exec('CREATE TABLE t AS SELECT 1 AS a');
  const forks = await Promise.all([2, 3].map(() => createTestDatabase(t, { template })));
  await Promise.all(forks.map((db, i) => db.sql`INSERT INTO t VALUES (${i + 2})`));
  const contents = await Promise.all([template, ...forks].map(db => column(db.sql`SELECT a FROM t`)));
  assert.deepEqual(contents, [[1], [1, 2], [1, 3]]);
});

test('migrations run once, and again after their files change', async t => {
  const migrations = temporaryDirectory(t);
  const valueAfter = async (): Promise<unknown[]> =>
    column((await createTestDatabase(t, { migrations })).sql`SELECT a FROM t`);
  writeFileSync(path.join(migrations, '1_t.sql'), 'CREATE TABLE t AS SELECT hex(randomblob(16)) AS a');
  assert.deepEqual(await valueAfter(), await valueAfter());
  writeFileSync(path.join(migrations, '1_t.sql'), 'CREATE TABLE');
  await assert.rejects(valueAfter(), /1_t/);
  writeFileSync(path.join(migrations, '1_t.sql'), 'CREATE TABLE t AS SELECT 7 AS a');
  assert.deepEqual(await valueAfter(), [7]);
});

test('doubleQuotedStrings applies to the migrations of a test database', async t => {
  const migrations = temporaryDirectory(t);
  writeFileSync(path.join(migrations, '1_t.sql'), 'CREATE TABLE t (a); INSERT INTO t VALUES ("x")');
  await assert.rejects(createTestDatabase(t, { migrations }), /no such column/);
  const db = await createTestDatabase(t, { migrations, doubleQuotedStrings: true });
  assert.deepEqual(await column(db.sql`SELECT a FROM t`), ['x']);
});

test('closing a frozen test database deletes it', async t => {
  const { cluster } = await createTestDatabase(t);
  const db = await createTestDatabase(t);
  await db.exec('CREATE TABLE t (a)');
  await cluster.freeze(db.database);
  await db.close();
  assert.ok((await cluster.databases()).every(({ name }) => name !== db.database));
  assert.deepEqual(await cluster.frozen(), []);
});

/** Crashes the next node that handles a tick or a message. Resolves with the error that the test must get. */
async function crashNode(t: TestContext): Promise<object> {
  const cause = new TypeError('planted bug');
  const { mock } = t.mock.method(
    Replica.prototype,
    'guardedStep',
    function (this: Replica) {
      this.fail(cause);
    },
    { times: 1 },
  );
  t.mock.method(console, 'error', () => {});
  await until(() => mock.callCount() > 0, 'a node crashes');
  return { code: 'CLOSED', message: 'a test node crashed: planted bug', cause };
}

test('a crash fails the open test databases, or else the next one, and later ones work', async t => {
  const db = await createTestDatabase();
  const whileOpen = await crashNode(t);
  await assert.rejects(db.close(), whileOpen);
  await (await createTestDatabase()).close();
  const whileIdle = await crashNode(t);
  await assert.rejects(createTestDatabase(), whileIdle);
  await (await createTestDatabase(t)).exec('CREATE TABLE t (a)');
});

test('the test helpers reject invalid arguments', async t => {
  const closed = await createTestDatabase();
  await closeTestDatabases();
  const wrong: [unknown[], RegExp][] = [
    [['app'], /expected a test context/],
    [[() => {}], /expected a test context/],
    [[{}, {}], /expected a test context/],
    [[{ template: closed }], /must be an open database/],
    [[t, { template: closed, migrations: 'a' }], /mutually exclusive/],
    [[{ migrations: 'no-such-directory' }], /no-such-directory/],
    [[{ database: 'app' }], /set automatically/],
    [[{ migration: 'a' }], /unknown option "migration"/],
  ];
  for (const [values, message] of wrong) await assert.rejects(createTestDatabase(...(values as [])), message);
  await assert.rejects(createTestCluster({ size: 0 }), /size must be/);
});

for (const [ending, signal] of [
  ['', null],
  ["await createTestCluster(); process.kill(process.pid, 'SIGKILL');", 'SIGKILL'],
] as const) {
  test(`a test process that exits ${signal ? 'on a signal' : 'without closing'} leaves no files and can run long statements`, async t => {
    const directory = temporaryDirectory(t);
    const program = `
      import { writeSync } from 'node:fs';
      import { createTestCluster, createTestDatabase } from 'dqlite-node/testing';
      const db = await createTestDatabase();
      await db.query('SELECT 1');
      await db.cluster.statementStatistics({ explain: true });
      await db.exec('CREATE TABLE t AS ${NUMBERS} SELECT n FROM c WHERE n % 1000 = 0');
      const [{ count }] = await db.query('${NUMBERS} SELECT count(*) AS count FROM c JOIN t USING (n)');
      const closed = await createTestDatabase();
      await closed.reserve();
      await closed.close();
      writeSync(1, String(count));
      ${ending}`;
    const env = { ...process.env, TMPDIR: directory, TEMP: directory };
    const args = ['--input-type=module', '-e', program];
    const ended = await run(t, process.execPath, args, { cwd: ROOT, env, deadlineMs: 120_000 });
    assert.deepEqual([ended.stdout, ended.stderr, readdirSync(directory)], ['1000', '', []]);
    if (signal === null) assert.equal(ended.code, 0);
  });
}
