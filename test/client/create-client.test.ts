/** `createClient`, which connects on first use. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import net from 'node:net';
import path from 'node:path';
import { test } from 'node:test';
import { sql } from 'drizzle-orm';
import { Kysely, sql as kyselySql } from 'kysely';
import { createSecret } from '../../src/base/host/index.ts';
import { createClient, DqliteError, type Client } from '../../src/client/index.ts';
import { drizzle } from '../../src/drivers/drizzle/index.ts';
import { DqliteDialect } from '../../src/drivers/kysely/index.ts';
import { PrismaDqlite } from '../../src/drivers/prisma/index.ts';
import { Node } from '../../src/node/index.ts';
import { run } from '../support/child.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';

const SECRET = createSecret();

/** Listens on a port, and counts the connections without responding. */
async function silentServer(scope: Scope) {
  const sockets: net.Socket[] = [];
  const server = net.createServer(socket => sockets.push(socket.on('error', () => {})));
  await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve));
  scope.after(() => {
    for (const socket of sockets) socket.destroy();
    server.close();
  });
  return { servers: [`127.0.0.1:${(server.address() as net.AddressInfo).port}`], sockets };
}

test('rejects invalid options at once', () => {
  const valid = { servers: ['127.0.0.1:1'], database: 'app.db' };
  for (const [options, message] of [
    [undefined, /createClient\(\) requires an options object/],
    [{ ...valid, servers: ['9001'] }, /servers:/],
    [{ ...valid, database: '' }, /database/],
    [{ ...valid, maxConnection: 1 }, /unknown option/],
    [{ ...valid, secretFile: null }, /must be a string/],
    [{ ...valid, tls: false }, /must be an object/],
    [{ ...valid, secret: SECRET, secretFile: 'missing' }, /mutually exclusive/],
    [{ ...valid, secretFile: 'missing', dial() {} }, /dial cannot be combined/],
  ] as const)
    assert.throws(() => createClient(options as never), { code: 'USAGE', message });
});

test('an unused client needs no secret, opens no socket and keeps no process alive', async t => {
  const { servers, sockets } = await silentServer(t);
  const options = { servers, database: 'app.db', secretFile: 'missing.secret', minConnections: 2 };
  const program = `import { createClient } from 'dqlite-node/client';
    import { drizzle } from 'dqlite-node/drizzle';
    export const orm = drizzle(createClient(${JSON.stringify(options)}));
    createClient(${JSON.stringify({ ...options, secretFile: undefined })});`;
  const { code, stderr } = await run(t, process.execPath, ['--input-type=module', '-e', program], { cwd: ROOT });
  assert.equal(code, 0, stderr);
  assert.equal(sockets.length, 0);
});

const CALLS: Record<string, (db: Client) => PromiseLike<unknown>> = {
  query: db => db.sql`SELECT 1`,
  loop: db => db.sql`SELECT 1`[Symbol.asyncIterator]().next(),
  batch: db => db.batch(['SELECT 1']),
  transaction: db => db.transaction(async () => {}),
  reserve: db => db.reserve(),
  token: db => db.token(),
  once: db => db.once('key', async () => {}),
  lock: db => db.lock('name', async () => {}),
  changes: db => db.changes().next(),
  live: db => db.sql`SELECT 1`.live().next(),
  listen: db => db.listen('channel').ready,
  leader: db => db.cluster.leader(),
  bootstrap: db => db.cluster.bootstrap(),
};

test('unusable credentials fail every kind of call at once, without a connection in plain text', async t => {
  const { servers, sockets } = await silentServer(t);
  const secretFile = path.join(temporaryDirectory(t), 'missing.secret');
  for (const protection of [
    { secretFile },
    { secretFile: '' },
    { secret: '' },
    { tls: {} as never },
    { tls: { cert: '', key: '', ca: '' } },
  ]) {
    await using db = createClient({ servers, database: 'app.db', acquireTimeoutMs: 600_000, ...protection });
    for (const [name, call] of Object.entries(CALLS))
      await assert.rejects(Promise.resolve(call(db)), { code: 'CONFIGURATION', committed: false }, name);
  }
  assert.equal(sockets.length, 0);
});

test('a client that starts before its secret and its cluster works as soon as they exist', async t => {
  const directory = temporaryDirectory(t);
  const secretFile = path.join(directory, 'cluster.secret');
  const address = `127.0.0.1:${await freePort()}`;
  await using db = createClient({ servers: [address], database: 'app.db', secretFile, acquireTimeoutMs: 60_000 });
  await assert.rejects(db.exec('DELETE FROM t'), { code: 'CONFIGURATION', message: /cluster\.secret/ });
  writeFileSync(secretFile, SECRET, { mode: 0o600 });

  const controller = new AbortController();
  const aborted = assert.rejects(db.exec('DELETE FROM t', [], { signal: controller.signal }), { code: 'ABORTED' });
  const patient = db.exec('CREATE TABLE t (a)');
  await assert.rejects(db.exec('DELETE FROM t', [], { timeoutMs: 50 }), { code: 'TIMEOUT' });
  controller.abort();
  await aborted;
  await using _node = await Node.start({ address, directory: path.join(directory, 'data'), secretFile });
  await patient;
  assert.deepEqual(await db.sql`SELECT count(*) AS n FROM t`, [{ n: 0 }]);
});

test('feeds, live queries, subscriptions and locks work as soon as the secret file exists', async t => {
  const directory = temporaryDirectory(t);
  const secretFile = path.join(directory, 'cluster.secret');
  const address = `127.0.0.1:${await freePort()}`;
  await using _node = await Node.start({ address, directory: path.join(directory, 'data'), secret: SECRET });
  await using db = createClient({ servers: [address], database: 'app.db', secretFile });
  const calls = ['changes', 'live', 'listen', 'lock', 'once'].map(name => async () => CALLS[name]!(db));
  for (const call of calls) await assert.rejects(call, { code: 'CONFIGURATION' });
  writeFileSync(secretFile, SECRET, { mode: 0o600 });
  for (const call of calls) await call();
});

test('the adapters accept a client that has not connected, and has once found no leader', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  await using db = createClient({ servers: [address], database: 'app.db', acquireTimeoutMs: 2000 });
  const orm = drizzle(db);
  const kysely = new Kysely({ dialect: new DqliteDialect(db) });
  const prisma = await new PrismaDqlite(db).connect();
  const queries = [
    async () => (await orm.all(sql`SELECT 1`)).length,
    async () => (await kyselySql`SELECT 1`.execute(kysely)).rows.length,
    async () => (await prisma.queryRaw({ sql: 'SELECT 1', args: [], argTypes: [] })).rows.length,
  ];
  // Drizzle may wrap the client's error, and the Prisma adapter translates it.
  const isNoLeader = (error: unknown): boolean =>
    error instanceof DqliteError ? error.code === 'NO_LEADER' : error instanceof Error && isNoLeader(error.cause);
  const expected = [isNoLeader, isNoLeader, { name: 'DriverAdapterError', message: 'DatabaseNotReachable' }];
  await Promise.all(queries.map((query, i) => assert.rejects(query(), expected[i]!)));
  await using _node = await Node.start({ address, directory: temporaryDirectory(t) });
  for (const query of queries) assert.equal(await query(), 1);
  await prisma.dispose();
  assert.equal(db.pool.idle, 0);
  assert.equal(await queries[0]!(), 1, 'Prisma does not close a client that it was given');
});

test('close() works before the first call', async () => {
  const db = createClient({ servers: ['127.0.0.1:1'], database: 'app.db', secretFile: 'missing.secret' });
  await db.close();
  await assert.rejects(db.exec('DELETE FROM t'), { code: 'CLOSED' });
});
