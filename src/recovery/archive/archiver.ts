/**
 * Keeps a cluster's archive up to date. The leader, or its deputy (`deputy.ts`), archives committed entries within
 * a second. Any other node archives entries that are still missing after a minute. Maintenance (`maintenance.ts`) runs
 * concurrently on another thread and never delays these writes.
 *
 * Entries are read from the log on disk. If the archive is unreachable, the log acts as a queue for as long as it
 * retains them. Client writes never wait for the archive.
 */

import { waitAtMost } from '../../base/host/index.ts';
import { setting } from '../../base/lib/setting-names.ts';
import type { ArchiveVerification } from '../../client/index.ts';
import type { ArchiveReport } from '../../client/cluster/index.ts';
import type { Timer } from '../../base/host/types.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import type { Finding } from '../../base/lib/finding.ts';
import type { LogIndex, Term } from '../../core/raft/index.ts';
import { MINUTE_MS, type ArchiverOptions } from './archived-node.ts';
import { MemberSurvey } from './member-survey.ts';
import { PackerThread } from './packer.ts';
import { KeyCheck } from './maintenance/key-check.ts';
import { Verifier } from './maintenance/verifier.ts';
import { ArchiveMaintenance } from './maintenance/maintenance.ts';
import { TimeLimitedObjectStore } from './time-limited-object-store.ts';
import { InvariantViolations } from './violations.ts';
import { ChunkWriter } from './write/chunk-writer.ts';
import { ArchiveDeputy } from './write/deputy.ts';
import { WriteProbe } from './write/probe.ts';
import { ArchiveBacklog } from './write/queue.ts';
import { RestoreCheck } from './write/restore-check.ts';
import { CommitTimestamps, ArchiveLag, type EntryAge } from './write/timestamps.ts';

/** A chunk is written at most this often, which limits the number of requests. */
const MIN_CHUNK_INTERVAL_MS = 700;
/** Any node may archive entries that are still missing from the archive after this long. */
const OVERDUE_MS = MINUTE_MS;
/** How often a follower looks up the archive's last entry: while it has unarchived entries (busy), and otherwise (idle). */
const BUSY_END_CHECK_MS = OVERDUE_MS / 2;
const IDLE_END_CHECK_MS = 10 * MINUTE_MS;
/** The same interval while an erasure waits for the archive. */
const POLLED_END_CHECK_MS = 1000;
/** If the archive stays ahead of a writing node for this long, the node reports an error instead of waiting to catch up. */
const MAX_ARCHIVE_AHEAD_MS = 2 * MINUTE_MS;
/** A follower that has been archiving overdue entries for this long also takes over merging and retention. */
const FOLLOWER_MAINTENANCE_AFTER_MS = 15 * MINUTE_MS;
/** Followers may take turns, so a follower assumes that the leader has resumed only after this long without writing. */
const FOLLOWER_IDLE_MS = 5 * MINUTE_MS;
/** After a failure, the pause before the next attempt doubles up to this time. */
const MAX_RETRY_DELAY_MS = MINUTE_MS;
/** The archive is unhealthy if a commit has not been restorable for this long. */
const MAX_LAG_MS = MINUTE_MS;
/** An outage is reported once a request from the chunk writer has been pending for this long. */
const HUNG_REQUEST_MS = 30_000;
/** How long to keep warning about lost objects. Without the warning, the automatic repair would hide the loss. */
const OBJECT_LOSS_WARNING_MS = 24 * 60 * MINUTE_MS;
/** How long a node keeps archiving during shutdown. */
const SHUTDOWN_DRAIN_MS = 3000;
const NOT_SHARED_WARNING =
  'this archive location is at least a minute behind, because the leader does not write to it: use the same bucket or shared directory on all nodes';

export class Archiver {
  readonly #options: ArchiverOptions;
  /** The chunk writer's requests are small, so they are checked for hangs separately from maintenance requests. */
  readonly #writerStore: TimeLimitedObjectStore;
  readonly #maintenanceStore: TimeLimitedObjectStore;
  readonly #lag: ArchiveLag;
  readonly #backlog: ArchiveBacklog;
  readonly #packer: PackerThread;
  readonly #timestamps: CommitTimestamps;
  readonly #memberSurvey: MemberSurvey;
  readonly #deputy: ArchiveDeputy;
  readonly #probe: WriteProbe;
  readonly #verifier: Verifier;
  readonly #violations: InvariantViolations;
  /** Undefined until the cluster has an identity. */
  #clusterTasks: Readonly<{ writer: ChunkWriter; maintenance: ArchiveMaintenance; check: RestoreCheck }> | undefined =
    undefined;
  #keyCheck: KeyCheck | undefined = undefined;
  #lastFailure: string | undefined = undefined;
  /** The term in which this node has been writing as leader or deputy. */
  #writerTerm: Term | undefined = undefined;
  #lastEndCheckMs = -Infinity;
  #polledIndex: LogIndex = 0;
  /** When this node last noticed that objects had disappeared. */
  #lastObjectLossMs = -Infinity;
  #archiveAheadSinceMs: number | undefined = undefined;
  /** Set while this follower archives overdue entries. `lastMs` and `end` describe its last write. */
  #followerWrites: Readonly<{ sinceMs: number; lastMs: number; end: LogIndex; isLasting: boolean }> | undefined =
    undefined;
  #lastRoundMs = -Infinity;
  #retryDelayMs = 0;
  #timer: Timer | undefined = undefined;
  /** Which events start the next round early: any event, only becoming leader, or none. */
  #wakesOn: 'anything' | 'leadership' | 'nothing' = 'nothing';
  #isStopped = false;
  /** Whether `stop` has archived all remaining entries. */
  #isDrained = false;
  #currentRound: Promise<void> = Promise.resolve();

  constructor(options: ArchiverOptions) {
    this.#options = options;
    this.#writerStore = new TimeLimitedObjectStore(options.objects, options.clock);
    this.#maintenanceStore = new TimeLimitedObjectStore(options.objects, options.clock);
    this.#probe = new WriteProbe(this.#maintenanceStore, options.clock);
    this.#violations = new InvariantViolations(options);
    this.#lag = new ArchiveLag(options);
    this.#backlog = new ArchiveBacklog(options);
    // A shutdown and an erasure wait for the log chunks, and so do writes on a full disk.
    this.#packer = new PackerThread(options.threads, { isBackground: false });
    this.#timestamps = new CommitTimestamps(options.node.log.lastIndex);
    this.#memberSurvey = new MemberSurvey(options.node);
    this.#deputy = new ArchiveDeputy(options, this.#memberSurvey, () => this.#wake());
    this.#verifier = new Verifier(
      { ...options, objects: this.#maintenanceStore },
      {
        isOnTimeline: () => this.#clusterTasks?.writer.isOnTimeline === true,
        onEntryMissing: () => {
          this.#clusterTasks?.writer.invalidateArchiveEnd();
          this.#wake();
        },
        onUnreadable: index => this.#clusterTasks?.maintenance.requestSnapshot(index),
      },
    );
  }

  start(): void {
    this.#schedule(MIN_CHUNK_INTERVAL_MS, 'leadership');
    this.#verifier.start();
  }

  /** The first entry that the log must keep for the archive. */
  get firstNeededIndex(): LogIndex | undefined {
    return this.#isDrained
      ? undefined
      : this.#backlog.firstIndexToKeep(this.#clusterTasks?.writer.lastArchivedIndex ?? 0);
  }

  /** Returns whether the archive is known to reach this entry. Until it is, a follower checks more often. */
  pollEntry(index: LogIndex): boolean {
    if (index > this.#polledIndex) {
      this.#polledIndex = index;
      this.#wake();
    }
    return (this.#clusterTasks?.writer.lastArchivedIndex ?? 0) >= index;
  }

  /** Whether this node has queried the members since the current leader was elected. */
  get hasQueriedMembers(): boolean {
    return this.#deputy.hasQueriedMembers;
  }

  /** Compares the archive with the databases now. Rejects with DqliteError if the archive cannot be read. */
  async verify(): Promise<ArchiveVerification> {
    if (this.#lastFailure !== undefined) {
      throw new DqliteError(
        'IO',
        `the archive cannot be written, so it is missing the latest log entries: ${this.#lastFailure}`,
      );
    }
    return this.#verifier.verify();
  }

  /** Rejects if this follower could not write the archive. Does nothing while real requests show whether it can. */
  async rehearseWrite(): Promise<void> {
    const { cluster, lastArchivedIndex = 0 } = this.#clusterTasks?.writer ?? {};
    if (this.#isWriter || this.#writeProblem !== undefined) this.#probe.forgetResult();
    // In an empty archive, the test object would look like the remains of a cluster.
    else if (cluster !== undefined && lastArchivedIndex > 0) await this.#probe.run(cluster);
  }

  secretsChanged(): void {
    this.#keyCheck?.secretsChanged();
  }

  onApplied(index: LogIndex): void {
    const { node, clock } = this.#options;
    this.#timestamps.record(index, clock.wallMs());
    this.#lag.onApplied(index);
    this.#backlog.measureFreeSpace();
    // A leader proposes a cluster identity only after `ArchiveDeputy` has queried the members.
    if (node.isLeading && node.clusterId === undefined && !this.#isStopped) this.#deputy.tick();
    if (this.#isNewLeader && this.#wakesOn !== 'nothing') this.#schedule(0, 'nothing');
    else this.#wake();
  }

  get report(): ArchiveReport {
    const { objects, node, clock } = this.#options;
    const { writer, maintenance } = this.#clusterTasks ?? {};
    const end = writer?.lastArchivedIndex;
    const [oldest] =
      end !== undefined && end < node.appliedIndex ? this.#timestamps.between(end + 1, node.appliedIndex) : [];
    const waitedMs = oldest === undefined ? 0 : Math.max(0, clock.wallMs() - oldest.ms);
    return {
      place: objects.name,
      cluster: node.clusterId ?? node.provisionalId,
      restoredFrom: node.restoredFrom,
      days: this.#options.days,
      entry: end,
      lagMs: this.#isWriter ? this.#unarchivedAge.ms : waitedMs,
      problem: this.#writeProblem,
      gap: writer?.gap,
      proof: this.#verifier.lastResult,
      isDeputy: this.#deputy.isDeputy || undefined,
      ...(this.#writerTerm === undefined ? {} : maintenance?.report),
    };
  }

  /** The archive's warnings and problems, apart from the failures in `report`. */
  get findings(): Finding[] {
    const { node, clock } = this.#options;
    const findings: Finding[] = [...(this.#keyCheck?.findings ?? []), ...this.#verifier.findings];
    findings.push(...(this.#clusterTasks?.maintenance.findings ?? []), ...this.#violations.findings);
    if (clock.monotonicMs() - this.#lastObjectLossMs < OBJECT_LOSS_WARNING_MS) {
      const message =
        'objects have disappeared from the archive, so earlier restore points may be lost: find out what removed them, and run "dqlite-node restore --list"';
      findings.push({ kind: 'archive-objects-lost', severity: 'warning', message });
    }
    if (this.#followerWrites?.isLasting === true)
      findings.push({ kind: 'archive-not-shared', severity: 'warning', message: NOT_SHARED_WARNING });
    // A new leader is responsible for archiving even before it has applied the entries of earlier terms.
    const isResponsible = this.#isWriter || node.leaderId === node.id;
    // While writes fail, report only that failure, because it is the cause of any restore risk.
    const risk = isResponsible && this.#writeProblem === undefined ? this.#restoreRisk : undefined;
    if (risk !== undefined) findings.push({ ...risk, severity: 'problem' });
    if (this.#writeProblem !== undefined) findings.push(...this.#backlog.outageFindings);
    return findings;
  }

  get #writeProblem(): string | undefined {
    const isHung = this.#writerStore.oldestRequestAgeMs >= HUNG_REQUEST_MS;
    const { name } = this.#options.objects;
    return this.#lastFailure ?? (isHung ? `${name} has not responded for ${HUNG_REQUEST_MS / 1000} s` : undefined);
  }

  /** The age of the oldest commit after the end of the archive. A gap before that end is reported separately. */
  get #unarchivedAge(): EntryAge {
    const writer = this.#clusterTasks?.writer;
    return this.#lag.ageOf((writer?.lastArchivedIndex ?? 0) + 1, writer?.commitTimeFloorMs);
  }

  /** Why a restore may not reach a recent state. Only the node that is responsible for archiving can know. */
  get #restoreRisk(): Omit<Finding, 'severity'> | undefined {
    const check = this.#clusterTasks?.check;
    if (check === undefined) return { kind: 'archive-unchecked', message: 'archiving has not started yet' };
    const { first, last } = check.missingRange ?? {};
    if (first !== undefined) {
      const message =
        first === 1
          ? 'nothing can be restored until the archive has a complete base snapshot'
          : `entries ${first} to ${last} are missing from the archive: later commits cannot be restored until it is repaired`;
      return { kind: 'archive-incomplete', message };
    }
    const reason = check.uncheckedReason(this.#options.node.term);
    if (reason !== undefined) {
      return { kind: 'archive-unchecked', message: `the archive is not known to be restorable: ${reason}` };
    }
    const { ms, isExact } = this.#unarchivedAge;
    if (isExact && ms <= MAX_LAG_MS) return undefined;
    const state = isExact ? `more than ${MAX_LAG_MS / 1000} s behind` : 'missing entries of unknown age';
    return { kind: 'archive-behind', message: `the archive is ${state}` };
  }

  /** Archives the remaining entries, then stops. Never rejects. */
  async stop(): Promise<void> {
    const { clock } = this.#options;
    this.#isStopped = true;
    this.#timer?.cancel();
    this.#clusterTasks?.check.setTerm(undefined);
    const written = this.#currentRound.then(() => this.#archiveRemaining()).catch(() => {});
    const stopped = Promise.all([written, this.#clusterTasks?.maintenance.stop(), this.#verifier.stop()]);
    await waitAtMost(clock, SHUTDOWN_DRAIN_MS, stopped);
    this.#writerStore.abandon();
    this.#maintenanceStore.abandon();
    this.#packer.close();
    await this.#options.objects.close?.();
  }

  /** Archives the remaining entries. Followers do this too, because a log may drop only archived entries at shutdown. */
  async #archiveRemaining(): Promise<void> {
    const { node } = this.#options;
    const writer = this.#ensureWriter(node.clusterId ?? node.provisionalId);
    if (writer === undefined || this.#lastFailure !== undefined) return;
    const wasWriter = this.#writerTerm !== undefined;
    if (writer.isArchiveEndStale || (!wasWriter && writer.lastArchivedIndex! < node.appliedIndex))
      await writer.findArchiveEnd();
    // Stop if this follower's log is missing the next entry. Writing would leave a gap that the leader may be about to fill.
    if (!wasWriter && !this.#isWriter && writer.lastArchivedIndex! < node.log.firstIndex - 1) return;
    this.#isDrained = (writer.isOnTimeline && writer.lastArchivedIndex! >= node.appliedIndex) || (await writer.write());
  }

  #wake(): void {
    if (this.#wakesOn !== 'anything') return;
    this.#schedule(
      Math.max(0, this.#lastRoundMs + MIN_CHUNK_INTERVAL_MS - this.#options.clock.monotonicMs()),
      'leadership',
    );
  }

  #schedule(delayMs: number, wakesOn: 'anything' | 'leadership' | 'nothing'): void {
    if (this.#isStopped) return;
    this.#timer?.cancel();
    this.#wakesOn = wakesOn;
    this.#timer = this.#options.clock.setTimer(delayMs, () => {
      this.#wakesOn = 'nothing';
      this.#currentRound = this.#runRound();
    });
  }

  async #runRound(): Promise<void> {
    const { logger, objects, clock } = this.#options;
    this.#lastRoundMs = clock.monotonicMs();
    try {
      await this.#archivePending();
      if (this.#lastFailure !== undefined) logger.info({ place: objects.name }, 'the archive is writable again');
      [this.#lastFailure, this.#retryDelayMs] = [undefined, 0];
    } catch (error) {
      this.#recordFailure(error);
    }
    if (this.#isStopped) return;
    this.#lag.onArchived(this.#clusterTasks?.writer.lastArchivedIndex ?? 0);
    this.#clusterTasks?.check.tick();
    const keysMs = this.#keyCheck?.tick() ?? Infinity;
    // Maintenance continues while writes fail, because it frees space on a full disk.
    const dueMs = Math.min(
      keysMs,
      this.#deputy.tick(),
      this.#clusterTasks?.maintenance.tick() ?? Infinity,
      this.#nextWorkMs,
    );
    const earliestMs = this.#lastRoundMs + MIN_CHUNK_INTERVAL_MS;
    const nowMs = clock.monotonicMs();
    if (this.#lastFailure !== undefined)
      this.#schedule(Math.max(0, earliestMs - nowMs) + this.#retryDelayMs, 'leadership');
    else if (this.#isNewLeader) this.#schedule(0, 'nothing');
    else this.#schedule(Math.max(0, earliestMs - nowMs, Math.min(IDLE_END_CHECK_MS, dueMs - nowMs)), 'anything');
  }

  get #isNewLeader(): boolean {
    const { node } = this.#options;
    return node.isLeading && node.term !== this.#writerTerm && node.clusterId !== undefined;
  }

  get #isWriter(): boolean {
    return this.#options.node.isLeading || this.#deputy.isDeputy;
  }

  /** Whether this node maintains the archive. */
  get #isResponsible(): boolean {
    return this.#isWriter || this.#followerWrites?.isLasting === true;
  }

  /** The monotonic time at which `#archivePending` is next due, unless more entries are applied first. */
  get #nextWorkMs(): number {
    const { node } = this.#options;
    const writer = this.#clusterTasks?.writer;
    if (writer === undefined) return node.clusterId === undefined ? this.#lastRoundMs + MIN_CHUNK_INTERVAL_MS : 0;
    if (writer.isArchiveEndStale) return 0;
    if (this.#isWriter)
      return writer.lastArchivedIndex === node.appliedIndex && this.#writerTerm === node.term ? Infinity : 0;
    if (writer.lastArchivedIndex! < this.#polledIndex) return this.#lastEndCheckMs + POLLED_END_CHECK_MS;
    return (
      this.#lastEndCheckMs + (writer.lastArchivedIndex! < node.appliedIndex ? BUSY_END_CHECK_MS : IDLE_END_CHECK_MS)
    );
  }

  #recordFailure(error: unknown): void {
    if (this.#isStopped) return;
    const { logger, objects } = this.#options;
    const problem = messageOf(error);
    const hint = error instanceof DqliteError ? error.hint : undefined;
    if (problem !== this.#lastFailure) {
      logger.error({ place: objects.name, error: problem, hint }, 'the archive cannot be written: retrying');
    }
    this.#lastFailure = problem;
    this.#retryDelayMs = Math.min(MAX_RETRY_DELAY_MS, 2 * this.#retryDelayMs + MIN_CHUNK_INTERVAL_MS);
  }

  async #archivePending(): Promise<void> {
    const { node, clock } = this.#options;
    const writer = this.#ensureWriter(node.clusterId ?? node.provisionalId);
    if (writer === undefined) return;
    const term = this.#isWriter ? node.term : undefined;
    // Another node may have written to the archive since the last check, so its end must be looked up again.
    const isCheckDue =
      term === undefined && (this.#lastFailure !== undefined || clock.monotonicMs() >= this.#nextWorkMs);
    if (isCheckDue || (term !== undefined && term !== this.#writerTerm)) writer.invalidateArchiveEnd();
    if (term !== this.#writerTerm) {
      this.#archiveAheadSinceMs = undefined;
      this.#lag.onBecameWriter();
    }
    this.#clusterTasks!.check.setTerm(term);
    this.#writerTerm = term;
    if (term === undefined && !writer.isArchiveEndStale) return;
    // Start the worker thread while the first requests are in flight.
    if (term !== undefined) this.#packer.warmUp();
    if (writer.isArchiveEndStale) {
      const mayHaveGap = (writer.lastArchivedIndex ?? 0) < node.log.firstIndex - 1;
      await writer.findArchiveEnd();
      this.#lastEndCheckMs = clock.monotonicMs();
      // The leader may have skipped the gap before this follower looked.
      if (mayHaveGap && !this.#isWriter) this.#clusterTasks!.maintenance.standBy(writer.lastArchivedIndex!);
    }
    const isRelieved =
      writer.lastArchivedIndex !== this.#followerWrites?.end &&
      clock.monotonicMs() - (this.#followerWrites?.lastMs ?? 0) >= FOLLOWER_IDLE_MS;
    if (term !== undefined || isRelieved) this.#followerWrites = undefined;
    if (term === undefined) return this.#writeOverdue(writer);
    const isAhead = !(await writer.write());
    this.#archiveAheadSinceMs = isAhead ? (this.#archiveAheadSinceMs ?? clock.monotonicMs()) : undefined;
    if (clock.monotonicMs() - (this.#archiveAheadSinceMs ?? Infinity) < MAX_ARCHIVE_AHEAD_MS) return;
    writer.invalidateArchiveEnd();
    throw new DqliteError('CONFIGURATION', 'the archive has entries that this node does not have', {
      hint: `if the cluster was restored from an older copy of its data, transfer leadership to a node that runs with ${setting('archive')}`,
    });
  }

  /** Archives overdue entries on a follower. If each node has a separate archive directory, this is how followers fill theirs. */
  async #writeOverdue(writer: ChunkWriter): Promise<void> {
    const { clock, logger, objects } = this.#options;
    if (
      this.#timestamps.lastCommittedBy(clock.wallMs() - OVERDUE_MS) <= writer.lastArchivedIndex! ||
      !(await writer.write())
    )
      return;
    const { sinceMs = clock.monotonicMs(), isLasting: wasLasting = false } = this.#followerWrites ?? {};
    const isLasting = clock.monotonicMs() - sinceMs >= FOLLOWER_MAINTENANCE_AFTER_MS;
    this.#followerWrites = { sinceMs, lastMs: clock.monotonicMs(), end: writer.lastArchivedIndex!, isLasting };
    if (!isLasting || wasLasting) return;
    logger.warn({ place: objects.name }, NOT_SHARED_WARNING);
  }

  /** Returns the chunk writer for `cluster`. If the cluster ID has changed, creates a new writer and its related tasks. */
  #ensureWriter(cluster: string | undefined): ChunkWriter | undefined {
    if (cluster !== undefined && cluster !== this.#clusterTasks?.writer.cluster) {
      void this.#clusterTasks?.maintenance.stop();
      this.#clusterTasks?.check.setTerm(undefined);
      const options = { ...this.#options, objects: this.#writerStore };
      const run = this.#packer.runInlineIfSmall;
      const writer: ChunkWriter = new ChunkWriter(options, cluster, {
        timestamps: this.#timestamps,
        run,
        violations: this.#violations,
        requestSnapshot: index => {
          check.recordGap({ first: writer.lastArchivedIndex! + 1, last: index });
          if (this.#isResponsible) maintenance.requestSnapshot(index);
          else maintenance.standBy(index);
        },
      });
      const check: RestoreCheck = new RestoreCheck(options, writer, {
        run,
        isSnapshotWanted: () => maintenance.isSnapshotWanted,
        requestSnapshot: index => maintenance.requestSnapshot(index),
        invalidateArchiveEnd: suspect => {
          writer.invalidateArchiveEnd(suspect);
          this.#wake();
        },
        onObjectsLost: () => {
          this.#lastObjectLossMs = options.clock.monotonicMs();
          maintenance.scheduleRecordCheck();
        },
      });
      const maintenance: ArchiveMaintenance = new ArchiveMaintenance(
        { ...this.#options, objects: this.#maintenanceStore },
        writer,
        {
          onSnapshot: () => check.recheck(),
          onObjectsLost: () => void (this.#lastObjectLossMs = options.clock.monotonicMs()),
          onEntriesMissing: gap => check.reportIfLost(gap),
          survey: this.#memberSurvey,
          violations: this.#violations,
          isResponsible: () => this.#isResponsible,
          wake: () => this.#wake(),
        },
      );
      this.#clusterTasks = { writer, maintenance, check };
      this.#keyCheck = new KeyCheck(this.#options, writer, () => this.#wake());
    }
    return this.#clusterTasks?.writer;
  }
}
