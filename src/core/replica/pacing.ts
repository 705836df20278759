/** Background jobs pause in proportion to their last step, so that a slow or busy disk gets fewer of them. */

/** The delay before a failed job is retried. */
export const FAILURE_PAUSE_MS = 10_000;

/** Each pause is `ratio` times the duration of the step, and at least `minMs`. */
const PAUSES = {
  defragmentation: { ratio: 3, minMs: 0 },
  /** A sweep of an erasure that has found nothing to overwrite. */
  erasure: { ratio: 4, minMs: 1000 },
  sweep: { ratio: 10, minMs: 0 },
  /** A verification of all pages that has found damage again. */
  recheck: { ratio: 10, minMs: 10_000 },
  /** Delays only a next snapshot that would just remove an incompatible entry or free disk space. */
  snapshot: { ratio: 20, minMs: 10_000 },
} as const;

/** Returns when a job may continue after a step. */
export function pauseEndMs(job: keyof typeof PAUSES, startMs: number, endMs: number): number {
  const { ratio, minMs } = PAUSES[job];
  return endMs + Math.max(minMs, ratio * (endMs - startMs));
}
