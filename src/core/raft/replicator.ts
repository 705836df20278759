/**
 * Sends the log to members (raft and disk spec section 6.7): decides what each one gets next, and handles its
 * responses. The state of each member is in its `PeerProgress`.
 */

import type { RaftState } from './core.ts';
import type { PeerProgress } from './progress.ts';
import type { RaftEntry, LogIndex } from './types.ts';

export class LogReplicator {
  readonly #core: RaftState;
  /** The index of the barrier, the first entry of this leadership. */
  readonly #barrierIndex: LogIndex;
  /** The last entry that was sent to any member. */
  sentIndex: LogIndex = 0;
  /** While this is set, no entries are sent. */
  #heldUntilIndex: LogIndex | undefined = undefined;

  constructor(core: RaftState, barrierIndex: LogIndex) {
    this.#core = core;
    this.#barrierIndex = barrierIndex;
  }

  /** Stops sending entries until the entry at `index` is durable on this node. */
  holdUntilStored(index: LogIndex): void {
    this.#heldUntilIndex = index;
  }

  /** Returns whether a hold has just ended. The caller must then replicate to all members. */
  releaseIfStored(): boolean {
    if (this.#heldUntilIndex === undefined || this.#core.storedIndex < this.#heldUntilIndex) return false;
    this.#heldUntilIndex = undefined;
    return true;
  }

  /** Sends the member as many entries as its state and the in-flight limits allow. */
  replicate(progress: PeerProgress): void {
    if (progress.state === 'probe') {
      if (!progress.isProbePaused) this.#sendEntries(progress);
      return;
    }
    while (progress.state === 'pipeline' && this.#canSendMore(progress) && this.#sendEntries(progress));
  }

  heartbeat(progress: PeerProgress): void {
    const core = this.#core;
    const { nowMs, settings } = core;
    if (progress.state === 'snapshot') {
      if (nowMs >= progress.snapshotDeadlineMs) progress.snapshotFailed(nowMs);
      else this.#sendLivenessProbe(progress);
      return;
    }
    if (progress.state === 'probe') {
      // A C member has not answered. Another AppendEntries would make its later responses ambiguous, so only ask
      // whether it is alive.
      const isSilent = progress.isProbePaused && progress.mayOverstateMatch(this.#barrierIndex);
      progress.isProbePaused = false;
      if (isSilent) this.#sendLivenessProbe(progress);
      else if (progress.isReadingFromDisk) this.#sendHeartbeat(progress);
      else this.#sendEntries(progress);
      return;
    }
    this.replicate(progress);
    if (nowMs - progress.lastSentMs >= settings.heartbeatMs) this.#sendHeartbeat(progress);
  }

  /** Sends a heartbeat with the commit index if the member wants announcements and does not know that `index` is committed. */
  announceCommit(progress: PeerProgress, index: LogIndex): void {
    if (progress.needsCommitAnnounced(index)) this.#sendHeartbeat(progress);
  }

  /** Handles an acknowledgement. Returns whether the match index has grown. */
  onAccepted(progress: PeerProgress, lastIndex: LogIndex): boolean {
    const { log } = this.#core;
    progress.rejectionsOfAckedEntry = 0;
    const index = Math.min(progress.verifiedMatchIndex(lastIndex, this.#barrierIndex), log.lastIndex);
    const hasAdvanced = index > progress.match;
    if (hasAdvanced) {
      progress.recordAck(index);
      progress.failedSnapshots = 0;
      progress.nextSnapshotMs = -Infinity;
    }
    if (progress.state === 'snapshot') {
      const { snapshotIndex } = progress;
      if (progress.match < snapshotIndex) {
        // A C member's acknowledgement was attributed to an earlier message, which may have been lost. Verify it with a
        // heartbeat, or the snapshot would be sent again for each such message.
        if (lastIndex >= snapshotIndex && log.termAt(snapshotIndex) !== undefined)
          this.#sendAppendEntries(progress, snapshotIndex, []);
        return hasAdvanced;
      }
      progress.enterProbeState(progress.match + 1);
    }
    if (progress.state === 'probe' && (hasAdvanced || progress.next === progress.match + 1)) {
      // While the responses of a C member are ambiguous, send one message at a time.
      if (!progress.mayOverstateMatch(this.#barrierIndex)) progress.enterPipelineState();
      else if (hasAdvanced) progress.enterProbeState(progress.match + 1);
      // The member reported a higher index than this response can prove. Send the next message immediately to verify it.
      else if (lastIndex > index) progress.isProbePaused = false;
    }
    this.replicate(progress);
    return hasAdvanced;
  }

  onRejected(progress: PeerProgress, rejected: LogIndex, hint: LogIndex): void {
    progress.recordRejection(rejected);
    switch (progress.state) {
      case 'probe': {
        if (rejected !== progress.next - 1) return;
        // Either this is a late response to an old message, or the member has lost entries. The next heartbeat retries.
        if (rejected <= progress.match) {
          progress.rejectionsOfAckedEntry++;
          return;
        }
        progress.enterProbeState(Math.max(1, Math.min(rejected, hint + 1)));
        this.replicate(progress);
        return;
      }
      case 'pipeline':
        if (rejected < progress.match) return;
        progress.enterProbeState(progress.match + 1);
        this.replicate(progress);
        return;
      case 'snapshot':
        if (rejected !== progress.snapshotIndex) return;
        progress.snapshotFailed(this.#core.nowMs);
        // Try again at the next heartbeat at the earliest.
        progress.isProbePaused = true;
    }
  }

  /** Resumes replication to a member that has answered a liveness probe. */
  onLivenessProbeResult(progress: PeerProgress): void {
    if (progress.state !== 'probe') return;
    progress.isProbePaused = false;
    this.replicate(progress);
  }

  onUnreachable(progress: PeerProgress): void {
    progress.isVersionKnown = false;
    progress.shrinkSupport.connectionLost();
    // Ignore this during a snapshot transfer, which has its own connection. The host reports its failure with `snapshotNotSent`.
    if (progress.state === 'snapshot' && progress.snapshotDeadlineMs === Infinity) return;
    progress.enterProbeState(progress.resumeIndex);
    progress.isProbePaused = true;
  }

  snapshotSent(progress: PeerProgress, isSent: boolean): void {
    const { nowMs, settings } = this.#core;
    if (progress.state !== 'snapshot') return;
    if (isSent) {
      progress.snapshotDeadlineMs = nowMs + settings.installSnapshotTimeoutMs;
      return;
    }
    progress.enterProbeState(progress.match + 1);
    progress.isProbePaused = true;
  }

  entriesRead(progress: PeerProgress, firstIndex: LogIndex, entries: readonly RaftEntry[]): void {
    const { log } = this.#core;
    progress.isReadingFromDisk = false;
    const isWanted = progress.state !== 'snapshot' && progress.next === firstIndex && !progress.isProbePaused;
    const isCurrent = entries.every((entry, i) => log.termAt(firstIndex + i) === entry.term);
    // The member may have restarted as another version during the read.
    const isAllowed = firstIndex > this.#lastWithheldIndex(progress);
    if (isWanted && isCurrent && isAllowed && entries.length > 0 && log.termAt(firstIndex - 1) !== undefined) {
      const applicable = this.#applicableEntries(progress, firstIndex, entries);
      if (applicable.length > 0) this.#sendAppendEntries(progress, firstIndex - 1, applicable);
      this.replicate(progress);
    } else if (entries.length > 0) {
      this.replicate(progress);
    }
    // If no entries could be read, the next heartbeat tries again.
  }

  #canSendMore(progress: PeerProgress): boolean {
    const { log, settings } = this.#core;
    return (
      progress.next <= log.lastIndex &&
      progress.inflightBytes < settings.maxInflightBytes &&
      progress.inflightCount < settings.maxInflightMessages
    );
  }

  /** Sends entries from `next` on. Returns false if they are held, must first be read from disk, or a snapshot is needed. */
  #sendEntries(progress: PeerProgress): boolean {
    if (this.#heldUntilIndex !== undefined) return false;
    const { log, settings } = this.#core;
    const { next } = progress;
    // A member that has not replied yet is assumed to run C dqlite 1.11.1. If that assumption calls for a snapshot,
    // `#sendSnapshot` sends only a liveness probe.
    const needsSnapshot = next <= this.#lastWithheldIndex(progress);
    if (needsSnapshot || log.termAt(next - 1) === undefined || next < log.firstIndex) {
      this.#sendSnapshot(progress);
      return false;
    }
    if (next <= log.lastIndex && next < log.firstCachedIndex) {
      this.#requestDiskRead(progress);
      return false;
    }
    const entries = next > log.lastIndex ? [] : log.slice(next, settings.maxBatchBytes);
    const applicable = this.#applicableEntries(progress, next, entries);
    if (entries.length > 0 && applicable.length === 0) {
      this.#sendSnapshot(progress);
      return false;
    }
    this.#sendAppendEntries(progress, next - 1, applicable);
    return true;
  }

  /** Returns the last index withheld from the member, as possibly unsupported or to force a repair; 0 if none. */
  #lastWithheldIndex(progress: PeerProgress): LogIndex {
    const { isVersionKnown, shrinkSupport, maybeShrunkIndex, isDqliteNode, withheldIndex } = progress;
    const shrunk =
      isVersionKnown && shrinkSupport.canShrink === true ? 0 : Math.max(this.#core.lastShrinkIndex, maybeShrunkIndex);
    const extension = isVersionKnown && isDqliteNode === true ? 0 : withheldIndex;
    return Math.max(shrunk, extension, progress.repairIndex);
  }

  /** Returns the entries up to, but not including, the first transaction part or fork that the member cannot apply. */
  #applicableEntries(
    progress: PeerProgress,
    firstIndex: LogIndex,
    entries: readonly RaftEntry[],
  ): readonly RaftEntry[] {
    if (progress.isVersionKnown && progress.isDqliteNode === true) return entries;
    const { isPart, isFork } = this.#core.settings;
    const position = entries.findIndex(({ type, data }) => type === 'command' && (isFork(data) || isPart(data)));
    if (position === -1) return entries;
    progress.withheldIndex = Math.max(progress.withheldIndex, firstIndex + position);
    return entries.slice(0, position);
  }

  #sendHeartbeat(progress: PeerProgress): void {
    const { log } = this.#core;
    const previous = progress.next - 1;
    if (log.termAt(previous) !== undefined) {
      this.#sendAppendEntries(progress, previous, []);
    } else if (progress.isReadingFromDisk) {
      this.#sendLivenessProbe(progress);
    } else {
      // The member's next entries were compacted into a new snapshot.
      progress.enterProbeState(progress.match + 1);
      this.#sendEntries(progress);
    }
  }

  /**
   * Sends a heartbeat that refers to no entry. C dqlite sends an AppendEntries at the end of its log instead, but the
   * rejection of that is indistinguishable from the rejection of a snapshot that ends at the same index.
   */
  #sendLivenessProbe(progress: PeerProgress): void {
    const core = this.#core;
    progress.livenessProbeSent(core.nowMs);
    core.send(progress.peer, { kind: 'readProbe', term: core.term, number: 0 });
  }

  #sendAppendEntries(progress: PeerProgress, previousIndex: LogIndex, entries: readonly RaftEntry[]): void {
    const core = this.#core;
    const commitIndex = this.#commitIndexFor(progress, previousIndex + entries.length);
    if (commitIndex === undefined) return this.#sendLivenessProbe(progress);
    const previousTerm = core.log.termAt(previousIndex) ?? 0;
    let bytes = 0;
    for (const entry of entries) bytes += entry.data.length;
    this.sentIndex = Math.max(this.sentIndex, previousIndex + entries.length);
    progress.lastSentMs = core.nowMs;
    progress.recordSent(previousIndex, entries.length, bytes, this.#barrierIndex);
    const { term } = core;
    progress.announcedCommit = commitIndex;
    core.send(progress.peer, { kind: 'appendEntries', term, previousIndex, previousTerm, commitIndex, entries });
  }

  /** Returns the commit index for a message whose entries end at `lastIndex`, or undefined if no value is safe. */
  #commitIndexFor(progress: PeerProgress, lastIndex: LogIndex): LogIndex | undefined {
    const { commitIndex } = this.#core;
    if (commitIndex <= lastIndex || progress.match >= this.#barrierIndex) return commitIndex;
    // A C member commits its own log up to this index, including entries of another leader that follow this message's.
    if (progress.mayOverstateMatch(this.#barrierIndex)) return lastIndex;
    // A dqlite-node member would conclude from `lastIndex` that it has caught up. If it may have restarted as C, ask it first.
    return progress.isVersionKnown ? commitIndex : undefined;
  }

  #requestDiskRead(progress: PeerProgress): void {
    if (progress.isReadingFromDisk) return;
    const { log, settings } = this.#core;
    progress.isReadingFromDisk = true;
    this.#core.emit({
      kind: 'readEntries',
      peer: progress.peer.id,
      firstIndex: progress.next,
      lastIndex: log.firstCachedIndex - 1,
      maxBytes: settings.maxBatchBytes,
    });
  }

  #postponeSnapshot(progress: PeerProgress, next: LogIndex): void {
    const { nowMs, settings } = this.#core;
    progress.enterProbeState(next);
    // Every probe response calls this method again, so send at most one probe per heartbeat interval.
    if (nowMs - progress.lastSentMs >= settings.heartbeatMs) this.#sendLivenessProbe(progress);
    else progress.isProbePaused = true;
  }

  #sendSnapshot(progress: PeerProgress): void {
    const core = this.#core;
    const { nowMs, snapshot } = core;
    if (!progress.isRecentlyActive || !progress.isVersionKnown) {
      // The member may be down or may not need a snapshot. Probe it first, because a snapshot can be gigabytes.
      progress.enterProbeState(progress.resumeIndex);
      this.#sendLivenessProbe(progress);
      return;
    }
    if (progress.shrinkSupport.canShrink === undefined) {
      // The result of `probeShrinking` may make the snapshot unnecessary.
      this.#postponeSnapshot(progress, progress.resumeIndex);
      return;
    }
    const wanted = Math.max(1, this.#lastWithheldIndex(progress));
    const isMissing = snapshot === undefined || snapshot.index < wanted;
    if (isMissing || nowMs < progress.nextSnapshotMs) {
      if (isMissing) core.emit({ kind: 'takeSnapshot', index: wanted });
      this.#postponeSnapshot(progress, progress.match + 1);
      return;
    }
    progress.startSnapshot(snapshot.index);
    progress.lastSentMs = core.nowMs;
    core.emit({
      kind: 'sendSnapshot',
      to: progress.peer,
      message: {
        kind: 'installSnapshot',
        term: core.term,
        lastIndex: snapshot.index,
        lastTerm: snapshot.term,
        configurationIndex: snapshot.configurationIndex,
        configuration: snapshot.configuration,
      },
    });
  }
}
