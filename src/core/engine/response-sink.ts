/** The interfaces that deliver the response to a request. */

import type { ByteWriter } from '../../base/lib/bytes.ts';
import type { SqlError } from '../sqlite/index.ts';
import type { DoneCallback } from './replicator.ts';

/** Receives the outcome of a request: exactly one of these methods is called, once. */
export interface ResponseSink {
  /** Reports a compiled statement. `tail` is the offset in the SQL at which the statement ends. */
  prepared(parameterCount: number, tail: number): void;
  /** Reports a result without rows. `newRowids` are the rowids that the COMMIT of an optimistic transaction has reassigned. */
  result(lastInsertId: bigint, changes: number, newRowids?: readonly bigint[]): void;
  rows(source: RowSource): void;
  /**
   * `notStarted` is true only if the request's first statement is known not to have started. `hasPublished` is true if one of its
   * statements has created a version, which the error does not undo.
   */
  failed(error: SqlError, notStarted?: boolean, hasPublished?: boolean): void;
}

/** The rows of a result, which the client's connection fetches chunk by chunk. */
export interface RowSource {
  /** Whether INTERRUPT may end the result, which is true if its statement has changed nothing. */
  readonly isInterruptible: boolean;
  /** Appends messages to `writer`, up to about `size` bytes. Returns whether the result is complete. Throws SqlError. */
  fill(writer: ByteWriter, size: number): boolean;
  /**
   * Calls back when `fill` has more to write and other clients have had a turn. Before that, `fill` may write nothing. If this
   * method is missing, the caller waits one event loop turn instead.
   */
  whenMore?(callback: () => void): void;
  /** Calls back, possibly synchronously, when the outcome of the first `fill`, rows or error, may be sent. */
  whenSendable(callback: DoneCallback): void;
  /** Frees the result's resources. Must be called once, even if the result was not read to the end. */
  close(): void;
}
