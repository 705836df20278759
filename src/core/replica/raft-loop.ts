/** What `Replica`, the loop around the consensus core, exposes to its components. */

import type { BackgroundTasks } from '../../base/host/index.ts';
import type { Clock, Logger } from '../../base/host/types.ts';
import type { Engine } from '../engine/index.ts';
import type { Log } from '../log/index.ts';
import type { LogIndex, RaftInput, Raft } from '../raft/index.ts';

export interface RaftLoop {
  readonly raft: Raft;
  readonly log: Log;
  readonly engine: Engine;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly tasks: BackgroundTasks;
  /** Whether the node is stopping. No new work may start. */
  readonly isStopped: boolean;
  /** Returns the first entry that the log must keep for the archive of the cluster. */
  firstIndexForArchive(): LogIndex | undefined;
  /** Returns whether the archive has the log up to an index. Until it has, this node checks more often. */
  pollArchive(index: LogIndex): boolean;
  /** Passes an input to the core, and carries out the core's outputs. */
  step(input: RaftInput): void;
  /** Like `step`, but an error stops the node instead of being thrown. */
  guardedStep(input: RaftInput): void;
  /** Runs a timer, disk or network callback. If the callback throws, the node stops. */
  guard(work: () => void): void;
  /** Stops the node because of this error. */
  fail(error: unknown): void;
}
