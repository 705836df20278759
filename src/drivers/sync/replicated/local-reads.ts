/** Runs reads outside transactions on the local replica, which may be missing or behind. Concurrent commits can invalidate a read. */

import { INVALIDATED, type LocalConnection } from './local-connection.ts';
import type { DatabaseHandle } from './handle.ts';
import { replicaBehindError, busyError } from './errors.ts';

const MAX_ATTEMPTS = 10;

const unlessInvalidated = <T>(result: T | typeof INVALIDATED): T | undefined =>
  result === INVALIDATED ? undefined : result;

export class LocalReads {
  readonly #handle: DatabaseHandle;
  readonly #local: LocalConnection;

  constructor(handle: DatabaseHandle, local: LocalConnection) {
    this.#handle = handle;
    this.#local = local;
  }

  /** Runs a read in this thread. Returns undefined if the leader must run it. `mustBeLocal` means that the leader cannot. */
  read<T>(read: () => T | typeof INVALIDATED | undefined, mustBeLocal: boolean): T | undefined {
    if (this.#handle.transaction !== 'none') return undefined;
    if (this.#local.isReading) return unlessInvalidated(read());
    this.#handle.catchUpWithSiblings();
    if (mustBeLocal && (this.#handle.isBehind || !this.#local.hasReplica)) this.#ensureReplica();
    if (this.#handle.isBehind && !mustBeLocal) return undefined;
    let result = read();
    // A replica may have become available since the last read.
    if (result === undefined && !this.#handle.isBehind && !this.#local.hasReplica) {
      this.#ensureReplica();
      result = read();
    }
    if (result === undefined) return undefined;
    if (result !== INVALIDATED && !this.#handle.isBehind) return result;
    return mustBeLocal ? this.readWithWritersBlocked(read) : undefined;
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

  /** Blocks writers during a read that cannot run on the leader, so that concurrent commits cannot invalidate it. */
  readWithWritersBlocked<T>(read: () => T | typeof INVALIDATED | undefined): T | undefined {
    if (this.#handle.transaction !== 'none') return undefined;
    if (this.#local.isReading) return unlessInvalidated(read());
    this.#handle.call('blockWriters');
    try {
      // Commits that were already in flight can still invalidate the read.
      for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
        const result = this.#handle.isBehind ? INVALIDATED : read();
        if (result !== INVALIDATED) return result;
      }
      throw this.#handle.isBehind
        ? replicaBehindError(this.#handle.isLeaderOld)
        : busyError('this read was repeatedly invalidated by concurrent writes: try again');
    } finally {
      this.#handle.call('unblockWriters');
    }
  }
}
