/** Which files of a data directory belong to the log. */

import { parseFileName } from '../disk-format/index.ts';

export const METADATA_FILES: ReadonlySet<string> = new Set(['metadata1', 'metadata2']);

/** The page file (raft and disk spec section 5.11). */
export const PAGE_FILE = 'pages';
/** An empty marker file, created when a running node finds a damaged page. It makes the next startup verify all pages. */
export const PAGES_SUSPECT_FILE = 'pages-suspect';

/** Returns whether the log reads this file at startup. `info.yaml`, locks and other files do not belong to the log. */
export function isLoadedAtStartup(name: string): boolean {
  return (
    METADATA_FILES.has(name) || name === PAGE_FILE || name === PAGES_SUSPECT_FILE || parseFileName(name) !== undefined
  );
}

/** Returns whether the log opens this existing file for writing, at startup or later. */
export function isWrittenInPlace(name: string): boolean {
  return METADATA_FILES.has(name) || name === PAGE_FILE || parseFileName(name)?.kind === 'open';
}

/** Whether the file is a segment, a part of a snapshot, or holds the term and vote. */
export function isLogFile(name: string): boolean {
  return METADATA_FILES.has(name) || (parseFileName(name)?.kind ?? 'temporary') !== 'temporary';
}

/** The node renames damaged and unexpected files with these prefixes, so that startup ignores them. */
export const DAMAGED_PREFIX = 'damaged-';
export const UNEXPECTED_PREFIX = 'unexpected-';

/** Matches the directory, named after the time, to which a damaged node moves its files before it rejoins its cluster. */
const DAMAGED_DIRECTORY = /^damaged-\d+$/;

export function isQuarantined(name: string): boolean {
  if (DAMAGED_DIRECTORY.test(name)) return true;
  return [DAMAGED_PREFIX, UNEXPECTED_PREFIX].some(
    prefix => name.startsWith(prefix) && isLogFile(name.slice(prefix.length)),
  );
}

/** Startup keeps an incomplete write under this prefix. */
export const TORN_PREFIX = 'torn-';

/** Returns whether a file or directory holds data that this node, or C dqlite (`corrupt-`), has moved out of the log. */
export function isSetAside(name: string): boolean {
  return [DAMAGED_PREFIX, UNEXPECTED_PREFIX, TORN_PREFIX, 'corrupt-'].some(prefix => name.startsWith(prefix));
}

/** Returns the kind of a closed segment or snapshot, also an unfinished one, if it has data that entry `index` may have deleted. */
export function kindOfOldFile(name: string, index: number): 'segment' | 'snapshot' | 'temporary' | undefined {
  const parsed = parseFileName(name);
  if (parsed?.kind === 'temporary') return kindOfOldFile(parsed.of, index) && 'temporary';
  if (parsed?.kind === 'closed') return parsed.first <= index ? 'segment' : undefined;
  return parsed?.kind === 'snapshot' && parsed.index < index ? 'snapshot' : undefined;
}

/** Returns whether the node may have created the file. Other names are never touched: they may be broken links or hung mounts. */
export function isManagedFile(name: string): boolean {
  return isLoadedAtStartup(name) || isQuarantined(name) || name.startsWith('dqlite-node-');
}

/** A marker file that exists during a restore. Without it, a partly restored directory would look like an empty cluster. */
export const UNFINISHED_FILE = 'dqlite-node-unfinished';
