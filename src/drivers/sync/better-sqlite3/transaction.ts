/** Implements `db.transaction(fn)`, which wraps a function in a transaction. */

import { isPromise, type SyncConnection } from '../connection.ts';

interface TransactionOwner {
  readonly inTransaction: boolean;
}

type Work = (...values: never[]) => unknown;

/** Replaces `Parameters<F>`, which TypeScript considers incompatible with the type in `@types/better-sqlite3`. */
type ValuesOf<F extends Work> = F extends (...values: infer Values) => unknown ? Values : never;

/**
 * Calls the wrapped function in a transaction, which commits when it returns and rolls back when it throws. A nested
 * call uses a savepoint.
 */
export interface TransactionFunction<F extends Work, Database = unknown> {
  (...values: ValuesOf<F>): ReturnType<F>;
  readonly default: TransactionFunction<F, Database>;
  readonly deferred: TransactionFunction<F, Database>;
  readonly immediate: TransactionFunction<F, Database>;
  readonly exclusive: TransactionFunction<F, Database>;
  readonly database: Database;
}

const MODES = { default: '', deferred: ' DEFERRED', immediate: ' IMMEDIATE', exclusive: ' EXCLUSIVE' } as const;
/** All nested transactions use this savepoint name. SQLite resolves it to the innermost savepoint. */
const SAVEPOINT_NAME = '"dqlite-node/sync"';

/** `withConnection` converts the connection's errors to those of the API. `work` never runs under a pending BEGIN. */
export function wrapInTransaction<F extends Work, Database extends TransactionOwner>(
  database: Database,
  run: (sql: string) => void,
  withConnection: (use: (connection: SyncConnection) => void) => void,
  work: F,
): TransactionFunction<F, Database> {
  if (typeof work !== 'function') throw new TypeError('transaction() requires a function');
  const wrap = (mode: string): Work =>
    function transaction(this: unknown, ...values: unknown[]): unknown {
      const isNested = database.inTransaction;
      if (isNested) withConnection(connection => connection.completePendingBegin());
      run(isNested ? `SAVEPOINT ${SAVEPOINT_NAME}` : `BEGIN${mode}`);
      if (!isNested) withConnection(connection => connection.rejectPendingBegin());
      try {
        const result: unknown = Reflect.apply(work, this, values);
        if (isPromise(result)) {
          throw new TypeError(
            'a transaction function cannot be async: the transaction would commit before the function finishes',
          );
        }
        run(isNested ? `RELEASE ${SAVEPOINT_NAME}` : 'COMMIT');
        return result;
      } catch (error) {
        // SQLite may have rolled back automatically.
        if (database.inTransaction) {
          run(isNested ? `ROLLBACK TO ${SAVEPOINT_NAME}` : 'ROLLBACK');
          if (isNested) run(`RELEASE ${SAVEPOINT_NAME}`);
        }
        throw error;
      }
    };
  const versions = Object.fromEntries(Object.entries(MODES).map(([name, mode]) => [name, wrap(mode)]));
  const properties: PropertyDescriptorMap = { database: { value: database, enumerable: true } };
  for (const [name, value] of Object.entries(versions)) properties[name] = { value };
  for (const version of Object.values(versions)) Object.defineProperties(version, properties);
  return versions['default'] as unknown as TransactionFunction<F, Database>;
}
