/** Decides whether the newest entry of an archive belongs to this node's history. */

import { DqliteError } from '../../lib/errors.ts';
import type { Index, Term } from '../../raft/index.ts';
import type { ArchivedNode } from '../archived-node.ts';
import { entrySum } from '../format/merged-index.ts';
import type { LogObject } from '../read/chain.ts';
import type { ArchiveReader } from '../read/reader.ts';

/** An archived entry: the last one of `object`, or that of a base snapshot. */
export interface Landmark {
  readonly last: Index;
  readonly term: Term;
  readonly object?: LogObject | undefined;
}

export const landmarkOf = (object: LogObject): Landmark => ({ last: object.last, term: object.term, object });

/** `ahead`: this node has not applied the entry, and cannot tell yet. */
export type Relation = 'own' | 'ahead' | 'foreign';

/** Compares by term alone. An entry that the log has dropped counts as this node's. */
export function relationByTerm(node: ArchivedNode, { last, term }: Landmark): Relation {
  if (last > node.appliedIndex) return 'ahead';
  return (node.termAt(last) ?? term) === term ? 'own' : 'foreign';
}

/**
 * Also compares the content, because a cluster whose members all go back to older copies uses the same terms again.
 * The leader learns more than a follower: once it is confirmed, its log has every entry that was committed before.
 */
export async function relationOf(node: ArchivedNode, reader: ArchiveReader, landmark: Landmark): Promise<Relation> {
  const isInLog = (): boolean => node.termAt(landmark.last) === landmark.term;
  if (relationByTerm(node, landmark) === 'ahead' && node.isLeading && !isInLog()) {
    const isConfirmed = await node.confirmLeadership();
    if (isConfirmed && relationByTerm(node, landmark) === 'ahead' && !isInLog()) return 'foreign';
  }
  const relation = relationByTerm(node, landmark);
  return relation === 'own' && (await contentDiffers(node, reader, landmark)) ? 'foreign' : relation;
}

async function contentDiffers(
  { log }: ArchivedNode,
  reader: ArchiveReader,
  { last, object }: Landmark,
): Promise<boolean> {
  if (object === undefined || last < log.firstIndex || last > log.lastIndex) return false;
  const [entry] = await log.readEntries(last, last, 0);
  // Other entries can be encoded differently on different nodes.
  if (entry?.type !== 'command') return false;
  try {
    const archived =
      object.kind === 'merged'
        ? (await reader.index(object)).lastSum
        : entrySum((await reader.chunk(object)).entries.at(-1)!);
    return archived !== entrySum(entry);
  } catch (error) {
    // Damage, or a key that this node does not have, is no evidence.
    if (error instanceof DqliteError && (error.code === 'DAMAGED' || error.code === 'CONFIGURATION')) return false;
    throw error;
  }
}
