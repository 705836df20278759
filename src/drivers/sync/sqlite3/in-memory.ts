/** An in-memory database, which runs in the application's thread. */

import { connectionFinalizer } from '../collectable.ts';
import { nextTurn } from '../../../base/host/index.ts';
import type { ScriptPart } from '../replicated/script.ts';
import type { RunCounters, DriverStatement, RowSet, RawValue } from '../connection.ts';
import type { MemoryConnection } from '../memory/connection.ts';
import type { AsyncConnection, AsyncCursor } from './connection.ts';

/** A cursor lets the event loop run after this many rows. */
const ROWS_PER_TURN = 1000;

export class AsyncMemoryConnection implements AsyncConnection {
  readonly #connection: MemoryConnection;

  constructor(connection: MemoryConnection) {
    this.#connection = connection;
    connectionFinalizer.register(this, connection);
  }

  #withStatement<T>({ sql }: ScriptPart, work: (statement: DriverStatement) => T): Promise<T> {
    return nextTurn().then(() => {
      const statement = this.#connection.compile(sql);
      try {
        return work(statement);
      } finally {
        this.#connection.release(statement);
      }
    });
  }

  check(statement: ScriptPart): Promise<void> {
    return this.#withStatement(statement, () => {});
  }

  run(statement: ScriptPart, values: readonly RawValue[]): Promise<RunCounters> {
    return this.#withStatement(statement, compiled => this.#connection.run(compiled, values));
  }

  rows(statement: ScriptPart, values: readonly RawValue[]): Promise<RowSet> {
    return this.#withStatement(statement, compiled => this.#connection.rows(compiled, values, false, Infinity));
  }

  async cursor({ sql }: ScriptPart, values: readonly RawValue[]): Promise<AsyncCursor> {
    await nextTurn();
    const statement = this.#connection.compile(sql);
    const cursor = this.#connection.cursor(statement, values, false);
    let count = 0;
    return {
      get names() {
        return cursor.names;
      },
      async next() {
        if (++count % ROWS_PER_TURN === 0) await nextTurn();
        return cursor.next();
      },
      close: () => {
        cursor.close();
        this.#connection.release(statement);
      },
    };
  }

  exec(sql: string): Promise<void> {
    return nextTurn().then(() => this.#connection.exec(sql));
  }

  serialize(): Promise<Uint8Array> {
    return nextTurn().then(() => this.#connection.serialize('main'));
  }

  close(): Promise<void> {
    return nextTurn().then(() => this.#connection.close());
  }
}
