/** Converts the directory of a stopped node from the page file back to C dqlite's snapshot format. */

import { silentLogger, type Host } from '../../base/host/index.ts';
import { formatBytes } from '../../base/lib/bytes-text.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { discardingSink, isLoadedAtStartup, Log, UNFINISHED_FILE } from '../../core/log/index.ts';
import type { RestoreSinkFactory } from '../../core/log/index.ts';

/** The extra free space that a conversion needs: a factor for the snapshot's framing, plus room for the next log segment. */
const SPACE_MARGIN_RATIO = 1.001;
const SPACE_MARGIN_BYTES = 16 * 2 ** 20;

type OnProgress = (done: number, total: number) => void;

/**
 * Resolves with whether the directory had a root file to convert. An interrupted conversion leaves a valid directory, and
 * another call finishes it. Rejects with DqliteError CONFIGURATION, LOCKED, DAMAGED or IO, or with `FileError`.
 */
export async function convertToFullSnapshot(
  host: Host,
  directory: string,
  onProgress: OnProgress = () => {},
): Promise<boolean> {
  const names = await host.files.list(directory);
  if (names.includes(UNFINISHED_FILE) || !names.some(isLoadedAtStartup)) {
    const what = names.includes(UNFINISHED_FILE) ? 'an incomplete restore' : 'no Raft log';
    throw new DqliteError('CONFIGURATION', `${directory} contains ${what}: there is nothing to convert`, {
      hint: 'specify the data directory of a stopped node',
    });
  }
  try {
    return await convertNewestSnapshot(host, directory, undefined, onProgress);
  } catch (error) {
    if (!(error instanceof DqliteError) || error.code !== 'DAMAGED') throw error;
    // Retry with verification, which makes the log fall back to an older snapshot if that loses nothing.
    await convertNewestSnapshot(host, directory, discardingSink, onProgress);
    return true;
  }
}

async function convertNewestSnapshot(
  host: Host,
  directory: string,
  restore: RestoreSinkFactory | undefined,
  onProgress: OnProgress,
): Promise<boolean> {
  const log = await Log.open({ ...host, directory, logger: silentLogger, restore });
  try {
    return await log.convertSnapshot(async (done, total) => {
      if (done === 0) await checkSpace(host, directory, total);
      onProgress(done, total);
    });
  } finally {
    await log.close();
  }
}

async function checkSpace({ files }: Host, directory: string, snapshotBytes: number): Promise<void> {
  const needed = Math.ceil(snapshotBytes * SPACE_MARGIN_RATIO + SPACE_MARGIN_BYTES);
  const free = (await files.freeBytes?.(directory)) ?? Infinity;
  if (free >= needed) return;
  const reason = `the new snapshot needs ${formatBytes(needed)} of free disk space, but ${formatBytes(free)} are free`;
  throw new DqliteError('IO', `${directory} cannot be converted: ${reason}`, {
    hint: 'free some space, or copy the directory to a larger disk and convert it there',
  });
}
