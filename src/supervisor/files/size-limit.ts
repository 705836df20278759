/** Predicts whether a `node:fs` call would make a replicated file too large, so that the call can fail before it changes anything. */

import fs from 'node:fs';
import path from 'node:path';
import { MAX_FILE_BYTES, skipReason, statsOf, unlessMissing, yieldIfDue } from './disk.ts';
import type { FileGlobs } from './globs.ts';

/** What a call is about to put at `target`: a number of bytes, or the file or directory `source`. */
export type PlannedWrite = { readonly target: string } & (
  | { readonly bytes: number; readonly isAppended: boolean }
  | { readonly source: string }
);

export const oversizedError = (file: string): { readonly code: string; readonly message: string } => ({
  code: 'EFBIG',
  message: `the limit is ${MAX_FILE_BYTES / 2 ** 20} MiB per file, and the cluster keeps its previous version. To keep ${path.basename(file)} only on this machine, declare it with --local`,
});

/** Resolves with a replicated path that would exceed the limit, if any. Rejects if a path cannot be read. */
export async function findOversizedResult(globs: FileGlobs, write: PlannedWrite): Promise<string | undefined> {
  const { target } = write;
  const isReplicated = globs.clusterNameOf(target, false) !== undefined;
  if ('bytes' in write) {
    const size = write.bytes + (write.isAppended ? (statsOf(target)?.size ?? 0) : 0);
    return isReplicated && size > MAX_FILE_BYTES ? target : undefined;
  }
  const stats = globs.isAffectedBy(target) ? statsOf(write.source) : undefined;
  if (stats === undefined) return undefined;
  if (!stats.isDirectory()) return isReplicated && skipReason(stats) === 'size' ? target : undefined;
  for (const name of unlessMissing(() => fs.readdirSync(write.source)) ?? []) {
    await yieldIfDue();
    const child = { target: path.join(target, name), source: path.join(write.source, name) };
    const found = await findOversizedResult(globs, child);
    if (found !== undefined) return found;
  }
  return undefined;
}
