/**
 * The stored state from which retention decides what has expired (docs/internals/archive-format.md, "Retention records"). A wall
 * clock that is a year ahead looks exactly like a year of downtime, so a snapshot's age is counted in cluster running time
 * instead. Each version of the record is valid by itself: a stale or lost version only postpones deletion.
 */

import type { ObjectStore } from '../../../base/host/types.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import { DAY_MS, HOUR_MS, MINUTE_MS, type MemberArchiveInfo } from '../archived-node.ts';
import { VersionedRecord } from '../records.ts';

/** The snapshots up to `index` of `timeline`, and all earlier timelines, existed at running time `seenMs`. */
export type SnapshotSighting = readonly [timeline: number, index: LogIndex, seenMs: number];

/** The monotonic and wall-clock time, as read by the process whose random ID is `process`. */
export interface ClockReading {
  readonly process: string;
  readonly monotonicMs: number;
  readonly wallMs: number;
}

export interface RetentionRecord extends ClockReading {
  readonly runningMs: number;
  /** The last known retention period of each member in days, by member ID. 0 if the member has responded without one. */
  readonly days: Readonly<Record<string, number>>;
  /** When each snapshot was first seen, oldest first. */
  readonly sightings: readonly SnapshotSighting[];
}

/** A restore from the oldest point in the retention period has at least this long to finish. */
const RESTORE_GRACE_MS = HOUR_MS;
/** The longest gap between two processes' records that counts as running time: the hourly interval plus a restart or failover. */
const MAX_HANDOVER_GAP_MS = 90 * MINUTE_MS;
/** The most sightings recorded per retention period. This bounds the size of the record, however long the period is. */
const MAX_SIGHTINGS_PER_PERIOD = 1000;

export function retentionRecords(objects: ObjectStore, cluster: string): VersionedRecord<RetentionRecord> {
  return new VersionedRecord(objects, `${cluster}/retention/`, record => {
    const { monotonicMs, wallMs, runningMs, days, sightings } = record;
    const numbers = [monotonicMs, wallMs, runningMs, ...Object.values(days), ...sightings.flat()];
    return numbers.every(Number.isFinite) && sightings.every(({ length }) => length === 3) ? record : undefined;
  });
}

/** Returns the next version of the record. `newest` must have been listed before `now` was read. */
export function nextRetentionRecord(
  record: RetentionRecord | undefined,
  now: ClockReading,
  days: RetentionRecord['days'],
  newest: readonly [timeline: number, index: LogIndex],
): RetentionRecord {
  const runningMs = record === undefined ? 0 : record.runningMs + elapsedMs(record, now);
  const next = { ...now, runningMs, days, sightings: record?.sightings ?? [] };
  const expired = newestExpired(next);
  const sightings = next.sightings.slice(expired === undefined ? 0 : next.sightings.indexOf(expired));
  const [timeline, index, seenMs] = sightings.at(-1) ?? [-1, 0, -Infinity];
  const isNew = (newest[0] - timeline || newest[1] - index) > 0;
  if (isNew && runningMs - seenMs >= retentionPeriodMs(next) / MAX_SIGHTINGS_PER_PERIOD)
    sightings.push([...newest, runningMs]);
  return { ...next, sightings };
}

/** Returns the running time between two readings. It may be negative, so that members' clock offsets cancel out. */
function elapsedMs(from: ClockReading, to: ClockReading): number {
  if (from.process === to.process) return to.monotonicMs - from.monotonicMs;
  const ms = to.wallMs - from.wallMs;
  return Math.abs(ms) <= MAX_HANDOVER_GAP_MS ? ms : 0;
}

/** Returns the size of the wall-clock jump between two readings, or 0 if the jump is small or cannot be detected. */
export function clockStepMs(from: ClockReading, to: ClockReading): number {
  const ms = to.wallMs - from.wallMs;
  // Between two processes, a jump forward may just be downtime, so only a jump back counts.
  const stepMs = from.process === to.process ? ms - elapsedMs(from, to) : Math.min(0, ms);
  return Math.abs(stepMs) > MAX_HANDOVER_GAP_MS ? stepMs : 0;
}

/** Returns each member's retention period, or its recorded period if it reports none. Omits members that have never responded. */
export function retentionDaysByMember(
  members: readonly MemberArchiveInfo[],
  recorded: RetentionRecord['days'],
): RetentionRecord['days'] {
  return Object.fromEntries(
    members.flatMap(({ id, days, hasResponded }) => {
      const known = days ?? recorded[String(id)] ?? (hasResponded ? 0 : undefined);
      return known === undefined ? [] : [[String(id), known]];
    }),
  );
}

/** The age at which a snapshot expires: the longest retention period among the members, plus the grace period. */
export function retentionPeriodMs({ days }: RetentionRecord): number {
  return Math.max(...Object.values(days)) * DAY_MS + RESTORE_GRACE_MS;
}

/** Returns the newest sighting that is older than the retention period. */
export function newestExpired(record: RetentionRecord): SnapshotSighting | undefined {
  const limitMs = record.runningMs - retentionPeriodMs(record);
  return record.sightings.findLast(([, , seenMs]) => seenMs <= limitMs);
}
