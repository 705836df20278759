/** A read with the state that the pool of read runners needs to schedule it. */

import { fingerprint } from '../../../base/lib/fingerprint.ts';
import { BATCH_BUFFER_BYTES } from '../memory/batch-buffers.ts';
import { CHUNK_SIZE } from './read-messages.ts';
import { RunnerRead } from './runner-read.ts';

/** Hashing more of an SQL string would delay the main thread. */
const MAX_HASHED_BYTES = 16 * 1024;
/** The last chunk of a batch may end beyond the request. */
const MAX_BATCH_BYTES = BATCH_BUFFER_BYTES - CHUNK_SIZE;
const BATCH_GROWTH_FACTOR = 4;
/** A client keeps up while the read's requests to a runner are at most this far apart. */
const KEEP_UP_MS = 100;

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
  #lastRequest = { atMs: -Infinity, bytes: 0 };

  /** Returns how many bytes to request from a runner now. That grows while the read is fast and its client keeps up. */
  nextRequestBytes(nowMs: number): number {
    const last = this.#lastRequest;
    this.#lastRequest = { atMs: nowMs, bytes: this.bytes };
    const lastReplyBytes = this.bytes - last.bytes;
    if (nowMs - last.atMs > KEEP_UP_MS || lastReplyBytes < CHUNK_SIZE || this.isAtLargeRow) return CHUNK_SIZE;
    return Math.min(MAX_BATCH_BYTES, BATCH_GROWTH_FACTOR * lastReplyBytes);
  }

  get holdsWriteLock(): boolean {
    return this.job.holdsWriteLock === true;
  }

  /** Whether the read can start again on another runner, and skip the rows already sent. */
  get mayRestart(): boolean {
    return this.rows === 0 || this.isRepeatable;
  }
}
