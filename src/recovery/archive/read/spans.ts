/** Determines which entries of a timeline can be restored. */

import type { LogIndex } from '../../../core/raft/index.ts';
import type { BaseSnapshotName } from '../format/names.ts';
import { buildChain, type LogGap, type LogObject } from './chain.ts';
import type { BaseSnapshot, Timeline } from './timeline.ts';

/** A contiguous range of log entries that can be restored. */
export interface Span {
  /** The first and last log index. */
  readonly first: number;
  readonly last: number;
  /** Milliseconds since the Unix epoch. Undefined means the beginning of the history. */
  readonly fromMs: number | undefined;
  readonly toMs: number | undefined;
  /** Whether some of the times are estimates. */
  readonly isLate: boolean;
}

/** The oldest and newest entries of a timeline, ignoring any gaps between them. */
export interface Extent {
  readonly first: LogIndex;
  readonly last: LogIndex;
  readonly fromMs: number;
  readonly toMs: number;
}

type EntryRun = { -readonly [Field in keyof Extent]: Extent[Field] } & { isLate: boolean };

/** How many names to list to find the oldest object: enough to skip the format marker and any stray files. */
const OLDEST_LISTING_LIMIT = 20;

export async function oldestObjects({ chunks, merged }: Timeline): Promise<LogObject[]> {
  const pages = await Promise.all([chunks.listPage(0, OLDEST_LISTING_LIMIT), merged.listPage(0, OLDEST_LISTING_LIMIT)]);
  return [...pages[0].items, ...pages[1].items].toSorted((a, b) => a.first - b.first);
}

/** Lists only the start and end of the timeline. Returns undefined if the timeline is empty. */
export async function readExtent(timeline: Timeline): Promise<Extent | undefined> {
  const [[oldest], head, { items: early }, late] = await Promise.all([
    oldestObjects(timeline),
    timeline.newestLogObject(),
    timeline.snapshots.listPage(0, OLDEST_LISTING_LIMIT),
    timeline.snapshots.listAround(() => true),
  ]);
  // If the log does not start at 1, the first restore point is a snapshot.
  const start = oldest?.first === 1 || early[0] === undefined ? oldest : extentOfSnapshot(early[0]);
  const newest = late.at(-1);
  const end =
    newest === undefined || (head !== undefined && head.last >= newest.index) ? head : extentOfSnapshot(newest);
  if (start === undefined || end === undefined) return undefined;
  return { first: start.first, last: end.last, fromMs: Math.min(start.fromMs, end.toMs), toMs: end.toMs };
}

function extentOfSnapshot({ index, timeMs }: BaseSnapshotName): Extent {
  return { first: index, last: index, fromMs: timeMs, toMs: timeMs };
}

/** Lists the whole timeline to find every gap, but keeps only one page of names in memory at a time. */
export async function listSpans(timeline: Timeline): Promise<Span[]> {
  let runs: EntryRun[] = [];
  for (const directory of [timeline.chunks, timeline.merged]) {
    for await (const objects of directory.pages()) {
      const slices = buildChain(objects).map(({ object: { fromMs, toMs, isLate }, first, last }) => ({
        first,
        last,
        fromMs,
        toMs,
        isLate,
      }));
      runs = mergeRuns([...runs, ...slices]);
    }
  }
  const snapshots = await timeline.snapshots.listFrom(0);
  const spans: Span[] = [];
  for (const run of runs) {
    // Entry 0 is the empty cluster, so a log that starts at 1 needs no snapshot.
    if (run.first === 1) {
      spans.push(run);
      continue;
    }
    let base: BaseSnapshot | undefined;
    for (const name of snapshots.filter(({ index }) => index >= run.first - 1 && index <= run.last)) {
      base ??= await timeline.snapshotIfComplete(name);
    }
    if (base === undefined) continue;
    const fromMs = Math.min(base.timeMs, base.index < run.first ? run.fromMs : run.toMs);
    spans.push({ ...run, first: base.index, fromMs });
  }
  for (const name of snapshots) {
    if (spans.some(({ first, last }) => name.index >= first && name.index <= last)) continue;
    if ((await timeline.snapshotIfComplete(name)) !== undefined)
      spans.push({ ...extentOfSnapshot(name), isLate: false });
  }
  return spans.toSorted((a, b) => a.first - b.first);
}

/** Entries between two spans, none of which can be restored. */
export interface SpanGap extends LogGap {
  /** When the next span begins, in milliseconds since the Unix epoch. */
  readonly untilMs: number;
}

/** Returns the gaps between the spans of a timeline, oldest first. */
export async function listGaps(timeline: Timeline): Promise<SpanGap[]> {
  const spans = await listSpans(timeline);
  return spans
    .slice(1)
    .map(({ first, fromMs = 0 }, i) => ({ first: spans[i]!.last + 1, last: first - 1, untilMs: fromMs }))
    .filter(({ first, last }) => first <= last);
}

function mergeRuns(ranges: readonly EntryRun[]): EntryRun[] {
  const runs: EntryRun[] = [];
  for (const range of ranges.toSorted((a, b) => a.first - b.first)) {
    const run = runs.at(-1);
    if (run === undefined || range.first > run.last + 1) runs.push({ ...range });
    else {
      if (range.last > run.last) [run.last, run.toMs] = [range.last, range.toMs];
      run.isLate ||= range.isLate;
    }
  }
  return runs;
}
