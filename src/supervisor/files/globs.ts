/** The globs of `--replicate-files`. They map paths to names that are the same on every machine, and back. */

import { lstatSync, statSync } from 'node:fs';
import path from 'node:path';
import { messageOf } from '../../base/lib/errors.ts';
import { canonicalPath } from '../../recovery/source/canonical-path.ts';
import { escapeRegExp, LABELED_ENTRY, type ReplicatedFiles } from '../patterns.ts';

/** Matches the suffix of a replicated database's SQLite side files, and of its files that were moved aside, but not a date. */
const SIDE_FILE_SUFFIX = /(?:\.(?:imported|deleted)-(?!20\d\d[01]\d[0-3]\d)[\da-f]{8})?(?:-wal|-shm|-journal)?$/;
const PUBLISHER_TEMP_FILE = /\/\.dqlite-copy-[\da-f]{8}(?:-[\da-f]{4}){3}-[^/]*$/;

export interface Glob {
  /** The directory before the first wildcard, without symbolic links. */
  readonly root: string;
  /** The symbolic links on the path to the root, as the operator specified it. */
  readonly links?: readonly string[];
  /** The root's name in the cluster, which is the same on every machine. */
  readonly name: string;
  readonly rest: readonly string[];
}

export interface GlobSettings {
  readonly globs: readonly Glob[];
  /** The globs from `--local`. */
  readonly local: readonly Glob[];
  /** The node's data directory, secret file and archive. */
  readonly reserved: readonly string[];
}

export const isWithin = (file: string, directory: string): boolean =>
  file === directory || file.startsWith(directory.endsWith('/') ? directory : `${directory}/`);

const relativeTo = (root: string, file: string): string => file.slice(root.length).replace(/^\//, '');

/** Parses the `--replicate-files` entries (`globs`) and the `--local` entries (`local`). Throws TypeError. */
export const parseGlobs = (
  globs: readonly string[],
  local: readonly string[],
  reserved: readonly string[],
): GlobSettings => ({
  globs: globs.map(glob => parseGlob(glob, process.cwd())),
  local: local.map(glob => parseGlob(glob, process.cwd())),
  reserved: reserved.map(file => canonicalPath(path.resolve(file))),
});

export const MOVED_ROOT_MESSAGE = 'files there are not replicated';

/** Returns an error message if a glob resolves to a different root directory than at startup, when it was parsed in `startCwd`. */
export function globRootChangeError(
  globs: readonly string[],
  settings: GlobSettings,
  startCwd: string,
): string | undefined {
  try {
    // Do not use `process.cwd()`, which is cached and misses a rename of the working directory.
    const cwd = canonicalPath('.');
    const moved = globs.find((glob, i) => {
      const { root } = settings.globs[i]!;
      // Also check the working directory, even for an absolute glob: the application's relative paths follow it.
      return parseGlob(glob, cwd).root !== root || (cwd !== startCwd && isWithin(root, startCwd));
    });
    return (
      moved &&
      `--replicate-files "${moved}" leads to another directory than at the start, and ${MOVED_ROOT_MESSAGE}: restart this machine's supervisor`
    );
  } catch (error) {
    return messageOf(error);
  }
}

function symlinksInPath(directory: string): string[] {
  if (directory === '/') return [];
  const file = path.join(canonicalPath(path.dirname(directory)), path.basename(directory));
  const isLink = lstatSync(file, { throwIfNoEntry: false })?.isSymbolicLink() === true;
  return [...symlinksInPath(path.dirname(directory)), ...(isLink ? [file] : [])];
}

function parseGlob(given: string, cwd: string): Glob {
  const [, label, written = given] = LABELED_ENTRY.exec(given) ?? [];
  const invalid = (reason: string): TypeError => new TypeError(`cannot use --replicate-files "${given}": ${reason}`);
  if (/[?[{]/.test(written)) throw invalid('the only wildcards are * and **');
  if (/^~(?:\/|$)/.test(written)) throw invalid('~ is not expanded, so write the full path');
  const absolute = path.resolve(cwd, written);
  if (written.endsWith('/') || statSync(absolute, { throwIfNoEntry: false })?.isDirectory() === true)
    throw invalid(`it is a directory. For all files below it, use '${path.join(written, '**')}'`);
  const segments = absolute.replace(/\/\*\*$/, '/**/*').split('/');
  const wild = segments.findIndex(segment => segment.includes('*'));
  const directory = segments.slice(0, wild).join('/') || '/';
  const isPortable = !path.isAbsolute(written) || (cwd !== '/' && isWithin(directory, cwd));
  const name = isPortable ? path.relative(cwd, directory) || '.' : directory;
  return {
    root: canonicalPath(directory),
    links: symlinksInPath(directory),
    name: label === undefined ? name : `${label}=`,
    rest: segments.slice(wild),
  };
}

/** Unlike in a shell, a wildcard matches a leading dot, because applications keep their keys in such files. */
const segmentRegExp = (segment: string): string =>
  segment === '**' ? '(?:[^/]+/)*' : `${segment.split(/\*+/).map(escapeRegExp).join('[^/]*')}/`;

/** Matches paths against one glob. Its regular expressions apply to the path relative to the root, plus a trailing slash. */
class GlobMatcher {
  readonly root: string;
  readonly name: string;
  readonly entry: string;
  readonly #filePattern: RegExp;
  /** The directories that can contain a match, at any depth. */
  readonly #directoryPattern: RegExp;
  /** The directories in which everything matches. */
  readonly #subtreePattern: RegExp | undefined;

  constructor({ root, name, rest }: Glob) {
    const sources = rest.map(segmentRegExp);
    this.root = root;
    this.name = name;
    this.entry = path.join(name, ...rest);
    this.#filePattern = new RegExp(`^${sources.join('')}$`);
    this.#directoryPattern = new RegExp(
      `^${sources.slice(0, -1).reduceRight((inner, part) => `(?:${part}${inner})?`, '')}$`,
    );
    this.#subtreePattern =
      rest.slice(-2).join('/') === '**/*' ? new RegExp(`^${sources.slice(0, -1).join('')}$`) : undefined;
  }

  matches(file: string, isDirectory: boolean): boolean {
    return this.#test(isDirectory ? this.#directoryPattern : this.#filePattern, file);
  }

  matchesAllIn(directory: string): boolean {
    return this.#subtreePattern !== undefined && this.#test(this.#subtreePattern, directory);
  }

  #test(expression: RegExp, file: string): boolean {
    return isWithin(file, this.root) && expression.test(file === this.root ? '' : `${relativeTo(this.root, file)}/`);
  }
}

/** Returns a predicate that tests whether a file's name in the cluster matches one of these glob entries. */
export function nameMatcher(entries: readonly string[]): (name: string, isDirectory: boolean) => boolean {
  const rooted = (name: string): string => (path.isAbsolute(name) ? `/absolute${name}` : `/relative/${name}`);
  const matchers = entries.map(
    entry => new GlobMatcher({ root: '/', name: '', rest: rooted(entry).split('/').slice(1) }),
  );
  return (name, isDirectory) => matchers.some(matcher => matcher.matches(rooted(name), isDirectory));
}

/** Maps local paths to cluster names and back. All paths must be absolute, with no symbolic link before the last segment. */
export class FileGlobs {
  readonly settings: GlobSettings;
  readonly roots: readonly string[];
  readonly #globs: readonly GlobMatcher[];
  readonly #localGlobs: readonly GlobMatcher[];
  /** Paths that are never replicated: the reserved paths, and symbolic links that appear in a glob as the operator wrote it. */
  readonly #excludedPaths: readonly string[];
  readonly #databases: ReplicatedFiles;

  /** Throws TypeError if two directories share a name, or if a glob is inside a reserved path. */
  constructor(settings: GlobSettings, databases: ReplicatedFiles) {
    this.settings = settings;
    this.#databases = databases;
    this.#excludedPaths = [
      ...settings.reserved,
      ...[...settings.globs, ...settings.local].flatMap(({ links = [] }) => links),
    ];
    // Sort the globs, so that the order of the options does not decide the name of a file that two globs match.
    this.#globs = settings.globs.map(glob => new GlobMatcher(glob)).toSorted((a, b) => (a.entry < b.entry ? -1 : 1));
    this.#localGlobs = settings.local.map(glob => new GlobMatcher(glob));
    this.roots = [...new Set(this.#globs.map(({ root }) => root))];
    for (const { name, root } of this.#globs) {
      if (this.#globs.some(other => other.name === name && other.root !== root))
        throw new TypeError(`--replicate-files uses the name ${name} for two directories`);
      if (settings.reserved.some(reserved => isWithin(root, reserved)))
        throw new TypeError(`cannot use --replicate-files in ${root}: it is in the node's data directory or archive`);
    }
  }

  /** The globs, in a form that is the same on every machine. */
  get entries(): string[] {
    return [...new Set(this.#globs.map(({ entry }) => entry))];
  }

  /** The root directories of labeled globs, such as `state=/srv/a/*.json`. An unlabeled glob is named after its path. */
  get labeledRoots(): string[] {
    return this.#globs.filter(({ name }) => name.endsWith('=')).map(({ root }) => root);
  }

  /**
   * The exceptions to the globs, in the machine-independent form of `entries`: `--local` entries that can override a glob,
   * and pairs of overlapping globs that name a file differently. Removing any exception makes a new import necessary.
   */
  get exceptions(): string[] {
    const exceptions = this.settings.local.flatMap(({ root, rest }) =>
      this.#globs
        .filter(glob => isWithin(root, glob.root) || (isWithin(glob.root, root) && rest.length > 1))
        .map(glob => path.join(glob.name, path.relative(glob.root, root), ...rest)),
    );
    const overlaps = this.#globs.flatMap(outer =>
      this.#globs
        .filter(({ root }) => isWithin(root, outer.root))
        .filter(({ root, name }) => path.join(outer.name, relativeTo(outer.root, root)) !== name)
        .map(inner => `${inner.entry} within ${outer.entry}`),
    );
    return [...new Set([...exceptions, ...overlaps])].toSorted();
  }

  /** Returns a path's name in the cluster, or undefined if it is not replicated. A directory counts if it can contain a match. */
  clusterNameOf(file: string, isDirectory: boolean): string | undefined {
    const glob = this.#globs.find(part => part.matches(file, isDirectory));
    if (glob === undefined || this.#isExcluded(file, isDirectory)) return undefined;
    return path.join(glob.name, relativeTo(glob.root, file));
  }

  /** Returns the local path for a name in the cluster, or undefined if no glob produces that name. */
  localPathOf(name: string, isDirectory: boolean): string | undefined {
    // Mapping the path back to its name also rejects names that would escape the root directory.
    return this.#globs
      .map(glob => path.join(glob.root, glob.name === '.' ? name : name.slice(glob.name.length), '.'))
      .find(file => this.clusterNameOf(file, isDirectory) === name);
  }

  /** Returns the globs (see `entries`) that match a path. */
  entriesOf(file: string, isDirectory = false): string[] {
    return this.#globs.filter(glob => glob.matches(file, isDirectory)).map(({ entry }) => entry);
  }

  /** Whether a change at the path can affect a replicated file or directory. */
  isAffectedBy(file: string): boolean {
    return (this.clusterNameOf(file, false) ?? this.clusterNameOf(file, true)) !== undefined || this.isAboveRoot(file);
  }

  isAboveRoot(file: string): boolean {
    return this.roots.some(root => isWithin(root, file));
  }

  #isExcluded(file: string, isDirectory: boolean): boolean {
    if (this.#excludedPaths.some(excluded => isWithin(file, excluded)) || PUBLISHER_TEMP_FILE.test(file)) return true;
    if (this.#localGlobs.some(glob => glob.matchesAllIn(file) || (!isDirectory && glob.matches(file, false))))
      return true;
    return !isDirectory && (this.#isDatabase(file) || this.#isDatabase(file.replace(SIDE_FILE_SUFFIX, '')));
  }

  #isDatabase(file: string): boolean {
    try {
      return this.#databases.mayMatch(file) && this.#databases.find(file) !== undefined;
    } catch {
      // `find` throws if two databases share a name. The drivers report that error, so just exclude the file.
      return true;
    }
  }
}
