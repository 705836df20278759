/** How a read moves from the node's own thread to a runner. */

import type { RemoteRead } from '../runners/remote-read.ts';

/** How a read goes on if it takes long. */
export interface Move {
  /** How long it may compute on this thread. */
  readonly maxMs: number;
  /** Largest value that it may touch on this thread, in bytes. */
  readonly maxValueBytes: number;
  /** The statement is part of a transaction, which must not end when the statement is stopped. */
  readonly keepsTransaction?: boolean;
  /** Starts it again on a runner. */
  run(): RemoteRead;
}
