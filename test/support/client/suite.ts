/** The client's guarantees, as tests that run against both dqlite-node and C dqlite. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { before, after, mock, test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import {
  connect,
  DqliteError,
  real,
  sql,
  type Client,
  type Transaction,
  type ConnectOptions,
  type ErrorCode,
  type Fragment,
  type Query,
  type Reserved,
} from '../../../src/client/index.ts';
import { ROOT } from '../paths.ts';
import { freePort } from '../ports.ts';
import { StoppableProxy } from '../cluster/stoppable-proxy.ts';
import { KEYS_OFF } from '../spellings.ts';
import { until, within } from '../wait.ts';

export interface SuiteServer {
  readonly address: string;
  /** Version 0.1.0 and C dqlite support neither NULL in BOOLEAN columns nor declared types. */
  readonly isOurs: boolean;
  readonly stop: () => Promise<void>;
}

const DEADLINE_MS = 15_000;

/** A long query that returns rows continuously. */
const ENDLESS =
  'WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c) SELECT x, zeroblob(100) AS filler FROM c';
const COUNTING = 'WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c WHERE x < ?) SELECT x FROM c';

interface Expected {
  readonly code: ErrorCode;
  readonly sqliteName?: string;
  readonly message?: RegExp;
  readonly committed?: boolean | 'unknown' | undefined;
}

export async function rejects(promise: PromiseLike<unknown>, expected: Expected): Promise<DqliteError> {
  try {
    await promise;
  } catch (error) {
    assert.ok(error instanceof DqliteError, `${String(error)} is a DqliteError`);
    assert.equal(error.code, expected.code, error.message);
    if (expected.sqliteName !== undefined) assert.equal(error.sqliteName, expected.sqliteName);
    if (expected.message !== undefined) assert.match(error.message, expected.message);
    if ('committed' in expected) assert.equal(error.committed, expected.committed);
    return error;
  }
  throw new assert.AssertionError({ message: `expected ${expected.code}` });
}

/** Defines the tests; `start` is called once, before them. */
export function clientSuite(name: string, start: () => Promise<SuiteServer>, cancelled: number): void {
  let server: SuiteServer;
  let db: Client;
  let databases = 0;

  before(async () => {
    server = await start();
    db = await connect({ servers: [server.address], database: 'suite.db' });
  });

  after(async () => {
    await db.close();
    await server.stop();
  });

  const suiteTest = (title: string, work: () => Promise<void>): void => {
    void test(`${name}: ${title}`, () => within(work(), title, 60_000));
  };

  /** Returns a client of a new database with one table. */
  async function fresh(options: Partial<ConnectOptions> = {}): Promise<Client> {
    const client = await connect({ servers: [server.address], database: `db ${databases++}`, ...options });
    await client.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, v)');
    return client;
  }

  const values = async (client: Client): Promise<unknown[]> =>
    (await client.query('SELECT v FROM t ORDER BY id', [], { rows: 'array' })).map(([v]) => v);

  suiteTest('returns rows as objects or arrays, with column names and write results', async () => {
    await using client = await fresh();
    assert.deepEqual(await client.sql`INSERT INTO t (v) VALUES (${'a'}), (${'b'})`, []);
    const result = await client.sql`INSERT INTO t (v) VALUES (${'c'})`.run();
    assert.deepEqual(result, { rowsAffected: 1, lastInsertId: 3n });
    assert.deepEqual(await client.sql`SELECT * FROM t WHERE id <= ${2}`, [
      { id: 1, v: 'a' },
      { id: 2, v: 'b' },
    ]);
    assert.deepEqual(await client.sql`SELECT * FROM t`.with({ rows: 'array' }), [
      [1, 'a'],
      [2, 'b'],
      [3, 'c'],
    ]);
    assert.deepEqual(await client.sql`SELECT id FROM t WHERE id = ${2}`.first(), { id: 2 });
    assert.equal(await client.sql`SELECT id FROM t WHERE id = ${7}`.first(), undefined);
    const { columns, rows } = await client.query('SELECT id AS "the id", v FROM t WHERE 0').result();
    assert.deepEqual(
      columns.map(column => column.name),
      ['the id', 'v'],
    );
    assert.deepEqual(rows, []);
    assert.deepEqual(await client.query('SELECT 1 AS a, 2 AS a, 3 AS __proto__'), [
      JSON.parse('{ "a": 2, "__proto__": 3 }'),
    ]);
    await rejects(client.sql`SELECT 1`.run(), { code: 'USAGE' });
  });

  suiteTest('connects to a server through a tunnel, at a different address than it advertises', async () => {
    const atEnd: (() => unknown)[] = [];
    const tunnel = `127.0.0.1:${await freePort()}`;
    await StoppableProxy.listen({ after: work => void atEnd.push(work) }, tunnel, server.address);
    const client = await connect({ servers: [tunnel], database: 'suite.db' });
    assert.equal(client.server, tunnel);
    assert.deepEqual(await client.sql`SELECT 1 AS x`, [{ x: 1 }]);
    assert.equal((await client.cluster.leader()).address, server.address);
    await client.close();
    for (const end of atEnd) await end();
  });

  suiteTest('values keep their type on a round trip', async () => {
    const list = [null, 0, -1, 1.5, -0.1, 2 ** 53 - 1, -(2 ** 53) + 1, Infinity, 'text', '', 'ünï €😀', '\ufeffbom'];
    const sent = [...list, new Uint8Array([0, 255]), new Uint8Array(0)];
    for (const value of sent) {
      const [row] = await db.sql<{ v: unknown; type: string }>`SELECT ${value} AS v`;
      assert.deepEqual(row!.v, value);
    }
    const long = 'x'.repeat(100_000);
    assert.deepEqual(await db.sql`SELECT ${long} AS v, ${true} AS b`, [{ v: long, b: 1 }]);
    const huge = [2n ** 63n - 1n, -(2n ** 63n), 2n ** 53n];
    for (const value of huge) {
      const query = db.sql`SELECT ${value} AS big`;
      await assert.rejects(query, (error: Error) => error instanceof RangeError && /column "big"/.test(error.message));
      assert.deepEqual(await query.with({ integers: 'bigint' }), [{ big: value }]);
      assert.deepEqual(await query.with({ integers: 'string' }), [{ big: String(value) }]);
    }
    // The connection is still in sync.
    assert.deepEqual(await db.sql`SELECT 1 AS one`, [{ one: 1 }]);
    assert.deepEqual(await db.sql`SELECT typeof(${-0}) AS a, typeof(${1}) AS b, typeof(${2n}) AS c`, [
      { a: 'integer', b: 'integer', c: 'integer' },
    ]);
  });

  suiteTest('results can be serialized with JSON.stringify', async () => {
    await using client = await fresh();
    await client.exec('CREATE TABLE j (id INTEGER PRIMARY KEY)');
    const written = await client.exec('INSERT INTO j VALUES (7)');
    assert.deepEqual(written, { rowsAffected: 1, lastInsertId: 7n });
    assert.equal(JSON.stringify(written), '{"rowsAffected":1,"lastInsertId":7}');
    const query = client.sql`INSERT INTO j VALUES (${2n ** 62n})`;
    assert.equal(JSON.stringify(await query.run()), '{"rowsAffected":1,"lastInsertId":"4611686018427387904"}');
    const { lastInsertId, rows } = JSON.parse(
      JSON.stringify(await client.query('SELECT * FROM j', [], { integers: 'string' }).result()),
    ) as Record<string, unknown>;
    assert.deepEqual([typeof lastInsertId, rows], ['string', [{ id: '7' }, { id: '4611686018427387904' }]]);
    for (const batch of [[], ['DELETE FROM j']]) JSON.stringify(await client.batch(batch));
    await client.transaction(async transaction => JSON.stringify(await transaction.batch([])));
  });

  suiteTest('BLOBs can be returned as base64 for JSON', async () => {
    await using client = await fresh({ blobs: 'base64' });
    const bytes = new Uint8Array([255, 0, 65, 66]);
    await client.sql`INSERT INTO t (v) VALUES (${bytes}), (${new Uint8Array()})`;
    assert.equal(JSON.stringify(await client.sql`SELECT v FROM t`), '[{"v":"/wBBQg=="},{"v":""}]');
    assert.deepEqual(await client.query('SELECT v FROM t LIMIT 1', [], { blobs: 'bytes', rows: 'array' }), [[bytes]]);
  });

  suiteTest('converts columns declared as dates and booleans', async () => {
    await using client = await fresh();
    await client.exec('CREATE TABLE d (at DATETIME, yes BOOLEAN)');
    const at = new Date('2026-11-24T23:38:42.123Z');
    await client.sql`INSERT INTO d VALUES (${at}, ${true}), (NULL, NULL), (${1000}, ${false})`;
    const rows = await client.sql<{ yes: boolean | null }>`SELECT * FROM d`;
    assert.deepEqual(rows, [
      { at: '2026-11-24 23:38:42.123', yes: true },
      // C dqlite sends it as false.
      { at: null, yes: server.isOurs ? null : false },
      { at: 1000, yes: false },
    ]);
    const { columns } = await client.query('SELECT yes, at, 1 AS one FROM d').result();
    assert.deepEqual(columns, [
      { name: 'yes', declaredType: server.isOurs ? 'BOOLEAN' : undefined },
      { name: 'at', declaredType: server.isOurs ? 'DATETIME' : undefined },
      { name: 'one', declaredType: undefined },
    ]);
    const dates = await client.sql<{ at: unknown }>`SELECT at FROM d`.with({ dates: 'date' });
    assert.deepEqual(
      dates.map(row => row.at),
      [at, null, new Date(1_000_000)],
    );
    await client.sql`INSERT INTO d VALUES ('tomorrow', 1)`;
    await assert.rejects(client.sql`SELECT at FROM d`.with({ dates: 'date' }).then(), /column "at" holds "tomorrow"/);
  });

  suiteTest('a Date parameter matches and sorts with the timestamps that SQLite writes', async () => {
    await using client = await fresh();
    await client.exec('CREATE TABLE visit (at DATETIME)');
    await client.exec("INSERT INTO visit VALUES (datetime('2026-05-05 12:00'))");
    const count = async (condition: Fragment): Promise<unknown> =>
      (await client.sql`SELECT count(*) AS n FROM visit WHERE ${condition}`.first())?.['n'];
    const noon = new Date('2026-05-05T12:00Z');
    assert.equal(await count(sql`at = ${noon}`), 1);
    assert.equal(await count(sql`at < ${new Date('2026-05-05T11:00Z')}`), 0);
    assert.equal(await count(sql`at > ${new Date(noon.getTime() - 1)} AND at < ${new Date(noon.getTime() + 1)}`), 1);
    await using old = await fresh({ dateParameters: 'iso' });
    assert.deepEqual(await old.sql`SELECT ${noon} AS at`, [{ at: '2026-05-05T12:00:00.000Z' }]);
  });

  suiteTest("the documented SQL converts ISO timestamps with a T to SQLite's format", async () => {
    const manual = readFileSync(path.join(ROOT, 'docs/reference/client-rules.md'), 'utf8');
    const [update, remove] = [...manual.matchAll(/^(?:UPDATE|DELETE) .* GLOB .*$/gm)].map(([line]) => line);
    await using client = await fresh({ dateParameters: 'iso', dates: 'date' });
    const times = ['2026-05-05T11:00:00Z', '2026-05-05T12:00:00.120Z'].map(text => new Date(text));
    for (const unique of ['', 'UNIQUE']) {
      await client.exec(`DROP TABLE IF EXISTS visit; CREATE TABLE visit (at DATETIME ${unique}, by TEXT)`);
      for (const at of times) await client.sql`INSERT INTO visit VALUES (${at}, 'program')`;
      await client.exec("INSERT INTO visit VALUES (datetime('2026-05-05 11:00'), 'SQLite'), ('not at T', 'hand')");
      await client.exec(update!);
      const { rowsAffected } = await client.exec(remove!);
      assert.equal(rowsAffected, unique === '' ? 0 : 1, 'a time that was there twice');
      const found = await client.query(
        'SELECT group_concat(by) AS by FROM visit WHERE at IN (?, ?) GROUP BY at ORDER BY at',
        ['2026-05-05 11:00:00', '2026-05-05 12:00:00.120'],
      );
      const first = unique === '' ? 'program,SQLite' : 'SQLite';
      assert.deepEqual(found, [{ by: first }, { by: 'program' }]);
    }
  });

  suiteTest('OR FAIL keeps the rows before the error, and the error does not claim a rollback', async () => {
    await using client = await fresh();
    await client.exec('CREATE TABLE u (a UNIQUE)');
    const insert = client.exec('INSERT OR FAIL INTO u VALUES (1), (1)');
    await rejects(insert, { code: 'SQLITE', sqliteName: 'SQLITE_CONSTRAINT_UNIQUE', committed: 'unknown' });
    assert.deepEqual(await client.sql`SELECT a FROM u`, [{ a: 1 }]);
    await rejects(client.exec('INSERT INTO u VALUES (2), (1)'), { code: 'SQLITE', committed: false });
    assert.deepEqual(await client.sql`SELECT a FROM u`, [{ a: 1 }]);
  });

  suiteTest('FAIL clauses in the schema keep rows, and the server reports that', async () => {
    if (!server.isOurs) return;
    await using client = await fresh();
    await client.exec('CREATE TABLE u (a UNIQUE ON CONFLICT FAIL, failed DEFAULT 0)');
    const before = { code: 'SQLITE', committed: 'unknown' } as const;
    const error = await rejects(client.exec('INSERT INTO u (a) VALUES (1), (1)'), before);
    assert.match(error.hint ?? '', /rows .* remain changed/);
    await rejects(client.query('INSERT INTO u (a) VALUES (2), (1) RETURNING a'), before);
    assert.deepEqual(await client.sql`SELECT a FROM u`, [{ a: 1 }, { a: 2 }]);
    await rejects(client.exec('INSERT INTO u (a) VALUES (1), (3)'), { code: 'SQLITE', committed: false });
    await rejects(client.exec('INSERT OR FAIL INTO u (a) VALUES (1), (3)'), { code: 'SQLITE', committed: false });
    await client.exec(
      "CREATE TRIGGER no BEFORE INSERT ON t WHEN new.v = 13 BEGIN DELETE FROM u; SELECT RAISE(FAIL, 'unlucky'); END",
    );
    await rejects(client.exec('INSERT INTO t (v) VALUES (13)'), { ...before, message: /unlucky/ });
    assert.deepEqual(await client.sql`SELECT a FROM u`, [], 'what the trigger did stays');
    await client.transaction(async transaction => {
      await rejects(transaction.exec('INSERT INTO t (v) VALUES (1), (13)'), { code: 'SQLITE', committed: false });
    });
    assert.deepEqual(await values(client), [1]);
  });

  suiteTest('a write with RETURNING that is undone reports no kept rows', async () => {
    if (!server.isOurs) return;
    await using client = await fresh();
    await client.exec(
      'CREATE TABLE u (id INTEGER PRIMARY KEY, a REFERENCES u, b REFERENCES u DEFERRABLE INITIALLY DEFERRED)',
    );
    for (const insert of [
      '(a) VALUES (7) RETURNING id',
      '(b) VALUES (7) RETURNING id',
      '(id) VALUES (1), (1) RETURNING id',
      "(id) VALUES (1) RETURNING json('{')",
      '(id) VALUES (1), (2), (3) RETURNING zeroblob(5000000)',
    ]) {
      await rejects(client.query(`INSERT INTO u ${insert}`), { code: 'SQLITE', committed: false });
    }
    assert.deepEqual(await client.sql`SELECT id FROM u`, []);
  });

  suiteTest('text with a NUL round-trips on dqlite-node and is rejected for C dqlite', async () => {
    await using client = await fresh();
    const texts = ['\0', 'a\0b', `${'long '.repeat(20)}\0\0ä`, 'plain'];
    const insert = client.exec('INSERT INTO t (v) VALUES (?), (?), (?), (?)', texts);
    if (!server.isOurs) {
      await rejects(insert, { code: 'USAGE', message: /^parameter 1 contains a NUL/ });
      return;
    }
    await insert;
    assert.deepEqual(await values(client), texts);
    assert.equal((await client.sql<{ n: number }>`SELECT count(*) AS n FROM t WHERE v = ${'a\0b'}`.first())?.n, 1);
    const parts = client.sql`SELECT typeof(v) AS type, CAST(v AS BLOB) AS bytes FROM t WHERE id = 2`;
    assert.deepEqual(await parts.first(), { type: 'text', bytes: new Uint8Array([97, 0, 98]) });
    await client.exec('CREATE TABLE d (at DATETIME)');
    await client.exec('INSERT INTO d VALUES (?)', ['2026-01-01\0']);
    await assert.rejects(client.sql`SELECT at FROM d`.with({ dates: 'date' }).then(), /which is not a date/);
  });

  suiteTest(
    'a double-quoted name that is not a column is an error, except on C dqlite or with doubleQuotedStrings',
    async () => {
      await using client = await fresh();
      await client.exec('CREATE TABLE drift (id)');
      await client.exec('INSERT INTO drift VALUES (1)');
      const remove = client.exec('DELETE FROM "drift" WHERE "expired_at" > ?', [5]);
      // C dqlite treats it as a string, which is greater than any number.
      if (server.isOurs) await rejects(remove, { code: 'SQLITE', message: /no such column/, committed: false });
      else assert.equal((await remove).rowsAffected, 1);
      await using loose = await connect({ servers: [server.address], database: 'loose.db', doubleQuotedStrings: true });
      assert.deepEqual(await loose.sql`SELECT "text" AS t`, [{ t: 'text' }]);
    },
  );

  suiteTest('values that cannot be sent are rejected by the client', async () => {
    const refused = [undefined, NaN, new Date(NaN), 2n ** 63n, {}, () => 1, Symbol('x')] as never[];
    for (const value of refused) {
      await assert.rejects(db.query('SELECT ?', [value]), { code: 'USAGE', message: /^parameter 1 / });
      await assert.rejects(db.sql`SELECT ${value}`, { code: 'USAGE' });
    }
    await assert.rejects(db.query('SELECT ?', []), { code: 'USAGE', message: /has 1 parameters, but 0 values/ });
    await assert.rejects(db.sql`SELECT '${1}'`, { code: 'USAGE' });
    await assert.rejects(db.sql`SELECT ${[1] as never}`, { code: 'USAGE' });
    await assert.rejects(db.query('SELECT 1; SELECT 2'), { code: 'USAGE' });
    await assert.rejects(db.query(' -- nothing'), { code: 'USAGE' });
    await rejects(db.exec('SELECT 1'), { code: 'USAGE' });
    await rejects(db.exec('INSERT INTO t DEFAULT VALUES RETURNING id'), { code: 'USAGE' });
    await rejects(db.exec('BEGIN'), { code: 'USAGE', message: /BEGIN/ });
  });

  suiteTest('binds named parameters', async () => {
    await using client = await fresh();
    // SQLite numbers a name at its first occurrence. One name with two prefixes is two parameters with one value.
    assert.deepEqual(await client.query('SELECT :b AS b, @a AS a, :b AS c, $a AS d', { a: 1, b: 'x' }), [
      { b: 'x', a: 1, c: 'x', d: 1 },
    ]);
    await client.exec('INSERT INTO t (id, v) VALUES ($id, $v)', { v: 'one', id: 1 });
    using insert = client.prepare('INSERT INTO t (id, v) VALUES (@id, @v)');
    await insert.run({ v: 'two', id: 2 });
    using byId = client.prepare('SELECT v FROM t WHERE id = :id');
    assert.deepEqual(await byId.query({ id: 2 }), [{ v: 'two' }]);
    await client.batch([
      { sql: 'INSERT INTO t (id, v) VALUES (:id, :v)', parameters: { v: 'three', id: 3 } },
      { sql: 'UPDATE t SET v = :v WHERE id = :id', parameters: { id: 1, v: 'first' } },
    ]);
    await client.transaction(tx => tx.exec('UPDATE t SET v = :v WHERE id = :id', { id: 2, v: 'second' }));
    assert.deepEqual(await values(client), ['first', 'second', 'three']);
    assert.deepEqual(await client.query('SELECT :a AS a, :b AS b', [1, 2]), [{ a: 1, b: 2 }]);
    assert.deepEqual(await client.query('SELECT 1 AS one', {}), [{ one: 1 }]);

    const refused: [string, unknown, RegExp][] = [
      ['SELECT :a, :b', { a: 1 }, /^the parameter :b has no value/],
      ['SELECT :toString', {}, /^the parameter :toString has no value/],
      ['SELECT :a', { a: 1, b: 2 }, /^the statement has no parameter named b/],
      ['SELECT :a', { a: undefined }, /^parameter :a is undefined/],
      ['SELECT :a, ?', { a: 1 }, /^the statement has positional parameters/],
      ['SELECT ?2, :a', { a: 1 }, /^the statement has positional parameters/],
      ['SELECT 1', { rows: 'array' }, /^the statement has no parameter named rows/],
      ['SELECT ?', 'a', /^parameters must be .*, not a string/],
      ['SELECT ?', null, /^parameters must be .*, not null/],
    ];
    for (const [text, parameters, message] of refused) {
      await assert.rejects(client.query(text, parameters as never), { code: 'USAGE', message }, text);
    }
    await rejects(client.exec('DELETE FROM t WHERE id = :a; DELETE FROM t', { a: 1 }), {
      code: 'USAGE',
      message: /several statements/,
    });
  });

  suiteTest('real() sends a whole number as a REAL', async () => {
    assert.deepEqual(await db.sql`SELECT typeof(${real(1)}) AS type, ${real(3)} / 2 AS half`, [
      { type: 'real', half: 1.5 },
    ]);
    assert.deepEqual(await db.query('SELECT typeof(:a) AS type', { a: real(2) }), [{ type: 'real' }]);
    for (const value of [NaN, 1n, '1'] as never[]) {
      await assert.rejects(db.query('SELECT ?', [real(value)]), { code: 'USAGE', message: /^parameter 1 is / });
    }
  });

  suiteTest('builds SQL from fragments, identifiers and lists', async () => {
    await using client = await fresh();
    await client.sql`INSERT INTO t (id, v) VALUES ${sql.list([
      [1, 'a'],
      [2, 'b'],
      [3, 'c'],
    ])}`;
    const conditions = [sql`id > ${1}`, sql`v IN (${sql.list(['b', 'c', 'd'])})`];
    const query = client.sql`SELECT ${sql.identifier('t', 'v')} FROM ${sql.identifier('t')} WHERE ${sql.join(conditions, ' AND ')}`;
    assert.deepEqual(await query, [{ v: 'b' }, { v: 'c' }]);
    assert.deepEqual(await client.sql`SELECT count(*) AS n FROM (${query})`, [{ n: 2 }]);
    assert.deepEqual(await client.sql`SELECT id FROM t WHERE id IN (${sql.list([])})`, []);
    await rejects(client.sql`SELECT ${sql.identifier('no such')} FROM t`, {
      code: 'SQLITE',
      message: /no such column/,
    });
  });

  suiteTest('RETURNING works inside and outside a transaction', async () => {
    await using client = await fresh();
    assert.deepEqual(await client.sql`INSERT INTO t (v) VALUES (${'a'}) RETURNING id, v`, [{ id: 1, v: 'a' }]);
    await client.transaction(async transaction => {
      assert.deepEqual(await transaction.sql`INSERT INTO t (v) VALUES ('b') RETURNING id`, [{ id: 2 }]);
    });
    await rejects(client.sql`INSERT INTO t (id) VALUES (1) RETURNING id`, { code: 'SQLITE', committed: false });
    const ids: unknown[] = [];
    for await (const { id } of client.sql`UPDATE t SET v = v || '!' RETURNING id`) ids.push(id);
    assert.deepEqual(ids, [1, 2]);
    const affected = async (query: Query<unknown>): Promise<number> => (await query.result()).rowsAffected;
    assert.equal(await affected(client.sql`UPDATE t SET id = id RETURNING id`), 2);
    const upsert = client.sql`INSERT INTO t (id) VALUES (1), (2), (3) ON CONFLICT DO NOTHING RETURNING id`;
    assert.equal(await affected(upsert), 1);
    assert.equal(await affected(client.sql`DELETE FROM t WHERE id = 3 RETURNING id`), 1);
    assert.equal(await affected(client.sql`DELETE FROM t WHERE id = 3 RETURNING id`), 0);
    assert.deepEqual(await values(client), ['a!', 'b!']);
    await client.exec('INSERT INTO t (v) VALUES (1)');
  });

  suiteTest("errors carry SQLite's message and report that nothing was committed", async () => {
    await using client = await fresh();
    await client.exec('INSERT INTO t (id) VALUES (1)');
    const error = await rejects(client.exec('INSERT INTO t (id) VALUES (?)', [1]), {
      code: 'SQLITE',
      sqliteName: 'SQLITE_CONSTRAINT_PRIMARYKEY',
      message: /UNIQUE constraint failed: t.id/,
      committed: false,
    });
    assert.equal(error.sqliteCode, 1555);
    assert.equal(error.sql, 'INSERT INTO t (id) VALUES (?)');
    assert.ok(!Object.keys(error).includes('sql'));
    await rejects(client.query('SELEC 1'), { code: 'SQLITE', message: /near "SELEC": syntax error/ });
    await rejects(client.query('SELECT * FROM missing'), { code: 'SQLITE', message: /no such table: missing/ });
    await rejects(client.query("SELECT json('{')"), { code: 'SQLITE', message: /malformed JSON/ });
    // A script's earlier statements stay committed, so its outcome is reported as unknown.
    await rejects(client.exec('INSERT INTO t (id) VALUES (2); INSERT INTO t (id) VALUES (1)'), {
      code: 'SQLITE',
      committed: 'unknown',
    });
    assert.deepEqual(await client.sql`SELECT count(*) AS n FROM t`, [{ n: 2 }]);
    await rejects(client.exec('BEGIN; INSERT INTO t (id) VALUES (3); INSERT INTO t (id) VALUES (1); COMMIT'), {
      code: 'SQLITE',
    });
    await client.exec('INSERT INTO t (id) VALUES (4)');
    assert.deepEqual(await client.sql`SELECT count(*) AS n FROM t`, [{ n: 3 }]);
  });

  suiteTest('a script that leaves its transaction open is rejected, and later writes commit', async () => {
    const insert = (v: string): string => `INSERT INTO t (v) VALUES ('${v}')`;
    const start = `BEGIN; ${insert('a')}; SAVEPOINT s; ${insert('b')}`;
    const scripts: [script: string, kept: string[], committed: false | 'unknown' | undefined | 'accepted'][] = [
      [`${start}; ROLLBACK TO s`, [], undefined],
      [`${start}; ROLLBACK TRANSACTION one TO s`, [], undefined],
      [`${start}; COMMIT; SAVEPOINT s; DELETE FROM t`, [], undefined],
      [`${start}; RELEASE s`, [], false],
      [`${start}; COMMIT; SAVEPOINT s; SAVEPOINT s; DELETE FROM t; RELEASE s`, ['a', 'b'], 'unknown'],
      [`${start}; ROLLBACK TRANSACTION one TO s; COMMIT`, ['a'], 'accepted'],
      [`${start}; COMMIT; SAVEPOINT s; ${insert('c')}; RELEASE "S"`, ['a', 'b', 'c'], 'accepted'],
    ];
    await using client = await fresh({ maxConnections: 1 });
    await using other = await connect({ servers: [server.address], database: `db ${databases - 1}` });
    for (const [script, kept, committed] of scripts) {
      await client.exec('DELETE FROM t');
      if (committed === 'accepted') await client.exec(script);
      else await rejects(client.exec(script), { code: 'USAGE', message: /needs a single connection/, committed });
      await client.exec(insert('later'));
      assert.deepEqual(await values(other), [...kept, 'later'], script);
    }
    for (const last of [insert('b'), `/* ends it */ ${insert('b')}`]) {
      await rejects(client.batch([`${insert('a')} /* open`, last]), { code: 'USAGE', message: /inside a comment/ });
    }
  });

  suiteTest('prepared statements can be run repeatedly', async () => {
    await using client = await fresh({ maxConnections: 3 });
    const insert = client.prepare('INSERT INTO t (v) VALUES (?)');
    for (let i = 0; i < 10; i++) await insert.run([i]);
    using byId = client.prepare<{ v: number }>('SELECT v FROM t WHERE id = ?');
    const rows = await Promise.all(Array.from({ length: 10 }, (_, i) => byId.query([i + 1]).first()));
    assert.deepEqual(
      rows.map(row => row!.v),
      [0, 1, 2, 3, 4, 5, 6, 7, 8, 9],
    );
    await client.transaction(async transaction => {
      using inside = transaction.prepare('SELECT count(*) AS n FROM t');
      assert.deepEqual(await inside.query(), [{ n: 10 }]);
    });
    insert.close();
    await assert.rejects(insert.run([1]), { code: 'CLOSED' });
    // More statements than a connection caches.
    const many = Array.from({ length: 250 }, (_, i) => client.prepare(`SELECT ${i} AS i`));
    for (const [i, statement] of many.entries()) assert.deepEqual(await statement.query(), [{ i }]);
    for (const [i, statement] of many.entries()) assert.deepEqual(await statement.query(), [{ i }]);
    for (const statement of many) statement.close();
    await rejects(client.prepare('SELECT * FROM missing').query(), { code: 'SQLITE', message: /no such table/ });
  });

  suiteTest('a batch is atomic', async () => {
    await using client = await fresh();
    const result = await client.batch([
      'INSERT INTO t (v) VALUES (0)',
      { sql: 'INSERT INTO t (v) VALUES (?)', parameters: ['a; b -- c'] },
      sql`INSERT INTO t (v) VALUES (${1}), (${2})`,
      'INSERT INTO t (v) VALUES (9) -- the last',
    ]);
    assert.deepEqual(result, { rowsAffected: 1, lastInsertId: 5n });
    await rejects(client.batch(['INSERT INTO t (v) VALUES (10)', 'INSERT INTO t (id) VALUES (1)']), {
      code: 'SQLITE',
      committed: false,
    });
    await rejects(client.batch([sql`DELETE FROM t WHERE v < ${5}`, sql`INSERT INTO t (id) VALUES (${5})`]), {
      code: 'SQLITE',
      committed: false,
    });
    assert.deepEqual(await values(client), [0, 'a; b -- c', 1, 2, 9]);
    await rejects(client.batch(['SELECT 1']), { code: 'USAGE' });
    await client.exec('INSERT INTO t (v) VALUES (11)');
  });

  suiteTest('a stream yields rows as they arrive, even while other queries run', async () => {
    await using client = await fresh();
    let sum = 0;
    for await (const { x } of client.query<{ x: number }>(COUNTING, [5000])) {
      sum += x;
      if (x % 1000 === 0) await client.sql`INSERT INTO t (v) VALUES (${x})`;
    }
    assert.equal(sum, (5000 * 5001) / 2);
    assert.deepEqual(await values(client), [1000, 2000, 3000, 4000, 5000]);
    await client.transaction(async transaction => {
      for await (const { id, v } of transaction.sql<{ id: number; v: number }>`SELECT id, v FROM t ORDER BY id`) {
        await transaction.sql`UPDATE t SET v = ${v + 1} WHERE id = ${id}`;
        for await (const { n } of transaction.sql<{ n: number }>`SELECT count(*) AS n FROM t`) assert.equal(n, 5);
      }
    });
    assert.deepEqual(await values(client), [1001, 2001, 3001, 4001, 5001]);
    await rejects(
      (async () => {
        for await (const _ of client.sql`SELECT json(v) FROM (SELECT '1' AS v UNION ALL SELECT '{')`);
      })(),
      { code: 'SQLITE', message: /malformed JSON/ },
    );
  });

  suiteTest('abandoning a stream cancels it on the server', async () => {
    await using client = await fresh({ maxConnections: 1 });
    for (let round = 0; round < 3; round++) {
      let count = 0;
      for await (const _ of client.query(ENDLESS)) if (++count === 1000) break;
      // The only connection is free again.
      assert.deepEqual(await client.sql`SELECT ${round} AS round`, [{ round }]);
    }
    await client.transaction(async transaction => {
      await transaction.exec('INSERT INTO t (v) VALUES (1)');
      let count = 0;
      for await (const _ of transaction.query(COUNTING, [50_000])) if (++count === 10) break;
      await transaction.exec('INSERT INTO t (v) VALUES (2)');
    });
    assert.deepEqual(await values(client), [1, 2]);
  });

  suiteTest('transactions support commit, rollback and savepoints', async () => {
    await using client = await fresh();
    const result = await client.transaction(async transaction => {
      await transaction.sql`INSERT INTO t (v) VALUES (${'kept'})`;
      await assert.rejects(
        transaction.transaction(async inner => {
          await inner.sql`INSERT INTO t (v) VALUES ('undone')`;
          throw new Error('inner');
        }),
        /inner/,
      );
      const deep = await transaction.transaction(async inner => {
        await inner.sql`INSERT INTO t (v) VALUES ('nested')`;
        await rejects(transaction.sql`SELECT 1`, { code: 'USAGE' });
        return inner.transaction(async innermost => innermost.sql`SELECT count(*) AS n FROM t`.first());
      });
      assert.deepEqual(deep, { n: 2 });
      await Promise.all(
        [1, 2, 3].map(v => transaction.transaction(inner => inner.exec('INSERT INTO t (v) VALUES (?)', [v]))),
      );
      await transaction.batch([sql`INSERT INTO t (v) VALUES (${'batch'})`]);
      await assert.rejects(transaction.exec('COMMIT'), { code: 'USAGE' });
      return 'result';
    });
    assert.equal(result, 'result');
    const kept = ['kept', 'nested', 1, 2, 3, 'batch'];
    assert.deepEqual(await values(client), kept);
    let leaked: { sql: typeof client.sql } | undefined;
    await assert.rejects(
      client.transaction(async transaction => {
        leaked = transaction;
        await transaction.sql`DELETE FROM t`;
        throw new Error('outer');
      }),
      /outer/,
    );
    await rejects(leaked!.sql`DELETE FROM t`, { code: 'CLOSED' });
    assert.deepEqual(await values(client), kept);
    // A statement that is not awaited is still part of the transaction.
    await client.transaction(async transaction => void transaction.exec('DELETE FROM t'));
    assert.deepEqual(await values(client), []);
    await rejects(
      client.transaction(async transaction => {
        await transaction.exec('INSERT INTO t (v) VALUES (1)');
        transaction.exec('INSERT INTO missing VALUES (1)').catch(() => {});
      }),
      { code: 'SQLITE', message: /no such table/ },
    );
    assert.deepEqual(await values(client), []);
  });

  suiteTest('statements beside a batch in a transaction keep their order, and survive its failure', async () => {
    await using client = await fresh();
    const insert = (v: number): string => `INSERT INTO t (v) VALUES (${v})`;
    const settled = await client.transaction(tx =>
      Promise.allSettled([
        tx.exec(insert(1)),
        tx.batch([insert(2), insert(3)]),
        tx.exec(insert(4)),
        tx.batch([insert(0), 'DELETE FROM missing']),
        tx.exec(insert(5)),
        tx.query('SELECT count(*) AS n FROM t').then(rows => assert.deepEqual(rows, [{ n: 5 }])),
        tx.transaction(inner => Promise.all([inner.batch([insert(6)]), inner.exec(insert(7))])),
        tx.batch([insert(8)]),
      ]),
    );
    assert.deepEqual(
      settled.flatMap(({ status }, i) => (status === 'rejected' ? [i] : [])),
      [3],
    );
    assert.deepEqual(await values(client), [1, 2, 3, 4, 5, 6, 7, 8]);
    // The batch rolls back the whole transaction, so the statement behind it must not commit by itself.
    const fatal = 'INSERT OR ROLLBACK INTO t (id) VALUES (1)';
    await assert.rejects(client.transaction(tx => Promise.allSettled([tx.batch([fatal]), tx.exec(insert(9))])));
    assert.equal((await values(client)).length, 8);
  });

  suiteTest('a savepoint that outlives its transaction cannot run statements', async () => {
    await using client = await fresh({ maxConnections: 1 });
    let begun!: () => void;
    let goOn!: () => void;
    const isBegun = new Promise<void>(resolve => (begun = resolve));
    const mayContinue = new Promise<void>(resolve => (goOn = resolve));
    let late: Promise<unknown> | undefined;
    const failing = client.transaction(async tx => {
      late = tx.transaction(async inner => {
        begun();
        await mayContinue;
        await inner.transaction(innermost => innermost.exec('INSERT INTO t (v) VALUES (1)'));
      });
      late.catch(() => {});
      await isBegun;
      throw new Error('left early');
    });
    await assert.rejects(failing, /left early/);
    goOn();
    await rejects(late!, { code: 'CLOSED' });
    assert.deepEqual(await values(client), []);
  });

  suiteTest('a transaction that SQLite has aborted rejects further statements', async () => {
    await using client = await fresh();
    await rejects(
      client.transaction(async transaction => {
        await transaction.exec('INSERT INTO t (id) VALUES (1)');
        await rejects(transaction.exec('INSERT OR ROLLBACK INTO t (id) VALUES (1)'), { code: 'SQLITE' });
        await rejects(transaction.exec('INSERT INTO t (id) VALUES (2)'), {
          code: 'SQLITE',
          message: /was rolled back/,
        });
      }),
      { code: 'SQLITE', committed: false, message: /was rolled back/ },
    );
    assert.deepEqual(await values(client), []);
    await client.transaction(async transaction => {
      await transaction.exec('INSERT INTO t (id, v) VALUES (1, 1)');
      await rejects(transaction.exec('INSERT INTO t (id) VALUES (1)'), { code: 'SQLITE', committed: false });
      await transaction.exec('INSERT INTO t (v) VALUES (2)');
    });
    assert.deepEqual(await values(client), [1, 2]);
  });

  suiteTest('writers wait for each other, and a transaction with a stale snapshot is retried', async () => {
    await using client = await fresh({ maxConnections: 8, busyTimeoutMs: DEADLINE_MS });
    await client.exec('INSERT INTO t (id, v) VALUES (1, 0)');
    const increment = (): Promise<void> =>
      client.transaction(async transaction => {
        const row = await transaction.sql<{ v: number }>`SELECT v FROM t WHERE id = 1`.first();
        await transaction.sql`UPDATE t SET v = ${row!.v + 1} WHERE id = 1`;
      });
    await Promise.all(Array.from({ length: 30 }, increment));
    assert.deepEqual(await values(client), [30]);
    let runs = 0;
    const stale = (retries: number): Promise<void> =>
      client.transaction(
        async transaction => {
          runs++;
          const row = await transaction.sql<{ v: number }>`SELECT v FROM t WHERE id = 1`.first();
          if (runs === 1) await increment();
          await transaction.sql`UPDATE t SET v = ${row!.v + 100} WHERE id = 1`;
        },
        { mode: 'deferred', retries },
      );
    await rejects(stale(0), { code: 'SQLITE', sqliteName: 'SQLITE_BUSY_SNAPSHOT', committed: false });
    runs = 0;
    await stale(1);
    assert.equal(runs, 2);
    assert.deepEqual(await values(client), [132]);
  });

  suiteTest('lazy transactions lose no update, and roll back', async () => {
    await using client = await fresh({ busyTimeoutMs: 60_000 });
    await client.exec('INSERT INTO t (v) VALUES (0)');
    const increment = async (transaction: Transaction, fails: boolean): Promise<void> => {
      const [row] = await transaction.query<{ v: number }>('SELECT v FROM t');
      await transaction.exec('UPDATE t SET v = ?', [row!.v + 1]);
      if (fails) throw new Error('sold out');
    };
    const run = (fails: boolean): Promise<void> => client.transaction(tx => increment(tx, fails), { mode: 'lazy' });
    await Promise.all([run(false), assert.rejects(run(true), /sold out/), run(false), run(false)]);
    assert.deepEqual(await values(client), [3]);
  });

  suiteTest('a database that stays locked eventually causes an error', async () => {
    await using client = await fresh({ busyTimeoutMs: 50 });
    let finish!: () => void;
    const held = client.transaction(async transaction => {
      await transaction.exec('INSERT INTO t (v) VALUES (1)');
      await new Promise<void>(resolve => {
        finish = resolve;
      });
    });
    await until(() => client.pool.busy === 1 && finish !== undefined, 'the lock is held', DEADLINE_MS);
    const signal = AbortSignal.timeout(300);
    await assert.rejects(client.exec('INSERT INTO t (v) VALUES (2)', [], { signal }), (error: DqliteError) => {
      assert.equal(error.committed, false);
      return error.sqliteName === 'SQLITE_BUSY' || error.code === 'ABORTED';
    });
    finish();
    await held;
    assert.deepEqual(await values(client), [1]);
  });

  suiteTest('the first once() waits for the write lock to create its table', async () => {
    await using client = await fresh();
    await using holder = await client.reserve();
    const transaction = client.transaction.bind(client);
    let released!: Promise<unknown>;
    // Another connection takes the lock as soon as the first attempt has found that the table is missing.
    const attempt = async (...args: Parameters<typeof transaction>) => {
      try {
        return await transaction(...args);
      } finally {
        await holder.exec('BEGIN IMMEDIATE');
        released = delay(200).then(() => holder.exec('COMMIT'));
      }
    };
    mock.method(client, 'transaction', attempt, { times: 1 });
    assert.equal(await client.once('key', async () => 1).finally(() => released), 1);
  });

  suiteTest('reserve() provides a dedicated connection for temporary tables and manual transactions', async () => {
    await using client = await fresh();
    {
      await using own = await client.reserve();
      await own.exec('CREATE TEMP TABLE mine (a)');
      await own.exec('BEGIN');
      await own.exec('INSERT INTO t (v) VALUES (1)');
      await own.exec('COMMIT');
      await own.exec('BEGIN; INSERT INTO t (v) VALUES (2)');
      assert.deepEqual(await own.sql`SELECT count(*) AS n FROM t`, [{ n: 2 }]);
    }
    await client.exec('INSERT INTO t (v) VALUES (3)');
    assert.deepEqual(await values(client), [1, 3]);
    await rejects(client.sql`SELECT * FROM mine`, { code: 'SQLITE' });
    assert.deepEqual(await client.sql`PRAGMA foreign_keys = 1`, []);
    for await (const row of client.sql`PRAGMA foreign_keys = 1`) assert.fail(JSON.stringify(row));
    await client.exec('PRAGMA foreign_keys = 1; INSERT INTO t (v) VALUES (4)');
    assert.deepEqual(await values(client), [1, 3, 4]);
    assert.deepEqual(await client.sql`PRAGMA foreign_keys`, [{ foreign_keys: 1 }]);
  });

  suiteTest('a per-connection setting requires a dedicated connection', async () => {
    await using client = await fresh();
    const refused = ['PRAGMA foreign_keys = OFF', 'pragma main.foreign_keys(0)', 'SELECT 1; PRAGMA query_only=ON'];
    for (const text of [...refused, ...KEYS_OFF]) {
      const error = await rejects(client.exec(text), { code: 'USAGE' });
      assert.match(error.hint!, /reserve\(\)/);
    }
    await using single = await fresh({ maxConnections: 1 });
    await single.exec('PRAGMA foreign_keys = OFF');
    assert.deepEqual(await single.sql`PRAGMA foreign_keys`, [{ foreign_keys: 0 }]);
    await using own = await client.reserve();
    await own.exec('PRAGMA foreign_keys = OFF');
    assert.deepEqual(await own.sql`PRAGMA foreign_keys`, [{ foreign_keys: 0 }]);
    assert.deepEqual(await client.sql`PRAGMA foreign_keys`, [{ foreign_keys: 1 }]);
  });

  suiteTest(
    'a sequential caller can read the change counters of its own writes, but concurrent callers are rejected',
    async () => {
      await using client = await fresh();
      const add = "INSERT INTO t (v) VALUES ('a'), ('b')";
      const uses = ['SELECT last_insert_rowid() AS n', 'SELECT changes() AS n', 'SELECT total_changes() > 0 AS n'];
      const addAndRead = async (text: string): Promise<unknown> => {
        await client.exec(add);
        return (await client.query(text))[0]!['n'];
      };
      for (const [i, text] of uses.entries()) {
        assert.equal(await addAndRead(text), [10 * i + 2, 2, 1][i]);
        const shared = { code: 'USAGE', message: /calls share a connection pool$/ } as const;
        const errors = await Promise.all([1, 2, 3, 4].map(() => rejects(addAndRead(text), shared)));
        assert.match(errors[0]!.hint!, /lastInsertId|rowsAffected/);
      }
      await client.transaction(transaction => transaction.exec(add));
      assert.deepEqual(await client.prepare(uses[0]!).query(), [{ n: 32 }]);
    },
  );

  suiteTest('a sequential caller keeps its temporary tables, and no call falls back to a permanent table', async () => {
    await using client = await fresh();
    await client.exec("INSERT INTO t (v) VALUES ('permanent')");
    await client.exec('CREATE TEMP TABLE "T" (v)');
    await Promise.all([1, 2, 3].map(n => client.query(`SELECT ${n}`)));
    await client.transaction(transaction => transaction.exec("INSERT INTO t VALUES ('temporary')"));
    assert.deepEqual(await client.sql`SELECT v FROM t`, [{ v: 'temporary' }]);
    const shared = { code: 'USAGE', message: /a single connection, but calls share a connection pool$/ } as const;
    await client.transaction(
      async () => {
        await rejects(client.exec('DELETE FROM t'), shared);
        await rejects(client.exec('CREATE TEMP TABLE other (v)'), shared);
      },
      { mode: 'deferred' },
    );
    await client.exec('DROP TABLE t');
    const reads = await Promise.all([1, 2].map(() => client.sql`SELECT v FROM t`));
    assert.deepEqual(reads.flat(), [{ v: 'permanent' }, { v: 'permanent' }]);

    await client.exec('CREATE TEMP TABLE t (v)');
    // A connection whose settings were changed is closed when it is released.
    const reserved = await client.reserve();
    await reserved.exec('PRAGMA foreign_keys = OFF');
    await reserved.release();
    await rejects(client.exec('DELETE FROM t'), { code: 'USAGE', message: /was lost with its connection$/ });
  });

  suiteTest('the name of a lost temporary table never resolves to a permanent table, with any pool size', async () => {
    for (const maxConnections of [1, 2]) {
      await using client = await fresh({ maxConnections });
      await client.exec("INSERT INTO t (v) VALUES ('permanent')");
      await client.exec('CREATE TEMP TABLE t (v)');
      for (const recovery of ['DROP TABLE IF EXISTS t; CREATE TEMP TABLE t (v)', 'DROP TABLE t']) {
        const reserved = await client.reserve();
        await reserved.exec('PRAGMA foreign_keys = OFF');
        await reserved.release();
        for (const text of ['DELETE FROM t', 'DELETE FROM t', 'DELETE FROM t; CREATE TEMP TABLE t (v)']) {
          await rejects(client.exec(text), { code: 'USAGE', message: /was lost with its connection$/ });
        }
        assert.deepEqual(await client.sql`SELECT v AS t FROM main.t`, [{ t: 'permanent' }]);
        await client.exec(recovery);
        assert.deepEqual(await client.sql`SELECT v FROM t`, recovery.includes('CREATE') ? [] : [{ v: 'permanent' }]);
      }
    }
  });

  /** Closes the connection that the pool prefers. */
  async function loseConnection(client: Client): Promise<void> {
    await using reserved = await client.reserve();
    await reserved.exec('PRAGMA foreign_keys = OFF');
  }
  const CREATE = 'CREATE TEMP TABLE t (v)';
  const LOST = { code: 'USAGE', message: /was lost with its connection$/ } as const;

  suiteTest('the loss of a temporary table is reported however the table was created', async () => {
    const inTransaction = (client: Client): Promise<unknown> => client.transaction(one => one.exec(CREATE));
    const inScript = (client: Client): Promise<unknown> => client.exec(`${CREATE}; INSERT INTO t VALUES (1)`);
    const cases: [number, ...(string | ((client: Client) => Promise<unknown>))[]][] = [
      [1, inTransaction],
      [1, `PRAGMA recursive_triggers = ON; ${CREATE}`],
      [2, 'CREATE TEMP TABLE other (v)', inTransaction],
      [2, CREATE, loseConnection, inTransaction],
      [2, CREATE, loseConnection, inScript],
    ];
    for (const [maxConnections, ...steps] of cases) {
      await using client = await fresh({ maxConnections });
      await client.exec("INSERT INTO t (v) VALUES ('permanent')");
      for (const step of steps) await (typeof step === 'string' ? client.exec(step) : step(client));
      await client.exec('DELETE FROM t');
      await loseConnection(client);
      await rejects(client.exec('DELETE FROM t'), LOST);
      assert.deepEqual(await client.sql`SELECT v FROM main.t`, [{ v: 'permanent' }]);
    }
  });

  suiteTest('a temporary table that was never committed, or was released, is not reported as lost', async () => {
    await using client = await fresh({ maxConnections: 1 });
    await assert.rejects(client.exec('CREATE TEMP TABLE t AS SELECT * FROM missing'), /no such table/);
    await assert.rejects(
      client.transaction(one => one.exec(CREATE).then(() => assert.fail('undo'))),
      /undo/,
    );
    const reserved = await client.reserve();
    await reserved.exec(CREATE);
    await reserved.release();
    await client.exec('DELETE FROM t');
  });

  suiteTest('statements that create temporary triggers can be rerun after the connection is lost', async () => {
    const trigger = (table: string, body: string): string =>
      `CREATE TEMP TRIGGER r AFTER INSERT ON ${table} BEGIN ${body}; END`;
    const [create, fill] = ['CREATE TEMP TABLE s (v)', 'INSERT INTO s VALUES (1)'];
    for (const setup of [
      [`INSERT INTO t (v) VALUES (1); ${trigger('t', 'SELECT 1')}`],
      [`${trigger('t', fill)}; ${create}`],
      [create, fill, trigger('s', 'SELECT 1')],
    ]) {
      await using client = await fresh();
      for (const text of setup) await client.exec(text);
      await loseConnection(client);
      await rejects(client.exec('INSERT INTO t (v) VALUES (2)'), LOST);
      for (const text of [...setup, 'INSERT INTO t (v) VALUES (2)']) await client.exec(text);
    }
  });

  suiteTest('change counters and temporary tables work within one script, batch or transaction', async () => {
    await using client = await fresh();
    await using single = await fresh({ maxConnections: 1 });
    const add = "INSERT INTO t (v) VALUES ('a')";
    const addNext = 'INSERT INTO t (v) VALUES (last_insert_rowid())';
    for (const db of [client, single]) {
      await db.exec(`${add}; ${addNext}`);
      await db.batch([add, addNext]);
      assert.deepEqual(await db.sql`SELECT v FROM t`, [{ v: 'a' }, { v: 1 }, { v: 'a' }, { v: 3 }]);
    }
    assert.deepEqual(await single.query('SELECT last_insert_rowid() AS n'), [{ n: 4 }]);

    const temporary = 'CREATE TEMP TABLE basket (item)';
    for (let again = 0; again < 3; again++) {
      await client.exec(
        `${temporary}; INSERT INTO basket SELECT v FROM t; INSERT INTO t SELECT NULL, item FROM basket`,
      );
      await client.transaction(async transaction => void (await transaction.exec(temporary)));
    }
    await client.exec(`${temporary}; INSERT INTO basket VALUES ('kept')`);
    assert.deepEqual(await client.sql`SELECT * FROM Basket`, [{ item: 'kept' }]);
    await single.exec(temporary);
    assert.deepEqual(await single.sql`SELECT * FROM basket`, []);
  });

  suiteTest("a statement's result does not carry over from the previous statement", async () => {
    await using client = await fresh({ maxConnections: 1 });
    const result = async (text: string): Promise<unknown[]> => {
      const { rowsAffected, lastInsertId } = await client.exec(text);
      return [rowsAffected, lastInsertId];
    };
    assert.deepEqual(await result('INSERT INTO t (v) VALUES (1), (2), (3)'), [3, 3n]);
    assert.deepEqual(await result('CREATE TABLE IF NOT EXISTS t (a)'), [0, 0n]);
    assert.deepEqual(await result('INSERT OR IGNORE INTO t (id) VALUES (1)'), [0, 0n]);
    assert.deepEqual(await result('UPDATE t SET v = 4'), [3, 0n]);
    assert.deepEqual(await result('PRAGMA user_version = 5'), [0, 0n]);
    const batch = ['INSERT INTO t (v) VALUES (5)', 'UPDATE t SET v = 6', 'CREATE TABLE IF NOT EXISTS t (a)'];
    const expected = { rowsAffected: 0, lastInsertId: 4n };
    const { rowsAffected, lastInsertId } = await client.batch(batch);
    assert.deepEqual({ rowsAffected, lastInsertId }, expected);
    await client.transaction(async transaction => {
      const inside = await transaction.batch([{ sql: 'UPDATE t SET v = ?', parameters: [7] }, batch[0]!, batch[1]!]);
      assert.deepEqual([inside.rowsAffected, inside.lastInsertId], [5, 5n]);
    });
  });

  suiteTest('a batch on a dedicated connection leaves no transaction open if its commit fails', async () => {
    await using client = await fresh();
    await client.exec('CREATE TABLE child (parent REFERENCES t (id) DEFERRABLE INITIALLY DEFERRED)');
    {
      await using own = await client.reserve();
      await rejects(own.batch(['INSERT INTO child VALUES (7)']), { code: 'SQLITE', message: /FOREIGN KEY/ });
      await own.exec('INSERT INTO t (v) VALUES (1)');
    }
    assert.deepEqual([await values(client), await client.query('SELECT * FROM child')], [[1], []]);
  });

  suiteTest('a dedicated connection returns to the pool unless it has leftover state', async () => {
    await using client = await fresh({ maxConnections: 1 });
    const idleAfter = async (work: (own: Reserved) => Promise<unknown>): Promise<number> => {
      const own = await client.reserve();
      await work(own);
      await own.release();
      await own.release();
      return client.pool.idle;
    };
    assert.equal(await idleAfter(own => own.exec('BEGIN; INSERT INTO t (v) VALUES (1)')), 1);
    assert.deepEqual(await values(client), []);
    assert.equal(await idleAfter(own => own.sql`INSERT INTO t (v) VALUES (${2})`), 1);
    assert.equal(await idleAfter(own => own.transaction(inner => inner.exec('UPDATE t SET v = 3'))), 1);
    assert.equal(await idleAfter(own => rejects(own.exec('INSERT INTO t (id) VALUES (1)'), { code: 'SQLITE' })), 1);
    // A stream that is not read to its end.
    assert.equal(await idleAfter(own => own.query(COUNTING, [20_000])[Symbol.asyncIterator]().next()), 1);
    assert.deepEqual(await values(client), [3]);

    const altering = [
      'PRAGMA foreign_keys = 1',
      'CREATE TEMP TABLE mine (a)',
      'BEGIN; CREATE TEMP TABLE mine (a); COMMIT',
    ];
    for (const text of altering) {
      assert.equal(await idleAfter(own => own.exec(text)), 0, text);
      assert.deepEqual(await values(client), [3]);
    }
    assert.equal(await idleAfter(own => own.transaction(inner => inner.exec('CREATE TEMP TABLE mine (a)'))), 0);
    await rejects(client.sql`SELECT * FROM mine`, { code: 'SQLITE' });
  });

  suiteTest('a deadline or signal can cancel a call before, during or after its execution', async () => {
    await using client = await fresh({ maxConnections: 2, cancelGraceMs: 200 });
    await rejects(client.query(ENDLESS, [], { timeoutMs: 30 }), { code: 'TIMEOUT' });
    const aborted = AbortSignal.abort(new Error('why'));
    const error = await rejects(client.exec('INSERT INTO t (v) VALUES (1)', [], { signal: aborted }), {
      code: 'ABORTED',
      committed: false,
    });
    assert.equal((error.cause as Error).message, 'why');
    const controller = new AbortController();
    await rejects(
      (async () => {
        let count = 0;
        for await (const _ of client.query(ENDLESS, [], { signal: controller.signal })) {
          if (++count === 500) controller.abort();
        }
      })(),
      { code: 'ABORTED' },
    );
    const late = new AbortController();
    await client.exec('INSERT INTO t (v) VALUES (2)', [], { signal: late.signal });
    late.abort();
    await rejects(
      client.transaction(
        async transaction => {
          await transaction.exec('INSERT INTO t (v) VALUES (3)');
          await new Promise(() => {}); // for ever
        },
        { timeoutMs: 50 },
      ),
      { code: 'TIMEOUT', committed: false },
    );
    assert.deepEqual(await values(client), [2]);
    assert.equal(client.pool.busy, 0);
  });

  suiteTest(`the client keeps working after ${cancelled} calls are canceled at random times`, async () => {
    await using client = await fresh({ maxConnections: 4, cancelGraceMs: 500, busyTimeoutMs: DEADLINE_MS });
    const certain = new Set<number>();
    const possible = new Set<number>();
    let next = 1;
    const attempt = async (): Promise<void> => {
      const id = next++;
      const controller = new AbortController();
      const { signal } = controller;
      const delayMs = Math.random() * 6;
      const timer = setTimeout(() => controller.abort(), delayMs);
      const kind = id % 5;
      try {
        if (kind === 0) {
          const rows = await client.query<{ x: number }>(COUNTING, [2000], { signal });
          assert.equal(rows.length, 2000);
          assert.equal(rows[1999]!.x, 2000);
        } else if (kind === 1) {
          await client.exec('INSERT INTO t (id, v) VALUES (?, 1)', [id], { signal });
          certain.add(id);
        } else if (kind === 2) {
          await client.transaction(
            async transaction => {
              await transaction.exec('INSERT INTO t (id, v) VALUES (?, 0)', [id]);
              await transaction.exec('UPDATE t SET v = 1 WHERE id = ?', [id]);
            },
            { signal },
          );
          certain.add(id);
        } else if (kind === 3) {
          let expected = 1;
          for await (const { x } of client.query<{ x: number }>(COUNTING, [3000], { signal }))
            assert.equal(x, expected++);
        } else {
          await client.batch([sql`INSERT INTO t (id, v) VALUES (${id}, 0)`, sql`UPDATE t SET v = 1 WHERE id = ${id}`], {
            signal,
          });
          certain.add(id);
        }
      } catch (error) {
        assert.ok(error instanceof DqliteError && error.code === 'ABORTED', String(error));
        if (error.committed === 'unknown') possible.add(id);
        else if (kind !== 0 && kind !== 3) assert.equal(error.committed, false);
      } finally {
        clearTimeout(timer);
      }
      const probe = Math.random();
      assert.deepEqual(await client.sql`SELECT ${probe} AS probe`, [{ probe }], 'the next caller gets its own answer');
    };
    await Promise.all(
      Array.from({ length: 8 }, async () => {
        while (next <= cancelled) await attempt();
      }),
    );
    assert.equal(client.pool.busy, 0);
    assert.ok(client.pool.idle <= 4 + 4, 'at most four extra connections');
    const rows = await client.sql<{ id: number; v: number }>`SELECT id, v FROM t`;
    const found = new Set(rows.map(({ id }) => id));
    for (const { v } of rows) assert.equal(v, 1, 'no transaction in part');
    for (const id of certain) assert.ok(found.has(id), `${id} was acknowledged`);
    for (const id of found) assert.ok(certain.has(id) || possible.has(id), `${id} was refused`);
    // No transaction is left open, so all connections can write.
    await Promise.all(Array.from({ length: 8 }, (_, i) => client.exec('INSERT INTO t (id) VALUES (?)', [-1 - i])));
  });

  suiteTest('the cluster API lists servers, finds the leader and dumps a database', async () => {
    const { cluster } = db;
    const servers = await cluster.servers();
    assert.deepEqual(
      servers.map(({ address, role }) => ({ address, role })),
      [{ address: server.address, role: 'voter' }],
    );
    assert.deepEqual(await cluster.leader(), { id: servers[0]!.id, address: server.address });
    const id = String(servers[0]!.id);
    assert.equal(JSON.stringify(servers), JSON.stringify([{ id, address: server.address, role: 'voter' }]));
    assert.equal(JSON.stringify(await cluster.leader()), JSON.stringify({ id, address: server.address }));
    await cluster.weight(7n);
    assert.equal(JSON.stringify(await cluster.describe()), '{"failureDomain":"0","weight":"7"}');
    assert.equal((await cluster.describe(server.address)).weight, 7n);
    await cluster.add({ id: 77n, address: '127.0.0.1:1' });
    assert.deepEqual(
      (await cluster.servers()).map(({ role }) => role),
      ['voter', 'spare'],
    );
    await cluster.remove(77n);
    await rejects(cluster.remove(77n), { code: 'SQLITE', message: /server ID is not valid/ });
    await db.exec('CREATE TABLE IF NOT EXISTS dumped (a)');
    const [main] = await cluster.dump('suite.db');
    assert.equal(main!.name, 'suite.db');
    assert.equal(Buffer.from(main!.content).toString('latin1', 0, 15), 'SQLite format 3');
  });

  suiteTest('many callers share few connections', async () => {
    await using client = await fresh({ maxConnections: 3 });
    const answers = await Promise.all(Array.from({ length: 300 }, (_, i) => client.sql`SELECT ${i} AS i`.first()));
    assert.deepEqual(
      answers,
      Array.from({ length: 300 }, (_, i) => ({ i })),
    );
    assert.ok(client.pool.idle <= 3);
    assert.equal(client.pool.busy, 0);
  });
}
