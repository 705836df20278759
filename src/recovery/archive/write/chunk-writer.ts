/**
 * Appends the node's committed entries to the archive of one cluster, as chunks.
 *
 * Concurrent writers are safe: committed entries are identical on all nodes, and no object is overwritten. No lease or
 * crash cleanup is needed. The exception is a cluster that has reverted to an older copy of its data, so before a node
 * appends, it checks that the newest archived entry belongs to its own history.
 */

import type { ArchiveReport } from '../../../client/cluster/index.ts';
import { secretName } from '../../../base/host/index.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import type { Index, Term } from '../../../core/raft/index.ts';
import { BACKGROUND_REQUESTS, type ArchiverOptions } from '../archived-node.ts';
import { encodeChunkIndex } from '../format/chunk-index.ts';
import { encodeChunk, MAX_CHUNK_ENTRIES } from '../format/chunk.ts';
import { writeFormatMarker } from '../format/format-marker.ts';
import { formatChunk, type ChunkName } from '../format/names.ts';
import type { RunJob } from '../jobs.ts';
import { ensureKeys, type Keys } from '../keys.ts';
import { ArchiveReader } from '../read/reader.ts';
import { Timeline } from '../read/timeline.ts';
import { lastEntryRef, relationByTerm, relationByContent, type EntryRef } from './history-check.ts';
import type { CommitTimestamps } from './timestamps.ts';

const CHUNK_BYTES = 4 * 1024 * 1024;
/** Brotli quality levels. `QUICK_QUALITY` applies while the backlog exceeds `BEHIND_BYTES`. */
const QUALITY = 3;
const QUICK_QUALITY = 1;
const BEHIND_BYTES = 4 * CHUNK_BYTES;
/** After startup, the search for the end of the archive begins this many entries before the applied index. */
const HINT_ENTRIES = 500;

export class ChunkWriter {
  readonly cluster: string;
  /** All timelines of the cluster, oldest first. The last element is the current timeline. */
  readonly timelines: Timeline[];
  /** The last archived entry; undefined until the first `findEnd`. */
  end: Index | undefined = undefined;
  /** A wall-clock time at or before the commits of all entries after `end`, if one is known. */
  floorMs: number | undefined = undefined;
  /** Whether `findEnd` must run before the next `write`. */
  isStale = true;
  gap: ArchiveReport['gap'] = undefined;
  readonly #options: ArchiverOptions;
  readonly #timestamps: CommitTimestamps;
  readonly #run: RunJob;
  readonly #needsSnapshot: (index: Index) => void;
  #endTerm: Term = 0;
  #endSearchHint: Index | undefined = undefined;
  /** Archived entries that must be compared with the log before the next chunk is written. */
  #uncheckedEntries: EntryRef[] = [];
  #suspectEntry: EntryRef | undefined = undefined;
  #hasBranched = false;
  #keys: (Keys & { readonly secrets: string }) | undefined = undefined;

  /** `needsSnapshot` is called with the index after which the archived log resumes following a gap. */
  constructor(
    options: ArchiverOptions,
    cluster: string,
    timestamps: CommitTimestamps,
    run: RunJob,
    needsSnapshot: (index: Index) => void,
  ) {
    this.cluster = cluster;
    this.timelines = [new Timeline(options.objects, cluster)];
    this.#options = options;
    this.#timestamps = timestamps;
    this.#run = run;
    this.#needsSnapshot = needsSnapshot;
  }

  get timeline(): Timeline {
    return this.timelines.at(-1)!;
  }

  /** Whether the current timeline matches this node's history, as far as the node has checked. */
  get isOnTimeline(): boolean {
    const { node } = this.#options;
    return this.end !== undefined && this.#uncheckedEntries.every(entryRef => relationByTerm(node, entryRef) === 'own');
  }

  /** Forces `findEnd` to run before the next write. `suspect` is an entry that may belong to another history. */
  invalidateEnd(suspect?: EntryRef): void {
    this.isStale = true;
    this.#suspectEntry ??= suspect;
  }

  /** Returns the keys, and stores them under any new secret. With `isFresh`, also checks that they are still stored. */
  async keys(isFresh = false): Promise<Keys> {
    const { objects, random } = this.#options;
    const secrets = this.#options.secrets();
    const names = secrets.map(secretName).join();
    if (isFresh || this.#keys?.secrets !== names) {
      this.#keys = { ...(await ensureKeys(objects, this.cluster, secrets, random, this.#keys)), secrets: names };
    }
    return this.#keys;
  }

  /** Finds the index at which to resume archiving. Takes a few requests to list the newest objects. */
  async findEnd(): Promise<void> {
    const { node } = this.#options;
    const hint = this.#endSearchHint ?? Math.max(0, node.appliedIndex - HINT_ENTRIES);
    const [later, known] = await Promise.all([this.timeline.laterTimelines(), this.timeline.tail(hint), this.keys()]);
    const timeline = later.at(-1) ?? this.timeline;
    const tail = later.length === 0 ? known : await timeline.tail(hint);
    const isInLog = (index: Index): boolean => index >= node.log.firstIndex - 1;
    // A node that caught up from a snapshot leaves a gap in the archive. Resume there if this log can fill it.
    const continued = tail.find(({ last }, i) => tail[i + 1]?.first !== last + 1 && isInLog(last))?.object;
    const head = tail.at(-1)?.object;
    const isRoutine = continued !== undefined && this.#endSearchHint !== undefined && later.length === 0;
    const base = isRoutine ? undefined : (await timeline.snapshotsUpTo(Infinity).next()).value;
    const snapshot: EntryRef | undefined = base && { last: base.index, term: base.term };
    const end = continued ?? ((snapshot?.last ?? 0) > (head?.last ?? 0) ? snapshot : head);
    const suspect = later.length === 0 ? this.#suspectEntry : undefined;
    this.timelines.push(...later);
    this.floorMs = tail.findLast(({ object }) => !object.isLate && object.last <= (end?.last ?? 0))?.object.toMs;
    this.#uncheckedEntries = [head && lastEntryRef(head), snapshot, suspect].filter(entryRef => entryRef !== undefined);
    [this.end, this.#endTerm, this.#endSearchHint] = [end?.last ?? 0, end?.term ?? 0, (continued ?? head)?.first ?? 0];
    [this.isStale, this.#suspectEntry] = [false, undefined];
    if (!node.isLeading) this.#timestamps.forget(Math.min(this.end, node.appliedIndex));
  }

  /** Archives the entries applied so far. Returns false if the archive is ahead of this node. */
  async write(): Promise<boolean> {
    const { node } = this.#options;
    if (!(await this.#checkHistory())) return false;
    // Store the keys under a new secret before writing anything else, so that this secret can decrypt the archive.
    if (this.end! < node.appliedIndex) await this.keys();
    // Use a fixed target. Otherwise a steady write load would cause one chunk per round trip and an endless loop.
    for (const target = node.appliedIndex; this.end! < target;) {
      if (this.end! < node.log.firstIndex - 1) this.#skipGap();
      else await this.#writeChunk(this.end! + 1);
    }
    return true;
  }

  async #checkHistory(): Promise<boolean> {
    if (this.#uncheckedEntries.length === 0) return true;
    const { objects, clock, node } = this.#options;
    const { all: keys } = await this.keys();
    const reader = new ArchiveReader({ objects, clock, keys, run: this.#run, parallel: BACKGROUND_REQUESTS });
    for (const entryRef of this.#uncheckedEntries) {
      const relation = await relationByContent(node, reader, entryRef);
      if (relation === 'ahead') return false;
      if (relation === 'foreign') return this.#branch(entryRef);
    }
    this.#uncheckedEntries = [];
    return true;
  }

  /** Starts a new timeline. Only a confirmed leader may do so, because a follower may itself belong to the abandoned history. */
  async #branch(foreign: EntryRef): Promise<true> {
    const { objects, node, clock, logger } = this.#options;
    if (this.#hasBranched || !node.isLeading || !(await node.confirmLeadership())) {
      this.invalidateEnd(foreign);
      throw new DqliteError(
        'CONFIGURATION',
        `entry ${foreign.last} in ${objects.name} belongs to a different history of this cluster`,
        {
          hint: this.#hasBranched
            ? 'a copy of this cluster writes to the same archive: stop one of the two clusters, and restart the other'
            : 'if the cluster was restored from an older copy of its data, transfer leadership to a node that runs with --archive',
        },
      );
    }
    const { firstIndex, snapshot } = node.log;
    const firstEntry = firstIndex === 1 ? 0 : snapshot!.index;
    await writeFormatMarker(objects, this.cluster);
    this.timelines.push(
      await this.timeline.branch({ firstEntry, beganMs: this.#timestamps.firstMs ?? Math.floor(clock.wallMs()) }),
    );
    [this.end, this.#endTerm, this.#endSearchHint, this.#uncheckedEntries, this.#hasBranched] = [0, 0, 0, [], true];
    logger.warn(
      { entry: foreign.last, timeline: this.timeline.number },
      'the archive has entries that this cluster does not have: starting a new timeline. To restore from the abandoned timeline, specify a time',
    );
    return true;
  }

  /** Skips to the node's snapshot. The log has been compacted, so the entries before the snapshot can never be restored. */
  #skipGap(): void {
    const { node, logger } = this.#options;
    const { index, term } = node.log.snapshot!;
    if (this.end! > 0) {
      this.gap = { first: this.end! + 1, last: index };
      logger.warn(this.gap, 'log entries were compacted before they were archived: writing a new base snapshot');
    }
    this.#needsSnapshot(index);
    [this.end, this.#endTerm] = [index, term];
  }

  async #writeChunk(first: Index): Promise<void> {
    const { objects, node, clock } = this.#options;
    const timestamps = this.#timestamps;
    const isLate = first < timestamps.first;
    const limit = Math.min(node.appliedIndex, first + MAX_CHUNK_ENTRIES - 1, isLate ? timestamps.first - 1 : Infinity);
    const all = await node.log.readEntries(first, limit, CHUNK_BYTES);
    const seen = isLate
      ? [{ index: first, ms: timestamps.firstMs ?? Math.floor(clock.wallMs()) }]
      : timestamps.between(first, first + all.length - 1);
    // Times must not decrease within a chunk, so start a new chunk if the clock was set back.
    const cut = seen.findIndex(({ ms }, position) => position > 0 && ms < seen[position - 1]!.ms);
    const times = cut === -1 ? seen : seen.slice(0, cut);
    const entries = cut === -1 ? all : all.slice(0, seen[cut]!.index - first);
    const [last, previousTerm] = [first + entries.length - 1, this.#endTerm];
    const name: ChunkName = {
      ...{ kind: 'chunk', first, last, previousTerm, term: entries.at(-1)!.term, isLate },
      ...{ fromMs: times[0]!.ms, toMs: times.at(-1)!.ms, node: node.id },
    };
    const quality = node.log.bytesAfter(last) > BEHIND_BYTES ? QUICK_QUALITY : QUALITY;
    const chunk = { first, previousTerm, times, entries };
    const packed = await this.#run('pack', encodeChunk(chunk), quality, this.#keys!.current);
    const index = encodeChunkIndex(chunk, packed.length);
    if (index !== undefined) {
      const bytes = await this.#run('pack', index, QUALITY, this.#keys!.current);
      await objects.write(this.timeline.chunkIndexes.path + formatChunk(name), bytes);
    }
    await objects.write(this.timeline.chunks.path + formatChunk(name), packed);
    [this.end, this.#endTerm, this.#endSearchHint] = [last, name.term, first];
    timestamps.forget(last);
  }
}
