/** Produces rows, one chunk at a time, for a statement that can only run on the node's main thread. */

import type { Writer } from '../../../base/lib/bytes.ts';
import { SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { SqlError, type SqlConnection } from '../../sqlite/index.ts';
import type { StreamEngine } from '../interfaces.ts';
import type { RowCursor } from '../rows/cursor.ts';

export class DedicatedRows {
  readonly #engine: StreamEngine;
  readonly #cursor: RowCursor;
  readonly isFilled = true;
  readonly isInterrupted = false;
  /** The bytes of SQLite's heap that the running statement holds. */
  heapBytes = 0;

  constructor(engine: StreamEngine, cursor: RowCursor) {
    this.#engine = engine;
    this.#cursor = cursor;
  }

  /** Writes the next chunk and returns whether it is the last. Throws SqlError or InstanceBroken. */
  fill(writer: Writer, size: number): boolean {
    const { connection } = this.#cursor.statement;
    rejectIfClosed(connection);
    const { clock, pause } = this.#engine;
    const { sqlite } = connection;
    const usedBytes = sqlite.usedBytes;
    const startMs = clock.monotonicMs();
    try {
      const isComplete = this.#cursor.fill(writer, size);
      if (!isComplete) this.heapBytes += sqlite.usedBytes - usedBytes;
      return isComplete;
    } finally {
      pause.stepped(startMs);
    }
  }

  whenFilled(callback: () => void): void {
    callback();
  }

  whenMore(callback: () => void): void {
    this.#engine.pause.whenOver(callback);
  }

  /** Returns whether the statement is still open on this thread. */
  close(): boolean {
    return true;
  }
}

/** Throws SqlError. */
export function rejectIfClosed({ closed }: SqlConnection): void {
  if (closed) throw new SqlError(SQLITE_ERROR, 'the result is no longer available: its connection was closed');
}
