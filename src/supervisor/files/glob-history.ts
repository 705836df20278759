/**
 * Records which paths of this machine have been replicated, and under which names. An import uses this record to distinguish
 * local changes from outdated copies (design rules, "Importing files").
 */

import fs from 'node:fs';
import path from 'node:path';
import { syncDirectory } from '../copies/copy-record.ts';
import type { ReplicatedFiles } from '../patterns.ts';
import { skipReason, fileIdOf, listFiles, readEntry, statsOf, unlessMissing, yieldIfDue } from './disk.ts';
import { FileGlobs, isWithin, type GlobSettings } from './globs.ts';

/** The state of formerly replicated paths when the application first started here without replicating them. */
interface DiskBaseline {
  /** Content hashes by path. Null for a directory. */
  readonly hashes: Record<string, string | null>;
  /** File modes by path. Missing in records that older supervisors wrote. */
  readonly modes?: Record<string, number>;
  /** The identity (see `fileIdOf`) of each glob root, by path. */
  readonly roots: Record<string, string | undefined>;
}

/** A set of globs that this machine has used. */
export interface UsedGlobs {
  readonly database: string;
  /** The database's id (see `databaseIdOf`). If the database was recreated since, a missing row does not mean a deleted file. */
  readonly id: string;
  readonly globs: FileGlobs;
  baseline?: DiskBaseline;
}

type StoredGlobs = Omit<UsedGlobs, 'globs'> & { readonly globs: GlobSettings };

/** Whether a glob root above `file` was removed, unmounted or recreated. If so, a missing file does not imply a deletion. */
export const isRootReplaced = ({ roots }: DiskBaseline, file: string): boolean =>
  Object.entries(roots).some(([root, identity]) => isWithin(file, root) && fileIdOf(statsOf(root)) !== identity);

const hasSameGlobs = (set: UsedGlobs, database: string, globs: FileGlobs): boolean =>
  set.database === database && JSON.stringify(set.globs.settings) === JSON.stringify(globs.settings);

export class GlobHistory {
  readonly #file: string;
  #usedGlobs: UsedGlobs[];

  /** `directory` is the node's data directory. */
  constructor(directory: string, databases: ReplicatedFiles) {
    this.#file = path.join(directory, 'files', 'coverage.json');
    const stored = JSON.parse(unlessMissing(() => fs.readFileSync(this.#file, 'utf8')) ?? '[]') as StoredGlobs[];
    this.#usedGlobs = stored.map(set => ({ ...set, globs: new FileGlobs(set.globs, databases) }));
  }

  /** All glob sets that this machine has used, newest first. */
  get all(): readonly UsedGlobs[] {
    return this.#usedGlobs;
  }

  /** Returns the newest glob set that replicated a path, or undefined if the path was never replicated. */
  usedGlobsFor(file: string, isDirectory: boolean): UsedGlobs | undefined {
    return this.#usedGlobs.find(({ globs }) => globs.clusterNameOf(file, isDirectory) !== undefined);
  }

  /** Whether this database and these globs are the newest set, and no instance has started here without them. */
  isCurrent(database: string, id: string, globs: FileGlobs): boolean {
    const [latest] = this.#usedGlobs;
    return latest?.id === id && latest.baseline === undefined && hasSameGlobs(latest, database, globs);
  }

  /** Makes these globs the newest set. Must be called once this machine's files that match them are in the cluster. */
  adopt(database: string, id: string, globs: FileGlobs): void {
    const [latest] = this.#usedGlobs;
    if (latest?.globs === globs && latest.id === id) return;
    this.#usedGlobs = [{ database, id, globs }, ...this.#usedGlobs.filter(set => !hasSameGlobs(set, database, globs))];
    this.save();
  }

  /** Must be called before each start. Records the hashes of files that earlier globs replicated but `current` omits. */
  async recordBaselines(current: FileGlobs | undefined): Promise<void> {
    for (const coverage of this.#usedGlobs) {
      if (coverage.globs === current || coverage.baseline !== undefined) continue;
      const hashes: DiskBaseline['hashes'] = {};
      const modes: Record<string, number> = {};
      // Skip unreadable paths, because the operator may have excluded a path for exactly that reason.
      for (const found of (await listFiles(coverage.globs, '/', () => {})).values()) {
        await yieldIfDue();
        if (
          skipReason(found.stats) !== undefined ||
          this.usedGlobsFor(found.file, found.stats.isDirectory()) !== coverage
        )
          continue;
        try {
          const entry = readEntry(found)?.entry;
          if (entry !== undefined) [hashes[found.file], modes[found.file]] = [entry.hash, entry.mode];
        } catch (error) {
          if ((error as NodeJS.ErrnoException).code !== 'EACCES') throw error;
        }
      }
      const roots = Object.fromEntries(coverage.globs.roots.map(root => [root, fileIdOf(statsOf(root))]));
      coverage.baseline = { hashes, modes, roots };
      this.save();
    }
  }

  /** Writes the record to disk. Must be called after a change to a `UsedGlobs`. */
  save(): void {
    const directory = path.dirname(this.#file);
    const stored: StoredGlobs[] = this.#usedGlobs.map(set => ({ ...set, globs: set.globs.settings }));
    fs.mkdirSync(directory, { recursive: true, mode: 0o700 });
    fs.writeFileSync(`${this.#file}.new`, JSON.stringify(stored), { mode: 0o600, flush: true });
    fs.renameSync(`${this.#file}.new`, this.#file);
    syncDirectory(directory);
  }
}
