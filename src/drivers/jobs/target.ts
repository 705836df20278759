/** Runs a queue's statements on a client, on an ORM, or in a transaction of either. */

import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { JOB_TABLE, MISSING_JOB_SCHEMA } from '../../base/lib/helper-tables.ts';
import { SQLITE_PERM } from '../../base/lib/sqlite-codes.ts';
import { missingPermissionError } from '../../client/coordination/index.ts';
import type { Client, NamedParameters, Transaction } from '../../client/index.ts';
import { ParsedSql } from '../../client/internal.ts';
import { SCHEMA } from './table.ts';

/** A client, a Drizzle, Kysely or Prisma instance, or a transaction of one of them. */
export type Target =
  | Client
  | Transaction
  | { readonly $client: Client | Transaction }
  // The type of a nested Drizzle transaction has no `$client`.
  | { rollback(): never }
  | { executeQuery(query: never): Promise<{ readonly numAffectedRows?: bigint }> }
  | { $executeRawUnsafe(sql: string, ...values: never[]): Promise<number> };

type Parameters = readonly (string | number | null)[];
/** Runs a write, and resolves with the number of changed rows. */
type Execute = (sql: string, parameters?: Parameters) => Promise<number>;

const hasMethod = <Name extends string>(value: unknown, name: Name): value is Record<Name, unknown> =>
  typeof (value as Partial<Record<Name, unknown>> | null | undefined)?.[name] === 'function';

export const usageError = (message: string, hint?: string): DqliteError =>
  new DqliteError('USAGE', message, { hint, committed: false });

/** Recognizes its argument by shape, because an application can load two copies of a package. Throws DqliteError USAGE. */
export function executorOf(call: string, on: Target): { readonly execute: Execute; readonly isTransaction: boolean } {
  if (hasMethod(on, '$executeRawUnsafe')) {
    const prisma: { $executeRawUnsafe(sql: string, ...values: unknown[]): Promise<number> } = on;
    const execute: Execute = (sql, parameters = []) => prisma.$executeRawUnsafe(sql, ...parameters);
    return { execute, isTransaction: !hasMethod(on, '$connect') };
  }
  if (hasMethod(on, 'executeQuery')) {
    const kysely = on as {
      isTransaction?: boolean;
      executeQuery(query: object): Promise<{ numAffectedRows?: bigint }>;
    };
    const execute: Execute = async (sql, parameters = []) => {
      const query = { kind: 'RawNode', sqlFragments: [sql], parameters: [] };
      return Number(
        (await kysely.executeQuery({ sql, parameters, query, queryId: { queryId: JOB_TABLE } })).numAffectedRows,
      );
    };
    return { execute, isTransaction: kysely.isTransaction === true };
  }
  const db = ((on as { $client?: unknown } | undefined)?.$client ?? on) as Client | Transaction;
  if (!hasMethod(db, 'notify'))
    throw usageError(
      `the first argument of ${call} must be a client, Drizzle, Kysely or Prisma, or a transaction of one of them`,
    );
  const execute: Execute = async (sql, parameters) => (await db.exec(sql, parameters)).rowsAffected;
  return { execute, isTransaction: !hasMethod(db, 'listen') && !hasMethod(db, 'release') };
}

/** Throws DqliteError USAGE. */
export function checkClient(call: string, db: Client): void {
  if (!hasMethod(db, 'listen') || !hasMethod(db, 'notify'))
    throw usageError(
      `the first argument of ${call} must be a client`,
      "pass the client that you gave to your ORM, such as Drizzle's $client, and not a transaction",
    );
}

/** Runs `work`. If the table is missing, creates it with `execute`, because another connection would wait for the caller's own lock. */
export async function withTable<T>(execute: (sql: string) => Promise<unknown>, work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    if (!MISSING_JOB_SCHEMA.test(messageOf(error))) throw error;
  }
  try {
    for (const sql of SCHEMA) await execute(sql);
  } catch (cause) {
    // Prisma keeps only the name of the result code.
    const isDenied =
      cause instanceof DqliteError ? cause.sqliteCode === SQLITE_PERM : messageOf(cause).includes('`SQLITE_PERM`');
    if (!isDenied) throw cause;
    const { message, hint } = missingPermissionError(JOB_TABLE, SCHEMA.join(';\n'));
    throw new DqliteError('SQLITE', message, { hint, cause, committed: false });
  }
  return work();
}

/** Resolves with `empty` if no job has ever been added. */
export function unlessMissing<T>(work: Promise<T>, empty: T): Promise<T> {
  return work.catch((error: unknown) => {
    if (MISSING_JOB_SCHEMA.test(messageOf(error))) return empty;
    throw error;
  });
}

/** The client of a worker. Its calls create the table if necessary, and end with `signal`. */
export class WorkerClient {
  readonly db: Client;
  #hasSeenTable = false;
  readonly #options: { readonly signal: AbortSignal | undefined };
  readonly #plans = new Map<string, ParsedSql>();

  constructor(db: Client, signal?: AbortSignal) {
    this.db = db;
    this.#options = { signal };
  }

  /** Even with `reads: 'local'`, the leader runs the statement, because a replica has stale rows and another clock. */
  async query<Row>(sql: string, parameters: NamedParameters): Promise<Row[]> {
    const plan = this.#plans.getOrInsertComputed(sql, () => Object.assign(new ParsedSql(sql), { needsLeader: true }));
    const options = { ...this.#options, integers: 'number' } as const;
    return (await this.#withTable(() => this.db.collect(plan.bind(parameters, true), options))).rows as Row[];
  }

  async batch(statements: readonly (readonly [sql: string, parameters: NamedParameters])[]): Promise<void> {
    const all = statements.map(([sql, parameters]) => ({ sql, parameters }));
    await this.#withTable(() => this.db.batch(all, this.#options));
  }

  async #withTable<T>(work: () => Promise<T>): Promise<T> {
    const result = await withTable(sql => this.#create(sql), work);
    this.#hasSeenTable = true;
    return result;
  }

  async #create(sql: string): Promise<unknown> {
    // A write would recreate a database that was deleted or erased.
    if (this.#hasSeenTable && (await this.#isDatabaseEmpty())) {
      const hint = 'stop the worker. It continues if the database is created again';
      throw new DqliteError('CONFIGURATION', `the database ${this.db.databaseName} was deleted`, {
        hint,
        committed: false,
      });
    }
    return this.db.exec(sql, [], this.#options);
  }

  /** Uses a transaction, because the leader runs that even with `reads: 'local'`. */
  async #isDatabaseEmpty(): Promise<boolean> {
    const options = { ...this.#options, mode: 'deferred' } as const;
    const objects = await this.db.transaction(tx => tx.query('SELECT 1 FROM sqlite_schema LIMIT 1'), options);
    return objects.length === 0;
  }
}
