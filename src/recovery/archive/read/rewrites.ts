/** Finds a commit that wrote every page of a database, such as a VACUUM, so that a reader need not replay it. */

import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { LOCK_BYTE_PAGE } from '../../../core/pages/index.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import type { Archive } from './archive.ts';
import { ArchivedLog } from './archived-log.ts';
import type { LogObjectSlice } from './chain.ts';
import { commitsBetween, isSameName, type ArchivedCommit } from './changes.ts';
import type { ArchivedVersionPages } from './page-overlay.ts';
import type { SpoolOptions } from './page-spool.ts';
import { openVersion, type DatabaseLog } from './versions.ts';

/** Replaying a commit with fewer pages than this (4 MiB) is cheaper than opening a restore point. */
const MIN_REWRITE_PAGES = 1024;

export interface DatabaseRewrite {
  readonly entry: LogIndex;
  /** The database after `entry`. Its pages are fetched on demand. */
  readonly version: ArchivedVersionPages;
  close(): void;
}

/** Opens the newest rewrite in a log, if there is one. The caller must close it. Rejects with DqliteError or `FileError`. */
export async function openLastRewrite(
  archive: Archive,
  log: DatabaseLog,
  spool: SpoolOptions,
): Promise<DatabaseRewrite | undefined> {
  const { reader, timeline, after, last, database } = log;
  if (!(await reader.withRetries(() => hasLargeTransaction(log)))) return undefined;
  for await (const commit of commitsBetween(reader, timeline, after, last, database)) {
    const written = leadingPagesWritten(commit);
    if (written < MIN_REWRITE_PAGES) continue;
    const { version, close } = await openVersion(await archive.logsAt(commit.entry), database, spool);
    if (written >= version.size) return { entry: commit.entry, version, close };
    // Try only the newest candidate, because each attempt reads the indexes of the whole log.
    close();
    break;
  }
  return undefined;
}

/** Returns the greatest N such that the commit wrote every page from 1 to N. */
function leadingPagesWritten({ pageNumbers }: ArchivedCommit): number {
  const isWritten = new Uint8Array(pageNumbers.length + 2);
  for (const page of pageNumbers) isWritten[page] = 1;
  let count = 0;
  while (isWritten[count + 1] === 1 || count + 1 === LOCK_BYTE_PAGE) count++;
  return count;
}

/** Whether `log` contains a large transaction. Reads only indexes, so that a log without one is not read twice. */
async function hasLargeTransaction({ reader, timeline, after, last, database }: DatabaseLog): Promise<boolean> {
  const { chain } = await ArchivedLog.openAfter(reader, timeline, after, last);
  const [chunkIndexes, name] = [await reader.chunkIndexes(timeline, chain), encodeUtf8(database)];
  const hasPart = async ({ object }: LogObjectSlice): Promise<boolean> => {
    const listed = chunkIndexes.get(object.path);
    const index =
      object.kind === 'merged'
        ? await reader.readMergedIndex(object)
        : listed && (await reader.readChunkIndex(listed)).index;
    const { boundaries = [] } = index?.databases.find(database => isSameName(database.name, name)) ?? {};
    return boundaries.some(({ entry, isLast }) => !isLast && entry > after && entry <= last);
  };
  for (const [, found] of reader.prefetched(chain, () => 0, hasPart)) if (await found) return true;
  return false;
}
