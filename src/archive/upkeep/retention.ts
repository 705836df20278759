/**
 * Removes objects older than the retention period. The remaining archive begins with a base snapshot that was read back
 * in full, so every later entry can be restored. Only objects before such a snapshot are removed, so this is safe even
 * if several nodes run it concurrently or with arbitrary delays.
 */

import { DqliteError, messageOf } from '../../lib/errors.ts';
import type { SnapshotSink } from '../../protocol/disk/index.ts';
import type { Index } from '../../raft/index.ts';
import { DAY_MS, HOUR_MS, type ArchiverOptions } from '../archived-node.ts';
import type { LogRange, SnapshotName } from '../format/names.ts';
import { logAfter } from '../read/archived-log.ts';
import { readSnapshot } from '../read/base-snapshot.ts';
import { isDamage, type ArchiveReader } from '../read/reader.ts';
import type { Stored } from '../read/sorted-folder.ts';
import { oldestObjects } from '../read/spans.ts';
import type { BaseSnapshot, Timeline } from '../read/timeline.ts';

/** A restore from the oldest point in the retention period has at least this long to finish. */
const GRACE_MS = HOUR_MS;
const DISCARD: SnapshotSink = { beginDatabase() {}, page() {}, endDatabase() {} };

export class Retention {
  readonly #options: ArchiverOptions;
  /** Timelines below this number are known to be empty. */
  #oldest = 0;

  constructor(options: ArchiverOptions) {
    this.#options = options;
  }

  /**
   * Removes one day or one snapshot per run. It runs hourly, so a wrong clock does little harm before it is noticed.
   */
  async run(reader: ArchiveReader, timelines: readonly Timeline[]): Promise<void> {
    for (const timeline of timelines.slice(this.#oldest).toReversed()) {
      const base = await this.#newBase(reader, timeline);
      if (base === undefined) continue;
      let removed = await this.#removeBefore(timeline, base.index);
      // Earlier timelines ended before this snapshot was taken.
      for (const earlier of timelines.slice(this.#oldest, timeline.number))
        removed += await this.#removeBefore(earlier, Infinity);
      this.#oldest = timeline.number;
      if (removed > 0)
        this.#options.logger.info({ removed, first: base.index }, 'removed expired objects from the archive');
      return;
    }
  }

  /** Returns an intact, expired snapshot that has removable objects before it. */
  async #newBase(reader: ArchiveReader, timeline: Timeline): Promise<BaseSnapshot | undefined> {
    const { clock, days, logger } = this.#options;
    const { items: names } = await timeline.snapshots.page();
    const limitMs = clock.wallMs() - days * DAY_MS - GRACE_MS;
    if (!names.some(({ timeMs }) => timeMs <= limitMs)) return undefined;
    const log = await oldestObjects(timeline);
    for (const name of candidates(names, log, limitMs, clock.wallMs())) {
      const isPreceded = names[0]!.index < name.index || log.some(({ last }) => last <= name.index);
      if ((!isPreceded && timeline.number === this.#oldest) || reader.unreadable.has(name.path)) continue;
      const snapshot = await timeline.complete(name);
      if (snapshot === undefined || (await logAfter(reader, timeline, snapshot, snapshot.index + 1)) === undefined)
        continue;
      try {
        await readSnapshot(reader, snapshot, DISCARD, () => {});
        return snapshot;
      } catch (error) {
        if (!isDamage(error) && !(error instanceof DqliteError && error.code === 'CONFIGURATION')) throw error;
        reader.avoid(name.path);
        logger.error({ error: messageOf(error) }, 'an object in the archive is unreadable');
      }
    }
    return undefined;
  }

  /** Removes earlier snapshots, and log objects that end at or before `index`. Returns the number removed. */
  async #removeBefore({ objects, snapshots, chunks, chunkIndexes, merged }: Timeline, index: Index): Promise<number> {
    let removed = 0;
    const remove = async (paths: readonly string[]): Promise<void> => {
      if (paths.length > 0) await objects.remove(paths);
      removed += paths.length;
    };
    for (const { path, index: taken } of await snapshots.from(0, name => name.index < index)) {
      if (taken < index) await remove((await objects.list(path)).map(({ name }) => path + name));
    }
    for (const folder of [merged, chunkIndexes, chunks]) {
      for await (const page of folder.pages()) {
        await remove(page.filter(({ last }) => last <= index).map(({ path }) => path));
        if ((page.at(-1)?.first ?? 0) > index) break;
      }
    }
    return removed;
  }
}

/**
 * Returns the expired snapshots in order of preference. First come those within a day of the oldest, newest first, so
 * that a run advances by a day. Later snapshots follow, and the oldest comes last. Snapshots with out-of-order times
 * are skipped: their clock was wrong, so the age of the objects before them is unknown.
 */
function candidates(
  names: readonly Stored<SnapshotName>[],
  oldestLog: readonly LogRange[],
  limitMs: number,
  nowMs: number,
): Stored<SnapshotName>[] {
  const isPlausible = (timeMs: number): boolean => timeMs <= nowMs + DAY_MS;
  const start = oldestLog.find(({ fromMs }) => isPlausible(fromMs));
  const expired: Stored<SnapshotName>[] = [];
  for (const name of names.filter(({ timeMs }) => isPlausible(timeMs))) {
    if (name.timeMs > limitMs) break;
    const floorMs = expired.at(-1)?.timeMs ?? (start !== undefined && start.last <= name.index ? start.fromMs : 0);
    if (name.timeMs >= floorMs) expired.push(name);
  }
  const [oldest, ...later] = expired;
  if (oldest === undefined) return [];
  const isNear = ({ timeMs }: SnapshotName): boolean => timeMs <= oldest.timeMs + DAY_MS;
  return [...later.filter(isNear).toReversed(), ...later.filter(name => !isNear(name)), oldest];
}
