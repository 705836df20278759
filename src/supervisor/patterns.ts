/** Parses DQLITE_REPLICATE, and maps files to databases and back. */

import { INTERNAL_PREFIX } from '../base/lib/internal-databases.ts';
import { canonicalPath, directoryPrefixOf, isInside } from '../recovery/source/canonical-path.ts';
import { readdirSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { hasContent } from '../drivers/sync/file-header.ts';

/** Matches files that are never replicated: SQLite's side files, and files that were moved aside after an import or a deletion. */
const NEVER_REPLICATED = /-(?:wal|shm|journal)$|\.(?:imported|deleted)-[0-9a-f]{8}$/;
export const LABELED_ENTRY: RegExp = /^([\w.-]+)=(.+)$/s;

export interface ReplicatedFile {
  readonly database: string;
  /** The absolute path, with symbolic links resolved. */
  readonly file: string;
}

interface Pattern {
  /** The pattern as written, but with an absolute path. */
  readonly text: string;
  /** The entry's machine-independent id: the database name, or for a glob, the pattern of its database names. */
  readonly entry: string;
  /** The file, or the directory before the first wildcard. */
  readonly root: string;
  /** The database name of a plain path, or the prefix of the names of a glob. */
  readonly name: string;
  /** Matches paths below the root, with `/` as the separator. Undefined for a plain path. */
  readonly glob: RegExp | undefined;
  readonly depth: number;
  readonly baseName: RegExp;
}

export const escapeRegExp = (text: string): string => text.replaceAll(/[$()*+.?[\\\]^{|}]/g, String.raw`\$&`);

/** Converts one path segment of a glob to a regular expression. As in a shell, a wildcard does not match a leading dot. */
const segmentRegExp = (glob: string): string =>
  (glob.startsWith('*') ? '(?!\\.)' : '') + glob.split(/\*+/).map(escapeRegExp).join('[^/]*');

function parsePattern(given: string, cwd: string, verb = 'replicate'): Pattern {
  const [, label, written = given] = LABELED_ENTRY.exec(given) ?? [];
  const absolute = path.resolve(cwd, written);
  const segments = absolute.split(path.sep);
  const last = segments.at(-1)!;
  const invalid = (reason: string): TypeError => new TypeError(`cannot ${verb} "${given}": ${reason}`);
  if (absolute.includes(',')) throw invalid(`${absolute} contains a comma`);
  if (/[?[{]/.test(written)) throw invalid('the only wildcards are * and **');
  if (/[/\\]$/.test(written) || ['', '**'].includes(last)) throw invalid('name files, such as data/*.db');
  if (NEVER_REPLICATED.test(last) || last === ':memory:' || (label ?? last).startsWith(INTERNAL_PREFIX))
    throw invalid('that name is reserved');
  const text = label === undefined ? absolute : `${label}=${absolute}`;
  const wild = segments.findIndex(segment => segment.includes('*'));
  if (wild === -1) {
    if (statSync(absolute, { throwIfNoEntry: false })?.isDirectory() === true) throw invalid('it is a directory');
    const baseName = new RegExp(`^(?:${escapeRegExp(last)}|${escapeRegExp(path.basename(canonicalPath(absolute)))})$`);
    const name = label ?? last;
    return { text, entry: name, root: absolute, name, glob: undefined, depth: 0, baseName };
  }
  const rest = segments.slice(wild);
  const directories = rest.slice(0, -1).map(item => (item === '**' ? '(?:(?!\\.)[^/]+/)*' : `${segmentRegExp(item)}/`));
  const name = label === undefined ? '' : `${label}-`;
  return {
    text,
    entry: name + rest.join('/'),
    root: path.resolve(segments.slice(0, wild).join(path.sep) + path.sep),
    name,
    glob: new RegExp(`^${directories.join('')}${segmentRegExp(last)}$`),
    depth: rest.includes('**') ? Infinity : rest.length,
    baseName: new RegExp(`^${segmentRegExp(last)}$`),
  };
}

function databaseForFile({ root, name, glob }: Pattern, file: string): string | undefined {
  if (glob === undefined) return canonicalPath(root) === file ? name : undefined;
  const relative = path.relative(canonicalPath(root), file).split(path.sep).join('/');
  if (!glob.test(relative) || NEVER_REPLICATED.test(relative)) return undefined;
  return name + relative.replaceAll('%', '%25').replaceAll('/', '%2F');
}

function fileForDatabase({ root, name, glob }: Pattern, database: string): string {
  const relative = database.slice(name.length).replaceAll('%2F', '/').replaceAll('%25', '%');
  return glob === undefined ? canonicalPath(root) : path.join(canonicalPath(root), relative);
}

function* filesBelow(directory: string, depth: number): Generator<string> {
  if (statSync(directory, { throwIfNoEntry: false })?.isDirectory() !== true) return;
  for (const entry of readdirSync(directory, { withFileTypes: true })) {
    const child = path.join(directory, entry.name);
    if (entry.isFile()) yield child;
    else if (entry.isDirectory() && depth > 1) yield* filesBelow(child, depth - 1);
  }
}

export class ReplicatedFiles {
  readonly #patterns: readonly Pattern[];
  readonly #localPatterns: readonly Pattern[];
  readonly #cwd: string;

  /** `local` lists files that are deliberately not replicated. It overrides globs, but not plain paths. Throws TypeError. */
  constructor(patterns: readonly string[], cwd: string = process.cwd(), local: readonly string[] = []) {
    this.#cwd = cwd;
    this.#localPatterns = local.map(pattern => parsePattern(pattern.replace(/\*\*$/, '**/*'), cwd, 'use --local'));
    // Plain paths take precedence over globs, and globs with longer name prefixes over those with shorter ones.
    const rank = ({ glob, name }: Pattern): number => (glob === undefined ? Number.MAX_SAFE_INTEGER : name.length);
    this.#patterns = patterns.map(pattern => parsePattern(pattern, cwd)).toSorted((a, b) => rank(b) - rank(a));
    for (const { root, glob } of this.#patterns) if (glob === undefined) this.find(root);
  }

  /** The DQLITE_REPLICATE entries, in a form that is the same on every machine. */
  get entries(): string[] {
    return this.#patterns.map(({ entry }) => entry).toSorted();
  }

  /** The entries with their absolute paths, in the same order on every machine. */
  get paths(): string[] {
    return this.#patterns.toSorted((a, b) => (a.entry < b.entry ? -1 : 1)).map(({ text }) => text);
  }

  /** The listed files, and the directories in which the globs begin. */
  get roots(): string[] {
    return this.#patterns.map(({ root }) => root);
  }

  /** The directories that directly contain replicated files. Omits globs that match directory names. */
  get directories(): string[] {
    return this.#patterns.flatMap(({ root, glob, depth }) => {
      if (glob === undefined) return path.dirname(canonicalPath(root));
      return depth === 1 ? root : [];
    });
  }

  /** The entries of `local` that can override a glob, in a form that is the same on every machine. */
  get exceptions(): string[] {
    const overlaps = (glob: Pattern, local: Pattern): boolean =>
      local.glob === undefined
        ? databaseForFile(glob, canonicalPath(local.root)) !== undefined
        : isInside(local.root, glob.root) || (local.depth > 1 && isInside(glob.root, local.root));
    const exceptions = this.#patterns.flatMap(glob =>
      this.#localPatterns
        .filter(local => glob.glob !== undefined && overlaps(glob, local))
        .map(({ text }) => `${glob.entry} ${path.relative(glob.root, text)}`),
    );
    return [...new Set(exceptions)].toSorted();
  }

  /** Returns the DQLITE_REPLICATE entry that matches a canonical path. */
  entryOf(file: string): string | undefined {
    return this.#patterns.find(pattern => databaseForFile(pattern, file) !== undefined)?.entry;
  }

  /** Whether a file is listed by its own path, and not only by a glob. */
  isListedByPath(file: string): boolean {
    return this.#patterns.some(pattern => pattern.glob === undefined && databaseForFile(pattern, file) !== undefined);
  }

  /** A cheap prefilter that tests only the base name. False means that the file is certainly not replicated. */
  mayMatch(file: string): boolean {
    const name = path.basename(file);
    return this.#patterns.some(({ baseName }) => baseName.test(name));
  }

  /** Looks up a replicated file, or returns undefined. Throws TypeError if another file has its database name. */
  find(given: string): ReplicatedFile | undefined {
    const file = canonicalPath(path.resolve(given));
    const database = this.nameOf(file);
    if (database === undefined) return undefined;
    const owner = this.fileOf(database);
    if (owner === file) return { database, file };
    throw new TypeError(
      `${file} cannot use the database name "${database}", which ${owner === undefined ? 'is reserved' : `belongs to ${owner}`}: ` +
        'give its entry in DQLITE_REPLICATE a name, as in users=data/users/*.db',
    );
  }

  /** Returns the database name of a canonical path. Unlike `find`, this never throws. */
  nameOf(file: string): string | undefined {
    const pattern = this.#patterns.find(item => databaseForFile(item, file) !== undefined);
    return pattern === undefined || (pattern.glob !== undefined && this.#isLocal(file))
      ? undefined
      : databaseForFile(pattern, file);
  }

  #isLocal(file: string): boolean {
    return this.#localPatterns.some(pattern => databaseForFile(pattern, file) !== undefined);
  }

  /** Whether a file is neither replicated nor declared as local. */
  isUnlisted(given: string): boolean {
    const file = canonicalPath(path.resolve(given));
    return this.nameOf(file) === undefined && !this.#isLocal(file);
  }

  /**
   * Whether a file is in the temporary directory. No file counts if a replicated file is there too or, without replicated files, the
   * working directory.
   */
  isTemporary(given: string): boolean {
    const lasting = this.#patterns.length > 0 ? this.roots : [this.#cwd];
    return isInside(given, tmpdir()) && !lasting.some(file => isInside(file, tmpdir()));
  }

  /** The entries for DQLITE_LOCAL, which are valid in any working directory. */
  get local(): string[] {
    return this.#localPatterns.map(({ text }) => text);
  }

  fileOf(database: string): string | undefined {
    if (database.startsWith(INTERNAL_PREFIX)) return undefined;
    // Mapping the path back to its database name also rejects names that would escape the root directory.
    return this.#patterns
      .map(pattern => fileForDatabase(pattern, database))
      .find(file => this.nameOf(file) === database);
  }

  mayContain(given: string): boolean {
    const directory = directoryPrefixOf(given);
    return this.#patterns.some(({ root, depth }) => {
      const inner = path.join(canonicalPath(root), path.sep);
      const levels = directory.slice(inner.length).split(path.sep).length;
      return inner.startsWith(directory) || (directory.startsWith(inner) && levels <= depth);
    });
  }

  /** Returns the existing replicated files inside a directory. */
  filesIn(given: string): ReplicatedFile[] {
    const directory = directoryPrefixOf(given);
    return this.mayContain(given) ? this.nonEmptyFiles().filter(({ file }) => file.startsWith(directory)) : [];
  }

  /** Returns the replicated files that exist and are not empty. */
  nonEmptyFiles(): ReplicatedFile[] {
    return this.candidateFiles().filter(({ file }) => [file, `${file}-wal`].some(hasContent));
  }

  /** Returns the plain paths, and the files that match a glob, even if they are empty. */
  candidateFiles(): ReplicatedFile[] {
    const candidates = this.#patterns.flatMap(({ root, glob, depth }) =>
      glob === undefined ? [canonicalPath(root)] : [...filesBelow(canonicalPath(root), depth)],
    );
    return [...new Set(candidates)].flatMap(file => (this.mayMatch(file) && this.find(file)) || []);
  }

  /** Returns the value for DQLITE_REPLICATE, which is valid in any working directory. */
  toString(): string {
    return this.#patterns.map(({ text }) => text).join();
  }
}
