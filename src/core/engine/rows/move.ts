/** How a read moves from the main thread to a runner. */

import type { RemoteRead } from '../runners/remote-read.ts';

/** Describes how a slow read continues on a runner. */
export interface ReadMove {
  /** How long it may compute on this thread. */
  readonly maxMs: number;
  /** Largest value that it may touch on this thread, in bytes. */
  readonly maxValueBytes: number;
  /** The statement is part of a transaction, which must not end when the statement is stopped. */
  readonly keepsTransaction?: boolean;
  /** Starts it again on a runner. */
  run(): RemoteRead;
}
