/** Finds the last entry that was committed at or before a given time. */

import { DqliteError } from '../../../base/lib/errors.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import { MINUTE_MS } from '../archived-node.ts';
import { missingEntriesError } from './archived-log.ts';
import { buildChain, type LogObjectSlice } from './chain.ts';
import type { ArchiveReader } from './reader.ts';
import { readExtent, oldestObjects } from './spans.ts';
import type { Timeline } from './timeline.ts';

/** Consecutive entries that were all committed by the target time (`isBeforeTarget`), or all after it. */
interface TimeSegment {
  readonly first: LogIndex;
  readonly last: LogIndex;
  readonly isBeforeTarget: boolean;
  /** The segment's commit time that is nearest to the target time. */
  readonly ms: number;
}

/** A position in the log at which the commit times cross the target time. */
interface TimeCrossing {
  readonly before: TimeSegment;
  readonly after: TimeSegment | undefined;
}

/** The maximum difference between two clocks that are both considered correct. */
export const MAX_CLOCK_SKEW_MS: number = MINUTE_MS;

/**
 * Rejects with DqliteError: DAMAGED if the time falls in a gap; CONFIGURATION if it precedes the archive, or is
 * ambiguous because a clock was set back. The search examines several hundred objects on each side, so it does not
 * detect a clock change outside that window.
 */
export function entryAtTime(
  reader: ArchiveReader,
  timeline: Timeline,
  timeMs: number,
  nowMs: number,
): Promise<LogIndex> {
  const time = new Date(timeMs).toISOString();
  return reader.withRetries(async () => {
    const isBefore = ({ toMs }: { toMs: number }): boolean => toMs <= timeMs;
    const objects = [...(await timeline.chunks.listAround(isBefore)), ...(await timeline.merged.listAround(isBefore))];
    let segments: TimeSegment[] = [];
    for (const slice of buildChain(objects, reader.unreadable))
      segments = segments.concat(await timeSegmentsOf(reader, slice, timeMs));
    const all = segments.flatMap((before, i): TimeCrossing[] => {
      const after = segments[i + 1];
      return before.isBeforeTarget && after?.isBeforeTarget !== true ? [{ before, after }] : [];
    });
    const crossings = (all.length > 1 ? await dropImpossibleCrossings(all, timeline, timeMs, nowMs) : all).map(
      ({ before, after }) => ({ entry: before.last, next: after?.first }),
    );
    if (crossings.length > 1) {
      const entries = crossings.map(({ entry }) => entry);
      const message = `the time ${time} is ambiguous: the clock was set back, so this time occurred ${entries.length} times, after entries ${entries.join(', ')}`;
      throw new DqliteError('CONFIGURATION', message, {
        hint: `choose one of these entries as the restore point, for example ${entries[0]}`,
      });
    }
    const { entry, next } = crossings[0] ?? { entry: undefined, next: segments[0]?.first };
    if (entry !== undefined && next === entry + 1) return entry;
    // A snapshot may cover a time for which the log has no entries.
    const taken = (await timeline.snapshots.listAround(name => name.timeMs <= timeMs)).findLast(
      name => name.timeMs <= timeMs,
    );
    const newest = Math.max(entry ?? 0, taken?.index ?? 0);
    if (newest > 0 && (next === undefined || next === newest + 1)) return newest;
    if (entry !== undefined) throw missingEntriesError(reader.objects.name, entry + 1, next! - 1);
    const extent = await readExtent(timeline);
    const begin =
      extent === undefined ? 'the archive is empty' : `the archive begins at ${new Date(extent.fromMs).toISOString()}`;
    throw new DqliteError('CONFIGURATION', `the archive has no restore point at or before ${time}: ${begin}`);
  });
}

/**
 * Drops the crossings that involve an impossible date: a date in the future, or before the timeline's first entry. Otherwise a
 * clock that was briefly off by a year would make every time in that year ambiguous.
 */
async function dropImpossibleCrossings(
  all: TimeCrossing[],
  timeline: Timeline,
  timeMs: number,
  nowMs: number,
): Promise<TimeCrossing[]> {
  const startMs = (await oldestObjects(timeline))[0]?.fromMs ?? Infinity;
  const isTooEarly = (ms: number): boolean => startMs <= timeMs && ms < startMs - MAX_CLOCK_SKEW_MS;
  const isTooLate = (ms: number): boolean => timeMs <= nowMs && ms > nowMs + MAX_CLOCK_SKEW_MS;
  const kept = all.filter(({ before, after }) => !isTooEarly(before.ms) && !(after && isTooLate(after.ms)));
  return kept.length > 0 ? kept : all;
}

async function timeSegmentsOf(
  reader: ArchiveReader,
  { object, first, last }: LogObjectSlice,
  timeMs: number,
): Promise<TimeSegment[]> {
  if (object.toMs <= timeMs) return [{ first, last, isBeforeTarget: true, ms: object.toMs }];
  if (object.fromMs > timeMs) return [{ first, last, isBeforeTarget: false, ms: object.fromMs }];
  const all = await reader.readCommitTimes(object);
  return all
    .map(({ index, ms }, i) => ({
      first: Math.max(first, index),
      last: Math.min(last, (all[i + 1]?.index ?? Infinity) - 1),
      isBeforeTarget: ms <= timeMs,
      ms,
    }))
    .filter(segment => segment.first <= segment.last);
}
