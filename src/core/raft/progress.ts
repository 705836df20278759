/**
 * The replication state of one member, as the leader knows it (raft and disk spec section 6.7).
 *
 * - probe: the leader does not know where the logs match, and sends one message at a time.
 * - pipeline: the logs match. The leader sends entries immediately, up to a limit of unacknowledged entries.
 * - snapshot: the member needs entries that are no longer in the log, or that its version cannot apply. It gets a snapshot, and
 * meanwhile heartbeats only.
 *
 * A dqlite-node member acknowledges only entries that it has compared with the leader's log. A C member acknowledges its last
 * durable index, even if those entries come from another leader, and does not indicate which message it responds to. Once the
 * member has this leader's barrier, all later entries in its log come from this leader. Until then, the leader conservatively
 * attributes each response to the unanswered message with the lowest last index (section 6.6).
 */

import { Queue } from '../../base/lib/queue.ts';
import { diskReportOf, electionTimeoutOf, flagsOf, hasFlag, isDqliteNode, UNMEASURED_DISK } from './features.ts';
import { ShrinkSupport } from './shrink-support.ts';
import type { DiskReport, LogIndex, RaftPeer } from './types.ts';

/** Base delay before a failed snapshot is resent. It doubles with each failure, because a snapshot sends all databases. */
const SNAPSHOT_PAUSE_MS = 1000;
const MAX_SNAPSHOT_PAUSE_MS = 600_000;

interface InflightMessage {
  readonly lastIndex: LogIndex;
  readonly bytes: number;
}

/** A message that a C member has not answered yet. An acknowledgement of it proves that the logs match up to `lastIndex`. */
interface UnackedMessage {
  readonly previousIndex: LogIndex;
  readonly lastIndex: LogIndex;
}

/**
 * A member counts as having lost entries after this many consecutive rejections of an entry that it had acknowledged. Fewer
 * rejections may be late responses to old messages. The limit must be less than the number of heartbeats per election timeout:
 * the leader gets one rejection per heartbeat, the member does not count towards a majority meanwhile, and a leader without a
 * majority steps down after one election timeout.
 */
const LOST_ENTRY_REJECTIONS = 5;

/** The most unanswered messages to track. Dropping those with the highest last index can only understate `match`. */
const MAX_UNACKED = 64;
export class PeerProgress {
  readonly peer: RaftPeer;
  state: 'probe' | 'pipeline' | 'snapshot' = 'probe';
  /** The match index: the member has all entries up to here on its disk. */
  match: LogIndex = 0;
  /** The next index: the entry to send next. */
  next: LogIndex;
  /** Whether, in the probe state, sending is paused until the member responds or the next heartbeat is due. */
  isProbePaused = false;
  /** Whether the host is reading entries from disk for this member. */
  isReadingFromDisk = false;
  lastSentMs: number = -Infinity;
  /** Whether the member has replied since the last quorum check. */
  isRecentlyActive = false;
  /** When the member last replied, or when this leader began to replicate to it. */
  lastReplyMs: number = -Infinity;
  /** How long the member took to answer its last read probe; Infinity if the response is overdue or no probe was sent. */
  probeLatencyMs: number = Infinity;
  /** The number of the newest read probe that the member has answered. */
  ackedProbe = 0;
  /** When the probe `ackedProbe` was sent; -Infinity if the member does not count towards the lease. */
  leaseFromMs: number = -Infinity;
  /**
   * The last index of the snapshot that the member is receiving, and the deadline for its acknowledgement. The deadline is
   * Infinity until the whole snapshot is sent.
   */
  snapshotIndex: LogIndex = 0;
  snapshotDeadlineMs: number = Infinity;
  /** How many snapshots in a row the member has not installed, and when the next one may be sent. */
  failedSnapshots = 0;
  nextSnapshotMs: number = -Infinity;
  /** The most spare space that the member has reported since just before its snapshots began to fail. */
  #peakSpareBytes = 0;
  /** The election timeout that a dqlite-node member announced; undefined for a C member and before the first reply. */
  electionTimeoutMs: number | undefined = undefined;
  /**
   * Whether the member has replied since its connection was last lost. Until it replies, it may have restarted with another
   * version, so it gets only entries that every version can apply.
   */
  isVersionKnown = false;
  /**
   * Whether the last reply came from dqlite-node, or undefined before the first reply. It is kept while the member is down, so
   * check `isVersionKnown` before sending entries that depend on it.
   */
  isDqliteNode: boolean | undefined = undefined;
  readonly shrinkSupport: ShrinkSupport = new ShrinkSupport();
  /** Entries up to this index may shrink a database: earlier leaders appended them before this member received the log. */
  maybeShrunkIndex: LogIndex = 0;
  /** The commit index in the last message to the member. */
  announcedCommit: LogIndex = 0;
  /** The index of the last transaction part or fork that was withheld because the member may run C dqlite. */
  withheldIndex: LogIndex = 0;
  disk: DiskReport = UNMEASURED_DISK;
  /** To repair the member, the leader sends a snapshot instead of the entries up to this index (see `repair.ts`). */
  repairIndex: LogIndex = 0;
  /** During a repair, the deadline for the snapshot transfer to start. Otherwise, the earliest time for the next repair. */
  repairDeadlineMs: number = -Infinity;
  /** The number of snapshots that have failed to repair the current damage. */
  failedRepairs = 0;
  /** The number of rejections in a row of an entry that the member had acknowledged. */
  rejectionsOfAckedEntry = 0;
  /** The feature word of the last reply, cached because decoding it for each reply would allocate a dozen BigInts. */
  #features: bigint | undefined = undefined;
  /** The flags of that word. */
  #flags = 0;
  readonly #inflight = new Queue<InflightMessage>();
  #inflightBytes = 0;
  #unacked: UnackedMessage[] = [];

  constructor(peer: RaftPeer, next: LogIndex) {
    this.peer = peer;
    this.next = next;
  }

  get isDamaged(): boolean {
    return hasFlag(this.#flags, 'isDamaged');
  }

  /** Returns whether the member wants commit announcements and has not been sent this commit index yet. */
  needsCommitAnnounced(index: LogIndex): boolean {
    return (
      hasFlag(this.#flags, 'wantsCommitAnnouncements') && this.state === 'pipeline' && this.announcedCommit < index
    );
  }

  /**
   * Whether the member's responses count towards a majority. False while the member rejects entries that it had acknowledged,
   * because it may have forgotten its term and vote too.
   */
  get countsForQuorum(): boolean {
    return this.rejectionsOfAckedEntry === 0;
  }

  /** Whether the member is missing entries that it had acknowledged. */
  get hasLostEntries(): boolean {
    return this.rejectionsOfAckedEntry >= LOST_ENTRY_REJECTIONS;
  }

  /**
   * The index at which replication resumes. While probing, this is `next`: a new leader has no match index for a member
   * that is down, and resuming at index 1 would force a snapshot.
   */
  get resumeIndex(): LogIndex {
    return this.state === 'probe' ? this.next : this.match + 1;
  }

  get inflightBytes(): number {
    return this.#inflightBytes;
  }

  get inflightCount(): number {
    return this.#inflight.length;
  }

  /** Whether the member may acknowledge entries that it has not compared with this leader's log. */
  mayOverstateMatch(barrierIndex: LogIndex): boolean {
    return this.electionTimeoutMs === undefined && this.match < barrierIndex;
  }

  /** Records the feature word of a reply. Returns whether the member's features may have changed. */
  recordFeatures(features: bigint | undefined): boolean {
    if (this.isVersionKnown && features === this.#features) return false;
    this.#features = features;
    this.#flags = flagsOf(features);
    this.isVersionKnown = true;
    this.isDqliteNode = isDqliteNode(features);
    this.shrinkSupport.recordFeatures(features);
    this.electionTimeoutMs = electionTimeoutOf(features);
    if (!this.isDamaged) this.failedRepairs = 0;
    this.disk = diskReportOf(features);
    this.#retrySnapshotIfDiskGrew();
    return true;
  }

  #retrySnapshotIfDiskGrew(): void {
    const { spareBytes = 0 } = this.disk;
    if (this.failedSnapshots > 0 && spareBytes <= this.#peakSpareBytes) return;
    this.#peakSpareBytes = spareBytes;
    if (this.failedSnapshots > 0) this.nextSnapshotMs = -Infinity;
  }

  enterProbeState(next: LogIndex): void {
    this.state = 'probe';
    this.next = Math.max(next, this.match + 1);
    this.isProbePaused = false;
    this.#inflight.drain();
    this.#inflightBytes = 0;
  }

  enterPipelineState(): void {
    this.state = 'pipeline';
    this.next = this.match + 1;
    this.isProbePaused = false;
  }

  /** Records that the member has rejected a snapshot, or has not acknowledged it in time. The first retry is immediate. */
  snapshotFailed(nowMs: number): void {
    if (this.failedSnapshots > 0) {
      this.nextSnapshotMs = nowMs + Math.min(SNAPSHOT_PAUSE_MS * 2 ** this.failedSnapshots, MAX_SNAPSHOT_PAUSE_MS);
    }
    this.failedSnapshots++;
    this.enterProbeState(this.match + 1);
  }

  startSnapshot(index: LogIndex): void {
    this.state = 'snapshot';
    this.snapshotIndex = index;
    this.snapshotDeadlineMs = Infinity;
    this.#inflight.drain();
    this.#inflightBytes = 0;
    this.#addUnacked({ previousIndex: index, lastIndex: index });
  }

  /** Records that an AppendEntries with `count` entries was sent. */
  recordSent(previousIndex: LogIndex, count: number, bytes: number, barrierIndex: LogIndex): void {
    const lastIndex = previousIndex + count;
    if (this.mayOverstateMatch(barrierIndex)) this.#addUnacked({ previousIndex, lastIndex });
    if (this.state === 'probe') this.isProbePaused = true;
    if (this.state !== 'pipeline' || count === 0) return;
    this.next = lastIndex + 1;
    this.#inflight.push({ lastIndex, bytes });
    this.#inflightBytes += bytes;
  }

  /** Records that a liveness probe was sent. In the probe state, sending pauses until the member responds. */
  livenessProbeSent(nowMs: number): void {
    this.lastSentMs = nowMs;
    if (this.state === 'probe') this.isProbePaused = true;
  }

  /** Matches an acknowledgement to the message that it answers. Returns the highest index at which the logs are proven to match. */
  verifiedMatchIndex(lastIndex: LogIndex, barrierIndex: LogIndex): LogIndex {
    if (!this.mayOverstateMatch(barrierIndex)) {
      if (this.#unacked.length > 0) this.#unacked = [];
      return lastIndex;
    }
    const message = this.#unacked.shift();
    return message === undefined ? this.match : Math.min(lastIndex, message.lastIndex);
  }

  recordAck(index: LogIndex): void {
    this.match = index;
    this.next = Math.max(this.next, index + 1);
    for (let first = this.#inflight.peek(); first !== undefined && first.lastIndex <= index;) {
      this.#inflightBytes -= first.bytes;
      this.#inflight.shift();
      first = this.#inflight.peek();
    }
  }

  /** Stops tracking the unanswered message with this previous index, which the member has rejected. */
  recordRejection(previousIndex: LogIndex): void {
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
