/**
 * Turns executed transactions into log entries. One append runs at a time. It has one FRAMES command for each waiting
 * batch (design rules, "One append for all databases"). A part of a large transaction gets a separate append.
 *
 * Remembers which entries this leader has executed itself: they need no work when they are committed. All others are
 * applied as pages (design rules, "When a leader may execute").
 */

import type { Timer } from '../../../base/host/types.ts';
import { assert } from '../../../base/lib/assert.ts';
import { Queue } from '../../../base/lib/queue.ts';
import { PAGE_SIZE } from '../../pages/index.ts';
import type { ProposedCommand, Replicator } from '../replicator.ts';
import type { ProposerEngine } from './interfaces.ts';
import { APPEND_BYTES, BATCH_BYTES, SMALL_APPEND_BYTES } from '../options.ts';
import type { ReplicatedDatabase } from './database.ts';
import { isLastSlice, isPartialSlice, type BatchSlice } from './batch-slice.ts';

/** The maximum size of a part, as a fraction of the largest unsplit batch, so that two fit in one log segment. */
const MAX_PART_FRACTION = 0.49;
/** The longest time that an append waits for more lock holders (design rules, "Shared commits"). */
const MAX_DELAY_MS = 4;

interface Proposal {
  readonly index: number;
  readonly database: ReplicatedDatabase;
  readonly slice: BatchSlice;
  /** When it was proposed, on the monotonic clock. */
  readonly startMs: number;
  /** Whether the append was small and no part of a split transaction was in flight. */
  readonly isSmallCommit: boolean;
}

export class Proposer {
  replicator: Replicator | undefined = undefined;
  readonly #engine: ProposerEngine;
  /** Databases with changes to propose, in arrival order. */
  readonly #queuedDatabases = new Set<ReplicatedDatabase>();
  /** Databases whose changes must follow another entry in the log. */
  readonly #heldDatabases = new Set<ReplicatedDatabase>();
  /** The uncommitted proposals of the current term. */
  readonly #proposals = new Queue<Proposal>();
  #isAppending = false;
  #lastAppendBytes = 0;
  /** Whether `#propose` is running, or is scheduled to run within two event loop turns. */
  #isProposing = false;
  /** The number of responses since the last proposal that did not wait for a commit, such as responses to reads. */
  #nonCommitResponses = 0;
  #lastServedSession: object | undefined = undefined;
  /** Whether a response since the last proposal went to a different session than the response before it. */
  #hasSeveralClients = false;
  /** Whether every client served before the last proposal is waiting for its commit. */
  allClientsWait = false;
  readonly #partSizer: PartSizer;
  /** Whether a part of a split transaction is uncommitted. The next part waits for its commit. */
  #isPartInFlight = false;
  /** Whether the last append was a part of a split transaction. */
  #lastWasPart = false;
  /** If other databases have writes, the next part waits until this time, on the monotonic clock. */
  #nextPartAtMs = 0;
  #nextPartTimer: Timer | undefined = undefined;
  /** The timer that delays the next append to collect more transactions, or `over` once the delay has expired. */
  #delayTimer: Timer | 'over' | undefined = undefined;

  constructor(engine: ProposerEngine) {
    this.#engine = engine;
    this.#partSizer = new PartSizer(
      Math.max(1, Math.floor((engine.options.divideBytes * MAX_PART_FRACTION) / PAGE_SIZE)),
    );
  }

  /** Records that a database has something to propose. If no append is in progress, proposes it soon. */
  add(database: ReplicatedDatabase): void {
    if (this.#heldDatabases.has(database)) return;
    this.#queuedDatabases.add(database);
    if (!this.#isAppending && !this.#delayAppend()) this.#proposeSoon();
  }

  /** Proposes nothing more for a database until `release` or `clear`. */
  hold(database: ReplicatedDatabase): void {
    this.#heldDatabases.add(database);
    this.#queuedDatabases.delete(database);
  }

  release(database: ReplicatedDatabase): void {
    if (this.#heldDatabases.delete(database)) this.add(database);
  }

  /** Delays the next append if every database in it expects more transactions. Returns whether the append is delayed. */
  #delayAppend(): boolean {
    if (this.#delayTimer === 'over') return false;
    for (const database of this.#queuedDatabases) if (!database.expectsMoreWrites) return false;
    this.#delayTimer ??= this.#engine.clock.setTimer(MAX_DELAY_MS, () => {
      this.#delayTimer = 'over';
      this.resume();
    });
    return true;
  }

  #endDelay(): void {
    if (this.#delayTimer !== 'over') this.#delayTimer?.cancel();
    this.#delayTimer = undefined;
  }

  remove(database: ReplicatedDatabase): void {
    this.#queuedDatabases.delete(database);
  }

  /**
   * Proposes the batches that accumulated during the last append. Clients that get their responses now will send new requests at
   * once. After a small append, waits two event loop turns for those requests, because one append is cheaper than two. After a
   * large append, proposes immediately to keep the disk busy.
   */
  appendStored(): void {
    this.#isAppending = false;
    if (this.#queuedDatabases.size === 0 || this.#delayAppend()) return;
    if (this.#lastAppendBytes < SMALL_APPEND_BYTES) this.#proposeSoon();
    else this.#propose();
  }

  /** Proposes the waiting batches, for example after the disk has recovered or a leadership transfer has failed. */
  resume(): void {
    if (this.#queuedDatabases.size > 0 && !this.#isAppending) this.#proposeSoon();
  }

  /** Discards all waiting and uncommitted proposals. Called when their versions are undone. */
  clear(): void {
    this.#isAppending = false;
    this.#queuedDatabases.clear();
    this.#heldDatabases.clear();
    this.#proposals.drain();
    this.#isPartInFlight = false;
    this.#endDelay();
    this.#nextPartTimer?.cancel();
    this.#nextPartTimer = undefined;
  }

  /** Records that an entry is committed. Returns its proposal if this leader executed it. */
  entryCommitted(index: number): Proposal | undefined {
    const proposal = this.#proposals.peek();
    if (proposal === undefined) return undefined;
    assert(proposal.index === index, `entry ${index} is committed before own entry ${proposal.index}`);
    this.#proposals.shift();
    const { observer, clock } = this.#engine;
    const nowMs = clock.monotonicMs();
    const ms = nowMs - proposal.startMs;
    observer?.entryCommitted(ms);
    if (proposal.isSmallCommit) this.#partSizer.recordSmallCommit(ms);
    if (isPartialSlice(proposal.slice)) {
      this.#partSizer.recordPartCommit(ms);
      this.#isPartInFlight = false;
      this.#nextPartAtMs = nowMs + ms;
      this.resume();
    }
    return proposal;
  }

  /** Returns the version that a database will have when all proposed entries are committed. */
  proposedVersionOf(database: ReplicatedDatabase): number {
    let version = database.store.committed;
    for (const proposal of this.#proposals) {
      if (proposal.database === database && isLastSlice(proposal.slice)) version = proposal.slice.batch.version;
    }
    return version;
  }

  /** The size of all published changes that are not committed yet. */
  get uncommittedBytes(): number {
    let bytes = 0;
    for (const { slice } of this.#proposals) bytes += slice.size;
    for (const { batches } of this.#queuedDatabases) bytes += batches.bytes;
    return bytes;
  }

  responseSent(session: object): void {
    this.#nonCommitResponses++;
    if (session === this.#lastServedSession) return;
    this.#lastServedSession = session;
    this.#hasSeveralClients = true;
  }

  /**
   * Must be called before `responseSent` for a response that has waited for a commit, so that `#nonCommitResponses` does
   * not count it.
   */
  responseWaitedForCommit(): void {
    this.#nonCommitResponses--;
  }

  /**
   * Waits two event loop turns, so that pending requests and those from just-answered clients share an append. A single
   * client has no such requests, so one turn is enough.
   */
  #proposeSoon(): void {
    if (this.#isProposing) return;
    this.#isProposing = true;
    const { clock } = this.#engine;
    const propose = (): void => {
      this.#isProposing = false;
      this.#propose();
    };
    clock.defer(() => (this.#hasSeveralClients ? clock.defer(propose) : propose()));
  }

  /** Whether a client is waiting for rows that the main thread must produce or forward. */
  get #hasRowsToSend(): boolean {
    for (const { waitsForRunner } of this.#engine.streams) if (waitsForRunner !== true) return true;
    return false;
  }

  /** Proposes the waiting batches, up to the size of one append. */
  #propose(): void {
    const replicator = this.replicator!;
    const { isLeading } = this.#engine;
    if (this.#isAppending || !isLeading || !replicator.canPropose || this.#queuedDatabases.size === 0) return;
    this.#isProposing = true;
    this.#engine.guard(() => {
      for (const database of [...this.#queuedDatabases]) database.commitGroup();
    });
    this.#isProposing = false;
    const commands: ProposedCommand[] = [];
    const slices: { readonly database: ReplicatedDatabase; readonly slice: BatchSlice }[] = [];
    const requeued: ReplicatedDatabase[] = [];
    let bytes = 0;
    const part = this.#databaseWithDuePart();
    for (const database of part === undefined ? this.#queuedDatabases : [part]) {
      if (bytes >= APPEND_BYTES) break;
      if (part === undefined && database.batches.isNextSlicePart) continue;
      this.#queuedDatabases.delete(database);
      for (const slice of this.#takeSlices(database)) {
        const data = this.#engine.entryBuffers.allocate(slice.size);
        try {
          database.encode(slice, data);
        } catch (error) {
          // The transaction was executed but cannot be replicated, and later ones may depend on it.
          this.#isAppending = true;
          return replicator.fail(error);
        }
        commands.push({ data, shrinks: isLastSlice(slice) && slice.batch.shrinks });
        slices.push({ database, slice });
        bytes += slice.size;
      }
      if (!database.batches.isEmpty || database.hasGroup) requeued.push(database);
    }
    // Requeue at the back, so that other databases get their turn. A write group that opened while the previous one was
    // closing also waits: it holds new requests from clients that were just answered.
    for (const database of requeued) this.#queuedDatabases.add(database);
    if (commands.length === 0) {
      if (requeued.length > 0) this.#proposeSoon();
      return;
    }
    this.#isAppending = true;
    this.#endDelay();
    this.#lastWasPart = slices.some(({ slice }) => isPartialSlice(slice));
    this.#lastAppendBytes = bytes;
    this.allClientsWait = (this.#nonCommitResponses === 0 || !this.#hasSeveralClients) && !this.#hasRowsToSend;
    this.#nonCommitResponses = 0;
    this.#hasSeveralClients = false;
    const startMs = this.#engine.clock.monotonicMs();
    const isSmallCommit = bytes < SMALL_APPEND_BYTES && !this.#isPartInFlight && !this.#lastWasPart;
    if (this.#lastWasPart) this.#isPartInFlight = true;
    const first = replicator.propose(commands);
    for (const [position, proposed] of slices.entries()) {
      this.#proposals.push({ index: first + position, ...proposed, startMs, isSmallCommit });
    }
  }

  /** Takes a database's share of an append: one part, one large batch, or small batches of up to `BATCH_BYTES` in total. */
  #takeSlices({ batches }: ReplicatedDatabase): BatchSlice[] {
    const slices: BatchSlice[] = [];
    let remainingBytes = BATCH_BYTES;
    let hasNext = !batches.isEmpty;
    while (hasNext) {
      const slice = batches.takeNextSlice(this.#partSizer.pages);
      slices.push(slice);
      remainingBytes -= slice.size;
      hasNext = !isPartialSlice(slice) && batches.hasBatchWithin(remainingBytes);
    }
    return slices;
  }

  /**
   * Returns the database whose next part should be proposed now, if any. Only one part is in flight at a time. Other entries
   * are proposed between parts, so they wait for at most one part. After a part, they get as much time as the part took to
   * commit.
   */
  #databaseWithDuePart(): ReplicatedDatabase | undefined {
    if (this.#isPartInFlight) return undefined;
    let next: ReplicatedDatabase | undefined;
    let isOtherWaiting = false;
    for (const database of this.#queuedDatabases) {
      const { batches } = database;
      if (!batches.isNextSlicePart) isOtherWaiting ||= !batches.isEmpty;
      else if (next === undefined || batches.isProposingParts) next = database;
    }
    if (next === undefined || this.#lastWasPart) return isOtherWaiting ? undefined : next;
    const { clock } = this.#engine;
    const leftMs = this.#nextPartAtMs - clock.monotonicMs();
    if (leftMs <= 0) return next;
    this.#nextPartTimer ??= clock.setTimer(Math.ceil(leftMs), () => {
      this.#nextPartTimer = undefined;
      this.resume();
    });
    return undefined;
  }
}

const MIN_PART_PAGES = 16;
const INITIAL_PART_PAGES = 64;
/** Added to the target commit time of a part, because a delay of a few milliseconds is not noticeable. */
const PART_GRACE_MS = 4;
/** The weight of the newest commit time in the moving average. */
const SMOOTHING_WEIGHT = 0.2;

/**
 * Sizes the parts of large transactions so that committing one takes about twice as long as a small entry, on any disk and
 * network and under any load. This bounds the delay for other databases, whose entries wait until the part is committed.
 */
class PartSizer {
  readonly #maxPages: number;
  readonly #minPages: number;
  /** The moving average of the commit time of small entries that did not queue behind a part. */
  #smallCommitMs: number | undefined = undefined;
  /** The size of the next part, in pages. */
  pages: number;

  constructor(maxPages: number) {
    this.#maxPages = maxPages;
    this.#minPages = Math.min(MIN_PART_PAGES, maxPages);
    this.pages = Math.min(INITIAL_PART_PAGES, maxPages);
  }

  /** Records the commit time of a small entry that did not queue behind a part. */
  recordSmallCommit(ms: number): void {
    this.#smallCommitMs =
      this.#smallCommitMs === undefined ? ms : this.#smallCommitMs + (ms - this.#smallCommitMs) * SMOOTHING_WEIGHT;
  }

  /** Records how long the last part took to be committed. */
  recordPartCommit(ms: number): void {
    if (this.#smallCommitMs === undefined || this.pages === this.#minPages) this.recordSmallCommit(ms);
    const targetMs = 2 * this.#smallCommitMs! + PART_GRACE_MS;
    if (ms <= targetMs) this.pages = Math.min(this.pages * 2, this.#maxPages);
    else if (ms > 1.5 * targetMs) this.pages = Math.max(this.pages >> 1, this.#minPages);
  }
}
