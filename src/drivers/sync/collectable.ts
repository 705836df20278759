/** Closes the connections that the application drops without `close()`, as the native drivers do. */

import { isPromise } from './connection.ts';
import type { Cursor, DriverStatement, RawValue, RowSet, RunCounters } from './connection.ts';
import type { SyncConnection, UserDefinition, WatchFormat } from './connection.ts';
import type { LockSignal } from './lock-signal.ts';
import type { ChangeWatcher, WatchOptions } from './types.ts';

/** Closes a resource after its owner was garbage collected. The resource must not refer to the owner. */
export const connectionFinalizer: FinalizationRegistry<{ close(): void }> = new FinalizationRegistry(resource => {
  try {
    resource.close();
  } catch {
    // The node's thread has exited, which is reported elsewhere. No caller could catch this error.
  }
});

/** Keeps a connection open for as long as one of its cursors or change feeds is reachable. */
const owners = new WeakMap<Cursor | ChangeWatcher, CollectableConnection>();
/** Keeps a connection open while it holds a lock, even for work that never settles. */
const heldLocks = new Set<{ readonly owner: CollectableConnection }>();

/** The application's reference to a connection. The connection itself stays reachable from SQLite and from message ports. */
export class CollectableConnection implements SyncConnection {
  readonly #connection: SyncConnection;

  constructor(connection: SyncConnection) {
    this.#connection = connection;
    connectionFinalizer.register(this, connection, this);
  }

  get inTransaction(): boolean {
    return this.#connection.inTransaction;
  }

  compile(sql: string): DriverStatement {
    return this.#connection.compile(sql);
  }

  run(statement: DriverStatement, values: readonly RawValue[]): RunCounters {
    return this.#connection.run(statement, values);
  }

  rows(statement: DriverStatement, values: readonly RawValue[], bigints: boolean, limit: number): RowSet {
    return this.#connection.rows(statement, values, bigints, limit);
  }

  cursor(statement: DriverStatement, values: readonly RawValue[], bigints: boolean): Cursor {
    const source = this.#connection.cursor(statement, values, bigints);
    // A new object, because an open transaction refers to `source`, which would keep its connection open forever.
    const cursor: Cursor = {
      get names() {
        return source.names;
      },
      next: () => source.next(),
      close: () => source.close(),
    };
    owners.set(cursor, this);
    return cursor;
  }

  exec(sql: string, log?: (sql: string) => void): void {
    this.#connection.exec(sql, log);
  }

  rejectPendingBegin(): void {
    this.#connection.rejectPendingBegin();
  }

  completePendingBegin(): void {
    this.#connection.completePendingBegin();
  }

  define(definition: UserDefinition): void {
    this.#connection.define(definition);
  }

  serialize(schema: string): Uint8Array {
    return this.#connection.serialize(schema);
  }

  withLock<T>(name: string, work: (signal: LockSignal) => T): T {
    const result = this.#connection.withLock(name, work);
    if (!isPromise(result)) return result;
    const lock = { owner: this };
    heldLocks.add(lock);
    return Promise.resolve(result).finally(() => heldLocks.delete(lock)) as T;
  }

  watch(options: WatchOptions, format: WatchFormat): ChangeWatcher {
    const watcher = this.#connection.watch(options, format);
    owners.set(watcher, this);
    return watcher;
  }

  setDefensive(isOn: boolean): void {
    this.#connection.setDefensive(isOn);
  }

  close(): void {
    connectionFinalizer.unregister(this);
    this.#connection.close();
  }
}
