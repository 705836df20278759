/** Which files of a data directory belong to the log. */

import { parseFileName } from '../disk-format/index.ts';

export const METADATA: ReadonlySet<string> = new Set(['metadata1', 'metadata2']);

/** The page file (raft and disk spec section 5.11). */
export const PAGES = 'pages';
/** An empty file that makes the next start verify all pages, because a running node has found a damaged one. */
export const PAGES_SUSPECT = 'pages-suspect';

/** Whether a start reads the file. `info.yaml`, locks and other files do not belong to the log. */
export function isDirectoryFile(name: string): boolean {
  return METADATA.has(name) || name === PAGES || name === PAGES_SUSPECT || parseFileName(name) !== undefined;
}

/** Whether the file is a segment, a part of a snapshot, or holds the term and vote. */
export function isLogFile(name: string): boolean {
  return METADATA.has(name) || (parseFileName(name)?.kind ?? 'temporary') !== 'temporary';
}

/** A start ignores files that the node has renamed with these prefixes. */
export const DAMAGED_PREFIX = 'damaged-';
export const UNEXPECTED_PREFIX = 'unexpected-';

/** When a node rejoins its cluster, its files move to a directory that is named after the current time. */
const DAMAGED_DIRECTORY = /^damaged-\d+$/;

export function isSetAside(name: string): boolean {
  if (DAMAGED_DIRECTORY.test(name)) return true;
  return [DAMAGED_PREFIX, UNEXPECTED_PREFIX].some(
    prefix => name.startsWith(prefix) && isLogFile(name.slice(prefix.length)),
  );
}

/** Whether the node may have created the file. Any other name can be a broken link, or a mount that hangs. */
export function isNodeFile(name: string): boolean {
  return isDirectoryFile(name) || isSetAside(name) || name.startsWith('dqlite-node-');
}

/** Exists while a directory is being restored, because a partly written one looks like an empty cluster. */
export const UNFINISHED = 'dqlite-node-unfinished';
