/**
 * The same small application on two databases, each through a client from npm: ours, which also speaks to C nodes, and
 * `pg` for PostgreSQL. The applications differ in SQL only where the dialects do.
 */

import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { Kysely, PostgresDialect, type Dialect } from 'kysely';
import pg from 'pg';
import type * as client from '../../src/client/index.ts';
import { DqliteDialect } from '../../src/drivers/kysely/index.ts';
import { MAX_CALLERS } from './plan.ts';
import { tpcb, TPCB_INVARIANTS, TPCB_SCHEMA } from './tpcb.ts';
import { ROWS } from './workloads.ts';

export type ApplicationWorkload =
  | 'insert'
  | 'read'
  | 'transaction'
  | 'default'
  | 'lazy'
  | 'kysely'
  | 'kysely-lazy'
  | 'parent'
  | 'bulk'
  | 'bulk-transaction'
  | 'beside'
  | 'tpcb'
  | 'tpcb-lazy';

/** Enough for a separate log entry. */
const BULK_ROWS = 50;

/** The label of each workload. */
export const APPLICATION_WORKLOADS: Readonly<Record<ApplicationWorkload, string>> = {
  insert: 'INSERT',
  read: 'point read',
  transaction: 'transaction with `retries`',
  default: 'default transaction',
  lazy: 'lazy transaction',
  kysely: 'Kysely, default transaction',
  'kysely-lazy': 'Kysely, lazy transaction',
  parent: 'parent and children',
  bulk: `INSERT of ${BULK_ROWS} rows`,
  'bulk-transaction': `transaction of ${BULK_ROWS} rows`,
  beside: 'one reader during default transactions',
  tpcb: 'TPC-B',
  'tpcb-lazy': 'TPC-B, lazy',
};

export interface Application {
  setUp(): Promise<void>;
  /** `id`: the row to read or to change. */
  readonly run: Readonly<Record<ApplicationWorkload, (id: number) => Promise<void>>>;
  exec(sql: string): Promise<unknown>;
  /** Runs a query that returns one number, named `n`. */
  count(sql: string): Promise<number>;
  close(): Promise<void>;
}

const VALUE = 'sixteen-byte-row';
const TEXT = 'abcdefghijklmnopqrstuvwxyz';
const CHILDREN = 3;
const BULK_INSERT = `INSERT INTO s (v) VALUES ${Array.from({ length: BULK_ROWS }, () => `('${VALUE}')`).join(', ')}`;

function check(id: number, found: number | undefined): void {
  if (found !== id) throw new Error(`asked for row ${id}, and got ${found}`);
}

/** The transaction of `default`, through Kysely. */
function throughKysely(dialect: Dialect): (id: number) => Promise<void> {
  const db = new Kysely<{ r: { id: number; n: number } }>({ dialect });
  return id =>
    db.transaction().execute(async tx => {
      const { n } = await tx.selectFrom('r').select('n').where('id', '=', id).executeTakeFirstOrThrow();
      await tx
        .updateTable('r')
        .set({ n: n + 1 })
        .where('id', '=', id)
        .execute();
    });
}

/** Throws unless the database holds exactly what the acknowledged calls wrote. */
export async function verify(
  application: Pick<Application, 'count'>,
  calls: Readonly<Partial<Record<ApplicationWorkload, number>>>,
): Promise<void> {
  const total = (...workloads: ApplicationWorkload[]): number =>
    workloads.reduce((sum, one) => sum + (calls[one] ?? 0), 0);
  const families = `SELECT parent FROM child JOIN parent ON parent.id = child.parent
    GROUP BY parent HAVING count(*) = ${CHILDREN}`;
  const expectations = [
    ['SELECT count(*) AS n FROM s', total('insert') + BULK_ROWS * total('bulk', 'bulk-transaction')],
    ['SELECT count(*) AS n FROM r', ROWS],
    ['SELECT sum(n) AS n FROM r', total('transaction', 'default', 'lazy', 'kysely', 'kysely-lazy')],
    ['SELECT count(*) AS n FROM parent', total('parent')],
    ['SELECT count(*) AS n FROM child', total('parent') * CHILDREN],
    [`SELECT count(*) AS n FROM (${families}) AS family`, total('parent')],
    ['SELECT count(*) AS n FROM history', total('tpcb', 'tpcb-lazy')],
    ...TPCB_INVARIANTS.map(sql => [sql, 0] as const),
  ] as const;
  for (const [sql, expected] of expectations) {
    const found = await application.count(sql);
    if (found !== expected) throw new Error(`${sql} returned ${found}, but the acknowledged calls make ${expected}`);
  }
}

/** On our nodes or C nodes, with the client of the build in `root`. */
export async function onDqlite(address: string, root: string): Promise<Application> {
  const { connect } = (await import(pathToFileURL(path.join(root, 'dist/src/client/index.js')).href)) as typeof client;
  const pool = { maxConnections: MAX_CALLERS, idleTimeoutMs: 3_600_000 };
  const db = await connect({ servers: [address], database: 'application.db', ...pool });
  const insert = db.prepare('INSERT INTO s (v) VALUES (?)');
  const read = db.prepare<{ id: number; n: number }>('SELECT id, k, v, n FROM r WHERE id = ?');
  const increment = (id: number, options: client.TransactionOptions): Promise<void> =>
    db.transaction(async tx => {
      const [row] = await tx.query<{ n: number }>('SELECT n FROM r WHERE id = ?', [id]);
      await tx.exec('UPDATE r SET n = ? WHERE id = ?', [row!.n + 1, id]);
    }, options);
  const pointRead = async (id: number): Promise<void> => check(id, (await read.query([id]))[0]?.id);
  const translated = new Map<string, string>();
  const inSqlite = (sql: string): string =>
    translated.get(sql) ?? translated.set(sql, sql.replaceAll(/\$\d/g, '?')).get(sql)!;
  const transfer = (mode: 'immediate' | 'lazy'): Promise<void> =>
    db.transaction(tx => tpcb((sql, values) => tx.query(inSqlite(sql), values)), { mode });
  return {
    async setUp() {
      await db.exec('CREATE TABLE r (id INTEGER PRIMARY KEY, k TEXT, v TEXT, n INTEGER)');
      await db.exec('CREATE TABLE s (id INTEGER PRIMARY KEY, v TEXT)');
      await db.exec('CREATE TABLE parent (id INTEGER PRIMARY KEY, v TEXT)');
      await db.exec('CREATE TABLE child (id INTEGER PRIMARY KEY, parent INTEGER, v TEXT)');
      for (const sql of TPCB_SCHEMA) await db.exec(sql);
      await db.exec(`WITH RECURSIVE c (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c WHERE x < ${ROWS})
        INSERT INTO r SELECT x, 'key-' || x, 'value-' || x || '-${TEXT}', 0 FROM c`);
    },
    run: {
      async insert() {
        await insert.query([VALUE]);
      },
      bulk: async () => void (await db.exec(BULK_INSERT)),
      'bulk-transaction': () => db.transaction(async tx => void (await tx.exec(BULK_INSERT))),
      read: pointRead,
      beside: pointRead,
      transaction: id => increment(id, { retries: 10 }),
      // What the Prisma, Kysely and Drizzle drivers call.
      default: id => increment(id, { mode: 'immediate' }),
      lazy: id => increment(id, { mode: 'lazy' }),
      kysely: throughKysely(new DqliteDialect(db)),
      'kysely-lazy': throughKysely(new DqliteDialect(db, { transactionMode: 'lazy' })),
      tpcb: () => transfer('immediate'),
      'tpcb-lazy': () => transfer('lazy'),
      parent: () =>
        db.transaction(async tx => {
          const { lastInsertId } = await tx.exec('INSERT INTO parent (v) VALUES (?)', [VALUE]);
          await tx.exec('INSERT INTO child (parent, v) VALUES (?1, ?2), (?1, ?2), (?1, ?2)', [lastInsertId, VALUE]);
        }),
    },
    exec: sql => db.exec(sql),
    count: async sql => (await db.query<{ n: number }>(sql))[0]!.n,
    close: () => db.close(),
  };
}

/** On PostgreSQL, with prepared statements too, and a connection for each caller. */
export function onPostgres(address: string, password: string | undefined): Application {
  const [host, port] = address.split(':') as [string, string];
  const login = { user: 'postgres', database: 'postgres', password };
  // By default, the pool would close its connections while the other sides take their turns.
  const pool = new pg.Pool({ host, port: Number(port), ...login, max: MAX_CALLERS, idleTimeoutMillis: 0 });
  const transaction = async (work: (connection: pg.PoolClient) => Promise<unknown>): Promise<void> => {
    const connection = await pool.connect();
    try {
      await connection.query('BEGIN');
      await work(connection);
      await connection.query('COMMIT');
    } finally {
      connection.release();
    }
  };
  const increment = (id: number): Promise<void> =>
    transaction(async connection => {
      const select = { name: 'select', text: 'SELECT n FROM r WHERE id = $1', values: [id] };
      const { n } = (await connection.query<{ n: number }>(select)).rows[0]!;
      await connection.query({ name: 'update', text: 'UPDATE r SET n = $1 WHERE id = $2', values: [n + 1, id] });
    });
  const pointRead = async (id: number): Promise<void> => {
    const text = 'SELECT id, k, v, n FROM r WHERE id = $1';
    check(id, (await pool.query<{ id: number }>({ name: 'read', text, values: [id] })).rows[0]?.id);
  };
  const kysely = throughKysely(new PostgresDialect({ pool }));
  const transfer = (): Promise<void> =>
    transaction(connection => tpcb((text, values) => connection.query({ name: text.slice(0, 20), text, values })));
  return {
    async setUp() {
      const id = 'id integer GENERATED ALWAYS AS IDENTITY PRIMARY KEY';
      await pool.query('CREATE TABLE r (id integer PRIMARY KEY, k text, v text, n integer)');
      await pool.query(`CREATE TABLE s (${id}, v text)`);
      await pool.query(`CREATE TABLE parent (${id}, v text)`);
      await pool.query(`CREATE TABLE child (${id}, parent integer, v text)`);
      await pool.query(
        `INSERT INTO r SELECT x, 'key-' || x, 'value-' || x || '-${TEXT}', 0 FROM generate_series(1, ${ROWS}) x`,
      );
      await pool.query('VACUUM ANALYZE');
      for (const sql of TPCB_SCHEMA) await pool.query(sql);
    },
    run: {
      async insert() {
        await pool.query({ name: 'insert', text: 'INSERT INTO s (v) VALUES ($1)', values: [VALUE] });
      },
      bulk: async () => void (await pool.query({ name: 'bulk', text: BULK_INSERT })),
      'bulk-transaction': () => transaction(connection => connection.query({ name: 'bulk', text: BULK_INSERT })),
      ...{ read: pointRead, beside: pointRead, transaction: increment, default: increment, lazy: increment },
      ...{ kysely, 'kysely-lazy': kysely, tpcb: transfer, 'tpcb-lazy': transfer },
      parent: () =>
        transaction(async connection => {
          const parent = { name: 'parent', text: 'INSERT INTO parent (v) VALUES ($1) RETURNING id', values: [VALUE] };
          const { id } = (await connection.query<{ id: number }>(parent)).rows[0]!;
          const text = 'INSERT INTO child (parent, v) VALUES ($1, $2), ($1, $2), ($1, $2)';
          await connection.query({ name: 'children', text, values: [id, VALUE] });
        }),
    },
    exec: sql => pool.query(sql),
    count: async sql => Number((await pool.query<{ n: string }>(sql)).rows[0]!.n),
    close: () => pool.end(),
  };
}
