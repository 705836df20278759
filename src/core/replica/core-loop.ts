/** The interface of the loop around the consensus core (`replica.ts`) for its helpers. */

import type { Clock, Logger } from '../../base/host/types.ts';
import type { Engine } from '../engine/index.ts';
import type { Log } from '../log/index.ts';
import type { Index, RaftInput, Raft } from '../raft/index.ts';

export interface CoreLoop {
  readonly raft: Raft;
  readonly log: Log;
  readonly engine: Engine;
  readonly clock: Clock;
  readonly logger: Logger;
  /** The node is being stopped: nothing new begins. */
  readonly isStopped: boolean;
  /** Returns the first entry that the log must keep for the archive of the cluster. */
  archiveNeeds(): Index | undefined;
  /** Passes an input to the core, and carries out the core's outputs. */
  step(input: RaftInput): void;
  /** Like `step`, but an error stops the node instead of being thrown. */
  guardedStep(input: RaftInput): void;
  /** Runs a callback of the clock, the disk or the network. An error that it throws ends the node. */
  guard(work: () => void): void;
  /** Stops the node because of this error. */
  fail(error: unknown): void;
}
