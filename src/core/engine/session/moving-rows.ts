/**
 * Produces the rows of a read that stays on the main thread only if it is fast. A slow read restarts on a runner,
 * before the client has received any rows.
 */

import type { Writer } from '../../../base/lib/bytes.ts';
import { TOO_SLOW } from '../../../base/lib/errors.ts';
import { SQLITE_INTERRUPT } from '../../../base/lib/sqlite-codes.ts';
import { SqlError } from '../../sqlite/index.ts';
import type { DoneCallback, StreamEngine } from '../interfaces.ts';
import type { RowCursor } from '../rows/cursor.ts';
import { tryFastRead } from '../rows/fast-read.ts';
import type { ReadMove } from '../rows/move.ts';
import type { RemoteRead } from '../runners/remote-read.ts';
import { rejectIfClosed } from './dedicated-rows.ts';

type RemoteResult = Omit<RemoteRead, 'version'>;

/** The rows of a read on a runner. */
export class RemoteRows {
  readonly #engine: StreamEngine;
  /** Undefined while the statement runs on this thread. */
  protected remote: RemoteResult | undefined;
  /** The last `fill` wrote rows from the runner. */
  #hadRows = false;
  readonly heapBytes = 0;

  constructor(engine: StreamEngine, remote: RemoteResult | undefined) {
    this.#engine = engine;
    this.remote = remote;
  }

  /** Whether `fill` has rows to write or an error to throw. If not, a runner is still working. */
  get isFilled(): boolean {
    return this.remote?.isFilled !== false;
  }

  /** Whether the next `fill` will throw the time limit error. */
  get isInterrupted(): boolean {
    return this.remote?.failure?.code === SQLITE_INTERRUPT;
  }

  /**
   * Writes the next chunk, if it has arrived. Returns whether the result is complete. Throws SqlError or
   * InstanceBroken.
   */
  fill(writer: Writer): boolean {
    this.#hadRows = this.remote!.isFilled;
    return this.remote!.fill(writer);
  }

  whenFilled(callback: () => void): void {
    if (this.remote === undefined) callback();
    else this.remote.whenFilled(callback);
  }

  whenMore(callback: () => void): void {
    // Send a runner's first rows in the same event loop turn as the leadership check. By a later turn, this node may
    // have lost leadership.
    if (this.isFilled && this.#hadRows) this.#engine.clock.defer(callback);
    else this.whenFilled(callback);
  }

  /** Returns whether the statement is still open on this thread. */
  close(): boolean {
    this.remote?.close();
    return this.remote === undefined;
  }
}

export class MovingRows extends RemoteRows {
  readonly #cursor: RowCursor;
  readonly #move: ReadMove;
  /** Resets the statement. */
  readonly #statementEnded: DoneCallback;

  constructor(engine: StreamEngine, cursor: RowCursor, move: ReadMove, statementEnded: DoneCallback) {
    super(engine, undefined);
    this.#cursor = cursor;
    this.#move = move;
    this.#statementEnded = statementEnded;
  }

  override fill(writer: Writer): boolean {
    if (this.remote !== undefined) return super.fill(writer);
    rejectIfClosed(this.#cursor.statement.connection);
    if (tryFastRead(this.#cursor, writer, this.#move)) return true;
    this.remote = this.#move.run();
    this.#statementEnded(new SqlError(SQLITE_INTERRUPT, TOO_SLOW));
    return false;
  }
}
