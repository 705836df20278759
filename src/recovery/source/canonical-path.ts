import { readlinkSync, realpathSync } from 'node:fs';
import path from 'node:path';

/** The maximum number of symbolic links to follow, which guards against link loops. */
const MAX_LINKS = 8;

/** Resolves symbolic links, even dangling ones. A database's link dangles between the import and the first copy. */
export function canonicalPath(file: string, links = 0): string {
  try {
    return realpathSync.native(file);
  } catch {
    if (path.dirname(file) === file) return file;
    const parent = canonicalPath(path.dirname(file), links);
    const target = links < MAX_LINKS ? linkTarget(file) : undefined;
    return target === undefined
      ? path.join(parent, path.basename(file))
      : canonicalPath(path.resolve(parent, target), links + 1);
  }
}

/** Returns a directory's canonical path with a trailing separator, which is the prefix of every canonical path inside it. */
export const directoryPrefixOf = (directory: string): string =>
  path.join(canonicalPath(path.resolve(directory)), path.sep);

/** Returns whether `file` is `directory` or is below it, after symbolic links are resolved. */
export const isInside = (file: string, directory: string): boolean =>
  directoryPrefixOf(file).startsWith(directoryPrefixOf(directory));

function linkTarget(file: string): string | undefined {
  try {
    return readlinkSync(file);
  } catch {
    return undefined;
  }
}
