/** Decides when the archive needs a new base snapshot. */

import { DAY_MS } from '../archived-node.ts';
import type { RestoreBasis } from '../read/archived-log.ts';

/** A log of this size restores quickly, however small the databases are. */
const MIN_LOG_BYTES = 32 * 1024 * 1024;
/** Limits the number of objects that a restore must list and fetch if chunks are not being merged. */
const MAX_LOG_OBJECTS = 20_000;
/** A snapshot of this size is cheap enough to write daily for any change. */
const SMALL_SNAPSHOT_BYTES = 4 * 1024 * 1024;
/** A larger snapshot is written daily only if the log has grown to this fraction of its size. */
const DAILY_SNAPSHOT_LOG_RATIO = 1 / 8;

/**
 * A snapshot is due when the log since the last snapshot is larger than that snapshot, as stored in the archive. This
 * bounds restore time. Retention can remove only objects that precede a snapshot, so one is also due daily if that is
 * cheap, and otherwise once per retention period. Daily snapshots can take eight times the space of the log.
 */
export function isSnapshotDue({ snapshot, chain }: RestoreBasis, nowMs: number, days: number): boolean {
  if (chain.length === 0) return false;
  const size = snapshot?.size ?? 0;
  const logBytes = chain.reduce(
    (sum, { object, first, last }) => sum + (object.size * (last - first + 1)) / (object.last - object.first + 1),
    0,
  );
  if (logBytes >= Math.max(MIN_LOG_BYTES, size) || chain.length >= MAX_LOG_OBJECTS) return true;
  // A future timestamp comes from a wrong clock, and must not postpone the next snapshot indefinitely.
  const ageMs = Math.abs(nowMs - (snapshot?.timeMs ?? chain[0]!.object.fromMs));
  return ageMs >= (size <= SMALL_SNAPSHOT_BYTES || logBytes >= DAILY_SNAPSHOT_LOG_RATIO * size ? 1 : days) * DAY_MS;
}
