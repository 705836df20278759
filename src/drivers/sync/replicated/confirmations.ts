/** Remembers the confirmations of the running callback, so that its reads share them (design rules, "Confirmed reads"). */

import { nextTick, realClock } from '../../../base/host/index.ts';
import type { ReplicaState } from './messages.ts';

/** A confirmation is reused for at most this long, so that a loop that never yields still sees new writes. */
const MAX_REUSE_MS = 5;

export class Confirmations {
  readonly #byDatabase = new Map<string, { readonly state: ReplicaState; readonly endMs: number }>();
  #isExpiryScheduled = false;

  get(database: string): ReplicaState | undefined {
    const confirmation = this.#byDatabase.get(database);
    return confirmation !== undefined && realClock.monotonicMs() < confirmation.endMs ? confirmation.state : undefined;
  }

  set(database: string, state: ReplicaState): void {
    this.#byDatabase.set(database, { state, endMs: realClock.monotonicMs() + MAX_REUSE_MS });
    if (this.#isExpiryScheduled) return;
    this.#isExpiryScheduled = true;
    // A tick that a microtask schedules runs after all microtasks, and before the next callback. `setImmediate` would be
    // too late: a request that arrived after the confirmation can be handled first.
    void Promise.resolve().then(() => nextTick(this.#expire));
  }

  delete(database: string): void {
    this.#byDatabase.delete(database);
  }

  readonly #expire = (): void => {
    this.#isExpiryScheduled = false;
    this.#byDatabase.clear();
  };
}
