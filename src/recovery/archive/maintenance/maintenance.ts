/**
 * Archive maintenance: base snapshots, the cluster record, retention and merging. The archiving node runs these steps
 * in cycles, concurrently with the chunk writer, on a thread that exists only during a cycle. Each step is safe at any
 * time on any node, so a deposed leader may finish its cycle.
 */

import { AssertionError } from '../../../base/lib/assert.ts';
import { backoffDelayMs } from '../../../base/lib/backoff.ts';
import type { ArchiveReport } from '../../../client/cluster/index.ts';
import { DqliteError, messageOf } from '../../../base/lib/errors.ts';
import type { Finding } from '../../../base/lib/finding.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import { DAY_MS, HOUR_MS, MINUTE_MS, type ArchiverOptions } from '../archived-node.ts';
import { updateClusterRecord, type Origin } from '../cluster-record.ts';
import type { MemberSurvey } from '../member-survey.ts';
import { PackerThread } from '../packer.ts';
import { gapsIn, type LogGap } from '../read/chain.ts';
import { newestExtent } from '../read/clusters.ts';
import { ArchiveReader } from '../read/reader.ts';
import { RollingListing } from '../read/rolling-listing.ts';
import { oldestObjects } from '../read/spans.ts';
import type { Timeline } from '../read/timeline.ts';
import type { InvariantViolations } from '../violations.ts';
import type { ChunkWriter } from '../write/chunk-writer.ts';
import { lastEntryRef, relationByTerm } from '../write/history-check.ts';
import { CloneDetector } from './clone-detector.ts';
import { MERGE_DELAY_MS, SHORTEST_PERIOD_MS } from './merge-plan.ts';
import { REMOVAL_GRACE_MS, Merger } from './merger.ts';
import { ArchiveRetention } from './retention.ts';
import { SnapshotStandby } from './snapshot-standby.ts';
import { SnapshotWriter, isSnapshotDue } from './snapshot-writer.ts';

/** With a long backlog of chunks, merging yields to the other steps after this long. */
const MERGE_BUDGET_MS = 5 * MINUTE_MS;
/** A gap in the log triggers a base snapshot only after this long, because the listing may just be lagging. */
export const GAP_CONFIRMATION_MS = 10_000;
/** The bounds of the exponential backoff after a failure. */
const MIN_RETRY_DELAY_MS = 2000;
const MAX_RETRY_DELAY_MS = 5 * MINUTE_MS;
/** Failures are reported as a cluster problem once they have lasted this long. */
const REPORT_FAILURE_AFTER_MS = 15 * MINUTE_MS;

export interface MaintenanceDependencies {
  readonly isResponsible: () => boolean;
  readonly survey: MemberSurvey;
  readonly violations: InvariantViolations;
  /** Requests that `tick` be called soon. */
  readonly wake: () => void;
  readonly onSnapshot: () => void;
  readonly onObjectsLost: () => void;
  /** Called before missing entries are repaired, because the next restore check would find a complete archive. */
  readonly onEntriesMissing: (gap: LogGap) => void;
}

interface CycleContext {
  readonly timeline: Timeline;
  readonly reader: ArchiveReader;
  readonly key: Uint8Array | undefined;
}

export class ArchiveMaintenance {
  readonly #options: ArchiverOptions;
  readonly #writer: ChunkWriter;
  readonly #deps: MaintenanceDependencies;
  readonly #retention: ArchiveRetention;
  readonly #snapshots: SnapshotWriter;
  readonly #standby: SnapshotStandby;
  readonly #cloneDetector: CloneDetector;
  readonly #unreadablePaths = new Set<string>();
  readonly #listing = new RollingListing();
  #merger: Merger | undefined = undefined;
  #packer: PackerThread | undefined = undefined;
  #running: Promise<void> | undefined = undefined;
  #isStopped = false;
  /** The archive needs a base snapshot of this entry or a later one. */
  #wantedSnapshotIndex: LogIndex | undefined = undefined;
  #recordedAddresses: string | undefined = undefined;
  /** The last archived entry (`end`) and the monotonic time of the previous cycle. Listings must show that entry by now. */
  #previousCycle: { readonly end: LogIndex; readonly ms: number } | undefined = undefined;
  #suspectedGap: { readonly first: LogIndex; readonly sinceMs: number } | undefined = undefined;
  /** Deadlines on the monotonic clock. */
  #nextCycleMs = 0;
  #nextRetentionMs = 0;
  #retryUnreadableMs = 0;
  #busyUntilMs = 0;
  #failure: { readonly message: string; readonly sinceMs: number; readonly count: number } | undefined = undefined;

  constructor(options: ArchiverOptions, writer: ChunkWriter, dependencies: MaintenanceDependencies) {
    this.#options = options;
    this.#writer = writer;
    this.#deps = dependencies;
    this.#snapshots = new SnapshotWriter(options, dependencies.violations);
    this.#standby = new SnapshotStandby(options, {
      timeline: () => writer.timeline,
      isResponsible: dependencies.isResponsible,
      takeOver: index => this.requestSnapshot(index),
    });
    this.#retention = new ArchiveRetention(options, dependencies.onObjectsLost);
    this.#cloneDetector = new CloneDetector(options, writer.cluster);
  }

  get report(): Pick<ArchiveReport, 'upkeepProblem'> {
    const { message, sinceMs = Infinity } = this.#failure ?? {};
    const isLasting = this.#options.clock.monotonicMs() - sinceMs >= REPORT_FAILURE_AFTER_MS;
    return { upkeepProblem: isLasting ? message : undefined };
  }

  get isSnapshotWanted(): boolean {
    return this.#wantedSnapshotIndex !== undefined;
  }

  /** Makes maintenance check the cluster record soon, and write it again if it is missing. */
  scheduleRecordCheck(): void {
    this.#recordedAddresses = undefined;
  }

  get findings(): Finding[] {
    const onDuty = this.#deps.isResponsible() ? [...this.#retention.findings, ...this.#cloneDetector.findings] : [];
    return [...this.#deps.survey.findings, ...onDuty];
  }

  /** Requests a base snapshot at `index` or later. Any node may call this, even if it is not responsible for archiving. */
  requestSnapshot(index: LogIndex): void {
    this.#wantedSnapshotIndex = Math.max(this.#wantedSnapshotIndex ?? 0, index);
    this.#deps.wake();
  }

  /** Uploads a base snapshot only if no other member makes entry `index` restorable. */
  standBy(index: LogIndex): void {
    this.#standby.waitFor(index);
  }

  /** Starts whatever is due. Returns the monotonic time at which to call it again. */
  tick(): number {
    return Math.min(
      this.#tickCycle(),
      this.#standby.tick(),
      this.#shouldDetectClones ? this.#cloneDetector.tick() : Infinity,
    );
  }

  get #shouldDetectClones(): boolean {
    return !this.#isStopped && this.#deps.isResponsible();
  }

  #tickCycle(): number {
    const { node, clock } = this.#options;
    const nowMs = clock.monotonicMs();
    if (this.#running !== undefined || this.#isStopped || !this.#writer.isOnTimeline) return Infinity;
    const isOnDuty = this.#deps.isResponsible();
    if (!isOnDuty) this.#listing.forget();
    if (!isOnDuty && this.#wantedSnapshotIndex === undefined) this.#failure = undefined;
    const isAwaited = this.#wantedSnapshotIndex !== undefined && !this.#hasSnapshotToUpload;
    if (isAwaited) node.requestSnapshot(this.#wantedSnapshotIndex!);
    const isUrgent = this.#hasSnapshotToUpload || (isOnDuty && this.#addresses.join() !== this.#recordedAddresses);
    // An idle cluster waits an hour between cycles. If there are new entries, run at the next merge time instead.
    if (this.#failure === undefined && node.appliedIndex !== this.#previousCycle?.end) {
      this.#nextCycleMs = Math.min(this.#nextCycleMs, this.#nextMergeMs);
    }
    const dueMs = isUrgent && this.#failure === undefined ? nowMs : isOnDuty || isUrgent ? this.#nextCycleMs : Infinity;
    if (dueMs > nowMs) return isAwaited ? nowMs : dueMs;
    this.#running = this.#runCycle().finally(() => {
      this.#running = undefined;
      this.#deps.wake();
    });
    return Infinity;
  }

  /** Never rejects. */
  async stop(): Promise<void> {
    // Look for clones one last time, because a cluster is often stopped soon after a test restore.
    const checked = this.#shouldDetectClones ? this.#cloneDetector.check() : undefined;
    this.#isStopped = true;
    this.#packer?.close();
    await this.#running;
    await this.#snapshots.close();
    await checked;
  }

  get #hasSnapshotToUpload(): boolean {
    return (this.#options.node.log.snapshot?.index ?? -1) >= (this.#wantedSnapshotIndex ?? Infinity);
  }

  get #addresses(): string[] {
    return this.#options.node.addresses.toSorted();
  }

  /** The monotonic time at which the next five-minute period can be merged. */
  get #nextMergeMs(): number {
    const { clock } = this.#options;
    return clock.monotonicMs() + SHORTEST_PERIOD_MS - ((clock.wallMs() - MERGE_DELAY_MS) % SHORTEST_PERIOD_MS);
  }

  async #runCycle(): Promise<void> {
    const { clock, threads, logger } = this.#options;
    const packer = (this.#packer = new PackerThread(threads, { isBackground: true }));
    try {
      this.#nextCycleMs = await this.#runSteps(packer);
      this.#failure = undefined;
    } catch (error) {
      const [message, nowMs] = [messageOf(error), clock.monotonicMs()];
      const { sinceMs = nowMs, count = 0 } = this.#failure ?? {};
      if (!this.#isStopped && message !== this.#failure?.message) {
        const hint = error instanceof DqliteError ? error.hint : undefined;
        logger.warn({ error: message, hint }, 'archive maintenance failed: retrying');
      }
      // A missing base snapshot is urgent, because nothing after a gap can be restored without it.
      const maxMs = this.#wantedSnapshotIndex === undefined ? MAX_RETRY_DELAY_MS : MINUTE_MS;
      this.#failure = { message, sinceMs, count: count + 1 };
      this.#nextCycleMs = nowMs + backoffDelayMs({ firstMs: MIN_RETRY_DELAY_MS, maxMs }, count);
    } finally {
      packer.close();
    }
  }

  /** Returns the monotonic time at which the next cycle is due. If a step fails, the other steps still run. */
  async #runSteps({ run }: PackerThread): Promise<number> {
    const { objects, clock } = this.#options;
    const { timeline } = this.#writer;
    const [later, { current: key, all: keys }] = await Promise.all([
      timeline.laterTimelines(),
      this.#writer.keys(true),
    ]);
    if (later.length > 0) {
      this.#writer.invalidateArchiveEnd();
      throw new DqliteError('CONFIGURATION', 'another node has started a new timeline in the archive');
    }
    if (clock.monotonicMs() >= this.#retryUnreadableMs) {
      // Retry unreadable objects daily, because the failures may have been transient.
      this.#unreadablePaths.clear();
      this.#retryUnreadableMs = clock.monotonicMs() + DAY_MS;
    }
    const reader = new ArchiveReader({ objects, clock, keys, run, unreadable: this.#unreadablePaths });
    const cycle = { timeline, reader, key };
    const isHourly = clock.monotonicMs() >= this.#nextRetentionMs;
    const errors: unknown[] = [];
    const step = async <Result>(isDue: boolean, work: () => Promise<Result>): Promise<Result | undefined> =>
      isDue && !this.#isStopped ? work().catch((error: unknown) => void errors.push(error)) : undefined;
    const { isResponsible, violations } = this.#deps;
    const isRecordDue = isHourly || this.#addresses.join() !== this.#recordedAddresses;
    await step(isResponsible() && isRecordDue, () => this.#updateClusterRecord());
    await step(isResponsible(), () => this.#checkRestorable(cycle));
    // The writer may have begun a new timeline during this cycle.
    const isCurrent = timeline === this.#writer.timeline && this.#writer.isOnTimeline;
    await step(this.#hasSnapshotToUpload && isCurrent, () => this.#uploadSnapshot(cycle));
    await step(isResponsible() && isRecordDue, async () => {
      const members = await this.#deps.survey.queryMembers();
      await violations.guard(() => this.#retention.run(reader, this.#writer.timelines, members));
      this.#nextRetentionMs = clock.monotonicMs() + HOUR_MS;
    });
    const outcome = await step(isResponsible(), () => violations.guard(() => this.#merge(cycle)));
    for (const error of errors) if (error instanceof AssertionError) violations.report(error);
    if (errors.length > 0) throw errors[0];
    const nowMs = clock.monotonicMs();
    if (outcome === 'interrupted') return nowMs;
    if (this.#suspectedGap !== undefined) return nowMs + GAP_CONFIRMATION_MS;
    if (outcome === 'waiting') return nowMs + REMOVAL_GRACE_MS;
    return nowMs < this.#busyUntilMs ? this.#nextMergeMs : Math.max(this.#nextMergeMs, this.#nextRetentionMs);
  }

  async #updateClusterRecord(): Promise<void> {
    const { objects, node, clock } = this.#options;
    const { cluster, timelines } = this.#writer;
    const addresses = this.#addresses;
    await updateClusterRecord(objects, cluster, async record => {
      if (record?.origin?.kind === 'restored' && record.originEnd === undefined) {
        // Versions up to 0.6.0 did not record `originEnd`. Add it if the origin has archived nothing since the restore.
        const end = await newestExtent(objects, record.origin.cluster);
        if (end !== undefined && end.toMs < record.beganMs) return { ...record, addresses, originEnd: end.last };
      }
      if (record?.origin !== undefined) return { ...record, addresses };
      const [[oldest], members] = await Promise.all([oldestObjects(timelines[0]!), node.queryMembers()]);
      const from = members.find(({ restoredFrom }) => restoredFrom !== undefined)?.restoredFrom;
      const isFromStart = oldest?.first === 1 || node.log.firstIndex === 1;
      const origin: Origin | undefined = from
        ? { kind: 'restored', ...from }
        : isFromStart
          ? { kind: 'bootstrapped' }
          : undefined;
      const originEnd = from && (await newestExtent(objects, from.cluster))?.last;
      const beganMs = record?.beganMs ?? oldest?.fromMs ?? Math.floor(clock.wallMs());
      return { addresses, beganMs, origin, originEnd, copies: record?.copies };
    });
    this.#recordedAddresses = addresses.join();
  }

  /** Checks that the newest entry can be restored, and whether a base snapshot is due. */
  async #checkRestorable({ reader, timeline }: CycleContext): Promise<void> {
    const { node, clock, days, logger } = this.#options;
    const [previous, end, nowMs] = [this.#previousCycle, this.#writer.lastArchivedIndex!, clock.monotonicMs()];
    const basis = await this.#listing.findSnapshotAndLog(reader, timeline);
    if (end !== previous?.end) this.#busyUntilMs = nowMs + SHORTEST_PERIOD_MS + MERGE_DELAY_MS;
    this.#previousCycle = { end, ms: nowMs };
    const base = basis.snapshot?.index ?? 0;
    const last = basis.chain.at(-1)?.last ?? base;
    const entryRefs = basis.chain.map(({ object }) => lastEntryRef(object));
    const foreign = entryRefs.find(entryRef => relationByTerm(node, entryRef) === 'foreign');
    const isLost = previous !== undefined && last < previous.end && nowMs - previous.ms >= REMOVAL_GRACE_MS;
    if (isLost) this.#deps.onEntriesMissing({ first: last + 1, last: previous.end });
    if (foreign !== undefined || isLost || last > node.appliedIndex) this.#writer.invalidateArchiveEnd(foreign);
    const suspected = this.#suspectedGap;
    this.#suspectedGap = undefined;
    if (foreign !== undefined || this.#wantedSnapshotIndex !== undefined) return;
    const readable = basis.chain.filter(({ object }) => !reader.unreadable.has(object.path));
    const gap = gapsIn(readable, base + 1, last).at(-1);
    const sinceMs = gap?.first === suspected?.first ? suspected?.sinceMs : nowMs;
    const isGap = gap !== undefined && nowMs - sinceMs! >= GAP_CONFIRMATION_MS;
    // Unreadable objects are a gap too, but they have not disappeared.
    const [missing] = isGap ? gapsIn(basis.chain, base + 1, last) : [];
    if (missing !== undefined) this.#deps.onEntriesMissing(missing);
    if (isGap) logger.warn(gap, 'entries are missing from the archive: writing a new base snapshot');
    else if (gap !== undefined) this.#suspectedGap = { first: gap.first, sinceMs: sinceMs! };
    if (isGap || isSnapshotDue(basis, clock.wallMs(), days, node.erasedIndex))
      this.#wantedSnapshotIndex = node.appliedIndex;
  }

  async #uploadSnapshot({ timeline, reader: { run }, key }: CycleContext): Promise<void> {
    const { index } = await this.#snapshots.upload({ timeline, run, key });
    if (index >= this.#wantedSnapshotIndex! && timeline === this.#writer.timeline)
      this.#wantedSnapshotIndex = undefined;
    this.#deps.onSnapshot();
  }

  #merge({ timeline, reader, key }: CycleContext): ReturnType<Merger['run']> {
    const { clock } = this.#options;
    if (this.#merger?.timeline !== timeline) this.#merger = new Merger(this.#options, timeline);
    const endMs = clock.monotonicMs() + MERGE_BUDGET_MS;
    const isSnapshotReady = (): boolean => this.#hasSnapshotToUpload && this.#failure === undefined;
    return this.#merger.run({
      reader,
      key,
      shouldYield: () =>
        this.#isStopped || !this.#deps.isResponsible() || isSnapshotReady() || clock.monotonicMs() > endMs,
    });
  }
}
