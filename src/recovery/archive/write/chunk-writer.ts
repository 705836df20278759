/**
 * Appends the node's committed entries to the archive of one cluster, as chunks.
 *
 * Concurrent writers are safe: committed entries are identical on all nodes, and no object is overwritten. No lease or
 * crash cleanup is needed. The exception is a cluster that has reverted to an older copy of its data, so before a node
 * appends, it checks that the newest archived entry belongs to its own history.
 */

import { setting } from '../../../base/lib/setting-names.ts';
import type { ArchiveReport } from '../../../client/cluster/index.ts';
import { wrappingKeyId } from '../../../base/host/index.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import type { LogIndex, Term } from '../../../core/raft/index.ts';
import type { ArchiverOptions } from '../archived-node.ts';
import { encodeChunkIndex } from '../format/chunk-index.ts';
import { encodeChunk, MAX_CHUNK_ENTRIES } from '../format/chunk.ts';
import { formatChunkName, type BaseSnapshotName, type ChunkName } from '../format/names.ts';
import { assertSkipIsReported } from '../invariants.ts';
import type { RunJob } from '../jobs.ts';
import { ensureKeys, type ArchiveKeys } from '../keys.ts';
import type { LogGap, LogObject } from '../read/chain.ts';
import { ArchiveReader } from '../read/reader.ts';
import { Timeline } from '../read/timeline.ts';
import type { InvariantViolations } from '../violations.ts';
import { lastEntryRef, relationByTerm, relationByContent, type EntryRef } from './history-check.ts';
import {
  baseIfInLog,
  findLastSharedEntry,
  findEndOfUnlistedLog,
  findMissingStart,
  findTimelineBase,
} from './timeline-start.ts';
import type { CommitTimestamps } from './timestamps.ts';

const CHUNK_BYTES = 4 * 1024 * 1024;
const BROTLI_QUALITY = 3;
const FAST_BROTLI_QUALITY = 1;
const LARGE_BACKLOG_BYTES = 4 * CHUNK_BYTES;
const LARGE_CHUNK_BYTES = 128 * 1024;
/** A chunk that keeps more than this fraction of its size has few repeated pages. */
const POOR_COMPRESSION = 1 / 3;
/** After such a chunk, this many use the fast quality before the higher one is tried again. */
const FAST_CHUNKS = 30;
/** After startup, the search for the end of the archive begins this many entries before the applied index. */
const END_SEARCH_LOOKBACK_ENTRIES = 500;

export interface ChunkWriterDependencies {
  readonly timestamps: CommitTimestamps;
  readonly run: RunJob;
  readonly violations: InvariantViolations;
  /** Called before the writer continues after an entry that the archive does not have, with the index of that entry. */
  readonly requestSnapshot: (index: LogIndex) => void;
}

/** Entries that the archive has: from `first`, which was committed at `fromMs`, to the end of `object`. */
interface ArchivedRange {
  readonly first: LogIndex;
  readonly fromMs: number;
  readonly object: LogObject;
}

export class ChunkWriter {
  readonly cluster: string;
  /** All timelines of the cluster, oldest first. The last element is the current timeline. */
  readonly timelines: Timeline[];
  /** The last archived entry; undefined until the first `findArchiveEnd`. */
  lastArchivedIndex: LogIndex | undefined = undefined;
  /** A lower bound on the wall-clock commit times of all entries after `lastArchivedIndex`, if one is known. */
  commitTimeFloorMs: number | undefined = undefined;
  /** Whether `findArchiveEnd` must run before the next `write`. */
  isArchiveEndStale = true;
  gap: ArchiveReport['gap'] = undefined;
  readonly #options: ArchiverOptions;
  readonly #timestamps: CommitTimestamps;
  readonly #runJob: RunJob;
  readonly #requestSnapshot: (index: LogIndex) => void;
  readonly #violations: InvariantViolations;
  /** Later entries were appended by this process, so an abandoned timeline is not assumed to have them. */
  readonly #lastIndexAtStart: LogIndex;
  /** Like `lastArchivedIndex`, but a gap does not advance it. */
  #lastStoredIndex: LogIndex = 0;
  /** What the archive has after the gap that this node is filling, in ascending order. */
  #rangesAfterGap: ArchivedRange[] = [];
  /** A base snapshot that contains entries which this node has yet to archive. Its time bounds those of earlier entries. */
  #snapshotAfterGap: BaseSnapshotName | undefined = undefined;
  /** The entries between the archived log and the base snapshot after which this node resumes. `write` reports them. */
  #gapBeforeSnapshot: LogGap | undefined = undefined;
  /** The timeline to whose start this node has nothing to add. */
  #timelineWithCheckedStart: Timeline | undefined = undefined;
  #lastArchivedTerm: Term = 0;
  #endSearchHint: LogIndex | undefined = undefined;
  /** Archived entries that must be compared with the log before the next chunk is written. */
  #uncheckedEntries: EntryRef[] = [];
  #suspectEntry: EntryRef | undefined = undefined;
  #hasStartedTimeline = false;
  #fastChunksLeft = 0;
  #keys: (ArchiveKeys & { readonly secrets: string }) | undefined = undefined;

  constructor(options: ArchiverOptions, cluster: string, dependencies: ChunkWriterDependencies) {
    this.cluster = cluster;
    this.timelines = [new Timeline(options.objects, cluster)];
    this.#options = options;
    this.#timestamps = dependencies.timestamps;
    this.#runJob = dependencies.run;
    this.#requestSnapshot = dependencies.requestSnapshot;
    this.#violations = dependencies.violations;
    this.#lastIndexAtStart = dependencies.timestamps.firstIndex - 1;
  }

  get timeline(): Timeline {
    return this.timelines.at(-1)!;
  }

  /** Whether the current timeline matches this node's history, as far as the node has checked. */
  get isOnTimeline(): boolean {
    const { node } = this.#options;
    return (
      this.lastArchivedIndex !== undefined &&
      this.#uncheckedEntries.every(entryRef => relationByTerm(node, entryRef) === 'own')
    );
  }

  /** Forces `findArchiveEnd` to run before the next write. `suspect` is an entry that may belong to another history. */
  invalidateArchiveEnd(suspect?: EntryRef): void {
    this.isArchiveEndStale = true;
    this.#suspectEntry ??= suspect;
  }

  /** Returns the archive keys, and stores them under any new secret. `isFresh` also checks that they still exist. */
  async keys(isFresh = false): Promise<ArchiveKeys> {
    const { objects, random } = this.#options;
    const secrets = this.#options.secrets();
    const names = secrets.map(wrappingKeyId).join();
    if (isFresh || this.#keys?.secrets !== names) {
      this.#keys = { ...(await ensureKeys(objects, this.cluster, secrets, random, this.#keys)), secrets: names };
    }
    return this.#keys;
  }

  /** Finds the index at which to resume archiving. Takes a few requests to list the newest objects. */
  async findArchiveEnd(): Promise<void> {
    const { node } = this.#options;
    const hint = this.#endSearchHint ?? Math.max(0, node.appliedIndex - END_SEARCH_LOOKBACK_ENTRIES);
    const [later, known] = await Promise.all([
      this.timeline.laterTimelines(),
      this.timeline.lastSlices(hint),
      this.keys(),
    ]);
    const timeline = later.at(-1) ?? this.timeline;
    const tail = later.length === 0 ? known : await timeline.lastSlices(hint);
    const isInLog = (index: LogIndex): boolean => index >= node.log.firstIndex - 1;
    // A node that caught up from a snapshot leaves a gap in the archive. Resume at the gap if this node's log can fill it.
    const continued = tail.find(({ last }, i) => tail[i + 1]?.first !== last + 1 && isInLog(last))?.object;
    const head = tail.at(-1)?.object;
    const isRoutine = continued !== undefined && this.#endSearchHint !== undefined && later.length === 0;
    const base = isRoutine ? undefined : await timeline.newestSnapshot();
    const snapshot: EntryRef | undefined = base && { last: base.index, term: base.term };
    const newest = (snapshot?.last ?? 0) > (head?.last ?? 0) ? snapshot : head;
    const checksStart = newest !== undefined && timeline !== this.#timelineWithCheckedStart;
    const missingStart = checksStart ? await findMissingStart(this.#options, timeline, tail[0]?.object) : undefined;
    if (checksStart && missingStart === undefined) this.#timelineWithCheckedStart = timeline;
    const end = missingStart?.end ?? continued ?? newest;
    this.#gapBeforeSnapshot =
      end !== undefined && end === snapshot ? await this.#findGapUpTo(end.last, timeline, head) : undefined;
    this.#rangesAfterGap = tail
      .filter(({ object, last }) => object.first > end!.last && object.last === last)
      .map(({ object }) => ({ first: object.first, fromMs: object.fromMs, object }));
    if (missingStart?.next !== undefined) {
      const { first, fromMs } = missingStart.next;
      this.#rangesAfterGap.unshift({ first, fromMs, object: continued ?? missingStart.next });
    }
    if (missingStart !== undefined || later.length > 0) this.#snapshotAfterGap = missingStart?.snapshot;
    if (base !== undefined && end === continued && isAfter(base, continued!)) this.#snapshotAfterGap = base;
    const suspect = later.length === 0 ? this.#suspectEntry : undefined;
    this.timelines.push(...later);
    this.commitTimeFloorMs = tail.findLast(
      ({ object }) => !object.isLate && object.last <= (end?.last ?? 0),
    )?.object.toMs;
    this.#uncheckedEntries = [head && lastEntryRef(head), snapshot, suspect].filter(entryRef => entryRef !== undefined);
    this.lastArchivedIndex = this.#lastStoredIndex = end?.last ?? 0;
    this.#lastArchivedTerm = end?.term ?? 0;
    this.#endSearchHint = (continued ?? head)?.first ?? 0;
    [this.isArchiveEndStale, this.#suspectEntry] = [false, undefined];
    if (!node.isLeading) this.#timestamps.forgetUpTo(Math.min(this.lastArchivedIndex, node.appliedIndex));
  }

  async #findGapUpTo(last: LogIndex, timeline: Timeline, head: LogObject | undefined): Promise<LogGap | undefined> {
    const lastStored = timeline === this.timeline ? this.#lastStoredIndex : 0;
    const lastLogged = head?.last ?? (await findEndOfUnlistedLog(this.#options, timeline, lastStored));
    return lastLogged > 0 ? { first: lastLogged + 1, last } : undefined;
  }

  /** Archives the entries applied so far. Returns false if the archive is ahead of this node. */
  write(): Promise<boolean> {
    return this.#writeUpTo(undefined);
  }

  async #writeUpTo(last: LogIndex | undefined): Promise<boolean> {
    const { node } = this.#options;
    // Before giving up on any entry, check whether another node has archived those that this log has dropped.
    if (this.#isNextEntryCompacted) {
      // That node's chunk may begin before the last one of this node.
      this.#endSearchHint &&= Math.max(0, this.#endSearchHint - MAX_CHUNK_ENTRIES);
      await this.findArchiveEnd();
    }
    if (!(await this.#checkHistory())) return false;
    if (this.#gapBeforeSnapshot !== undefined)
      this.#reportGap(this.#gapBeforeSnapshot.first, this.#gapBeforeSnapshot.last);
    this.#gapBeforeSnapshot = undefined;
    // Store the keys under a new secret before writing anything else, so that this secret can decrypt the archive.
    if (this.lastArchivedIndex! < node.appliedIndex) await this.keys();
    // Use a fixed target. Otherwise steady writes would keep this loop running forever, one chunk per round trip.
    const target = last ?? node.appliedIndex;
    let hasWritten = false;
    while (this.lastArchivedIndex! < target) {
      if (!this.#isNextEntryCompacted) {
        await this.#writeChunk(this.lastArchivedIndex! + 1);
        this.#skipArchivedRanges();
        hasWritten = true;
      } else if (hasWritten) return this.#writeUpTo(target);
      else if (this.lastArchivedIndex === 0) await this.#beginLog();
      else this.#skipGap(this.lastArchivedIndex! + 1);
    }
    return true;
  }

  /** A second copy would delay new commits, and its estimated times could hide the exact ones. */
  #skipArchivedRanges(): void {
    while ((this.#rangesAfterGap[0]?.first ?? Infinity) <= this.lastArchivedIndex! + 1) {
      const { first, last, term, size } = this.#rangesAfterGap.shift()!.object;
      if (last <= this.lastArchivedIndex! || size === 0) continue;
      this.lastArchivedIndex = this.#lastStoredIndex = last;
      [this.#lastArchivedTerm, this.#endSearchHint] = [term, first];
    }
  }

  get #isNextEntryCompacted(): boolean {
    return this.lastArchivedIndex! < this.#options.node.log.firstIndex - 1;
  }

  async #checkHistory(): Promise<boolean> {
    if (this.#uncheckedEntries.length === 0) return true;
    const { objects, clock, node } = this.#options;
    const { all: keys } = await this.keys();
    const reader = new ArchiveReader({ objects, clock, keys, run: this.#runJob });
    for (const entryRef of this.#uncheckedEntries) {
      const relation = await relationByContent(node, reader, entryRef);
      if (relation === 'ahead') return false;
      if (relation === 'foreign') return this.#startNewTimeline(reader, entryRef);
    }
    this.#uncheckedEntries = [];
    return true;
  }

  /** Starts a new timeline. Only a confirmed leader may do so, because a follower may itself belong to the abandoned history. */
  async #startNewTimeline(reader: ArchiveReader, foreign: EntryRef): Promise<true> {
    const { objects, node, clock, logger } = this.#options;
    if (this.#hasStartedTimeline || !node.isLeading || !(await node.confirmLeadership())) {
      this.invalidateArchiveEnd(foreign);
      throw new DqliteError(
        'CONFIGURATION',
        `entry ${foreign.last} in ${objects.name} belongs to a different history of this cluster`,
        {
          hint: this.#hasStartedTimeline
            ? 'a copy of this cluster writes to the same archive: stop one of the two clusters, and restart the other'
            : `if the cluster was restored from an older copy of its data, transfer leadership to a node that runs with ${setting('archive')}`,
        },
      );
    }
    const { firstIndex, snapshot } = node.log;
    const firstEntry = firstIndex === 1 ? 0 : snapshot!.index;
    const limit = Math.min(firstEntry, this.#lastIndexAtStart);
    const lastShared = firstEntry === 0 ? 0 : await findLastSharedEntry(node, reader, this.timeline, limit);
    this.timelines.push(
      await this.timeline.branch({ firstEntry, beganMs: this.#timestamps.firstMs ?? Math.floor(clock.wallMs()) }),
    );
    this.lastArchivedIndex = this.#lastStoredIndex = this.#lastArchivedTerm = this.#endSearchHint = 0;
    this.#rangesAfterGap = [];
    this.#gapBeforeSnapshot = this.#snapshotAfterGap = undefined;
    this.#uncheckedEntries = [];
    this.#hasStartedTimeline = true;
    logger.warn(
      { entry: foreign.last, timeline: this.timeline.number },
      'the archive has entries that this cluster does not have: starting a new timeline. To restore from the abandoned timeline, specify a time',
    );
    this.#reportGap(lastShared + 1, firstEntry);
    return true;
  }

  /** Positions the writer in an empty timeline, if the node's log does not begin at entry 1. */
  async #beginLog(): Promise<void> {
    const { node } = this.#options;
    const base = await findTimelineBase(node, this.timeline);
    this.#lastStoredIndex = base.index;
    const end = baseIfInLog(node, base);
    if (end === undefined) this.#skipGap(base.index + 1);
    else this.#continueAfter(end);
  }

  /**
   * Skips to the node's snapshot, because the log has dropped entry `first`. The log may have some of the entries in
   * between, but no restore could apply them, and up to 1 GiB of them would delay the new base snapshot.
   */
  #skipGap(first: LogIndex): void {
    const { index, term } = this.#options.node.log.snapshot!;
    this.#reportGap(first, index);
    this.#continueAfter({ last: index, term });
  }

  #reportGap(first: LogIndex, last: LogIndex): void {
    if (first > last || (this.gap?.last === last && this.gap.first <= first)) return;
    const { logger } = this.#options;
    this.gap = { first: this.gap?.last === first - 1 ? this.gap.first : first, last };
    logger.warn(this.gap, 'log entries were compacted before they were archived: writing a new base snapshot');
  }

  #continueAfter({ last, term }: EntryRef): void {
    this.#requestSnapshot(last);
    this.lastArchivedIndex = last;
    this.#lastArchivedTerm = term;
  }

  async #writeChunk(first: LogIndex): Promise<void> {
    const { objects, node, clock } = this.#options;
    const timestamps = this.#timestamps;
    const isLate = first < timestamps.firstIndex;
    // Estimated times must neither hide the times in the object after a gap, nor be later than those.
    const next = isLate ? this.#rangesAfterGap.find(range => range.first > first) : undefined;
    const snapshot = isLate && first <= (this.#snapshotAfterGap?.index ?? 0) ? this.#snapshotAfterGap : undefined;
    const latestMs = Math.min(next?.fromMs ?? Infinity, snapshot?.timeMs ?? Infinity);
    const limit = Math.min(
      node.appliedIndex,
      first + MAX_CHUNK_ENTRIES - 1,
      isLate ? timestamps.firstIndex - 1 : Infinity,
      (next?.first ?? Infinity) - 1,
      snapshot?.index ?? Infinity,
    );
    const all = await node.log.readEntries(first, limit, CHUNK_BYTES);
    const skipped = { first: this.#lastStoredIndex + 1, last: first - 1 };
    await this.#violations.guard(() => assertSkipIsReported(node, skipped, this.gap));
    const seen = isLate
      ? [{ index: first, ms: Math.min(timestamps.firstMs ?? Math.floor(clock.wallMs()), latestMs) }]
      : timestamps.between(first, first + all.length - 1);
    // Times must not decrease within a chunk, so start a new chunk if the clock was set back.
    const cut = seen.findIndex(({ ms }, position) => position > 0 && ms < seen[position - 1]!.ms);
    const times = cut === -1 ? seen : seen.slice(0, cut);
    const entries = cut === -1 ? all : all.slice(0, seen[cut]!.index - first);
    const [last, previousTerm] = [first + entries.length - 1, this.#lastArchivedTerm];
    const name: ChunkName = {
      ...{ kind: 'chunk', first, last, previousTerm, term: entries.at(-1)!.term, isLate },
      ...{ fromMs: times[0]!.ms, toMs: times.at(-1)!.ms, node: node.id },
    };
    const chunk = { first, previousTerm, times, entries };
    const packed = await this.#pack(encodeChunk(chunk), node.log.bytesAfter(last));
    const index = encodeChunkIndex(chunk, packed.length);
    if (index !== undefined) {
      const bytes = await this.#runJob('pack', index, BROTLI_QUALITY, this.#keys!.current);
      await objects.write(this.timeline.chunkIndexes.path + formatChunkName(name), bytes);
    }
    await objects.write(this.timeline.chunks.path + formatChunkName(name), packed);
    [this.lastArchivedIndex, this.#lastArchivedTerm, this.#endSearchHint] = [last, name.term, first];
    this.#lastStoredIndex = last;
    timestamps.forgetUpTo(last);
  }

  /** The higher quality finds a page's previous image. If pages do not repeat, it takes four times as long for the same size. */
  async #pack(content: Uint8Array, backlogBytes: number): Promise<Uint8Array> {
    // The job may detach the buffer.
    const size = content.length;
    const isFast = backlogBytes > LARGE_BACKLOG_BYTES || (size >= LARGE_CHUNK_BYTES && this.#fastChunksLeft > 0);
    const quality = isFast ? FAST_BROTLI_QUALITY : BROTLI_QUALITY;
    const packed = await this.#runJob('pack', content, quality, this.#keys!.current);
    if (isFast) this.#fastChunksLeft--;
    else this.#fastChunksLeft = packed.length > POOR_COMPRESSION * size ? FAST_CHUNKS : 0;
    return packed;
  }
}

/** Compares the times too, because a snapshot from a slow clock would date new entries before archived ones. */
function isAfter(snapshot: BaseSnapshotName, object: LogObject): boolean {
  return snapshot.index > object.last && snapshot.timeMs >= object.toMs;
}
