/** Classifies the snapshot files of a data directory by their names. */

import type { DqliteError } from '../../base/lib/errors.ts';
import { formatFileName, parseFileName, type SnapshotFileName } from '../disk-format/index.ts';
import type { LogIndex } from '../raft/index.ts';
import { damageError } from './damage.ts';

export const META_SUFFIX = '.meta';

export interface SnapshotLeftovers {
  /** The unpaired files of incomplete snapshots, to be removed. */
  readonly leftovers: readonly string[];
  /** The highest index among the snapshots whose writing never finished; 0 if there are none. */
  readonly unfinishedIndex: LogIndex;
}

/** A snapshot that cannot be read. */
export interface DamagedSnapshot extends SnapshotFileName {
  /** Its files: the `.meta` file, unless it is missing, and then the data file. */
  readonly files: readonly string[];
  readonly error: DqliteError;
}

interface SnapshotInventory extends SnapshotLeftovers {
  /** The snapshots with both files, oldest first. */
  readonly complete: SnapshotFileName[];
  /** Data files without a `.meta` file that are newer than all complete snapshots. */
  readonly damaged: DamagedSnapshot[];
}

export function dataFileOf({ term, index, timestampMs }: SnapshotFileName): string {
  return formatFileName({ kind: 'snapshot', term, index, timestampMs });
}

export const metaFileOf = (snapshot: SnapshotFileName): string => dataFileOf(snapshot) + META_SUFFIX;

/**
 * Classifies the files as complete snapshots, leftovers or damaged snapshots. A lone `.meta` file is a leftover of an unfinished
 * snapshot. A lone data file is a leftover of a removed snapshot if a newer complete snapshot exists; otherwise it is damage.
 */
export function classifySnapshotFiles(directory: string, names: readonly string[]): SnapshotInventory {
  const all = new Set(names);
  const complete: SnapshotFileName[] = [];
  const dataOnly: { name: string; snapshot: SnapshotFileName }[] = [];
  const leftovers: string[] = [];
  let unfinishedIndex = 0;
  for (const name of names) {
    const parsed = parseFileName(name);
    if (parsed?.kind === 'snapshot') {
      const { term, index, timestampMs } = parsed;
      const snapshot = { term, index, timestampMs };
      if (all.has(`${name}${META_SUFFIX}`)) complete.push(snapshot);
      else dataOnly.push({ name, snapshot });
    } else if (parsed?.kind === 'snapshotMeta' && !all.has(name.slice(0, -META_SUFFIX.length))) {
      leftovers.push(name);
      unfinishedIndex = Math.max(unfinishedIndex, parsed.index);
    }
  }
  complete.sort(compareAge);
  const newest = complete[complete.length - 1];
  const damagedSnapshots: DamagedSnapshot[] = [];
  for (const { name, snapshot } of dataOnly) {
    if (newest === undefined || compareAge(snapshot, newest) > 0) {
      const problem = `its ${META_SUFFIX} file is missing`;
      const error = damageError({ directory, file: name, problem, impact: describeLoss(snapshot) });
      damagedSnapshots.push({ ...snapshot, files: [name], error });
    } else leftovers.push(name);
  }
  damagedSnapshots.sort((a, b) => compareAge(b, a));
  return { complete, damaged: damagedSnapshots, leftovers, unfinishedIndex };
}

export function compareAge(a: SnapshotFileName, b: SnapshotFileName): number {
  return a.term - b.term || a.index - b.index || a.timestampMs - b.timestampMs;
}

export function describeLoss({ term, index }: SnapshotFileName): string {
  return `it holds the state up to entry ${index} of term ${term}`;
}
