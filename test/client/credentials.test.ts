/** No public object or error shows a credential when it is inspected or serialized (design rules, "Credentials"). */

import assert from 'node:assert/strict';
import { generateKeyPairSync } from 'node:crypto';
import { createServer } from 'node:http';
import path from 'node:path';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { sql } from 'drizzle-orm';
import { Kysely } from 'kysely';
import { Server } from 'socket.io';
import { createSecret } from '../../src/base/host/index.ts';
import { issueCertificate } from '../../src/base/host/tls/certificate.ts';
import { administer, connect, connectMany, createClient, type Client } from '../../src/client/index.ts';
import { drizzle } from '../../src/drivers/drizzle/index.ts';
import { DqliteDialect } from '../../src/drivers/kysely/index.ts';
import { PrismaDqlite } from '../../src/drivers/prisma/index.ts';
import { createAdapter } from '../../src/drivers/socket.io/index.ts';
import Database, { DatabaseSync } from '../../src/drivers/sync/index.ts';
import sqlite3 from '../../src/drivers/sync/sqlite3/index.ts';
import { embed, Node } from '../../src/node/index.ts';
import { createTestCluster, createTestDatabase } from '../../src/node/testing/index.ts';
import { listClusters, listHistory, openEntry, openPast } from '../../src/recovery/point-in-time/index.ts';
import { FakeS3, s3Error } from '../support/archive/fake-s3.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';

/** The value of every credential that can be any string. */
const MARKER = 'marked-credential-0123456789';
const secret = createSecret();
const pair = issueCertificate(generateKeyPairSync('ed25519').privateKey, 'localhost');
const tls = { ...pair, ca: pair.cert, passphrase: MARKER };
const keys = { id: 'id', secret: MARKER, session: MARKER };
const secretText = secret.trim().slice('dqlite-secret-'.length);
const keyText = pair.key.split('\n')[1]!;

/** Each credential as text, and as `inspect` and JSON print its bytes. */
const SPELLINGS = [MARKER, secretText, keyText]
  .flatMap(text => [text, Buffer.from(text), Buffer.from(text, 'base64')])
  .flatMap(value => (typeof value === 'string' ? value : [value.toString('hex'), value.join()]));

function serialize(value: unknown): string {
  const seen = new Set<unknown>();
  const replace = (_key: string, part: unknown): unknown => {
    if (typeof part !== 'object') return typeof part === 'bigint' ? String(part) : part;
    return seen.has(part) ? undefined : (seen.add(part), part);
  };
  return JSON.stringify(value, replace) ?? '';
}

/** Collects the names of the values that show a credential. */
class Leaks {
  readonly names: string[] = [];

  check(values: Record<string, unknown>): void {
    const everything = { depth: null, maxArrayLength: null, maxStringLength: null, showHidden: true };
    for (const [name, value] of Object.entries(values)) {
      assert.notEqual(value, undefined, name);
      const texts = [inspect(value, everything), inspect(value, { ...everything, customInspect: false })];
      const text = [...texts, serialize(value)].join().replaceAll(/\s/g, '');
      if (SPELLINGS.some(spelling => text.includes(spelling))) this.names.push(name);
    }
  }
}

const errorOf = async (work: () => unknown): Promise<unknown> => {
  try {
    await work();
  } catch (error) {
    return error;
  }
  return undefined;
};

async function nodeOptions(scope: Scope, directoryScope = scope) {
  const s3 = await FakeS3.start(scope);
  const place = (name: string) => ({ to: `s3://bucket/${name}`, endpoint: s3.endpoint, keys });
  return {
    address: `127.0.0.1:${await freePort()}`,
    directory: path.join(temporaryDirectory(directoryScope), 'node'),
    archive: place('archive'),
    witness: place('witness'),
    http: { address: '127.0.0.1:0', tokens: [MARKER], ...pair },
    stderrLevel: 'silent' as const,
  };
}

async function checkClient(leaks: Leaks, origin: string, db: Client): Promise<void> {
  const check = (values: object): void =>
    leaks.check(Object.fromEntries(Object.entries(values).map(([name, value]) => [`${origin}: ${name}`, value])));
  check({ unused: db });
  await db.exec('CREATE TABLE IF NOT EXISTS t (v)');
  const query = db.sql`SELECT 1`;
  check({ db, cluster: db.cluster, pool: db.pool, tag: db.sql, query, statement: db.prepare('SELECT 1') });
  check({ result: await query.result(), error: await errorOf(() => db.exec('DELETE FROM absent')) });
  await db.transaction(async tx => {
    await tx.transaction(async savepoint => check({ tx, savepoint, txQuery: savepoint.sql`SELECT 1` }));
  });
  const reserved = await db.reserve();
  const subscription = db.listen('channel');
  await subscription.ready;
  check({ reserved, subscription });
  await reserved.release();
  await subscription[Symbol.asyncDispose]();
  for (const [name, source] of Object.entries({ rows: query, live: query.live(), changes: db.changes() })) {
    const iterator = source[Symbol.asyncIterator]();
    check({ [name]: [await iterator.next(), iterator] });
    await iterator.return?.(undefined);
  }
  await db.lock('lock', async signal => check({ signal }));

  const orm = drizzle(db);
  await orm.transaction(async tx => check({ drizzle: orm, drizzleTx: tx, drizzleQuery: tx.run(sql`SELECT 1`) }));
  const dialect = new DqliteDialect(db);
  const kysely = new Kysely({ dialect });
  await kysely.transaction().execute(async tx => check({ dialect, kysely, kyselyTx: tx }));
  const prisma = new PrismaDqlite(db);
  const adapter = await prisma.connect();
  const prismaTx = await adapter.startTransaction();
  check({ prisma, adapter, prismaTx });
  await prismaTx.rollback();
  const io = new Server(createServer(), { adapter: createAdapter(db) });
  check({ io });
  await io.sockets.adapter.close();
  await db.close();
  check({ closed: db });
}

test('the check finds a credential in a hidden property, a Buffer and the cause of an error', () => {
  const leaks = new Leaks();
  const values = {
    hidden: Object.defineProperty({}, 'secret', { value: secret }),
    buffer: { key: Buffer.from(pair.key) },
    cause: new Error('failed', { cause: { keys } }),
  };
  leaks.check(values);
  assert.deepEqual(leaks.names, Object.keys(values));
});

for (const [name, protection, thread] of [
  ['a secret', { secret }, true],
  ['certificates', { tls }, false],
] as const) {
  test(`nodes, clients, adapters and restore points hide ${name}, tokens and S3 keys`, async t => {
    const leaks = new Leaks();
    const options = await nodeOptions(t);
    await using node = await Node.start({ ...options, ...protection, thread });
    const access = { servers: [node.address], ...protection };
    await checkClient(leaks, 'connect', await connect({ ...access, database: 'app' }));
    await checkClient(leaks, 'createClient', createClient({ ...access, database: 'app' }));
    await checkClient(leaks, 'node.connect', await node.connect('app', { reads: 'local' }));
    await using many = await connectMany(access);
    await checkClient(leaks, 'connectMany', many.get('app'));
    leaks.check({ many, nodeMany: await node.connectMany(), administer: administer(access) });
    leaks.check({ node, status: await node.status(), metrics: node.metrics(), events: node.events() });

    const recovery = { ...access, archive: options.archive };
    await using past = await openPast(recovery);
    await using pastClient = past.connect('app');
    leaks.check({ past, pastClient, pastRows: await pastClient.sql`SELECT * FROM t` });
    const history = listHistory(recovery, 'app');
    const { value: commit } = await history.next();
    await using entry = await openEntry(recovery, 'app', commit!.entry);
    leaks.check({ history, commit, entry, clusters: await listClusters(options.archive) });
    await history.return(undefined);
    assert.deepEqual(leaks.names, []);
  });
}

test('an embedded database hides the credentials of its node', async t => {
  const leaks = new Leaks();
  const options = await nodeOptions(t);
  const node = { ...options, join: [options.address], secret };
  const database = embed({ database: 'app', node });
  await database.start();
  await checkClient(leaks, 'embed', database.client);
  const conflict = await errorOf(() => embed({ database: 'app', node: { ...node, secret: secret + createSecret() } }));
  leaks.check({ database, conflict, registry: Reflect.get(globalThis, Symbol.for('dqlite-node.embedding')) });
  await database.stop();
  assert.deepEqual(leaks.names, []);
});

test('the drop-in drivers hide the credentials of their node', async t => {
  // The drivers' node runs until the process exits.
  const scope: Scope = { after: work => void process.once('exit', () => void work()) };
  const leaks = new Leaks();
  // A node waits for its archive, whose server runs on the thread that the driver blocks. The witness has the same keys.
  const { archive: _archive, ...options } = { ...(await nodeOptions(t, scope)), secret };
  const better = new Database('app', options);
  const builtIn = new DatabaseSync('app', options);
  const callbacks = new sqlite3.Database('app', options as never);
  await new Promise(resolve => callbacks.get('SELECT 1', resolve));
  const statement = callbacks.prepare('SELECT 1');
  leaks.check({ better, statement: better.prepare('SELECT 1'), transaction: better.transaction(() => {}) });
  leaks.check({ builtIn, builtInStatement: builtIn.prepare('SELECT 1'), callbacks, callbackStatement: statement });
  leaks.check({
    sqlError: await errorOf(() => better.exec('DELETE FROM absent')),
    otherSecret: await errorOf(() => new Database('app', { ...options, secret: secret + createSecret() })),
    otherKeys: await errorOf(
      () => new Database('app', { ...options, witness: { ...options.witness, region: 'other' } }),
    ),
  });
  await new Promise(resolve => statement.finalize(resolve));
  await new Promise(resolve => callbacks.close(resolve));
  builtIn.close();
  better.close();
  assert.deepEqual(leaks.names, []);
});

test('errors about invalid options do not quote credentials', async t => {
  const leaks = new Leaks();
  const valid = await nodeOptions(t);
  const { endpoint } = valid.archive;
  const rejecting = await FakeS3.start(t);
  rejecting.intercept = () => s3Error(403, 'SignatureDoesNotMatch');
  const host = new URL(endpoint).host;
  const protections = {
    'secret as a Buffer': { secret: Buffer.from(secret) },
    'secret in an array': { secret: [secret] },
    'damaged secret': { secret: `${secret.trim()}!` },
    'secret as a path': { secretFile: secret },
    'key as a path': { secretFile: pair.key },
    'secret and certificates': { secret, tls },
    'key as tls': { tls: pair.key },
    'key as a certificate': { tls: { ...tls, cert: pair.key } },
    'key as a Buffer': { tls: { ...tls, key: Buffer.from(pair.key), ca: 'none' } },
    'damaged key': { tls: { ...tls, key: keyText } },
  };
  const urls = [`https://user:${MARKER}@${host}`, `libsql://${host}?authToken=${MARKER}`];
  const places = [
    ...urls,
    `s3://id:${MARKER}@bucket/path`,
    `s3:/id:${MARKER}@bucket/path`,
    `s3://${host}/bucket?secretKey=${MARKER}`,
    `s3://bucket/path?secretKey=${MARKER}`,
    `s3://bucket/path?endpoint=http://id:${MARKER}@${host}`,
  ].map(to => ({ to, endpoint: to.includes('endpoint') ? undefined : endpoint, keys }));
  const archives = [
    ...places,
    ...urls.map(url => ({ ...valid.archive, endpoint: url })),
    { ...valid.archive, endpoint: rejecting.endpoint },
  ];
  const https = [
    MARKER,
    { ...valid.http, key: Buffer.from(pair.key) },
    { ...valid.http, cert: pair.key },
    { ...valid.http, tokens: MARKER },
    { ...valid.http, tokens: [Buffer.from(MARKER)] },
    ...urls.map(url => ({ ...valid.http, url })),
  ];
  const start = (options: object) => async () => {
    await using node = await Node.start({ ...valid, thread: false, ...options });
    // A node starts with some unusable locations, and reports the problem in its status.
    throw new Error('the node has started', { cause: await node.status() });
  };
  const cases: Record<string, () => unknown> = {};
  for (const [name, protection] of Object.entries<object>(protections)) {
    const options = { servers: [valid.address], database: 'app', acquireTimeoutMs: 1, ...protection };
    cases[`connect, ${name}`] = () => connect(options);
    cases[`createClient, ${name}`] = () => createClient(options).exec('DELETE FROM t');
    cases[`Node.start, ${name}`] = start(protection);
    cases[`test database, ${name}`] = () => createTestDatabase(t, protection);
  }
  cases['test cluster'] = () => createTestCluster(t, { secret } as object);
  for (const [i, url] of urls.entries()) {
    cases[`server ${i}`] = () => createClient({ servers: [url], database: 'app' });
    cases[`join ${i}`] = start({ join: [url] });
  }
  for (const [i, archive] of archives.entries()) cases[`archive ${i}`] = () => listClusters(archive);
  for (const [i, archive] of places.entries()) cases[`node's archive ${i}`] = start({ archive });
  for (const [i, witness] of places.entries()) cases[`witness ${i}`] = start({ witness });
  for (const [i, http] of https.entries()) cases[`http ${i}`] = start({ http });
  for (const [name, work] of Object.entries(cases)) leaks.check({ [name]: await errorOf(work) });
  assert.deepEqual(leaks.names, []);
});
