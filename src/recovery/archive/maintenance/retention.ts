/**
 * Removes objects older than the retention period. The remaining archive begins with a base snapshot that was read back
 * in full, so every later entry can be restored. Only objects before such a snapshot are removed, so this is safe even
 * if several nodes run it concurrently or with arbitrary delays.
 */

import { encodeHex } from '../../../base/lib/bytes.ts';
import { messageOf } from '../../../base/lib/errors.ts';
import type { Finding } from '../../../base/lib/finding.ts';
import { setting } from '../../../base/lib/setting-names.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import { DAY_MS, HOUR_MS, randomBytes, type ArchiverOptions, type MemberArchiveInfo } from '../archived-node.ts';
import type { BaseSnapshotName } from '../format/names.ts';
import { assertBaseHasExpired, assertPrecedeBase, type RetainedBase } from '../invariants.ts';
import { chainAfterSnapshot } from '../read/archived-log.ts';
import { checkSnapshot } from '../read/base-snapshot.ts';
import { isUnreadableError, type ArchiveReader } from '../read/reader.ts';
import type { StoredObject } from '../read/sorted-listing.ts';
import { oldestObjects } from '../read/spans.ts';
import type { BaseSnapshot, Timeline } from '../read/timeline.ts';
import { ObjectRemover } from './remover.ts';
import {
  nextRetentionRecord,
  clockStepMs,
  retentionDaysByMember,
  newestExpired,
  retentionPeriodMs,
  retentionRecords,
  type RetentionRecord,
} from './retention-record.ts';

/** The minimum interval between new records, so that retries after a failure do not each write one. */
const MIN_RECORD_INTERVAL_MS = HOUR_MS / 2;

export class ArchiveRetention {
  readonly #options: ArchiverOptions;
  readonly #onObjectsLost: () => void;
  readonly #remover: ObjectRemover;
  #processId: string | undefined = undefined;
  /** Timelines below this number are known to be empty. */
  #oldestTimeline = 0;
  /** The members that reported no retention period in the last run. `days` is the period recorded for them earlier. */
  #membersWithoutRetention: readonly { readonly address: string; readonly days: number | undefined }[] = [];
  #clockStep: { readonly ms: number; readonly seenMs: number } | undefined = undefined;
  /** The oldest complete snapshot of the current timeline in the last run. */
  #oldestSnapshot: RetainedBase | undefined = undefined;

  constructor(options: ArchiverOptions, onObjectsLost: () => void) {
    this.#options = options;
    this.#onObjectsLost = onObjectsLost;
    this.#remover = new ObjectRemover(options.objects);
  }

  get findings(): Finding[] {
    const { clock, days: own } = this.#options;
    const findings = this.#membersWithoutRetention.flatMap(({ address, days }): Finding[] => {
      if (days !== undefined && days <= own) return [];
      const message =
        days === undefined
          ? `retention is paused until ${address} responds to its hourly check or is removed, because its value of ${setting('archive-days')} is not known`
          : `retention keeps ${days} days instead of ${own}, because ${address} last ran with ${setting('archive-days', String(days))}`;
      return [{ kind: 'archive-retention', severity: 'warning', message }];
    });
    const step = this.#clockStep;
    if (step !== undefined && clock.monotonicMs() - step.seenMs < DAY_MS) {
      const jump = `${step.ms < 0 ? 'back' : 'forward'} by ${Math.round(Math.abs(step.ms) / HOUR_MS)} hours`;
      const message = `the clock that dates the archive has jumped ${jump}: check the members' clocks, and restore recent commits by entry number`;
      findings.push({ kind: 'archive-clock', severity: 'warning', message });
    }
    return findings;
  }

  /** Removes about one day or one snapshot of expired objects, which leaves time to fix a too short retention period. */
  async run(
    reader: ArchiveReader,
    timelines: readonly Timeline[],
    members: readonly MemberArchiveInfo[],
  ): Promise<void> {
    const record = await this.#updateRecord(timelines.at(-1)!, members);
    await this.#checkOldestSnapshot(timelines.at(-1)!, record);
    const expired = newestExpired(record);
    if (expired === undefined || this.#membersWithoutRetention.some(({ days }) => days === undefined)) return;
    await this.#remover.retry();
    const [number, index] = expired;
    for (const timeline of timelines.slice(this.#oldestTimeline, number + 1).toReversed()) {
      const base = await this.#findOldestSnapshotToKeep(
        reader,
        timeline,
        timeline.number < number ? Infinity : index,
        retentionPeriodMs(record),
      );
      if (base === undefined) continue;
      const retained = { timeline: timeline.number, index: base.index };
      assertBaseHasExpired(retained, record);
      let removed = await this.#removeBefore(timeline, base.index, retained);
      // Earlier timelines have expired entirely: they were abandoned before the expired snapshot was first seen.
      for (const earlier of timelines.slice(this.#oldestTimeline, timeline.number))
        removed += await this.#removeBefore(earlier, Infinity, retained);
      this.#oldestTimeline = timeline.number;
      if (removed > 0)
        this.#options.logger.info({ removed, first: base.index }, 'removed expired objects from the archive');
      return;
    }
  }

  /** Notices if something other than retention, such as a lifecycle rule, removes the oldest restore points. */
  async #checkOldestSnapshot(timeline: Timeline, record: RetentionRecord): Promise<void> {
    const known = this.#oldestSnapshot?.timeline === timeline.number ? this.#oldestSnapshot.index : undefined;
    const [oldest] = (await timeline.snapshots.listPage()).items;
    if (known !== undefined && oldest !== undefined && oldest.index <= known) return;
    // No member has removed a snapshot at or after this sighting, even if the period was shorter until now.
    const [number, index] = newestExpired(record) ?? record.sightings[0] ?? [0, 0];
    if (known !== undefined && (number < timeline.number || index <= known)) {
      this.#options.logger.error({ index: known }, 'the oldest base snapshot has disappeared from the archive');
      this.#onObjectsLost();
    }
    const isComplete = oldest !== undefined && (await timeline.snapshotIfComplete(oldest)) !== undefined;
    this.#oldestSnapshot = isComplete ? { timeline: timeline.number, index: oldest.index } : undefined;
  }

  async #updateRecord(timeline: Timeline, members: readonly MemberArchiveInfo[]): Promise<RetentionRecord> {
    const { objects, node, clock, random, days: own } = this.#options;
    const process = (this.#processId ??= encodeHex(randomBytes(random, 8)));
    const newest = (await timeline.snapshots.listAround(() => true)).at(-1)?.index ?? 0;
    return retentionRecords(objects, timeline.cluster).update(record => {
      const now = { process, monotonicMs: Math.floor(clock.monotonicMs()), wallMs: Math.floor(clock.wallMs()) };
      const days = { ...retentionDaysByMember(members, record?.days ?? {}), [String(node.id)]: own };
      this.#membersWithoutRetention = members
        .filter(member => member.days === undefined)
        .map(({ id, address }) => ({ address, days: days[String(id)] }));
      const stepMs = record === undefined ? 0 : clockStepMs(record, now);
      if (stepMs !== 0) this.#clockStep = { ms: stepMs, seenMs: now.monotonicMs };
      const isFresh = record?.process === process && now.monotonicMs - record.monotonicMs < MIN_RECORD_INTERVAL_MS;
      return isFresh ? { ...record, days } : nextRetentionRecord(record, now, days, [timeline.number, newest]);
    });
  }

  /** Returns an intact snapshot, at index `expired` or earlier, that has removable objects before it. */
  async #findOldestSnapshotToKeep(
    reader: ArchiveReader,
    timeline: Timeline,
    expired: LogIndex,
    keepMs: number,
  ): Promise<BaseSnapshot | undefined> {
    const { clock, logger } = this.#options;
    const { items: names } = await timeline.snapshots.listPage();
    // A restore by time needs a snapshot dated before that time. A snapshot dated far in the future counts as old.
    const isRecent = (ageMs: number): boolean => ageMs > -DAY_MS && ageMs < keepMs;
    const old = names.filter(({ index, timeMs }) => index <= expired && !isRecent(clock.wallMs() - timeMs));
    if (old.length === 0) return undefined;
    const log = await oldestObjects(timeline);
    for (const name of sortByPreference(old)) {
      const isPreceded = names[0]!.index < name.index || log.some(({ last }) => last <= name.index);
      if ((!isPreceded && timeline.number === this.#oldestTimeline) || reader.unreadable.has(name.path)) continue;
      const snapshot = await timeline.snapshotIfComplete(name);
      if (
        snapshot === undefined ||
        (await chainAfterSnapshot(reader, timeline, snapshot, snapshot.index + 1)) === undefined
      )
        continue;
      try {
        await checkSnapshot(reader, snapshot);
        return snapshot;
      } catch (error) {
        if (!isUnreadableError(error)) throw error;
        reader.markUnreadable(name.path);
        logger.error({ error: messageOf(error) }, 'an object in the archive is unreadable');
      }
    }
    return undefined;
  }

  /** Removes earlier snapshots, and log objects that end at or before `index`. Returns the number removed. */
  async #removeBefore(timeline: Timeline, index: LogIndex, retained: RetainedBase): Promise<number> {
    const { objects, snapshots, chunks, chunkIndexes, merged } = timeline;
    let removed = 0;
    const remove = async (paths: readonly string[]): Promise<void> => {
      await this.#remover.remove(paths, all => assertPrecedeBase(timeline, all, retained));
      removed += paths.length;
    };
    for (const { path, index: taken } of await snapshots.listFrom(0, name => name.index < index)) {
      if (taken < index) await remove((await objects.list(path)).map(({ name }) => path + name));
    }
    for (const directory of [merged, chunkIndexes, chunks]) {
      for await (const page of directory.pages()) {
        await remove(page.filter(({ last }) => last <= index).map(({ path }) => path));
        if ((page.at(-1)?.first ?? 0) > index) break;
      }
    }
    return removed;
  }
}

/**
 * Orders the candidates for the new oldest snapshot. Snapshots within a day of the current oldest come first, newest first, so
 * that a run removes about a day. Later snapshots follow, and the current oldest comes last.
 */
function sortByPreference(expired: readonly StoredObject<BaseSnapshotName>[]): StoredObject<BaseSnapshotName>[] {
  const [oldest, later] = [expired[0]!, expired.slice(1)];
  const isNear = ({ timeMs }: BaseSnapshotName): boolean => Math.abs(timeMs - oldest.timeMs) <= DAY_MS;
  return [...later.filter(isNear).toReversed(), ...later.filter(name => !isNear(name)), oldest];
}
