/**
 * Finds the timeline that was current at a given time. Each timeline is dated by the clock of the node that began it,
 * and an old machine image usually starts with an old clock. So the dates are checked against the commit times in the
 * timelines (docs/internals/archive-format.md, "Timelines").
 */

import { DqliteError } from '../../../base/lib/errors.ts';
import { MAX_CLOCK_SKEW_MS } from './restore-points.ts';
import { isMissingObjectError, isUnreadableError, type ArchiveReader } from './reader.ts';
import { readExtent } from './spans.ts';
import type { Timeline } from './timeline.ts';

/** Rejects with DqliteError CONFIGURATION if the time could belong to two timelines. */
export async function timelineAt(
  reader: ArchiveReader,
  timelines: readonly Timeline[],
  timeMs: number,
  nowMs: number,
): Promise<Timeline> {
  let candidates = [timelines[0]!];
  let ambiguity: DqliteError | undefined = undefined;
  for (const later of timelines.slice(1)) {
    const verdicts = await reader.withRetries(() =>
      Promise.all(candidates.map(earlier => hasSuperseded(reader, earlier, later, timeMs, nowMs))),
    );
    if (verdicts.every(verdict => verdict === true)) {
      candidates = [later];
      ambiguity = undefined;
    } else if (verdicts.some(verdict => verdict !== false)) {
      // A still later timeline may supersede all of them.
      candidates.push(later);
      ambiguity ??= verdicts.find(verdict => verdict instanceof DqliteError);
    }
  }
  if (ambiguity !== undefined) throw ambiguity;
  return candidates[0]!;
}

/** Returns whether `later` had replaced `earlier` at `timeMs`, or an error if that is ambiguous. */
async function hasSuperseded(
  reader: ArchiveReader,
  earlier: Timeline,
  later: Timeline,
  timeMs: number,
  nowMs: number,
): Promise<boolean | DqliteError> {
  const { beganMs } = later.start;
  const [endMs, laterEndMs = beganMs] = await Promise.all([earlier, later].map(async t => (await readExtent(t))?.toMs));
  if (endMs === undefined) return beganMs <= timeMs || (await lastCommitTimeUpTo(reader, later, timeMs)) > -Infinity;
  // A date after `nowMs` must come from a wrong clock. Trust it only if `timeMs` is in the future too.
  const isFuture = (ms: number): boolean => timeMs <= nowMs && ms > nowMs + MAX_CLOCK_SKEW_MS;
  if (timeMs < beganMs) {
    const isDatedAhead = isFuture(beganMs) || beganMs > laterEndMs + MAX_CLOCK_SKEW_MS;
    if (!isDatedAhead || timeMs <= endMs) return false;
    if ((await lastCommitTimeUpTo(reader, later, timeMs)) > endMs) return true;
    return ambiguousTimeError(earlier, later, timeMs, endMs);
  }
  if (endMs <= beganMs || isFuture(endMs)) {
    // A wrong clock may have dated the end too, so the commits before it can still overlap the later timeline.
    const earlierMs = await lastCommitTimeUpTo(reader, earlier, timeMs, { toleratesDamage: true });
    if (earlierMs <= beganMs || earlierMs <= (await lastCommitTimeUpTo(reader, later, timeMs))) return true;
    if (timeMs === earlierMs) return false;
    return ambiguousTimeError(earlier, later, timeMs, earlierMs);
  }
  const laterMs = Math.max(beganMs, await lastCommitTimeUpTo(reader, later, Math.max(timeMs, endMs)));
  if (laterMs > endMs) return true;
  // If the later timeline's commit times jump over those of the earlier one, its clock was corrected in between.
  const isSkipped =
    timeMs <= Math.max(endMs, laterEndMs) && (await lastCommitTimeUpTo(reader, earlier, timeMs)) > laterMs;
  if (isSkipped || timeMs === endMs) return false;
  return ambiguousTimeError(earlier, later, timeMs, endMs);
}

/**
 * Returns the latest commit time that is not after `timeMs`, or -Infinity. With `toleratesDamage`, an unreadable object
 * counts with its earliest commit time, which is in its name.
 */
async function lastCommitTimeUpTo(
  reader: ArchiveReader,
  { chunks, merged }: Timeline,
  timeMs: number,
  { toleratesDamage = false } = {},
): Promise<number> {
  const isBefore = ({ toMs }: { toMs: number }): boolean => toMs <= timeMs;
  let latestMs = -Infinity;
  for (const object of [...(await chunks.listAround(isBefore)), ...(await merged.listAround(isBefore))]) {
    if (object.fromMs > timeMs) continue;
    const useName = (error: unknown): { ms: number }[] => {
      // The caller retries after a missing object, which a merge may have replaced.
      if (!toleratesDamage || !isUnreadableError(error) || isMissingObjectError(error)) throw error;
      return [{ ms: object.fromMs }];
    };
    const times = isBefore(object) ? [{ ms: object.toMs }] : await reader.readCommitTimes(object).catch(useName);
    for (const { ms } of times) if (ms <= timeMs) latestMs = Math.max(latestMs, ms);
  }
  return latestMs;
}

function ambiguousTimeError(earlier: Timeline, later: Timeline, timeMs: number, commitMs: number): DqliteError {
  const [time, commit, began] = [timeMs, commitMs, later.start.beganMs].map(ms => new Date(ms).toISOString());
  return new DqliteError(
    'CONFIGURATION',
    `the time ${time} is ambiguous, because a clock was wrong: timeline ${earlier.number} has a commit at ${commit}, but timeline ${later.number}, which replaced it, is dated ${began}`,
    {
      hint:
        `use the restore point ${commit} for that commit, or an entry number for the current timeline. ` +
        `For other times, set "beganMs" in ${later.objects.name}/${later.recordPath} to the time at which timeline ${later.number} really began`,
    },
  );
}
