/** A read with the state that the pool of read runners needs to schedule it. */

import { fingerprint } from '../../../base/lib/fingerprint.ts';
import { RunnerRead } from './runner-read.ts';

/** Hashing more of an SQL string would delay the main thread. */
const MAX_HASHED_BYTES = 16 * 1024;

export class ScheduledRead extends RunnerRead {
  readonly databaseKey: string = this.version.databaseKey ?? '';
  readonly statementKey: string = `${fingerprint(this.job.sql.subarray(0, MAX_HASHED_BYTES))} ${this.databaseKey}`;
  /** How long the read is known to take, at least. Unlike `computedMs`, it survives a restart. */
  ageMs = 0;
  /** The value of `computedMs` at which a long read returns to the queue. Undefined during the first chunk of a turn. */
  turnEndMs: number | undefined = undefined;
  /** When the read last joined a queue. */
  queuedAtMs = 0;
  /** Whether the read has displaced another. It then need not wait again, each time that its client has paused it. */
  hasDisplaced = false;
  /** How often the read was displaced from its database's only thread. */
  displacements = 0;

  /** Whether the read can start again on another runner, and skip the rows already sent. */
  get mayRestart(): boolean {
    return this.rows === 0 || this.isRepeatable;
  }
}
