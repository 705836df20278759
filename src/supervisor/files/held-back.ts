/** Decides which other files must wait when the scan cannot commit a file. */

import path from 'node:path';
import type { FileCapture } from './capture.ts';
import { fileIdOf, skipReason, type FileEntry } from './disk.ts';

/** The names that identify a Git repository, and a LevelDB or RocksDB database. */
const STORE_MARKERS = [
  ['HEAD', 'objects'],
  ['CURRENT', 'LOCK'],
];

/** Returns a path and its parent directories, innermost first. */
export const withParents = (file: string): string[] => (file === '/' ? [] : [file, ...withParents(path.dirname(file))]);

/** Returns the files and directories that must keep their stored state, each with the reason. */
export function heldBackPaths(
  { listing, busy, unreadable }: FileCapture,
  roots: readonly string[],
): Map<string, string> {
  const isStore = (directory: string): boolean =>
    STORE_MARKERS.some(names => names.every(name => listing.has(path.join(directory, name))));
  const storeOf = (file: string): string | undefined => withParents(file).find(isStore);
  const held = new Map<string, string>();
  for (const file of busy) {
    const top = withParents(file).find(parent => roots.includes(path.dirname(parent)));
    held.set(storeOf(file) ?? top ?? file, 'changes too often to be read in one state');
  }
  for (const [file, message] of unreadable) held.set(storeOf(file) ?? file, message);
  for (const { file, stats } of listing.values()) {
    const store = skipReason(stats) === 'size' ? storeOf(file) : undefined;
    if (store !== undefined) held.set(store, `${path.relative(store, file)} is too large`);
  }
  return held;
}

/** Returns the missing paths whose files seem to have moved to a held-back path. Deleting them would lose both names. */
export function sourcesOfHeldFiles(
  { images }: FileCapture,
  isHeld: (file: string) => boolean,
  storedAt: (file: string) => FileEntry | undefined,
  storedFileIdOf: (file: string) => string | undefined,
): string[] {
  const isMissing = (file: string): boolean => images.has(file) && images.get(file)!.found === undefined;
  const heldStats = [...images].flatMap(([file, { found }]) =>
    found !== undefined && isHeld(file) ? found.stats : [],
  );
  // The id survives an edit, and the size and time survive a move to another file system.
  const heldIds = new Set(heldStats.map(fileIdOf));
  const heldVersions = new Set(heldStats.map(({ size, mtimeMs }) => `${size} ${Math.round(mtimeMs)}`));
  return [...images.keys()].flatMap(file => {
    const stored = isMissing(file) && !isHeld(file) ? storedAt(file) : undefined;
    return stored && (heldIds.has(storedFileIdOf(file)) || heldVersions.has(`${stored.size} ${stored.modifiedMs}`))
      ? withParents(file).findLast(isMissing)!
      : [];
  });
}
