/** Reads and checks a whole data directory for startup, without changing it. */

import type { Clock, Files, Logger } from '../../base/host/types.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { damageError } from './damage.ts';
import { SegmentLoader } from './load-segments.ts';
import { MetadataStore } from './metadata-store.ts';
import { PAGE_FILE } from './file-names.ts';
import type { PageStorageOptions } from './page-storage.ts';
import type { DamagedSnapshot } from './snapshot-inventory.ts';
import { discardingSink, SnapshotStore } from './snapshot-store.ts';
import type { LatestSnapshot, RestoreSinkFactory, Snapshot } from './snapshot-store.ts';

export interface LoadedDirectory extends LatestSnapshot {
  /** All file names in the directory. */
  readonly names: readonly string[];
  readonly metadata: MetadataStore;
  readonly snapshots: SnapshotStore;
  readonly segments: SegmentLoader;
}

export interface LoadOptions {
  readonly files: Files;
  readonly clock: Clock;
  readonly directory: string;
  readonly logger: Logger;
  /** Receives the content of the newest readable snapshot. Without this option, loading does not read the content. */
  readonly restore?: RestoreSinkFactory | undefined;
  /** If set, opens the page file for writing. A large full snapshot is then restored into the page file. */
  readonly pages?: PageStorageOptions | undefined;
  /** If true, a page file without a snapshot or log is an error. Otherwise it counts as the remains of an interrupted transfer. */
  readonly mustHaveData?: boolean | undefined;
}

/** Called once, after the directory has been checked and before it is changed. A rejection aborts the startup. */
type ApproveDirectory = (loaded: LoadedDirectory) => Promise<void>;

/** Rejects with DqliteError DAMAGED or IO, or with `FileError`. */
export async function loadDirectory(options: LoadOptions, approve?: ApproveDirectory): Promise<LoadedDirectory> {
  const { files, clock, directory, logger, pages } = options;
  const names = await files.list(directory);
  const metadata = await MetadataStore.load(files, directory);
  const snapshots = new SnapshotStore(files, directory, clock, logger);
  const isEmptied = pages !== undefined && names.includes(PAGE_FILE) && !(await snapshots.mayNeedPageFile(names));
  const checked = isEmptied ? await checkWithoutPageFile(options, { names, metadata, snapshots }) : undefined;
  if (checked !== undefined) await approve?.(checked);
  const isPageFileUsed = pages !== undefined && (await snapshots.openPages(names, pages));
  try {
    const loaded = await loadContent(options, { names, metadata, snapshots });
    if (checked === undefined) await approve?.(loaded);
    return loaded;
  } catch (error) {
    await snapshots.pages?.truncateToOriginalSize().catch(() => {});
    await snapshots.closePages(isPageFileUsed || names.includes(PAGE_FILE)).catch(() => {});
    throw error;
  }
}

/**
 * Runs before a page file without a root file is emptied. Checks that the directory is complete without the page file,
 * because the root file may only have been moved away. Returns undefined if the page file is already empty.
 */
async function checkWithoutPageFile(
  options: LoadOptions,
  found: Pick<LoadedDirectory, 'names' | 'metadata' | 'snapshots'>,
): Promise<LoadedDirectory | undefined> {
  const { files, directory, mustHaveData = false } = options;
  const file = await files.open(files.join(directory, PAGE_FILE), { mode: 'read' });
  const size = await file.size().finally(() => file.close());
  if (size === 0) return undefined;
  const loaded = await loadContent({ ...options, restore: discardingSink }, found);
  if (!mustHaveData || loaded.snapshot !== undefined || loaded.segments.segments.length > 0) return loaded;
  throw damageError({
    directory,
    file: PAGE_FILE,
    problem: `it has ${size} bytes, but the directory has no snapshot and no log`,
    impact: 'all databases are affected unless the files "snapshot-*" are put back',
  });
}

async function loadContent(
  { files, directory, logger, restore }: LoadOptions,
  { names, metadata, snapshots }: Pick<LoadedDirectory, 'names' | 'metadata' | 'snapshots'>,
): Promise<LoadedDirectory> {
  const latest = await snapshots.findLatest(names, restore);
  const segments = new SegmentLoader(files, directory, logger);
  const neededIndex = Math.max(latest.unfinishedIndex, ...latest.damaged.map(({ index }) => index));
  try {
    await segments.load(names, latest.snapshot?.index ?? 0, neededIndex);
    checkTerm(directory, metadata, latest.snapshot, segments);
  } catch (error) {
    // If a snapshot is damaged, report that damage instead of this error: the snapshot may cover the entries that are missing.
    const [newest] = latest.damaged;
    throw newest !== undefined && error instanceof DqliteError ? unrecoverableError(newest) : error;
  }
  // The log can replace a damaged snapshot only if it has the snapshot's last entry with the same term. A match proves that
  // the snapshot was built from the entries in this log.
  const lost = latest.damaged.find(({ index, term }) => segments.termAt(index) !== term);
  if (lost !== undefined) throw unrecoverableError(lost);
  return { ...latest, names, metadata, snapshots, segments };
}

function unrecoverableError({ error }: DamagedSnapshot): DqliteError {
  const message = `${error.message}; it cannot be rebuilt from older snapshots and the log`;
  return new DqliteError('DAMAGED', message, { hint: error.hint, cause: error });
}

/** Checks that the metadata is not older than the log. A term is stored before its first entry is written. */
function checkTerm(
  directory: string,
  { term }: MetadataStore,
  snapshot: Snapshot | undefined,
  { segments }: SegmentLoader,
): void {
  const newest = segments.reduce((max, segment) => Math.max(max, segment.newestTerm), snapshot?.term ?? 0);
  if (newest <= term) return;
  throw damageError({
    directory,
    file: 'metadata1 and metadata2',
    problem: `the stored term is ${term}, but the log has entries from term ${newest}`,
    impact: 'the current term and vote are unknown, and voting again could elect two leaders',
  });
}
