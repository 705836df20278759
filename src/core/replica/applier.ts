/** Applies committed entries in order, from the core's in-memory log or, after a restart, from disk. */

import { assert } from '../../base/lib/assert.ts';
import { commandError, isForkCommand, type IncompatibilityKind } from '../engine/index.ts';
import { DamagedSlotError } from '../pages/index.ts';
import { decodeDemotion, type AppendEntries, type RaftEntry, type LogIndex } from '../raft/index.ts';
import type { ClusterIdentity } from './cluster-identity.ts';
import type { RaftLoop } from './raft-loop.ts';

/** Maximum bytes of entry data per disk read. */
const READ_BYTES = 4 * 1024 * 1024;

export interface ApplierEvents {
  /** Called after applying an entry that some dqlite versions cannot apply. */
  incompatibleEntryApplied(index: LogIndex, obstacle: IncompatibilityKind): void;
  /** Called when an entry needs a damaged slot of the page file. Resolves with true if a retry can succeed without the slot. */
  slotUnreadable(slot: number): Promise<boolean>;
  /** Called when an entry completes the last unfinished multi-part transaction. More entries may be applied right after. */
  transactionsComplete(): void;
  /** Called when all committed entries have been applied. */
  caughtUp(): void;
}

export class Applier {
  readonly #loop: RaftLoop;
  readonly #identity: ClusterIdentity;
  readonly #events: ApplierEvents;
  #lastIndex: LogIndex;
  /** An upper bound on the index of the last entry that forks a database. */
  #lastForkIndex: LogIndex;
  #isApplying = false;
  /** Whether applying is paused, because a snapshot from another node is about to replace the databases. */
  #isPaused = false;
  #onPaused: (() => void) | undefined = undefined;
  /** Whether this node has been ready to serve as leader since its start. */
  hasBeenLeader = false;
  /** The data buffers of applied entries that the core has evicted. `Replica` returns them to the buffer pool. */
  readonly dataToRecycle: Uint8Array[] = [];

  /** `lastIndex` is the index of the snapshot that the databases were restored from; 0 without a snapshot. */
  constructor(loop: RaftLoop, identity: ClusterIdentity, lastIndex: LogIndex, events: ApplierEvents) {
    this.#loop = loop;
    this.#identity = identity;
    this.#lastIndex = lastIndex;
    this.#lastForkIndex = loop.log.lastIndex;
    this.#events = events;
    loop.engine.restored(lastIndex);
  }

  /** The last applied entry. */
  get lastIndex(): LogIndex {
    return this.#lastIndex;
  }

  get isPaused(): boolean {
    return this.#isPaused;
  }

  /**
   * Returns the position of the first entry in a message that this node could not apply, and the reason. `logBytes` is the size
   * of the stored entries that may not be applied yet.
   */
  findInapplicableEntry(
    { entries, previousIndex }: AppendEntries,
    logBytes: number,
  ): { position: number; reason: string } | undefined {
    const { raft } = this.#loop;
    let pendingBytes = logBytes + raft.log.dataBytes;
    for (const [position, { type, data }] of entries.entries()) {
      if (type === 'command' && isForkCommand(data)) {
        this.#lastForkIndex = Math.max(this.#lastForkIndex, previousIndex + 1 + position);
      }
      const reason = type === 'command' ? commandError(data, pendingBytes, this) : undefined;
      if (reason !== undefined) return { position, reason };
      pendingBytes += data.length;
    }
    return undefined;
  }

  /** Returns an upper bound on a database's size in pages, not counting pages that unapplied entries add. */
  sizeWithPartsOf(key: string): number {
    const { catalog } = this.#loop.engine;
    if (this.#lastForkIndex <= this.#lastIndex) return catalog.sizeWithPartsOf(key);
    // An unapplied fork could make this database as large as the largest database.
    return catalog.sizes().reduce((most, other) => Math.max(most, catalog.sizeWithPartsOf(other.key)), 0);
  }

  apply(): void {
    if (this.#isApplying || this.#isPaused) return;
    this.#isApplying = true;
    const { raft } = this.#loop;
    const { commitIndex, log } = raft;
    while (this.#lastIndex < commitIndex) {
      const index = this.#lastIndex + 1;
      const entry = log.entryAt(index);
      if (entry === undefined) return this.#continueAfter(this.#readAndApply(commitIndex));
      try {
        this.#applyEntry(index, entry);
      } catch (error) {
        if (error instanceof DamagedSlotError) return this.#continueAfter(Promise.reject(error));
        throw error;
      }
      // Evict in a loop, because one large entry can displace many small ones from the core's cache.
      for (let unused; (unused = raft.evictOldestData(index)) !== undefined;) this.dataToRecycle.push(unused.data);
    }
    this.#isApplying = false;
    this.#startLeadingIfReady();
    this.#events.caughtUp();
  }

  #continueAfter(work: Promise<void>): void {
    const loop = this.#loop;
    const retryIfPossible = async (error: unknown): Promise<void> => {
      if (!(error instanceof DamagedSlotError && (await this.#events.slotUnreadable(error.slot)))) throw error;
    };
    work.catch(retryIfPossible).then(
      () => {
        this.#isApplying = false;
        if (loop.isStopped) return;
        loop.guard(() => (this.#isPaused ? this.#onPaused?.() : this.apply()));
      },
      (error: unknown) => loop.fail(error),
    );
  }

  async #readAndApply(commitIndex: LogIndex): Promise<void> {
    const { raft, log, clock } = this.#loop;
    const end = Math.min(commitIndex, raft.log.firstCachedIndex - 1);
    while (this.#lastIndex < end && !this.#loop.isStopped && !this.#isPaused) {
      const entries = await log.readEntries(this.#lastIndex + 1, end, READ_BYTES);
      for (const entry of entries) this.#applyEntry(this.#lastIndex + 1, entry);
      await new Promise<void>(resolve => clock.defer(resolve));
    }
  }

  #applyEntry(index: LogIndex, entry: RaftEntry): void {
    const { engine, raft } = this.#loop;
    assert(index <= raft.commitIndex, 'only committed entries are applied');
    const wasUnfinished = engine.splitTransactions.size > 0;
    engine.splitTransactions.enterTerm(entry.term);
    const obstacle = entry.type === 'command' ? engine.apply(index, entry.data) : undefined;
    if (obstacle !== undefined) this.#events.incompatibleEntryApplied(index, obstacle);
    if (entry.type === 'barrier') this.#applyBarrier(index, entry.data);
    this.#lastIndex = index;
    if (wasUnfinished && engine.splitTransactions.size === 0) this.#events.transactionsComplete();
    this.#startLeadingIfReady();
  }

  /** Applies a barrier, which changes no database but may carry the cluster identity or a demotion record. */
  #applyBarrier(index: LogIndex, data: Uint8Array): void {
    this.#identity.onBarrierCommitted(data);
    const server = decodeDemotion(data);
    if (server !== undefined) this.#loop.step({ kind: 'demoted', server, index });
  }

  /** Lets the engine serve clients once everything up to the barrier of this leadership is applied. */
  #startLeadingIfReady(): void {
    const { raft, engine, isStopped } = this.#loop;
    const { barrierIndex } = raft;
    if (isStopped || barrierIndex === undefined || this.#lastIndex < barrierIndex) return;
    if (raft.role !== 'leader' || engine.isLeading) return;
    this.hasBeenLeader = true;
    engine.startLeading();
  }

  /** Stops applying entries until `resume` is called. */
  pause(): void {
    this.#isPaused = true;
  }

  /** Must be called after `pause`. Calls back as soon as no entry is being applied. */
  whenPaused(callback: () => void): void {
    assert(this.#isPaused, 'applying is paused before a snapshot replaces the databases');
    if (!this.#isApplying) return callback();
    this.#onPaused = () => {
      this.#onPaused = undefined;
      callback();
    };
  }

  /** Ends the pause, once the databases hold a snapshot's content. The next `apply` starts after `snapshotIndex`. */
  resume(snapshotIndex: LogIndex): void {
    assert(this.#isPaused && !this.#isApplying, 'no entry is applied while a snapshot replaces the databases');
    this.#lastIndex = snapshotIndex;
    this.#loop.engine.restored(snapshotIndex);
    this.#isPaused = false;
  }
}
