/** Compares a standby's files with the cluster's. They are updated only when it takes over. */

import path from 'node:path';
import type { Client } from '../../client/index.ts';
import type { Concern } from '../../protocol/lease/index.ts';
import { findLocalFile, listFiles, readEntry, skipReason, isMountedReadOnly, yieldIfDue } from './disk.ts';
import { isWithin, type FileGlobs } from './globs.ts';
import { concernFor, skippedFileConcerns } from './session.ts';
import { readEntries, unlessNoTables } from './store.ts';

/** What a call reads: whether the path exists, its content, the names in the directory, or everything below it. */
export type ReadKind = 'presence' | 'content' | 'names' | 'tree';

/** Returns a stale local path that would make this read differ from the same read on the active machine, or undefined. */
export async function findStalePath(
  client: Client,
  globs: FileGlobs,
  top: string,
  kind: ReadKind,
): Promise<string | undefined> {
  const isListing = kind === 'names' || kind === 'tree';
  const name = globs.clusterNameOf(top, false) ?? globs.clusterNameOf(top, true);
  if (name === undefined && kind !== 'tree') return undefined;
  const entries = (await unlessNoTables(readEntries(client, isListing ? undefined : name)))?.values() ?? [];
  const hashes = new Map([...entries].map(entry => [globs.localPathOf(entry.name, entry.hash === null), entry.hash]));
  const files = new Set([top, ...hashes.keys(), ...(isListing ? (await listFiles(globs, top)).keys() : [])]);
  return [...files].find(file => {
    if (file === undefined || !isWithin(file, top)) return false;
    if (kind === 'names' && file !== top && path.dirname(file) !== top) return false;
    const [local, hash] = [findLocalFile(globs, file), hashes.get(file)];
    if (local === undefined) return hash !== undefined;
    if (local.stats.isDirectory()) return typeof hash === 'string';
    if (kind === 'presence' || kind === 'names') return typeof hash !== 'string';
    return skipReason(local.stats) !== undefined || readEntry(local)?.entry.hash !== hash;
  });
}

/** Reports the files that cannot be replicated, and those that a takeover could not update. */
export async function checkStandbyFiles(client: Client, globs: FileGlobs): Promise<Concern[]> {
  const local = [...(await listFiles(globs)).values()];
  const readOnly: string[] = [];
  for (const { file, stats } of local) {
    await yieldIfDue();
    if (stats.isFile() && isMountedReadOnly(file) && (await findStalePath(client, globs, file, 'content')))
      readOnly.push(file);
  }
  return [
    ...skippedFileConcerns(new Map(local.map(({ file, stats }) => [file, skipReason(stats)]))),
    ...concernFor(
      'problem',
      readOnly,
      "files that differ from the cluster's are mounted read-only",
      '. Mount them writable, or declare them with --local',
    ),
  ];
}
