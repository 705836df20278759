/** Reads outside of transactions, on the replica in this process. It can be missing or behind, and commits can invalidate a read. */

import { INVALIDATED, type LocalConnection } from './local-connection.ts';
import type { Handle } from './handle.ts';
import { behind, busy } from './refusals.ts';

const MAX_ATTEMPTS = 10;

const unlessInvalidated = <T>(found: T | typeof INVALIDATED): T | undefined =>
  found === INVALIDATED ? undefined : found;

export class LocalReads {
  readonly #handle: Handle;
  readonly #local: LocalConnection;

  constructor(handle: Handle, local: LocalConnection) {
    this.#handle = handle;
    this.#local = local;
  }

  /** Reads in this thread. Returns undefined if the leader must run the read. `mustBeHere`: it cannot. */
  read<T>(read: () => T | typeof INVALIDATED | undefined, mustBeHere: boolean): T | undefined {
    if (this.#handle.transaction !== 'none') return undefined;
    if (this.#local.isReading) return unlessInvalidated(read());
    if (mustBeHere && (this.#handle.isBehind || !this.#local.isHere)) this.#getCopy();
    if (this.#handle.isBehind && !mustBeHere) return undefined;
    let found = read();
    // The copy may have come since the last read.
    if (found === undefined && !this.#handle.isBehind && !this.#local.isHere) {
      this.#getCopy();
      found = read();
    }
    if (found === undefined) return undefined;
    if (found !== INVALIDATED && !this.#handle.isBehind) return found;
    return mustBeHere ? this.withoutWriters(read) : undefined;
  }

  /** Makes sure that this thread can read, if there can be a copy in this process. */
  #getCopy(): void {
    this.#handle.call('copy');
    if (this.#local.isHere) return;
    this.#local.reopen();
    // An answer of the thread shows that it has got the new channel.
    this.#handle.call('copy');
  }

  /** The leader cannot run each read, and commits overtake long ones here. So other writers wait for this one. */
  withoutWriters<T>(read: () => T | typeof INVALIDATED | undefined): T | undefined {
    if (this.#handle.transaction !== 'none') return undefined;
    if (this.#local.isReading) return unlessInvalidated(read());
    this.#handle.call('hold');
    try {
      // Commits that were on their way may still come.
      for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
        const found = this.#handle.isBehind ? INVALIDATED : read();
        if (found !== INVALIDATED) return found;
      }
      throw this.#handle.isBehind
        ? behind(this.#handle.isLeaderOld)
        : busy('this read was repeatedly invalidated by concurrent writes: try again');
    } finally {
      this.#handle.call('resume');
    }
  }
}
