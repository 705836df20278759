/**
 * The archive of one cluster, opened for reading. It resolves restore points across the cluster's timelines, and across
 * the clusters that it was restored from (docs/internals/archive-format.md, "Restored clusters").
 */

import { isDate } from '../../../base/host/realm.ts';
import type { Clock, ObjectStore } from '../../../base/host/types.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import type { LogIndex, Term } from '../../../core/raft/index.ts';
import type { RestoredFrom } from '../archived-node.ts';
import { readClusterRecord } from '../cluster-record.ts';
import { inThreadRunner } from '../jobs.ts';
import { decryptionKeys } from '../keys.ts';
import { ArchivedLog } from './archived-log.ts';
import { changesBetween, lastDeletionOrGap, type Change, type DatabaseSelector } from './changes.ts';
import { newestExtent } from './clusters.ts';
import { entryAtTime, MAX_CLOCK_SKEW_MS } from './restore-points.ts';
import type { SpoolOptions } from './page-spool.ts';
import { ArchiveReader, isConfigurationError } from './reader.ts';
import { listGaps, oldestObjects, listSpans, type Span, type SpanGap } from './spans.ts';
import { timelineAt } from './timeline-at.ts';
import { readTimelines, type Timeline } from './timeline.ts';
import { walkCommits, type DatabaseLog, type CommitVersions } from './versions.ts';

/** A restore point as the user specifies it: a log index or a time. Undefined means the newest entry. */
export type RestoreTarget = number | Date | undefined;

/** History that was abandoned when the cluster reverted to an older copy of its data. Restore from it by time. */
export interface AbandonedHistory {
  /** When the next history began, in milliseconds since the Unix epoch. */
  readonly untilMs: number;
  readonly spans: readonly Span[];
}

export interface RestorePoint {
  readonly timeline: Timeline;
  readonly lastIndex: LogIndex;
}

/** At 100 ms per request, this many concurrent requests read all unmerged chunks in about a second. */
const PARALLEL_REQUESTS = 64;

/** The cluster that this one was restored from. */
interface Predecessor extends RestoredFrom {
  /** Restore points before this time belong to the predecessor. */
  readonly untilMs: number;
}

interface ArchiveOpenOptions {
  /** The keys that can decrypt the archive's key, derived from the cluster secrets by `archiveWrappingKeys`. */
  readonly secrets: readonly Uint8Array[];
  readonly clock: Clock;
  /** The cluster's origin as reported by a running node, in case the archive does not record it yet. */
  readonly restoredFrom?: RestoredFrom | undefined;
  /** The later clusters in the chain of restores that was followed to reach this cluster. Used to detect cycles. */
  readonly successors?: readonly string[];
}

/** Methods reject with DqliteError, and decode objects on the calling thread. */
export class Archive {
  readonly cluster: string;
  readonly reader: ArchiveReader;
  readonly #timelines: readonly Timeline[];
  readonly #openOptions: ArchiveOpenOptions;
  #predecessor: Promise<Predecessor | undefined> | undefined = undefined;
  #predecessorArchive: Promise<Archive> | undefined = undefined;

  private constructor(
    cluster: string,
    reader: ArchiveReader,
    timelines: readonly Timeline[],
    openOptions: ArchiveOpenOptions,
  ) {
    this.cluster = cluster;
    this.reader = reader;
    this.#timelines = timelines;
    this.#openOptions = openOptions;
  }

  static async open(objects: ObjectStore, cluster: string, openOptions: ArchiveOpenOptions): Promise<Archive> {
    const { secrets, clock } = openOptions;
    const [keys, timelines] = await Promise.all([
      decryptionKeys(objects, cluster, secrets),
      readTimelines(objects, cluster),
    ]);
    const options = { objects, clock, keys, run: inThreadRunner(), parallel: PARALLEL_REQUESTS };
    return new Archive(cluster, new ArchiveReader(options), timelines, openOptions);
  }

  /** Returns the log up to a restore point, without consulting the cluster's predecessors. */
  async logAt(target: RestoreTarget): Promise<ArchivedLog> {
    const timeline = await this.#timelineAt(target);
    return ArchivedLog.open(this.reader, timeline, await this.#resolveEntry(timeline, target));
  }

  /** Returns the logs to replay to reach a restore point: one log, preceded by the predecessor's if there is no base snapshot yet. */
  async logsAt(target: RestoreTarget): Promise<ArchivedLog[]> {
    const [archive, timeline] = await this.#findArchiveAndTimeline(target);
    return archive.#logsIn(timeline, target);
  }

  /** Returns whether a restore point can be addressed by its log index. If not, it can be addressed only by time. */
  async isAddressableByIndex(point: RestorePoint, lastTimeline: number = Infinity): Promise<boolean> {
    const { timeline, lastIndex } = point;
    if (timeline.cluster === this.cluster) return this.#timelineOfEntry(lastIndex, lastTimeline) === timeline;
    const from = await this.#loadPredecessor();
    if (from?.timeline === undefined || lastIndex > from.entry) return false;
    return (await this.#openPredecessor(from)).isAddressableByIndex(point, from.timeline);
  }

  /** Yields the changes up to a restore point, newest first, each with its timeline. */
  async *changesUpTo(target: RestoreTarget, database: DatabaseSelector): AsyncGenerator<[Timeline, Change]> {
    const [archive, timeline] = await this.#findArchiveAndTimeline(target);
    const { lastIndex } = (await archive.#logsIn(timeline, target)).at(-1)!;
    for await (const [point, change] of archive.#changesUpTo({ timeline, lastIndex }, database)) {
      yield [point.timeline, (await this.isAddressableByIndex(point)) ? change : { ...change, isAbandoned: true }];
    }
  }

  /**
   * Yields a database's commits after a restore point, oldest first, up to `last` (default: the newest entry). Rejects with
   * DqliteError CONFIGURATION if the restore point is not part of the cluster's current history.
   */
  async *commitsAfter(
    target: number | Date,
    database: string,
    spool: SpoolOptions,
    last?: LogIndex,
  ): AsyncGenerator<CommitVersions> {
    const base = await this.logsAt(target);
    const later = await this.laterLog(base.at(-1)!, database);
    if (later === undefined) {
      throw new DqliteError('CONFIGURATION', `entry ${base.at(-1)!.lastIndex} belongs to an earlier timeline`);
    }
    yield* walkCommits(base, { ...later, last: Math.min(later.last, last ?? Infinity) }, spool);
  }

  /** Like `commitsAfter`, but for any timeline. Skips a commit if retention has removed the state before it. */
  async *commitsIn(
    { timeline, lastIndex }: RestorePoint,
    last: LogIndex,
    database: DatabaseSelector,
    spool: SpoolOptions,
    onPages?: (count: number) => void,
  ): ReturnType<typeof walkCommits> {
    if (timeline.cluster !== this.cluster) {
      const earlier = await this.#openPredecessor((await this.#loadPredecessor())!);
      return yield* earlier.commitsIn({ timeline, lastIndex }, last, database, spool, onPages);
    }
    const base = await this.#logsIn(timeline, lastIndex).catch(async (error: unknown) => {
      const first = (await listSpans(timeline)).find(span => span.last >= last)?.first;
      if (first === undefined || first <= lastIndex) throw error;
      return first < last ? this.#logsIn(timeline, first) : undefined;
    });
    if (base === undefined) return;
    yield* walkCommits(
      base,
      { reader: this.reader, timeline, database, after: base.at(-1)!.lastIndex, last },
      spool,
      onPages,
    );
  }

  /** Returns the log after `point`, with the term of its last entry. Undefined if `point` is in an earlier timeline or cluster. */
  async laterLog(point: RestorePoint, database: string): Promise<(DatabaseLog & { term: Term }) | undefined> {
    const { timeline, lastIndex: after } = point;
    if (timeline !== this.#timelines.at(-1)) return undefined;
    const head = await timeline.newestLogObject(after);
    const end = head !== undefined && head.last >= after ? head : undefined;
    // If the log ends before the restore point, the restore point is a base snapshot, which supplies the term.
    const term = end?.term ?? (await timeline.newestSnapshot(after))?.term ?? 0;
    return { reader: this.reader, timeline, database, after, last: end?.last ?? after, term };
  }

  /** Yields the changes to a database that were committed after a restore point, newest first. */
  async *changesAfter(point: RestorePoint, database: string): AsyncGenerator<Change> {
    const isOwn = point.timeline.cluster === this.cluster;
    const start = isOwn ? point : { timeline: this.#timelines[0]!, lastIndex: 0 };
    for (const timeline of this.#timelines.slice(start.timeline.number).toReversed()) {
      const isLater = timeline !== start.timeline;
      const last = (await timeline.newestLogObject())?.last ?? 0;
      for await (const change of changesBetween(this.reader, timeline, isLater ? 0 : start.lastIndex, last, database)) {
        // A later timeline begins with a copy of older entries. Stop there, so that they are not reported twice.
        if (isLater && change.timeMs <= timeline.start.beganMs) break;
        yield change;
      }
    }
    const from = isOwn ? undefined : await this.#loadPredecessor();
    if (from === undefined) return;
    for await (const change of (await this.#openPredecessor(from)).changesAfter(point, database)) {
      if (change.entry <= from.entry) yield change;
    }
  }

  /** Returns the first index from `after` on such that the archive has all later entries up to `last`, and none deletes the database. */
  async undeletedSince(database: string, after: LogIndex, last: LogIndex, lastTimeline?: number): Promise<LogIndex> {
    const [archive, timeline] = await this.#findArchiveAndTimeline(last, lastTimeline);
    const first = await lastDeletionOrGap(archive.reader, timeline, after, last, database);
    const from = first > after ? await archive.#predecessorContinuedBy(timeline) : undefined;
    if (from?.entry !== first) return first;
    return (await archive.#openPredecessor(from)).undeletedSince(database, after, first, from.timeline);
  }

  /** Returns the gap at which `changesUpTo` ends, if earlier entries can be restored. */
  async gapBefore(target: RestoreTarget): Promise<SpanGap | undefined> {
    const [archive, timeline] = await this.#findArchiveAndTimeline(target);
    const entry = (await archive.#resolveEntry(timeline, target)) ?? Infinity;
    return (await listGaps(timeline)).findLast(({ last }) => last < entry);
  }

  async spans(): Promise<{ spans: Span[]; abandoned: AbandonedHistory[] }> {
    const abandoned: AbandonedHistory[] = [];
    for (const [number, next] of this.#timelines.slice(1).entries()) {
      const spans = await listSpans(this.#timelines[number]!);
      if (spans.length > 0) abandoned.push({ untilMs: next.start.beganMs, spans });
    }
    return { spans: await listSpans(this.#timelines.at(-1)!), abandoned };
  }

  async #resolveEntry(timeline: Timeline, target: RestoreTarget): Promise<LogIndex | undefined> {
    return isDate(target)
      ? entryAtTime(this.reader, timeline, target.getTime(), this.#openOptions.clock.wallMs())
      : target;
  }

  async #logsIn(timeline: Timeline, target: RestoreTarget): Promise<ArchivedLog[]> {
    const entry = await this.#resolveEntry(timeline, target);
    try {
      return [await ArchivedLog.open(this.reader, timeline, entry)];
    } catch (error) {
      const from = isConfigurationError(error) ? await this.#predecessorContinuedBy(timeline) : undefined;
      const end = from && ((await timeline.newestLogObject())?.last ?? from.entry);
      if (from === undefined || (entry ?? 0) > end!) throw error;
      const earlier = await this.#openPredecessor(from);
      const [archive, base] = await earlier.#findArchiveAndTimeline(from.entry, from.timeline);
      const own = await ArchivedLog.openAfter(this.reader, timeline, from.entry, entry ?? end!);
      return [...(await archive.#logsIn(base, from.entry)), own];
    }
  }

  async *#changesUpTo(
    { timeline, lastIndex }: RestorePoint,
    database: DatabaseSelector,
  ): AsyncGenerator<[RestorePoint, Change]> {
    for await (const change of changesBetween(this.reader, timeline, 0, lastIndex, database)) {
      yield [{ timeline, lastIndex: change.entry }, change];
    }
    const from = await this.#predecessorContinuedBy(timeline);
    if (from === undefined) return;
    try {
      const earlier = await this.#openPredecessor(from);
      const point = { timeline: earlier.#timelineOfEntry(from.entry, from.timeline), lastIndex: from.entry };
      yield* earlier.#changesUpTo(point, database);
    } catch (error) {
      // End the list here if the earlier archive was deleted or needs another secret.
      if (!isConfigurationError(error)) throw error;
    }
  }

  async #findArchiveAndTimeline(target: RestoreTarget, lastTimeline?: number): Promise<[Archive, Timeline]> {
    const from = target === undefined ? undefined : await this.#loadPredecessor();
    if (from !== undefined && isDate(target) && target.getTime() < from.untilMs) {
      return (await this.#openPredecessor(from)).#findArchiveAndTimeline(target);
    }
    if (from !== undefined && isDate(target)) await this.#checkTimeAfterRestore(from, target.getTime());
    if (from?.timeline !== undefined && typeof target === 'number' && target < from.entry) {
      return (await this.#openPredecessor(from)).#findArchiveAndTimeline(target, from.timeline);
    }
    return [this, await this.#timelineAt(target, lastTimeline)];
  }

  /** Rejects a time that is after the restore yet before the restored entry was committed, which means that a clock was wrong. */
  async #checkTimeAfterRestore(from: Predecessor, timeMs: number): Promise<void> {
    const end = await newestExtent(this.reader.objects, from.cluster);
    const isFuture = (ms: number): boolean => ms > this.#openOptions.clock.wallMs() + MAX_CLOCK_SKEW_MS;
    if (end?.last !== from.entry || end.toMs <= timeMs + MAX_CLOCK_SKEW_MS || isFuture(end.toMs)) return;
    const [time, ended, began] = [timeMs, end.toMs, from.untilMs].map(ms => new Date(ms).toISOString());
    const message = `the time ${time} is ambiguous, because a clock was wrong: cluster ${from.cluster} ends at ${ended}, but its restore is dated ${began}`;
    throw new DqliteError('CONFIGURATION', message, {
      hint: `to read the original cluster, add --from LOCATION --cluster ${from.cluster.slice(0, 8)}. Otherwise use an entry number`,
    });
  }

  /** A log index refers to the current history. A time refers to the history that was current at that time. */
  async #timelineAt(target: RestoreTarget, lastTimeline?: number): Promise<Timeline> {
    if (!isDate(target)) return this.#timelineOfEntry(target ?? Infinity, lastTimeline);
    return timelineAt(this.reader, this.#timelines, target.getTime(), this.#openOptions.clock.wallMs());
  }

  #timelineOfEntry(index: LogIndex, lastTimeline = Infinity): Timeline {
    return this.#timelines.slice(0, lastTimeline + 1).findLast(({ start }) => start.firstEntry <= index)!;
  }

  /** Returns the cluster that this one was restored from, if `timeline` starts directly after the restored entry. */
  async #predecessorContinuedBy(timeline: Timeline): Promise<Predecessor | undefined> {
    const from = await this.#loadPredecessor();
    if (from?.timeline === undefined) return undefined;
    const [oldest] = await oldestObjects(timeline);
    const first = oldest?.first ?? ((await timeline.snapshots.listPage(0, 1)).items[0]?.index ?? from.entry) + 1;
    return first === from.entry + 1 ? from : undefined;
  }

  #loadPredecessor(): Promise<Predecessor | undefined> {
    return (this.#predecessor ??= readPredecessor(this.#timelines[0]!, this.#openOptions.restoredFrom));
  }

  #openPredecessor({ cluster }: Predecessor): Promise<Archive> {
    const { objects } = this.reader;
    const successors = [...(this.#openOptions.successors ?? []), this.cluster];
    return (this.#predecessorArchive ??= objects.list(`${cluster}/`, { limit: 1 }).then(({ length }) => {
      if (length > 0 && !successors.includes(cluster)) {
        return Archive.open(objects, cluster, { ...this.#openOptions, restoredFrom: undefined, successors });
      }
      const message = `this restore point needs the archive of cluster ${cluster}, from which ${this.cluster} was restored`;
      throw new DqliteError('CONFIGURATION', `${message}, but ${objects.name} does not have it`, {
        hint: `if that archive is in another location, add --from LOCATION --cluster ${cluster.slice(0, 8)}`,
      });
    }));
  }
}

async function readPredecessor(first: Timeline, reported: RestoredFrom | undefined): Promise<Predecessor | undefined> {
  const record = await readClusterRecord(first.objects, first.cluster);
  const from = record?.origin?.kind === 'restored' ? record.origin : reported;
  if (from === undefined) return undefined;
  const [oldest] = await oldestObjects(first);
  const isFirstCommit = oldest?.first === (from.timeline === undefined ? 1 : from.entry) + 1;
  return { ...from, untilMs: isFirstCommit ? oldest.fromMs : (record?.beganMs ?? oldest?.fromMs ?? Infinity) };
}
