/** Determines whether a node could start from a data directory and, if not, how much data can be salvaged. Read-only. */

import { parseFileName } from '../../core/disk-format/index.ts';
import { silentLogger, type Host } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { ReadOnlyLog, isSnapshotReplaced } from '../../core/log/index.ts';
import { isDamagedEnd, SalvagedLog } from './salvage.ts';
import type { DirectorySurvey } from './survey.ts';

export type DirectoryState =
  /** The directory has no log, so a node would start as a new one. */
  | { readonly kind: 'empty' }
  | {
      readonly kind: 'opens';
      readonly term: number;
      /** The term of the last entry. Unlike `term`, it shows which of two logs is more recent. */
      readonly lastTerm: number;
      /** The entries on disk. `lastIndex` is one less than `firstIndex` if there are none. */
      readonly firstIndex: number;
      readonly lastIndex: number;
      /** The index of the snapshot; 0 if there is none. */
      readonly snapshotIndex: number;
      /** The error from a newer, damaged snapshot. The log still has that snapshot's entries, so no data is lost. */
      readonly damagedSnapshot?: string;
    }
  | {
      readonly kind: 'damaged';
      readonly message: string;
      readonly hint: string;
      /** The index of the newest readable snapshot; 0 if there is none. */
      readonly snapshotIndex: number;
      /** The last entry that can be reached from that snapshot without a gap; 0 if nothing can be read. */
      readonly salvageableIndex: number;
      /** The highest entry index that appears in any file. */
      readonly highestIndex: number;
      /** Whether more entries may follow the damaged part. */
      readonly mayHaveMore: boolean;
    };

/** Rejects with DqliteError LOCKED or `FileError`. */
export async function assessDirectory(host: Host, report: DirectorySurvey): Promise<DirectoryState> {
  const options = { ...host, directory: report.directory, logger: silentLogger };
  if (report.metadata.length + report.segments.length + report.snapshots.length === 0) return { kind: 'empty' };
  try {
    // The survey has already read the snapshots. Reread them only to find a replacement for a damaged snapshot.
    const isIntact = report.snapshots.every(({ damage }) => damage === undefined);
    const log = await ReadOnlyLog.open(isIntact ? { ...options, restore: undefined } : options);
    try {
      const { snapshot, firstIndex, lastIndex, term, lastTerm, damagedSnapshot } = log;
      const snapshotIndex = snapshot?.index ?? 0;
      const damage = damagedSnapshot === undefined ? {} : { damagedSnapshot };
      return { kind: 'opens', term, lastTerm, firstIndex, lastIndex, snapshotIndex, ...damage };
    } finally {
      await log.close();
    }
  } catch (error) {
    if (!(error instanceof DqliteError) || isSnapshotReplaced(error)) throw error;
    const salvaged = await SalvagedLog.open(options, report);
    try {
      const { snapshot, lastIndex } = salvaged;
      const { message, hint = '' } = error;
      const highestIndex = Math.max(
        lastIndex,
        ...report.segments.map(lastIndexOfFile),
        ...report.snapshots.map(lastIndexOfFile),
      );
      const snapshotIndex = snapshot?.index ?? 0;
      const mayHaveMore = report.segments.some(segment => segment.kind === 'open' && isDamagedEnd(segment.end));
      return {
        kind: 'damaged',
        message,
        hint,
        snapshotIndex,
        salvageableIndex: lastIndex,
        highestIndex,
        mayHaveMore,
      };
    } finally {
      await salvaged.close();
    }
  }
}

/** Returns the last entry that a file contains, or should contain according to its name. */
function lastIndexOfFile(file: { readonly file: string; readonly lastIndex?: number }): number {
  const name = parseFileName(file.file);
  if (name?.kind === 'closed') return Math.max(name.last, file.lastIndex ?? 0);
  return name?.kind === 'snapshot' ? name.index : (file.lastIndex ?? 0);
}
