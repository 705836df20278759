// A project without any configuration: CommonJS, and no flag for Node.js.
const { mkdtempSync } = require('node:fs');

// With EARLY set, the fakes are there before the package loads.
if (process.env.EARLY) jest.useFakeTimers();
const { Node } = require('dqlite-node');
const { connect, DqliteError, sql } = require('dqlite-node/client');
const { drizzle } = require('dqlite-node/drizzle');
const Database = require('dqlite-node/sync');
const { closeTestDatabases, createTestCluster, createTestDatabase } = require('dqlite-node/testing');
const { sqliteTable, text } = require('drizzle-orm/sqlite-core');

beforeEach(() => void jest.useFakeTimers({ now: 0 }));
afterEach(closeTestDatabases);

test('values and errors cross the sandbox', async () => {
  const db = await createTestDatabase({ migrations: 'migrations' });
  await db.sql`INSERT INTO note VALUES (${sql`${'a'}`}, ${new Date()}, ${new Uint8Array([1])})`;
  expect(await db.query('SELECT text, at, hex(data) AS data FROM note WHERE text = :text', { text: 'a' })).toEqual([
    { text: 'a', at: expect.stringMatching(/^1970-01-01/), data: '01' },
  ]);
  await expect(db.sql`INSERT INTO note (text) VALUES (NULL)`).rejects.toThrow(DqliteError);
  await expect(db.sql`INSERT INTO note (text) VALUES (NULL)`).rejects.toThrow(/NOT NULL/);
});

test('Drizzle', async () => {
  const db = drizzle(await createTestDatabase({ migrations: 'migrations' }));
  const note = sqliteTable('note', { text: text() });
  await db.transaction(tx => tx.insert(note).values({ text: 'b' }));
  expect(await db.select().from(note)).toEqual([{ text: 'b' }]);
});

test('a failover', async () => {
  const cluster = await createTestCluster();
  const db = await cluster.connect('app', { acquireTimeoutMs: 60_000 });
  await db.exec('CREATE TABLE t AS SELECT 1 AS a');
  await cluster.killLeader();
  expect(await db.sql`SELECT a FROM t`).toEqual([{ a: 1 }]);
});

test('an embedded node, the client and the synchronous driver', async () => {
  const node = await Node.start({ address: '127.0.0.1:0', directory: mkdtempSync('data-') });
  const client = await connect({ servers: [node.boundAddress], database: 'app' });
  for (const db of [await node.connect('app'), client]) expect(await db.sql`SELECT 1 AS a`).toEqual([{ a: 1 }]);
  await client.close();
  await node.close();
  expect(new Database(':memory:').prepare('SELECT :a').pluck().get({ a: 2 })).toBe(2);
});
