/**
 * Confirms leadership once for a transaction that holds the write lock (design rules, "One confirmation per lock"). No
 * other version can appear under the lock, so one confirmation covers all responses until the lock is released. The
 * confirmation must be later than the start of the request that took the lock.
 */

import type { ReplicatedDatabase } from '../database/database.ts';
import type { DoneCallback, SessionEngine } from '../interfaces.ts';

export class LockConfirmation {
  readonly #engine: SessionEngine;
  readonly #database: ReplicatedDatabase;
  /** The database's `proposedVersion` when the request that took the lock started. */
  readonly #proposedBefore: number;
  #hasPassedBarrier = false;
  /** The responses that wait for the running read barrier. Undefined if none is running. */
  #waiting: DoneCallback[] | undefined = undefined;

  constructor(engine: SessionEngine, database: ReplicatedDatabase, proposedBefore: number) {
    this.#engine = engine;
    this.#database = database;
    this.#proposedBefore = proposedBefore;
  }

  get #isConfirmed(): boolean {
    return this.#hasPassedBarrier || this.#database.acknowledgedVersion > this.#proposedBefore;
  }

  /** Starts a read barrier ahead of the first statement, unless a pending commit will confirm leadership. */
  start(): void {
    const { newest, committed } = this.#database.store;
    if (newest === committed || newest <= this.#proposedBefore) this.#whenConfirmed(() => {});
  }

  /** Starts a read barrier while the request waits for the lock, because early responses cannot wait for a commit. */
  startInQueue(): void {
    this.#whenConfirmed(() => {});
  }

  /** Calls back, possibly synchronously, when `version` is committed and leadership is confirmed. */
  whenSendable(version: number, callback: DoneCallback): void {
    this.#database.whenCommitted(version, error => {
      if (error === undefined) this.#whenConfirmed(callback);
      else callback(error);
    });
  }

  #whenConfirmed(callback: DoneCallback): void {
    if (this.#isConfirmed) return callback(undefined);
    if (this.#waiting !== undefined) return void this.#waiting.push(callback);
    const waiting = [callback];
    this.#waiting = waiting;
    this.#engine.whenSendable(error => {
      this.#waiting = undefined;
      this.#hasPassedBarrier = error === undefined;
      for (const confirmed of waiting) confirmed(error);
    });
  }
}
