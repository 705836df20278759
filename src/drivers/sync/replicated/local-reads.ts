/**
 * Runs reads outside transactions on the local replica. The replica may be missing or behind, and concurrent commits
 * can invalidate a read.
 */

import { INVALIDATED, type LocalConnection } from './local-connection.ts';
import type { Handle } from './handle.ts';
import { behindError, busy } from './errors.ts';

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

  /**
   * Runs a read in this thread. Returns undefined if the leader must run it instead. `mustBeLocal` means that the read
   * cannot run on the leader.
   */
  read<T>(read: () => T | typeof INVALIDATED | undefined, mustBeLocal: boolean): T | undefined {
    if (this.#handle.transaction !== 'none') return undefined;
    if (this.#local.isReading) return unlessInvalidated(read());
    this.#handle.catchUpWithSiblings();
    if (mustBeLocal && (this.#handle.isBehind || !this.#local.hasReplica)) this.#ensureReplica();
    if (this.#handle.isBehind && !mustBeLocal) return undefined;
    let found = read();
    // A replica may have become available since the last read.
    if (found === undefined && !this.#handle.isBehind && !this.#local.hasReplica) {
      this.#ensureReplica();
      found = read();
    }
    if (found === undefined) return undefined;
    if (found !== INVALIDATED && !this.#handle.isBehind) return found;
    return mustBeLocal ? this.blockingWriters(read) : undefined;
  }

  /** Connects this thread to the node's replica or to a mirror, if either is available. */
  #ensureReplica(): void {
    this.#handle.call('ensureReplica');
    if (this.#local.hasReplica) return;
    this.#local.reopen();
    // `reopen` sends a new message port to the node's thread. Wait for one round trip to be sure that the port has
    // arrived.
    this.#handle.call('ensureReplica');
  }

  /**
   * Runs a read with writers blocked. This keeps concurrent commits from invalidating a read that cannot run on the
   * leader.
   */
  blockingWriters<T>(read: () => T | typeof INVALIDATED | undefined): T | undefined {
    if (this.#handle.transaction !== 'none') return undefined;
    if (this.#local.isReading) return unlessInvalidated(read());
    this.#handle.call('blockWriters');
    try {
      // Commits that were already in flight can still invalidate the read.
      for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
        const found = this.#handle.isBehind ? INVALIDATED : read();
        if (found !== INVALIDATED) return found;
      }
      throw this.#handle.isBehind
        ? behindError(this.#handle.isLeaderOld)
        : busy('this read was repeatedly invalidated by concurrent writes: try again');
    } finally {
      this.#handle.call('unblockWriters');
    }
  }
}
