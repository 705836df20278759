/** Finds the entry at which the archived log of a timeline must begin, and whether it does. */

import type { LogIndex, Term } from '../../../core/raft/index.ts';
import { DAY_MS, RESTORED_TERM, type ArchivedNode, type ArchiverOptions, type RestoredFrom } from '../archived-node.ts';
import { readClusterRecord } from '../cluster-record.ts';
import type { BaseSnapshotName } from '../format/names.ts';
import { clipChain, type LogObject } from '../read/chain.ts';
import { isUnreadableError, type ArchiveReader } from '../read/reader.ts';
import { oldestObjects } from '../read/spans.ts';
import type { Timeline } from '../read/timeline.ts';
import { relationByTerm, type EntryRef } from './history-check.ts';

/** The entry before the first one of a timeline. `term` is undefined if this node does not know it. */
export interface TimelineBase {
  readonly index: LogIndex;
  readonly term: Term | undefined;
}

/** A position from which this node can write, and the next log object and base snapshot that the archive already has. */
export interface ResumePoint {
  readonly end: EntryRef;
  readonly next: LogObject | undefined;
  readonly snapshot: BaseSnapshotName | undefined;
}

export async function findTimelineBase(node: ArchivedNode, timeline: Timeline): Promise<TimelineBase> {
  const { firstEntry } = timeline.start;
  if (firstEntry > 0) return { index: firstEntry, term: node.termAt(firstEntry) };
  const origin = node.log.firstIndex === 1 ? undefined : await findOrigin(node, timeline);
  if (origin === undefined) return { index: 0, term: 0 };
  const index = origin.timeline === undefined ? 1 : origin.entry;
  return { index, term: node.termAt(index) ?? RESTORED_TERM };
}

/** Only the node that ran the restore stores the origin. A member that joined it has to look the origin up. */
async function findOrigin(node: ArchivedNode, { objects, cluster }: Timeline): Promise<RestoredFrom | undefined> {
  if (node.restoredFrom !== undefined) return node.restoredFrom;
  const { origin } = (await readClusterRecord(objects, cluster)) ?? {};
  if (origin !== undefined) return origin.kind === 'restored' ? origin : undefined;
  const members = await node.queryMembers();
  return members.find(({ restoredFrom }) => restoredFrom !== undefined)?.restoredFrom;
}

/** Returns `base` if the node's log has every entry after it. */
export function baseIfInLog({ log, appliedIndex }: ArchivedNode, { index, term }: TimelineBase): EntryRef | undefined {
  return term !== undefined && index >= log.firstIndex - 1 && index <= appliedIndex ? { last: index, term } : undefined;
}

/**
 * Returns where to resume if the first entries of a timeline are missing from the archive, and this node's log has them.
 * That happens if a node with a shorter log wrote first. `listed` is any object of the timeline, and may save requests.
 */
export async function findMissingStart(
  options: ArchiverOptions,
  timeline: Timeline,
  listed: LogObject | undefined,
): Promise<ResumePoint | undefined> {
  const { node } = options;
  const first = Math.max(node.log.firstIndex, timeline.start.firstEntry + 1);
  if (listed !== undefined && listed.first <= first) return undefined;
  const [next] = await oldestObjects(timeline);
  if (next !== undefined && next.first <= first) return undefined;
  const [snapshot] = (await timeline.snapshots.listPage(0, 1)).items;
  // Expired entries must not return.
  if (snapshot !== undefined && mayFollowExpiredLog(options, snapshot)) return undefined;
  const end = baseIfInLog(node, await findTimelineBase(node, timeline));
  return end && { end, next, snapshot };
}

/**
 * Returns the entry after which a gap would begin, in a timeline whose listing has no log objects. `lastStored` is the
 * last entry that this node has seen in the timeline, or 0.
 */
export async function findEndOfUnlistedLog(
  options: ArchiverOptions,
  timeline: Timeline,
  lastStored: LogIndex,
): Promise<LogIndex> {
  const [oldest] = (await timeline.snapshots.listPage(0, 1)).items;
  if (oldest === undefined) return lastStored;
  return lastStored === 0 || mayFollowExpiredLog(options, oldest) ? Math.max(lastStored, oldest.index) : lastStored;
}

/** The retention period may have been shorter than it is now, so assume at most a day. */
function mayFollowExpiredLog({ clock, days }: ArchiverOptions, oldest: BaseSnapshotName): boolean {
  return Math.abs(clock.wallMs() - oldest.timeMs) >= Math.min(1, days) * DAY_MS;
}

/** Returns the last entry up to `limit` that an abandoned timeline is known to share with this node, judging by terms. */
export async function findLastSharedEntry(
  node: ArchivedNode,
  reader: ArchiveReader,
  abandoned: Timeline,
  limit: LogIndex,
): Promise<LogIndex> {
  const first = Math.min(limit, node.log.firstIndex - 1);
  const chain = clipChain(await reader.listChain(abandoned, first, limit), 1, limit);
  for (const { object, last } of chain.toReversed()) {
    const term = await reader.termAt(object, last).catch((error: unknown) => {
      if (!isUnreadableError(error)) throw error;
    });
    if (term !== undefined && relationByTerm(node, { last, term }) === 'own') return last;
  }
  // The log before a base snapshot may have expired.
  for await (const { index, term } of abandoned.snapshotsUpTo(limit)) {
    if (relationByTerm(node, { last: index, term }) === 'own') return index;
  }
  return (await findTimelineBase(node, abandoned)).index;
}
