/** An in-memory database, which runs in the application's thread. */

import { nextTurn } from '../../../base/host/index.ts';
import type { Piece } from '../cluster/script.ts';
import type { Changes, Compiled, Rows, SqlValue } from '../connection.ts';
import type { PlainConnection } from '../plain/connection.ts';
import type { AsyncConnection, AsyncCursor } from './connection.ts';

/** A cursor lets the event loop run after this many rows. */
const ROWS_PER_TURN = 1000;

export class InMemoryConnection implements AsyncConnection {
  readonly #plain: PlainConnection;

  constructor(plain: PlainConnection) {
    this.#plain = plain;
  }

  #with<T>({ text }: Piece, work: (statement: Compiled) => T): Promise<T> {
    return nextTurn().then(() => {
      const statement = this.#plain.compile(text);
      try {
        return work(statement);
      } finally {
        this.#plain.release(statement);
      }
    });
  }

  check(statement: Piece): Promise<void> {
    return this.#with(statement, () => {});
  }

  run(statement: Piece, values: readonly SqlValue[]): Promise<Changes> {
    return this.#with(statement, compiled => this.#plain.run(compiled, values));
  }

  rows(statement: Piece, values: readonly SqlValue[]): Promise<Rows> {
    return this.#with(statement, compiled => this.#plain.rows(compiled, values, false, Infinity));
  }

  async cursor({ text }: Piece, values: readonly SqlValue[]): Promise<AsyncCursor> {
    await nextTurn();
    const statement = this.#plain.compile(text);
    const cursor = this.#plain.cursor(statement, values, false);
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
        this.#plain.release(statement);
      },
    };
  }

  exec(sql: string): Promise<void> {
    return nextTurn().then(() => this.#plain.exec(sql));
  }

  serialize(): Promise<Uint8Array> {
    return nextTurn().then(() => this.#plain.serialize('main'));
  }

  close(): Promise<void> {
    return nextTurn().then(() => this.#plain.close());
  }
}
