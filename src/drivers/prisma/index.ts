/** The Prisma adapter, published as `dqlite-node/prisma`. It needs no HTTP. Like the client, it retries statements that had no effect. */

import '../../base/host/missing-globals.ts';
import type {
  IsolationLevel,
  SqlDriverAdapter,
  SqlDriverAdapterFactory,
  SqlQuery,
  SqlQueryable,
  SqlResultSet,
  Transaction as PrismaTransaction,
} from '@prisma/driver-adapter-utils';
import {
  DqliteError,
  type Client,
  type OnceOptions,
  type OnceResult,
  type QueryResult,
  type TransactionOptions,
  type Value,
} from '../../client/index.ts';
import { BOOLEAN_FILTER, type BooleanFilter } from '../../client/internal.ts';
import { onceInOrm, takeHandover } from '../once.ts';
import { optionsForBegin, retryTransaction, type RetryOptions } from '../retried-transaction.ts';
import { TransactionScopes, transactionModeOf } from '../scopes.ts';
import { commitError, invalidIsolationLevel, prismaError } from './errors.ts';
import { columnTypesOf, needsBoolean, toParameter, toPrismaValue, type TimestampFormat } from './values.ts';

const NAME = 'dqlite-node';

export interface PrismaDqliteOptions {
  /** How DateTime values are written: as text (`iso8601`, default), or as numbers like Prisma 6 (`unixepoch-ms`). Both can be read. */
  readonly timestampFormat?: TimestampFormat | undefined;
  /**
   * - `immediate` (default): a transaction takes the write lock at the start.
   * - `lazy`: it takes the write lock with its first statement, which saves a round trip.
   * - `concurrent`: transactions are optimistic, including those that Prisma starts for nested writes. After a
   *   conflict, a transaction fails with code P2034 and has no effect, and the application must retry it.
   */
  readonly transactionMode?: 'immediate' | 'lazy' | 'concurrent' | undefined;
}

/**
 * An adapter for `new PrismaClient({ adapter })`. If `source` is a function, Prisma calls it to get a client when it connects, and
 * closes that client when it disconnects. If it is a client, disconnecting only closes its idle connections.
 *
 *     const adapter = new PrismaDqlite(() => connect({ servers: ['127.0.0.1:9001'], database: 'app.db' }));
 */
export class PrismaDqlite implements SqlDriverAdapterFactory {
  readonly provider = 'sqlite';
  readonly adapterName: string = NAME;
  readonly #source: Client | (() => Promise<Client>);
  readonly #timestampFormat: TimestampFormat;
  readonly #mode: TransactionOptions['mode'];

  constructor(
    source: Client | (() => Promise<Client>),
    { timestampFormat = 'iso8601', transactionMode }: PrismaDqliteOptions = {},
  ) {
    this.#source = source;
    this.#timestampFormat = timestampFormat;
    this.#mode = transactionModeOf(transactionMode);
  }

  async connect(): Promise<SqlDriverAdapter> {
    const source = this.#source;
    const ownsClient = typeof source === 'function';
    const client = ownsClient ? await withPrismaErrors(false, source) : source;
    return new Adapter(client, this.#timestampFormat, this.#mode, ownsClient);
  }
}

/** `maxWait` and `timeout` are Prisma's limits in milliseconds. They apply to each attempt. */
export interface PrismaTransactionOptions extends RetryOptions {
  readonly maxWait?: number;
  readonly timeout?: number;
  readonly isolationLevel?: 'Serializable';
}

const PRISMA_OPTIONS: readonly string[] = ['maxWait', 'timeout', 'isolationLevel'];

/** Separates the options of `$transaction`, which ignores those that it does not know, from the others. */
function splitOptions(options: object): [prisma: object, others: object] {
  const select = (isPrisma: boolean): object =>
    Object.fromEntries(Object.entries(options).filter(([name]) => PRISMA_OPTIONS.includes(name) === isPrisma));
  return [select(true), select(false)];
}

/**
 * Like `prisma.$transaction(work)`, but the transaction is optimistic, and `work` runs again after a conflict or a failover.
 *
 *     const order = await transaction(prisma, tx => tx.order.create({ data }));
 */
export function transaction<Tx, T>(
  prisma: { $transaction(work: (transaction: Tx) => Promise<unknown>, options?: object): Promise<unknown> },
  work: (transaction: Tx) => Promise<T>,
  options: PrismaTransactionOptions = {},
): Promise<T> {
  const [limits] = splitOptions(options);
  return retryTransaction(attempt => prisma.$transaction(attempt, limits) as Promise<T>, work, options, PRISMA_OPTIONS);
}

/**
 * Like `Client.once`, but `work` gets a Prisma transaction. The result passes through JSON. `maxWait` and `timeout` are Prisma's
 * limits for each attempt.
 *
 *     const order = await once(prisma, key, tx => tx.order.create({ data }));
 */
export function once<Tx, T>(
  prisma: { $transaction(work: (transaction: Tx) => Promise<unknown>, options?: object): Promise<unknown> },
  key: string,
  work: (transaction: Tx) => Promise<T>,
  options: OnceOptions & Pick<PrismaTransactionOptions, 'maxWait' | 'timeout'> = {},
): Promise<OnceResult<T>> {
  const [limits, others] = splitOptions(options);
  const run = (attempt: (transaction: Tx) => Promise<unknown>): Promise<unknown> =>
    prisma.$transaction(attempt, limits);
  return onceInOrm(run, key, work, others, onceError) as Promise<OnceResult<T>>;
}

/** A deferred constraint fails at COMMIT, and gets the same code as in `$transaction`. */
function onceError(error: unknown): unknown {
  const isConstraint = error instanceof DqliteError && error.sqliteName?.startsWith('SQLITE_CONSTRAINT') === true;
  return isConstraint ? commitError(error) : error;
}

async function withPrismaErrors<T>(inTransaction: boolean, work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    throw prismaError(error, inTransaction);
  }
}

abstract class Queryable implements SqlQueryable {
  readonly provider = 'sqlite';
  readonly adapterName: string = NAME;
  protected readonly timestampFormat: TimestampFormat;

  constructor(timestampFormat: TimestampFormat) {
    this.timestampFormat = timestampFormat;
  }

  protected abstract readonly executor: Pick<Client, 'query'>;
  protected abstract readonly inTransaction: boolean;

  async queryRaw(query: SqlQuery): Promise<SqlResultSet> {
    // Noted here, because C dqlite reports no declared types.
    const booleanColumns = new Set<number>();
    const isBoolean: BooleanFilter = (column, stored) => {
      booleanColumns.add(column);
      return needsBoolean(stored);
    };
    return this.#run(query, isBoolean, ({ columns, rows }) => {
      const columnTypes = columnTypesOf(columns, rows, booleanColumns);
      return {
        columnNames: columns.map(({ name }) => name),
        columnTypes,
        rows: rows.map(row => row.map((value, i) => toPrismaValue(columnTypes[i]!, value))),
      };
    });
  }

  async executeRaw(query: SqlQuery): Promise<number> {
    return this.#run(query, undefined, result => result.rowsAffected);
  }

  #run<T>(
    { sql, args, argTypes }: SqlQuery,
    isBoolean: BooleanFilter | undefined,
    convert: (result: QueryResult<Value[]>) => T,
  ): Promise<T> {
    return withPrismaErrors(this.inTransaction, () => {
      const parameters = args.map((arg, i) => toParameter(arg, argTypes[i]?.scalarType, this.timestampFormat));
      const options = {
        rows: 'array',
        integers: 'bigint',
        dates: 'stored',
        blobs: 'bytes',
        [BOOLEAN_FILTER]: isBoolean,
      } as const;
      return this.executor.query(sql, parameters, options).convertedResult(convert);
    });
  }
}

class Adapter extends Queryable implements SqlDriverAdapter {
  protected readonly executor: Client;
  protected readonly inTransaction = false;
  readonly #mode: TransactionOptions['mode'];
  readonly #ownsClient: boolean;

  constructor(client: Client, timestampFormat: TimestampFormat, mode: TransactionOptions['mode'], ownsClient: boolean) {
    super(timestampFormat);
    this.#mode = mode;
    this.#ownsClient = ownsClient;
    this.executor = client;
  }

  async executeScript(script: string): Promise<void> {
    await withPrismaErrors(false, () => this.executor.exec(script));
  }

  /** Takes the write lock at BEGIN by default, because Prisma does not retry the application's callback. */
  async startTransaction(isolationLevel?: IsolationLevel): Promise<PrismaTransaction> {
    if (isolationLevel !== undefined && isolationLevel !== 'SERIALIZABLE') throw invalidIsolationLevel(isolationLevel);
    const scopes = new TransactionScopes();
    const handover = takeHandover(this.executor);
    if (handover === undefined)
      await withPrismaErrors(false, () =>
        scopes.begin(work => this.executor.transaction(work, optionsForBegin(this.#mode))),
      );
    else scopes.borrowTransaction(handover.transaction);
    return new AdapterTransaction(scopes, this.timestampFormat);
  }

  async dispose(): Promise<void> {
    if (this.#ownsClient) await this.executor.close();
    else this.executor.stopKeepingIdle();
  }
}

class AdapterTransaction extends Queryable implements PrismaTransaction {
  /** Stops Prisma from sending BEGIN and COMMIT as SQL statements. */
  readonly options = { usePhantomQuery: true };
  protected readonly inTransaction = true;
  readonly #scopes: TransactionScopes;

  constructor(scopes: TransactionScopes, timestampFormat: TimestampFormat) {
    super(timestampFormat);
    this.#scopes = scopes;
  }

  protected get executor(): Pick<Client, 'query'> {
    return this.#scopes.current!;
  }

  commit(): Promise<void> {
    return this.#scopes.commit().catch((error: unknown) => {
      throw commitError(error);
    });
  }

  rollback(): Promise<void> {
    return this.#scopes.rollBack();
  }

  createSavepoint(name: string): Promise<void> {
    return withPrismaErrors(true, () => this.#scopes.savepoint(name));
  }

  rollbackToSavepoint(name: string): Promise<void> {
    return withPrismaErrors(true, () => this.#scopes.rollBackTo(name));
  }

  releaseSavepoint(name: string): Promise<void> {
    return withPrismaErrors(true, () => this.#scopes.releaseSavepoint(name));
  }
}
