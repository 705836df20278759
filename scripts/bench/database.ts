/**
 * One interface to our client and to `pg`, so that a workload runs the same SQL on both. The SQL can contain `?`,
 * ` FOR UPDATE`, `$ID` for a generated primary key, and `$CLUSTERED` for a table that is stored in key order.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import type { Client, Transaction, TransactionOptions } from '../../src/client/index.ts';

type Values = (string | number)[];

export interface Statements {
  query<Row>(sql: string, ...values: Values): Promise<Row[]>;
  /** Returns the number of changed rows. */
  exec(sql: string, ...values: Values): Promise<number>;
}

export interface Database extends Statements {
  /** Runs one or more statements without parameters. */
  script(sql: string): Promise<unknown>;
  transaction<T>(work: (tx: Statements) => Promise<T>, access?: 'read-only'): Promise<T>;
}

/** Throws if the query returns no row. */
export async function firstRow<Row>(on: Statements, sql: string, ...values: Values): Promise<Row> {
  const [row] = await on.query<Row>(sql, ...values);
  if (row === undefined) throw new Error(`${sql} returned no row for ${JSON.stringify(values)}`);
  return row;
}

function cached<T>(translate: (sql: string, index: number) => T): (sql: string) => T {
  const cache = new Map<string, T>();
  return sql => cache.get(sql) ?? cache.set(sql, translate(sql, cache.size)).get(sql)!;
}

const toSqlite = cached(sql =>
  sql
    .replace(' FOR UPDATE', '')
    .replaceAll('$ID', 'INTEGER PRIMARY KEY AUTOINCREMENT')
    .replaceAll('$CLUSTERED', 'WITHOUT ROWID'),
);

const toPostgres = cached((sql, index) => {
  let parameters = 0;
  const text = sql
    .replaceAll('$ID', 'BIGSERIAL PRIMARY KEY')
    .replaceAll('$CLUSTERED', '')
    .replaceAll('?', () => `$${++parameters}`);
  return { name: `s${index}`, text };
});

function dqliteStatements(on: Client | Transaction): Statements {
  return {
    query: <Row>(sql: string, ...values: Values) => on.query<Row>(toSqlite(sql), values),
    exec: async (sql, ...values) => (await on.exec(toSqlite(sql), values)).rowsAffected,
  };
}

export function dqliteDatabase(
  client: Client,
  options: TransactionOptions = {},
  readOnlyOptions: TransactionOptions = options,
): Database {
  return {
    ...dqliteStatements(client),
    script: sql => client.exec(toSqlite(sql)),
    transaction: (work, access) =>
      client.transaction(tx => work(dqliteStatements(tx)), access === 'read-only' ? readOnlyOptions : options),
  };
}

function postgresStatements(on: pg.Pool | pg.PoolClient): Statements {
  const send = (sql: string, values: Values) => {
    const { name, text } = toPostgres(sql);
    return on.query({ name, text, values });
  };
  return {
    query: async <Row>(sql: string, ...values: Values) => (await send(sql, values)).rows as Row[],
    exec: async (sql, ...values) => (await send(sql, values)).rowCount ?? 0,
  };
}

/** serialization_failure and deadlock_detected. */
const RETRYABLE_CODES: readonly unknown[] = ['40001', '40P01'];
const MAX_RETRIES = 100;
const TYPE_IDS = [pg.types.builtins.INT8, pg.types.builtins.NUMERIC];

/** The backoff is like that of our client. */
async function withRetries<T>(attempt: () => Promise<T>): Promise<T> {
  for (let retries = 0; ; retries++) {
    try {
      return await attempt();
    } catch (error) {
      if (!RETRYABLE_CODES.includes((error as { code?: unknown }).code) || retries === MAX_RETRIES) throw error;
      await sleep(Math.min(200, 2 * 2 ** retries) * (0.5 + Math.random() / 2));
    }
  }
}

export function postgresDatabase(
  pool: pg.Pool,
  isolation: 'READ COMMITTED' | 'SERIALIZABLE' = 'READ COMMITTED',
): Database {
  // By default, `pg` returns these types as strings.
  for (const id of TYPE_IDS) pg.types.setTypeParser(id, Number);
  return {
    ...postgresStatements(pool),
    script: sql => pool.query(toPostgres(sql).text),
    async transaction(work, access) {
      const connection = await pool.connect();
      try {
        return await withRetries(async () => {
          await connection.query(`BEGIN ISOLATION LEVEL ${isolation}${access === 'read-only' ? ' READ ONLY' : ''}`);
          const result = await work(postgresStatements(connection)).catch(async (error: unknown) => {
            await connection.query('ROLLBACK');
            throw error;
          });
          await connection.query('COMMIT');
          return result;
        });
      } finally {
        connection.release();
      }
    },
  };
}
