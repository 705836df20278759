/**
 * The replication state of one member, as the leader knows it (raft and disk spec section 6.7).
 *
 * - probe: the leader does not know where the logs match, and sends one message at a time.
 * - pipeline: the logs match. The leader sends entries at once, up to a limit of unacknowledged ones.
 * - snapshot: the member needs entries that are no longer in the log, or that its version cannot apply. It gets a
 *   snapshot, and meanwhile heartbeats only.
 *
 * A dqlite-node member acknowledges only entries that it has compared with the leader's log. A C member acknowledges
 * its last durable index, even if the entries there come from another leader, and does not indicate which message it
 * responds to. Once the member has the barrier of this leadership, all that follows in its log comes from this leader.
 * Until then, the leader does not know which message a response belongs to. It assumes the unanswered message that
 * proves least (section 6.6).
 */

import { Queue } from '../../base/lib/queue.ts';
import {
  acceptsForks,
  acceptsSharedPages,
  acceptsParts,
  electionTimeoutOf,
  fences,
  freezes,
  hasPageFile,
  isDamaged,
  wantsCommits,
} from './features.ts';
import type { Index, RaftPeer } from './types.ts';

/** Each snapshot sends all databases, so the pause doubles with each failure. */
const SNAPSHOT_PAUSE_MS = 1000;
const MAX_SNAPSHOT_PAUSE_MS = 600_000;

interface InflightMessage {
  readonly lastIndex: Index;
  readonly bytes: number;
}

/**
 * A message that a C member has not answered yet. An acknowledgement of it proves that the logs match up to
 * `lastIndex`.
 */
interface UnackedMessage {
  readonly previousIndex: Index;
  readonly lastIndex: Index;
}

/**
 * A member has lost entries if it rejects an entry that it had acknowledged this many times in a row. Fewer rejections
 * may be late responses to old messages. The leader gets one rejection per heartbeat. Until it has counted enough, the
 * member does not count towards a majority, and a leader without a majority steps down after one election timeout. So
 * this must be less than the number of heartbeats in that time.
 */
const MAX_REFUSED_MATCHES = 5;

/** Limit of remembered unanswered messages. Those that would prove most are forgotten first, which is safe. */
const MAX_UNACKED = 64;
export class PeerProgress {
  readonly peer: RaftPeer;
  state: 'probe' | 'pipeline' | 'snapshot' = 'probe';
  /** The match index: the member has all entries up to here on its disk. */
  match: Index = 0;
  /** The next index: the entry to send next. */
  next: Index;
  /** In the probe state: send no entries before the member answers or the next heartbeat is due. */
  isWaiting = false;
  /** The host is reading entries from the disk for this member. */
  isReading = false;
  lastSentMs: number = -Infinity;
  /** The member has replied since the last quorum check. */
  isActive = false;
  /** When the member last replied, or when this leader began to replicate to it. */
  heardMs: number = -Infinity;
  /** How long the member took to answer its last read probe; Infinity if it is overdue, or if there was none. */
  responseMs: number = Infinity;
  /** The number of the newest read probe that the member has answered. */
  ackedProbe = 0;
  /** When that probe was sent; -Infinity if the member does not count towards the lease. */
  leaseFromMs: number = -Infinity;
  /**
   * The last index of the snapshot that the member is receiving, and when it must have acknowledged it. There is no
   * deadline (Infinity) until all of the snapshot is sent.
   */
  snapshotIndex: Index = 0;
  snapshotDeadlineMs: number = Infinity;
  /** How many snapshots in a row the member has not installed, and when the next one may be sent. */
  failedSnapshots = 0;
  nextSnapshotMs: number = -Infinity;
  /** The election timeout that a dqlite-node member announced; undefined for a C member and before the first reply. */
  electionTimeoutMs: number | undefined = undefined;
  /**
   * Whether the member has replied since its connection was lost. It may have been restarted with another version in
   * between. Before that, it gets nothing that some versions cannot apply.
   */
  isVersionKnown = false;
  /** Whether the member runs C dqlite 1.11.1, whose results have 24 bytes; undefined before the first result. */
  isOld: boolean | undefined = undefined;
  /** Entries up to here may shrink a database: earlier leaders appended them when this member did not get the log. */
  maybeShrunkIndex: Index = 0;
  /** Whether the member can apply parts of transactions, and forks; undefined before the first reply. */
  acceptsParts: boolean | undefined = undefined;
  acceptsForks: boolean | undefined = undefined;
  /** Whether the member can keep its databases on disk; undefined before the first reply. */
  hasPageFile: boolean | undefined = undefined;
  /** Undefined until the member has answered this leader. */
  fences: boolean | undefined = undefined;
  /** Undefined until the member has answered this leader. */
  freezes: boolean | undefined = undefined;
  /** Whether the member wants to know of each commit at once, because clients read its copy. */
  wantsCommits = false;
  /** The commit index in the last message to the member. */
  announcedCommit: Index = 0;
  /** The last entry that was not sent to this member, because it is a part of a transaction. */
  withheldPart: Index = 0;
  /** The same for a fork. */
  withheldFork: Index = 0;
  /** Whether the member has reported that its databases are damaged. */
  isDamaged = false;
  /** Whether a snapshot for the member may omit the pages that databases share. */
  acceptsSharedPages = false;
  /** The member gets a snapshot instead of the entries up to here, to repair it (`repair.ts`). */
  repairIndex: Index = 0;
  /** When a running repair is given up unless its snapshot is being sent, or when the next one may begin. */
  repairMs: number = -Infinity;
  /** The number of snapshots that have failed to repair the current damage. */
  failedRepairs = 0;
  /** The number of rejections in a row of an entry that the member had acknowledged. */
  refusedMatches = 0;
  /** The feature word of the last reply. Decoding it for each reply would allocate a dozen big integers. */
  #features: bigint | undefined = undefined;
  readonly #inflight = new Queue<InflightMessage>();
  #inflightBytes = 0;
  #unacked: UnackedMessage[] = [];

  constructor(peer: RaftPeer, next: Index) {
    this.peer = peer;
    this.next = next;
  }

  /** Whether the member is to be told of this commit, and does not know of it yet. */
  isMissingCommit(index: Index): boolean {
    return this.wantsCommits && this.state === 'pipeline' && this.announcedCommit < index;
  }

  /**
   * Whether the member's responses count towards a majority. They do not while it rejects entries that it had
   * acknowledged, because it may have forgotten its term and vote too.
   */
  get isTrusted(): boolean {
    return this.refusedMatches === 0;
  }

  /** Whether the member lacks entries that it had acknowledged. */
  get hasLostEntries(): boolean {
    return this.refusedMatches >= MAX_REFUSED_MATCHES;
  }

  /**
   * The index at which replication resumes. While probing, this is `next`: a new leader has no match index for a member
   * that is down, and resuming at index 1 would force a snapshot.
   */
  get resumeIndex(): Index {
    return this.state === 'probe' ? this.next : this.match + 1;
  }

  get inflightBytes(): number {
    return this.#inflightBytes;
  }

  get inflightCount(): number {
    return this.#inflight.length;
  }

  /** Whether the member may acknowledge entries that it has not compared with this leader's log. */
  mayOverstateMatch(barrierIndex: Index): boolean {
    return this.electionTimeoutMs === undefined && this.match < barrierIndex;
  }

  /** Returns whether they may have changed. */
  noteFeatures(features: bigint | undefined): boolean {
    if (this.isVersionKnown && features === this.#features) return false;
    this.#features = features;
    this.isVersionKnown = true;
    this.isOld = features === undefined;
    this.electionTimeoutMs = electionTimeoutOf(features);
    this.acceptsParts = acceptsParts(features);
    this.acceptsForks = acceptsForks(features);
    this.acceptsSharedPages = acceptsSharedPages(features);
    this.isDamaged = isDamaged(features);
    if (!this.isDamaged) this.failedRepairs = 0;
    this.hasPageFile = hasPageFile(features);
    this.fences = fences(features);
    this.freezes = freezes(features);
    this.wantsCommits = wantsCommits(features);
    return true;
  }

  probe(next: Index): void {
    this.state = 'probe';
    this.next = Math.max(next, this.match + 1);
    this.isWaiting = false;
    this.#inflight.drain();
    this.#inflightBytes = 0;
  }

  pipeline(): void {
    this.state = 'pipeline';
    this.next = this.match + 1;
    this.isWaiting = false;
  }

  /**
   * Records that the member has rejected a snapshot, or has not acknowledged it in time. The first retry is immediate.
   */
  snapshotFailed(nowMs: number): void {
    if (this.failedSnapshots > 0) {
      this.nextSnapshotMs = nowMs + Math.min(SNAPSHOT_PAUSE_MS * 2 ** this.failedSnapshots, MAX_SNAPSHOT_PAUSE_MS);
    }
    this.failedSnapshots++;
    this.probe(this.match + 1);
  }

  startSnapshot(index: Index): void {
    this.state = 'snapshot';
    this.snapshotIndex = index;
    this.snapshotDeadlineMs = Infinity;
    this.#inflight.drain();
    this.#inflightBytes = 0;
    this.#addUnacked({ previousIndex: index, lastIndex: index });
  }

  /** Records that an AppendEntries with `count` entries was sent. */
  sent(previousIndex: Index, count: number, bytes: number, barrierIndex: Index): void {
    const lastIndex = previousIndex + count;
    if (this.mayOverstateMatch(barrierIndex)) this.#addUnacked({ previousIndex, lastIndex });
    if (this.state === 'probe') this.isWaiting = true;
    if (this.state !== 'pipeline' || count === 0) return;
    this.next = lastIndex + 1;
    this.#inflight.push({ lastIndex, bytes });
    this.#inflightBytes += bytes;
  }

  /** Records that a liveness probe was sent, which the member will answer. */
  livenessProbeSent(nowMs: number): void {
    this.lastSentMs = nowMs;
    if (this.state === 'probe') this.isWaiting = true;
  }

  /**
   * Handles an acknowledgement of `lastIndex`, and forgets the message that it answers. Returns the index up to which
   * it proves that the logs match.
   */
  provenMatch(lastIndex: Index, barrierIndex: Index): Index {
    if (!this.mayOverstateMatch(barrierIndex)) {
      if (this.#unacked.length > 0) this.#unacked = [];
      return lastIndex;
    }
    const message = this.#unacked.shift();
    return message === undefined ? this.match : Math.min(lastIndex, message.lastIndex);
  }

  acknowledged(index: Index): void {
    this.match = index;
    this.next = Math.max(this.next, index + 1);
    for (let first = this.#inflight.peek(); first !== undefined && first.lastIndex <= index;) {
      this.#inflightBytes -= first.bytes;
      this.#inflight.shift();
      first = this.#inflight.peek();
    }
  }

  /** Notes the rejection of a message with this previous index. */
  rejected(previousIndex: Index): void {
    const position = this.#unacked.findIndex(message => message.previousIndex === previousIndex);
    if (position !== -1) this.#unacked.splice(position, 1);
  }

  #addUnacked(message: UnackedMessage): void {
    let position = this.#unacked.length;
    while (position > 0 && this.#unacked[position - 1]!.lastIndex > message.lastIndex) position--;
    this.#unacked.splice(position, 0, message);
    if (this.#unacked.length > MAX_UNACKED) this.#unacked.pop();
  }
}
