/** The Kysely dialect, published as `dqlite-node/kysely`. It needs no HTTP, and retries statements that had no effect across failovers. */

import '../../base/host/missing-globals.ts';
import {
  SqliteIntrospector,
  SqliteQueryCompiler,
  SqliteAdapter,
  type CompiledQuery,
  type DatabaseConnection,
  type DatabaseIntrospector,
  type Dialect,
  type DialectAdapter,
  type Driver,
  type Kysely,
  type QueryCompiler,
  type QueryResult,
  type Transaction as KyselyTransaction,
  type TransactionSettings,
  type MigrationLockOptions,
} from 'kysely';
import { isTransactionControl } from '../../base/sql/statements.ts';
import {
  DqliteError,
  type Client,
  type OnceOptions,
  type OnceResult,
  type Parameter,
  type QueryResult as ClientResult,
  type Reserved,
  type Transaction,
} from '../../client/index.ts';
import { ParsedSqlCache, holdLock, type HeldLock, type ParsedSql } from '../../client/internal.ts';
import { onceInOrm, takeHandover } from '../once.ts';
import { optionsForBegin, retryTransaction, type RetryOptions } from '../retried-transaction.ts';
import { TransactionScopes, transactionModeOf, type TransactionMode } from '../scopes.ts';
import { interceptors } from './live.ts';

export type { RetryOptions };
export type { LiveOptions } from '../live.ts';
export { live, type LiveSelect } from './live.ts';

export interface DqliteDialectOptions {
  /**
   * - `immediate` (default): a transaction takes the write lock at the start.
   * - `lazy`: it takes the write lock with its first statement, which saves a round trip.
   * - `concurrent`: transactions are optimistic. After a conflict, a transaction fails with SQLITE_BUSY_SNAPSHOT and
   *   has no effect, and the application must retry it.
   */
  readonly transactionMode?: 'immediate' | 'lazy' | 'concurrent' | undefined;
}

/** A Kysely dialect that uses a client from `connect`, `createClient` or `node.connect`. Kysely's `destroy()` closes the client. */
export class DqliteDialect implements Dialect {
  readonly #client: Client;
  readonly #mode: TransactionMode;

  constructor(client: Client, options: DqliteDialectOptions = {}) {
    this.#client = client;
    this.#mode = transactionModeOf(options.transactionMode);
  }

  createAdapter(): DialectAdapter {
    return new DqliteAdapter(this.#client);
  }

  createDriver(): Driver {
    return new DqliteDriver(this.#client, this.#mode);
  }

  // Kysely's interface declares this parameter with `any`.
  // oxlint-disable-next-line typescript/no-explicit-any
  createIntrospector(db: Kysely<any>): DatabaseIntrospector {
    return new SqliteIntrospector(db);
  }

  createQueryCompiler(): QueryCompiler {
    return new SqliteQueryCompiler();
  }
}

/**
 * Like `db.transaction().execute(work)`, but the transaction is optimistic, and `work` runs again after a conflict or a failover.
 *
 *     const order = await transaction(db, tx => tx.insertInto('orders').values(values).returningAll().executeTakeFirstOrThrow());
 */
export function transaction<DB, T>(
  db: Kysely<DB>,
  work: (transaction: KyselyTransaction<DB>) => Promise<T>,
  options: RetryOptions = {},
): Promise<T> {
  return retryTransaction(attempt => db.transaction().execute(attempt), work, options);
}

/**
 * Like `Client.once`, but `work` gets a Kysely transaction. The result passes through JSON.
 *
 *     const order = await once(db, key, tx => tx.insertInto('orders').values(values).returningAll().executeTakeFirstOrThrow());
 */
export function once<DB, T>(
  db: Kysely<DB>,
  key: string,
  work: (transaction: KyselyTransaction<DB>) => Promise<T>,
  options?: OnceOptions,
): Promise<OnceResult<T>> {
  return onceInOrm(attempt => db.transaction().execute(attempt), key, work, options) as Promise<OnceResult<T>>;
}

/**
 * Returns a result that reads its provisional rowid on demand. Plugins such as CamelCasePlugin copy all properties of a result,
 * in order. With `scope`, such a copy does not let the row end up below another one (design rules, "Rowid sequences").
 */
function lazyQueryResult<R>(result: ClientResult<R>, scope: Transaction | undefined): QueryResult<R> {
  const readId = (): bigint => result.lastInsertId;
  let numAffectedRows = BigInt(result.rowsAffected);
  let mayBeCopied = false;
  return {
    rows: result.rows,
    get numAffectedRows(): bigint {
      mayBeCopied = true;
      return numAffectedRows;
    },
    set numAffectedRows(count) {
      numAffectedRows = count;
    },
    get insertId(): bigint {
      return mayBeCopied && scope !== undefined ? scope.copyRowids(readId) : readId();
    },
  };
}

class DqliteDriver implements Driver {
  readonly #client: Client;
  readonly #mode: TransactionMode;
  readonly #sqlCache = new ParsedSqlCache();

  constructor(client: Client, mode: TransactionMode) {
    this.#client = client;
    this.#mode = mode;
  }

  async init(): Promise<void> {}

  async acquireConnection(): Promise<DatabaseConnection> {
    return new KyselyConnection(this.#client, this.#sqlCache);
  }

  async beginTransaction(connection: KyselyConnection, { accessMode }: TransactionSettings): Promise<void> {
    await connection.begin(accessMode === 'read only', this.#mode);
  }

  async commitTransaction(connection: KyselyConnection): Promise<void> {
    await connection.commit();
  }

  async rollbackTransaction(connection: KyselyConnection): Promise<void> {
    await connection.rollBack();
  }

  async savepoint(connection: KyselyConnection, name: string): Promise<void> {
    await connection.scopes.savepoint(name);
  }

  async rollbackToSavepoint(connection: KyselyConnection, name: string): Promise<void> {
    await connection.scopes.rollBackTo(name);
  }

  async releaseSavepoint(connection: KyselyConnection, name: string): Promise<void> {
    await connection.scopes.releaseSavepoint(name);
  }

  async releaseConnection(connection: KyselyConnection): Promise<void> {
    await connection.release();
  }

  async destroy(): Promise<void> {
    await this.#client.close();
  }
}

/**
 * A Kysely connection. Statements run on any of the client's connections, and are retried if they had no effect. After
 * a statement that may change connection state, such as PRAGMA or CREATE, all further statements run on a reserved connection.
 */
class KyselyConnection implements DatabaseConnection {
  /** The migration lock, if this connection holds it. */
  lock: HeldLock | undefined = undefined;
  readonly scopes = new TransactionScopes();
  readonly #client: Client;
  readonly #sqlCache: ParsedSqlCache;
  #reserved: Reserved | undefined = undefined;
  /** Whether the transaction may only read. */
  #isReadOnly = false;
  /** Whether the latest transaction is optimistic. */
  #isOptimistic = false;
  #hasRunStatement = false;
  /** The connection's only statement so far, if it ran outside Kysely's transactions. Undefined in all other cases. */
  #soleStatement: ParsedSql | undefined = undefined;

  constructor(client: Client, plans: ParsedSqlCache) {
    this.#client = client;
    this.#sqlCache = plans;
  }

  async executeQuery<R>({ sql, parameters, query: node }: CompiledQuery): Promise<QueryResult<R>> {
    const executor = await this.#executorFor(sql);
    const intercept = interceptors.get(node);
    if (intercept !== undefined) return intercept(executor.query(sql, parameters as Parameter[])) as QueryResult<R>;
    // Cancel a waiting statement if the migration lock is lost, because another instance may run the same migration.
    const signal = this.lock?.signal;
    try {
      const query = executor.query<R>(sql, parameters as Parameter[], { signal });
      const result = await query.result();
      // Kysely's insert builder always reads the rowid, and returns it to the application.
      if (this.#isOptimistic)
        return lazyQueryResult(result, node.kind === 'InsertQueryNode' ? undefined : this.scopes.current);
      return { rows: result.rows, numAffectedRows: BigInt(result.rowsAffected), insertId: result.lastInsertId };
    } catch (error) {
      const isStopped = error instanceof DqliteError && error.code === 'ABORTED' && error.committed !== 'unknown';
      throw isStopped ? (signal?.reason ?? error) : error;
    }
  }

  async *streamQuery<R>({ sql, parameters }: CompiledQuery, chunkSize = 1): AsyncIterableIterator<QueryResult<R>> {
    const executor = await this.#executorFor(sql);
    let rows: R[] = [];
    for await (const row of executor.query<R>(sql, parameters as Parameter[], { signal: this.lock?.signal })) {
      if (rows.push(row) < chunkSize) continue;
      yield { rows };
      rows = [];
    }
    if (rows.length > 0) yield { rows };
  }

  async #executorFor(sql: string): Promise<Client | Transaction> {
    this.lock?.signal.throwIfAborted();
    const transaction = this.scopes.current;
    this.#soleStatement = this.#hasRunStatement || transaction !== undefined ? undefined : this.#sqlCache.of(sql);
    this.#hasRunStatement = true;
    if (transaction !== undefined) {
      if (this.#isReadOnly) checkReadOnly(this.#sqlCache.of(sql));
      return transaction;
    }
    if (this.#reserved === undefined && needsDedicatedConnection(this.#sqlCache.of(sql))) {
      this.#reserved = await this.#client.reserve();
    }
    return this.#reserved ?? this.#client;
  }

  async begin(isReadOnly: boolean, preferred: TransactionMode): Promise<void> {
    const reserved = this.#reserved;
    this.#isReadOnly = isReadOnly;
    const handover = takeHandover(this.#client);
    if (handover !== undefined) {
      if (reserved !== undefined)
        throw new DqliteError('USAGE', 'once() cannot run on a connection that has its own settings or transaction', {
          hint: 'pass the Kysely instance itself, outside db.connection()',
        });
      this.#isOptimistic = handover.transaction?.session.provisionalIds !== undefined;
      return this.scopes.borrowTransaction(handover.transaction);
    }
    // Ignore `preferred` in migrations, which Kysely never retries, and on a reserved connection, which needs a real BEGIN.
    const isPlain = reserved === undefined && this.lock === undefined;
    const mode = isReadOnly ? 'deferred' : isPlain ? preferred : 'immediate';
    const options = isPlain ? optionsForBegin(mode) : ({ mode } as const);
    this.#isOptimistic = options.mode === 'concurrent';
    if (reserved !== undefined) {
      // Run the transaction on the reserved connection, to keep its settings: migrations turn foreign keys off before BEGIN.
      await reserved.beginTransaction(mode);
      this.scopes.adoptTransaction(
        reserved,
        () => reserved.endTransaction('COMMIT'),
        () => reserved.endTransaction('ROLLBACK'),
      );
      return;
    }
    await this.scopes.begin(work => this.#client.transaction(work, options));
  }

  async commit(): Promise<void> {
    this.lock?.signal.throwIfAborted();
    await this.scopes.commit();
  }

  /**
   * Rolls back. Throws a retryable error if the leader does not confirm the ROLLBACK of an optimistic transaction: the
   * application may have failed only because it read stale data from a deposed leader.
   */
  async rollBack(): Promise<void> {
    const session = this.#isOptimistic ? this.scopes.current?.session : undefined;
    await this.scopes.rollBack();
    if (session?.isBroken !== true) return;
    const message = `the transaction was rolled back, and may have read stale data: ${session.address} did not confirm it`;
    throw new DqliteError('CONNECTION', message, { hint: 'retry the transaction', committed: false });
  }

  /**
   * Releases the connection. Throws if its only statement was a BEGIN: outside `connection()`, Kysely takes a new connection for
   * each statement, so the statements after that BEGIN would autocommit.
   */
  async release(): Promise<void> {
    const plan = this.#soleStatement;
    const isLeftOpen =
      plan?.lastTransactionControl !== undefined && (await this.#reserved?.transactionStatus()) === 'open';
    await this.#reserved?.release();
    if (!isLeftOpen) return;
    const message = `${plan.firstStatement.verb}: the transaction was rolled back, because its connection was released`;
    throw new DqliteError('USAGE', message, {
      hint: 'use db.transaction(), or run the whole transaction in db.connection()',
      sql: plan.sql,
      committed: false,
    });
  }
}

function needsDedicatedConnection({ altersConnection, statements }: ParsedSql): boolean {
  return altersConnection || statements.some(isTransactionControl);
}

/** Throws DqliteError USAGE unless all statements are reads. */
function checkReadOnly({ sql, statements }: ParsedSql): void {
  const other = statements.find(({ isRead }) => !isRead);
  if (other === undefined) return;
  throw new DqliteError('USAGE', `${other.verb} cannot run in a transaction whose access mode is "read only"`, {
    hint: 'remove setAccessMode, or run the statement in another transaction',
    sql,
  });
}

/** Kysely's SQLite adapter, extended with multiple connections and a distributed migration lock. */
class DqliteAdapter extends SqliteAdapter {
  readonly #client: Client;

  constructor(client: Client) {
    super();
    this.#client = client;
  }

  /** Without this, Kysely 0.29 runs one query at a time, so a query outside an open transaction waits forever. */
  override get supportsMultipleConnections(): boolean {
    return true;
  }

  // Kysely's interface declares this parameter with `any`.
  // oxlint-disable-next-line typescript/no-explicit-any
  override async acquireMigrationLock(db: Kysely<any>, { lockTable }: MigrationLockOptions): Promise<void> {
    const connection = await kyselyConnectionOf(db);
    connection.lock = await holdLock(this.#client, lockTable);
  }

  /** Kysely calls this even if `acquireMigrationLock` has failed. */
  // oxlint-disable-next-line typescript/no-explicit-any
  override async releaseMigrationLock(db: Kysely<any>): Promise<void> {
    const connection = await kyselyConnectionOf(db);
    await connection.lock?.release();
    connection.lock = undefined;
  }
}

// oxlint-disable-next-line typescript/no-explicit-any
function kyselyConnectionOf(db: Kysely<any>): Promise<KyselyConnection> {
  return db.getExecutor().provideConnection(async connection => connection as KyselyConnection);
}
