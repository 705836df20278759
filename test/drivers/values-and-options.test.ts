/**
 * The same parameters and options through every interface. Each gives the client's result, the result of the library that it
 * replaces, or a refusal before any effect.
 */

import assert from 'node:assert/strict';
import { once as onceEvent } from 'node:events';
import { after, before, test } from 'node:test';
import { promisify } from 'node:util';
import type { ArgScalarType, SqlDriverAdapter, SqlQueryable } from '@prisma/driver-adapter-utils';
import { gt, max, sql as drizzleSql } from 'drizzle-orm';
import { integer, sqliteTable } from 'drizzle-orm/sqlite-core';
import { CompiledQuery, Kysely } from 'kysely';
import { connect, type Client, type Parameter } from '../../src/client/index.ts';
import { drizzle } from '../../src/drivers/drizzle/index.ts';
import * as kyselyAdapter from '../../src/drivers/kysely/index.ts';
import * as prismaAdapter from '../../src/drivers/prisma/index.ts';
import BetterSqlite3, { DatabaseSync } from '../../src/drivers/sync/index.ts';
import { Database as Libsql } from '../../src/drivers/sync/libsql/index.ts';
import sqlite3 from '../../src/drivers/sync/sqlite3/index.ts';
import { mainOf } from '../support/builds/last-release.ts';
import { Child } from '../support/child.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { ask, execute, results } from '../support/http/http.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const [address, httpAddress] = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
const directory = temporaryDirectory({ after });
const shell = new CommandLine({ after });
const serve = ['serve', '--address', address, '--dir', directory, '--http', httpAddress];
const server = new Child({ after }, process.execPath, [mainOf(ROOT), ...serve]);
Object.assign(process.env, { DQLITE_ADDRESS: address, DQLITE_DIRECTORY: directory });

let db: Client;
let kysely: Kysely<unknown>;
let prisma: SqlDriverAdapter;

before(async () => {
  await server.line(/^ready /);
  db = await connect({ servers: [address], database: 'app' });
  await db.exec('CREATE TABLE t (a, b, c); CREATE TABLE visit (at DATETIME)');
  kysely = new Kysely({ dialect: new kyselyAdapter.DqliteDialect(db) });
  prisma = await new prismaAdapter.PrismaDqlite(db).connect();
});
after(() => db.close());

const REFUSED = 'refused';

/** Returns the stored values as SQL literals, or REFUSED if `write` has failed without an effect. */
async function outcomeOf(write: () => unknown): Promise<string> {
  await db.exec('DELETE FROM t');
  const hasFailed = await Promise.try(write).then(
    () => false,
    () => true,
  );
  const rows = await db.query('SELECT quote(a), quote(b), quote(c) FROM t', [], { rows: 'array' });
  const stored = rows.map(row => row.join(' ').replace(/( NULL)+$/, '')).join('; ');
  if (!hasFailed) return stored;
  return rows.length === 0 ? REFUSED : `failed, but stored ${stored}`;
}

// --- Parameters -------------------------------------------------------------------------------------------------

type Write = (sql: string, values: Parameter[]) => unknown;

const base64 = (bytes: Uint8Array): string => Buffer.from(bytes).toString('base64');

function jsonValue(value: Parameter): unknown {
  if (typeof value === 'bigint') return { integer: String(value) };
  return value instanceof Uint8Array ? { base64: base64(value) } : value;
}

async function post(route: string, body: object, headers = {}): Promise<void> {
  const { status, text } = await ask(httpAddress, `/app/${route}`, { body: JSON.stringify(body), headers });
  assert.equal(status, 200, text);
}

const statementOf = (sql: string, values: Parameter[]): object => ({ sql, args: values.map(jsonValue) });

/** Encodes a value as `@libsql/client` does. */
function hranaValue(value: Parameter): object {
  if (typeof value === 'string') return { type: 'text', value };
  if (value instanceof Uint8Array) return { type: 'blob', base64: base64(value) };
  if (value instanceof Date) return { type: 'float', value: value.getTime() };
  return { type: 'integer', value: String(BigInt(value as bigint | boolean)) };
}

function prismaType(value: Parameter): ArgScalarType {
  if (typeof value === 'object') return value instanceof Date ? 'datetime' : 'bytes';
  return typeof value as ArgScalarType;
}

const prismaQuery = (sql: string, args: Parameter[] = []) => ({
  sql,
  args,
  argTypes: args.map(value => ({ scalarType: prismaType(value), arity: 'scalar' as const })),
});

function runAndClose(database: {
  prepare(sql: string): { run(...values: never[]): unknown };
  close(): unknown;
}): Write {
  return (sql, values) => {
    try {
      database.prepare(sql).run(...(values as never[]));
    } finally {
      database.close();
    }
  };
}

const WRITES = {
  client: (sql, values) => db.exec(sql, values),
  prepared: (sql, values) => db.prepare(sql).run(values),
  batch: (sql, values) => db.batch([db.query(sql, values)]),
  copied: (sql, values) => db.exec(sql, [...db.query(sql, values).parameters]),
  drizzle(sql, values) {
    // Drizzle's placeholders go into a comment, so that the values bind the statement's own.
    const query = drizzleSql`${drizzleSql.raw(sql)} -- ${drizzleSql.join(values.map(value => drizzleSql`${value}`))}`;
    return drizzle(db).run(query);
  },
  kysely: (sql, values) => kysely.executeQuery(CompiledQuery.raw(sql, values)),
  prisma: (sql, values) => prisma.executeRaw(prismaQuery(sql, values)),
  '/query': (sql, values) => post('query', statementOf(sql, values)),
  '/batch': (sql, values) => post('batch', { statements: [statementOf(sql, values)] }),
  '/rows': (sql, values) => post('rows', { ...statementOf(sql, values), changes: true }),
  'Idempotency-Key': (sql, values) =>
    post('query', statementOf(sql, values), { 'idempotency-key': crypto.randomUUID() }),
  async hrana(sql, values) {
    const [result] = await results(httpAddress, execute(sql, ...values.map(hranaValue)));
    assert.equal(result?.type, 'ok');
  },
  'better-sqlite3': (...write) => runAndClose(new BetterSqlite3('app'))(...write),
  'node:sqlite': (...write) => runAndClose(new DatabaseSync('app'))(...write),
  libsql: (...write) => runAndClose(new Libsql('app', { database: 'app', SqliteError: Error }))(...write),
  async sqlite3(sql, values) {
    const database = new sqlite3.Database('app');
    await onceEvent(database, 'open');
    await promisify<string, unknown[], void>(database.run.bind(database))(sql, values).finally(
      promisify(database.close.bind(database)),
    );
  },
} satisfies Record<string, Write>;

type Interface = keyof typeof WRITES | 'shell';

interface ParameterCase {
  readonly placeholders: string;
  readonly values: Parameter[];
  /** What replaces the placeholders in the shell, which has no parameters. */
  readonly literals?: string;
  readonly stored: string;
  readonly except: Partial<Record<Interface, string>>;
}

const inJsonApi = (outcome: string): ParameterCase['except'] => ({
  '/query': outcome,
  '/batch': outcome,
  '/rows': outcome,
  'Idempotency-Key': outcome,
});

const BY_POSITION = "'x' 'y' 'z'";
const MILLISECONDS = '1777982400000.0';

const PARAMETERS: Readonly<Record<string, ParameterCase>> = {
  '$n out of order': {
    placeholders: '$2, $3, $1',
    values: ['x', 'y', 'z'],
    stored: "'y' 'z' 'x'",
    except: {
      ...inJsonApi(REFUSED),
      ...{ hrana: BY_POSITION, libsql: BY_POSITION, sqlite3: BY_POSITION },
      ...{ 'better-sqlite3': REFUSED, 'node:sqlite': REFUSED, shell: 'NULL' },
    },
  },
  '$n in order, and repeated': {
    placeholders: '$1, $2, $1',
    values: ['x', 'y'],
    stored: "'x' 'y' 'x'",
    except: { 'better-sqlite3': REFUSED, 'node:sqlite': REFUSED, shell: 'NULL' },
  },
  '?n out of order': {
    placeholders: '?2, ?3, ?1',
    values: ['x', 'y', 'z'],
    stored: "'y' 'z' 'x'",
    except: { 'better-sqlite3': REFUSED, shell: 'NULL' },
  },
  'a Date': {
    placeholders: '?, NULL, NULL',
    values: [new Date('2026-05-05T12:00:00Z')],
    literals: "datetime('2026-05-05T12:00:00Z'), NULL, NULL",
    stored: "'2026-05-05 12:00:00'",
    except: {
      // JSON has no dates, so the node gets the caller's text.
      ...inJsonApi("'2026-05-05T12:00:00.000Z'"),
      ...{ drizzle: REFUSED, prisma: "'2026-05-05T12:00:00.000+00:00'", hrana: MILLISECONDS, sqlite3: MILLISECONDS },
      // To these two libraries, a first argument that is an object holds named parameters.
      ...{ 'node:sqlite': 'NULL', libsql: 'NULL', 'better-sqlite3': REFUSED },
    },
  },
  'an integer beyond 2^53': {
    placeholders: '?, ?, NULL',
    values: [2n ** 53n + 1n, -(2n ** 63n)],
    literals: '9007199254740993, -9223372036854775808, NULL',
    stored: '9007199254740993 -9223372036854775808',
    except: {},
  },
  'an integer beyond 64 bits': {
    placeholders: '?, NULL, NULL',
    values: [2n ** 63n],
    literals: '9223372036854775808, NULL, NULL',
    stored: REFUSED,
    except: { shell: '9.2233720368547758e+18' },
  },
  booleans: {
    placeholders: '?, ?, NULL',
    values: [true, false],
    literals: 'TRUE, FALSE, NULL',
    stored: '1 0',
    except: { 'better-sqlite3': REFUSED, libsql: REFUSED },
  },
  BLOBs: {
    placeholders: '?, ?, NULL',
    values: [Buffer.from([9, 0, 255]).subarray(1), Buffer.alloc(0)],
    literals: "x'00ff', x'', NULL",
    stored: "X'00FF' X''",
    except: {},
  },
};

for (const [name, { placeholders, values, literals = placeholders, stored, except }] of Object.entries(PARAMETERS)) {
  test(`every interface stores or refuses ${name}`, async () => {
    const outcomes: Record<string, string> = {};
    for (const [api, write] of Object.entries<Write>(WRITES))
      outcomes[api] = await outcomeOf(() => write(`INSERT INTO t VALUES (${placeholders})`, values));
    outcomes['shell'] = await outcomeOf(async () => {
      const { code } = await shell.run(['sql', '-s', address, 'app', `INSERT INTO t VALUES (${literals})`]);
      assert.equal(code, 0);
    });
    assert.deepEqual(outcomes, { ...Object.fromEntries(Object.keys(outcomes).map(api => [api, stored])), ...except });
  });
}

test('/batch checks the order of $n in every statement before it runs the first', async () => {
  const statements = ['INSERT INTO t (a) VALUES (1)', 'COMMIT', { sql: 'SELECT $2, $1', args: [1, 2] }];
  const refusal = /statement 3: .* write \?1, \?2/;
  assert.equal(await outcomeOf(() => assert.rejects(post('batch', { statements }), refusal)), '');
  const named = { sql: 'INSERT INTO t VALUES ($2, $3, $1)', args: { $1: 1, $2: 2, $3: 3 } };
  assert.equal(await outcomeOf(() => post('query', named)), '2 3 1');
});

test('Drizzle rejects a Date that no column has mapped, and takes it in sql.param', async () => {
  const visit = sqliteTable('visit', { at: integer({ mode: 'timestamp_ms' }) });
  const [orm, cutoff] = [drizzle(db), new Date(2000)];
  await db.exec('DELETE FROM visit; INSERT INTO visit VALUES (1000), (3000)');
  const removeBefore = (value: unknown) => orm.delete(visit).where(drizzleSql`${visit.at} < ${value}`);
  const isRefusal = (error: Error & { hint?: string }): boolean =>
    /sql\.param/.test(String(((error.cause ?? error) as typeof error).hint));
  await assert.rejects(removeBefore(cutoff), isRefusal);
  await assert.rejects(orm.batch([orm.delete(visit), removeBefore(cutoff)]), isRefusal);
  await assert.rejects(removeBefore(drizzleSql.placeholder('at')).prepare().run({ at: cutoff }), isRefusal);
  await assert.rejects(
    orm
      .select()
      .from(visit)
      .groupBy(visit.at)
      .having(gt(max(visit.at), cutoff)),
    isRefusal,
  );
  await removeBefore(drizzleSql.param(cutoff, visit.at));
  assert.deepEqual(await orm.select().from(visit), [{ at: new Date(3000) }]);
});

// --- Results ----------------------------------------------------------------------------------------------------

const LARGE = 'INSERT INTO visit VALUES (9007199254740993) RETURNING at';

test('a result that cannot be represented reports whether its write was committed', async () => {
  await using bigints = await connect({ servers: [address], database: 'app', integers: 'bigint' });
  using native = new DatabaseSync('app');
  const visit = sqliteTable('visit', { at: integer({ mode: 'timestamp_ms' }) });
  const insert = drizzle(bigints)
    .insert(visit)
    .values({ at: drizzleSql`9007199254740993` })
    .returning();
  const calls: readonly [name: string, committed: true | undefined, call: () => unknown][] = [
    ['client', true, () => db.query(LARGE)],
    ['a date', true, () => db.query("INSERT INTO visit VALUES ('x') RETURNING at", [], { dates: 'date' })],
    ['a loop', true, () => Array.fromAsync(db.query(LARGE))],
    ['drizzle', true, () => drizzle(db).all(LARGE)],
    ["Drizzle's mapping", true, () => insert],
    ['kysely', true, () => kysely.executeQuery(CompiledQuery.raw(LARGE))],
    ['prisma', true, () => prisma.queryRaw(prismaQuery(LARGE))],
    ['node:sqlite', true, () => native.prepare(LARGE).get()],
    ["node:sqlite's iterator", true, () => [...native.prepare(LARGE).iterate()]],
    ['a read', undefined, () => db.query('SELECT 9007199254740993')],
    ['a transaction', undefined, () => db.transaction(async tx => tx.query(LARGE))],
    ['once', undefined, () => db.once('large', async tx => tx.query(LARGE))],
    ["Drizzle's batch", undefined, () => drizzle(bigints).batch([insert])],
  ];
  for (const [name, committed, call] of calls) {
    await db.exec('DELETE FROM visit');
    const thrown = await Promise.try(call).catch((error: Error) => error.cause ?? error);
    assert.ok(thrown instanceof RangeError, `${name}: ${String(thrown)}`);
    const stored = await db.query('SELECT 1 FROM visit');
    assert.deepEqual([Reflect.get(thrown, 'committed'), stored.length], [committed, committed ? 1 : 0], name);
  }
});

// --- Options ----------------------------------------------------------------------------------------------------

const INSERT = 'INSERT INTO t (a) VALUES (1)';

/** Begins and ends transactions as Prisma's client does. test/interop/prisma.test.ts uses the real one. */
const prismaClient = {
  async $transaction(work: (transaction: SqlQueryable) => Promise<unknown>): Promise<unknown> {
    const transaction = await prisma.startTransaction();
    const result = await work(transaction).catch(async (error: unknown) => {
      await transaction.rollback();
      throw error;
    });
    await transaction.commit();
    return result;
  },
};

/** Inserts a row, and then waits for `pause` inside the transaction. */
type Transact = (options: object, pause: () => Promise<unknown>) => Promise<unknown>;

const inKysely = (pause: () => Promise<unknown>) => (tx: Kysely<unknown>) =>
  tx.executeQuery(CompiledQuery.raw(INSERT)).then(pause);
const inPrisma = (pause: () => Promise<unknown>) => (tx: SqlQueryable) =>
  tx.executeRaw(prismaQuery(INSERT)).then(pause);

const TRANSACTIONS: Readonly<Record<string, Transact>> = {
  transaction: (options, pause) => db.transaction(tx => tx.exec(INSERT).then(pause), options),
  savepoint: (options, pause) => db.transaction(tx => tx.transaction(inner => inner.exec(INSERT).then(pause), options)),
  once: (options, pause) => db.once(crypto.randomUUID(), tx => tx.exec(INSERT).then(pause), options),
  drizzle: (options, pause) => drizzle(db).transaction(tx => tx.run(INSERT).then(pause), options),
  kysely: (options, pause) => kyselyAdapter.transaction(kysely, inKysely(pause), options),
  "Kysely's once": (options, pause) => kyselyAdapter.once(kysely, crypto.randomUUID(), inKysely(pause), options),
  prisma: (options, pause) => prismaAdapter.transaction(prismaClient, inPrisma(pause), options),
  "Prisma's once": (options, pause) => prismaAdapter.once(prismaClient, crypto.randomUUID(), inPrisma(pause), options),
};

const CALLS: Readonly<Record<string, Transact>> = {
  ...TRANSACTIONS,
  exec: options => db.exec(INSERT, [], options),
  prepared: options => db.prepare(INSERT).run([], options),
  batch: options => db.batch([INSERT], options),
  'a batch in a transaction': options => db.transaction(tx => tx.batch([INSERT], options)),
  reserve: async options => {
    await using connection = await db.reserve(options);
    await connection.exec(INSERT);
  },
};

const noPause = async (): Promise<void> => {};

const OPTIONS: Readonly<Record<string, readonly [options: object, outcome: string]>> = {
  'an unknown option': [{ readOnly: true }, REFUSED],
  'a read-only access mode': [{ accessMode: 'read only' }, REFUSED],
  'a client option': [{ busyTimeoutMs: 1 }, REFUSED],
  'an aborted signal': [{ signal: AbortSignal.abort() }, REFUSED],
  'limits that are not reached': [{ signal: new AbortController().signal, timeoutMs: 60_000 }, '1'],
};

for (const [name, [options, outcome]] of Object.entries(OPTIONS)) {
  test(`every call honors or refuses ${name}`, async () => {
    for (const [api, call] of Object.entries(CALLS))
      assert.equal(await outcomeOf(() => call(options, noPause)), outcome, api);
  });
}

test('every transaction rolls back if its signal aborts, or its time is up, while the function runs', async () => {
  for (const [api, call] of Object.entries(TRANSACTIONS)) {
    const controller = new AbortController();
    const abort = async (): Promise<void> => controller.abort();
    assert.equal(await outcomeOf(() => call({ signal: controller.signal }, abort)), REFUSED, api);
    // This timer starts after the call's, so it also fires after it.
    const outlast = (): Promise<unknown> => onceEvent(AbortSignal.timeout(150), 'abort');
    assert.equal(await outcomeOf(() => call({ timeoutMs: 100 }, outlast)), REFUSED, api);
  }
});

test('a transaction accepts an undefined option, and Drizzle accepts settings that are already true', async () => {
  for (const [api, call] of Object.entries(TRANSACTIONS))
    assert.equal(await outcomeOf(() => call({ readOnly: undefined }, noPause)), '1', api);
  const settings = { behavior: 'exclusive', isolationLevel: 'serializable', accessMode: 'read write' };
  assert.equal(await outcomeOf(() => TRANSACTIONS['drizzle']!(settings, noPause)), '1');
});

test("the adapters' transaction() refuses optimistic: false, and a signal that it cannot pass on", async () => {
  for (const api of ['kysely', 'prisma'])
    await assert.rejects(TRANSACTIONS[api]!({ optimistic: false }, noPause), { hint: /mode: 'immediate'/ });
  await kysely.connection().execute(async connection => {
    await connection.executeQuery(CompiledQuery.raw('PRAGMA foreign_keys = ON'));
    const call = kyselyAdapter.transaction(connection, inKysely(noPause), { signal: AbortSignal.abort() });
    await assert.rejects(call, /dedicated connection/);
  });
});

test('lock() refuses a misspelled lease', async () => {
  const call = db.lock('job', async () => assert.fail('the function was called'), { lease: 60_000 } as object);
  await assert.rejects(call, { code: 'USAGE', hint: /leaseMs/ });
});

test("Kysely's transaction() rejects with the cancellation, even if a statement follows it", async () => {
  const controller = new AbortController();
  const work = async (tx: Kysely<unknown>): Promise<void> => {
    await tx.executeQuery(CompiledQuery.raw(INSERT));
    controller.abort();
    await db.exec('DELETE FROM t');
    await tx.executeQuery(CompiledQuery.raw(INSERT));
  };
  await assert.rejects(kyselyAdapter.transaction(kysely, work, { signal: controller.signal }), { code: 'ABORTED' });
  assert.equal(await outcomeOf(() => TRANSACTIONS['kysely']!({ timeoutMs: null }, noPause)), '1');
});
