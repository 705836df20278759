/**
 * Records which paths of this machine have been replicated, and under which names. An import needs that to tell this
 * machine's changes from its outdated copies (design rules, "Importing files").
 */

import fs from 'node:fs';
import path from 'node:path';
import { syncDirectory } from '../copy-record.ts';
import type { ReplicatedFiles } from '../patterns.ts';
import { flawOf, identityOf, list, read, statsOf, unlessMissing, yieldIfDue } from './disk.ts';
import { FileGlobs, isWithin, type GlobSettings } from './globs.ts';

/** What was on disk when the application first started here without replicating the paths. */
interface Baseline {
  /** By path. Null for a directory. */
  readonly hashes: Record<string, string | null>;
  /** By path. Missing in the records of older supervisors. */
  readonly modes?: Record<string, number>;
  /** By path: the identity of each root. */
  readonly roots: Record<string, string | undefined>;
}

/** A set of globs that this machine has used. */
export interface Coverage {
  readonly database: string;
  /** See `idOf`. If the database has been deleted since, a missing row is no evidence of a deleted file. */
  readonly id: string;
  readonly globs: FileGlobs;
  baseline?: Baseline;
}

type Stored = Omit<Coverage, 'globs'> & { readonly globs: GlobSettings };

/** Whether the glob's directory has been removed, unmounted or recreated, so that a missing file proves nothing. */
export const isRootReplaced = ({ roots }: Baseline, file: string): boolean =>
  Object.entries(roots).some(([root, identity]) => isWithin(file, root) && identityOf(statsOf(root)) !== identity);

const isSame = (one: Coverage, database: string, globs: FileGlobs): boolean =>
  one.database === database && JSON.stringify(one.globs.settings) === JSON.stringify(globs.settings);

export class CoverageRecord {
  readonly #file: string;
  #all: Coverage[];

  /** `directory` is the node's data directory. */
  constructor(directory: string, databases: ReplicatedFiles) {
    this.#file = path.join(directory, 'files', 'coverage.json');
    const stored = JSON.parse(unlessMissing(() => fs.readFileSync(this.#file, 'utf8')) ?? '[]') as Stored[];
    this.#all = stored.map(one => ({ ...one, globs: new FileGlobs(one.globs, databases) }));
  }

  /** The latest comes first. */
  get all(): readonly Coverage[] {
    return this.#all;
  }

  /** Returns how a path was last replicated, or undefined if it never was. */
  of(file: string, isDirectory: boolean): Coverage | undefined {
    return this.#all.find(({ globs }) => globs.nameOf(file, isDirectory) !== undefined);
  }

  /** Whether `adopt` was the last change, and had these arguments. */
  isAdopted(database: string, id: string, globs: FileGlobs): boolean {
    const [latest] = this.#all;
    return latest?.id === id && latest.baseline === undefined && isSame(latest, database, globs);
  }

  /** Must be called when the cluster has this machine's files for these globs. */
  adopt(database: string, id: string, globs: FileGlobs): void {
    const [latest] = this.#all;
    if (latest?.globs === globs && latest.id === id) return;
    this.#all = [{ database, id, globs }, ...this.#all.filter(one => !isSame(one, database, globs))];
    this.save();
  }

  /** Must be called before each start. Records the files that were replicated once, but that `current` omits. */
  async recordBaselines(current: FileGlobs | undefined): Promise<void> {
    for (const coverage of this.#all) {
      if (coverage.globs === current || coverage.baseline !== undefined) continue;
      const hashes: Baseline['hashes'] = {};
      const modes: Record<string, number> = {};
      // The operator may have excluded a path because it cannot be read.
      for (const found of (await list(coverage.globs, '/', true)).values()) {
        await yieldIfDue();
        if (flawOf(found.stats) !== undefined || this.of(found.file, found.stats.isDirectory()) !== coverage) continue;
        try {
          const entry = read(found)?.entry;
          if (entry !== undefined) [hashes[found.file], modes[found.file]] = [entry.hash, entry.mode];
        } catch (error) {
          if ((error as NodeJS.ErrnoException).code !== 'EACCES') throw error;
        }
      }
      const roots = Object.fromEntries(coverage.globs.roots.map(root => [root, identityOf(statsOf(root))]));
      coverage.baseline = { hashes, modes, roots };
      this.save();
    }
  }

  /** Must be called after a change to a `Coverage`. */
  save(): void {
    const directory = path.dirname(this.#file);
    const stored: Stored[] = this.#all.map(one => ({ ...one, globs: one.globs.settings }));
    fs.mkdirSync(directory, { recursive: true, mode: 0o700 });
    fs.writeFileSync(`${this.#file}.new`, JSON.stringify(stored), { mode: 0o600, flush: true });
    fs.renameSync(`${this.#file}.new`, this.#file);
    syncDirectory(directory);
  }
}
