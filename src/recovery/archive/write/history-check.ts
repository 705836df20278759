/** Decides whether the newest entry of an archive belongs to this node's history. */

import type { LogIndex, Term } from '../../../core/raft/index.ts';
import type { ArchivedNode } from '../archived-node.ts';
import { entryChecksum } from '../format/merged-index.ts';
import type { LogObject } from '../read/chain.ts';
import { isUnreadableError, type ArchiveReader } from '../read/reader.ts';

/** An archived entry to compare with the node's log: the last entry of `object`, or of a base snapshot if `object` is undefined. */
export interface EntryRef {
  readonly last: LogIndex;
  readonly term: Term;
  readonly object?: LogObject | undefined;
}

export const lastEntryRef = (object: LogObject): EntryRef => ({ last: object.last, term: object.term, object });

/** How an archived entry relates to this node's history. `ahead`: the node has not applied that index yet, so it cannot compare. */
export type HistoryRelation = 'own' | 'ahead' | 'foreign';

/** Compares terms only. An entry that was compacted out of the log is assumed to match. */
export function relationByTerm(node: ArchivedNode, { last, term }: EntryRef): HistoryRelation {
  if (last > node.appliedIndex) return 'ahead';
  return (node.termAt(last) ?? term) === term ? 'own' : 'foreign';
}

/**
 * Like `relationByTerm`, but also compares the content, because a cluster reuses terms if all its members revert to older
 * copies. An entry beyond the log is foreign only for a confirmed leader, which is known to have every committed entry.
 */
export async function relationByContent(
  node: ArchivedNode,
  reader: ArchiveReader,
  entryRef: EntryRef,
): Promise<HistoryRelation> {
  const isInLog = (): boolean => node.termAt(entryRef.last) === entryRef.term;
  if (relationByTerm(node, entryRef) === 'ahead' && node.isLeading && !isInLog()) {
    const isConfirmed = await node.confirmLeadership();
    if (isConfirmed && relationByTerm(node, entryRef) === 'ahead' && !isInLog()) return 'foreign';
  }
  const relation = relationByTerm(node, entryRef);
  return relation === 'own' && (await contentDiffers(node, reader, entryRef)) ? 'foreign' : relation;
}

async function contentDiffers(
  { log }: ArchivedNode,
  reader: ArchiveReader,
  { last, object }: EntryRef,
): Promise<boolean> {
  if (object === undefined || last < log.firstIndex || last > log.lastIndex) return false;
  const [entry] = await log.readEntries(last, last, 0);
  // Only commands are encoded identically on all nodes.
  if (entry?.type !== 'command') return false;
  try {
    const archived =
      object.kind === 'merged'
        ? (await reader.readMergedIndex(object)).lastEntryChecksum
        : entryChecksum((await reader.readChunk(object)).entries.at(-1)!);
    return archived !== entryChecksum(entry);
  } catch (error) {
    // A damaged object or a missing key does not prove that the entries differ.
    if (isUnreadableError(error)) return false;
    throw error;
  }
}
