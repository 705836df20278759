/** Decides what a machine contributes to an import, and whether the machines agree (design rules, "Importing files"). */

import { isRootReplaced, type UsedGlobs, type GlobHistory } from './glob-history.ts';
import { skipReason, listFiles, readEntry, yieldIfDue, type FileEntry, type LocalFile } from './disk.ts';
import { nameMatcher, type FileGlobs } from './globs.ts';

/**
 * How a machine's file relates to the cluster's version.
 * - `new`: the path has never been replicated.
 * - `copy`: the file may be an outdated copy, and the cluster has nothing to compare it with.
 * - `changed`, `kept`: the application ran here while the path was not replicated, and did or did not change it.
 * - `renamed`: the cluster has the path under another name, or in another database.
 * - `conflict`: the file does not derive from the cluster's version.
 */
type FileStatus = 'new' | 'copy' | 'changed' | 'kept' | 'renamed' | 'conflict';

/** The placeholder hash in a manifest entry for a deleted file. */
export const DELETED_HASH = 'deleted';

/** One file in a machine's manifest. Older supervisors omit `kind` or `mode`. For a conflict, `hash` is advice for the operator. */
export type ManifestEntry = readonly [name: string, hash: string | null, kind?: FileStatus, mode?: number];

export interface ImportCandidate {
  readonly claim: ManifestEntry;
  /** The row to store in the cluster, if any. */
  readonly entry?: FileEntry | undefined;
  /** Where the content is: a local file, or the name of a database. */
  readonly source?: LocalFile | string | undefined;
}

export interface ClusterFileListing {
  readonly id: string | undefined;
  readonly entries: ReadonlyMap<string, FileEntry>;
}

export interface ManifestOptions {
  readonly database: string;
  readonly globs: FileGlobs;
  readonly record: GlobHistory;
  /** The stored files by database name, for `database` and for every former database in `record`. */
  readonly stored: ReadonlyMap<string, ClusterFileListing>;
  /** Whether the latest instance has replicated the path. */
  wasReplicated(file: string, name: string, isDirectory: boolean): boolean;
}

/** Returns what this machine contributes to the import, in a stable order. */
export async function findImportCandidates(options: ManifestOptions): Promise<ImportCandidate[]> {
  const { database, globs, record, stored } = options;
  const local = await listFiles(globs);
  /** Maps each candidate path to whether it is a directory. */
  const paths = new Map<string, boolean>();
  for (const coverage of [...record.all, { database, globs }]) {
    for (const { name, hash } of stored.get(coverage.database)!.entries.values()) {
      await yieldIfDue();
      const file = coverage.globs.localPathOf(name, hash === null);
      if (file !== undefined) paths.set(file, hash === null);
    }
  }
  for (const { file, stats } of local.values()) paths.set(file, stats.isDirectory());
  const mayBeCopy = outdatedCopyPredicate(options);
  const items: ImportCandidate[] = [];
  for (const file of [...paths.keys()].toSorted()) {
    await yieldIfDue();
    const isDirectory = paths.get(file)!;
    const name = globs.clusterNameOf(file, isDirectory);
    if (name === undefined) continue;
    const coverage = record.usedGlobsFor(file, isDirectory);
    const isKnown = coverage !== undefined && coverage.id === stored.get(coverage.database)!.id;
    const formerName = isKnown ? coverage.globs.clusterNameOf(file, isDirectory) : undefined;
    const isRenamed = formerName !== undefined && (formerName !== name || coverage!.database !== database);
    if (!isRenamed && options.wasReplicated(file, name, isDirectory)) continue;
    const found = local.get(file);
    const target = stored.get(database)!.entries.get(name);
    if (formerName === undefined) {
      const entry = found && skipReason(found.stats) === undefined ? readEntry(found)?.entry : undefined;
      if (entry === undefined) continue;
      const kind = coverage !== undefined || mayBeCopy(name, isDirectory) ? 'copy' : 'new';
      if (target !== undefined && target.hash !== entry.hash) items.push(conflictCandidate(name, database, target));
      else items.push({ claim: [name, entry.hash, kind, entry.mode], entry, source: found });
      continue;
    }
    const row = stored.get(coverage!.database)!.entries.get(formerName);
    items.push(...localChangeCandidates({ file, name, found, row, record, coverage: coverage! }));
    if (isRenamed && (row ?? target) !== undefined) {
      const claim: ManifestEntry = [name, row === undefined ? DELETED_HASH : row.hash, 'renamed'];
      items.push({ claim, entry: row && { ...row, name }, source: coverage!.database });
    }
  }
  return items;
}

/** Returns a predicate for files that may be outdated copies. It matches by name, because a moved directory has a new path. */
function outdatedCopyPredicate({ globs, record }: ManifestOptions): (name: string, isDirectory: boolean) => boolean {
  const latest = record.all[0]?.globs;
  if (latest?.roots.some(root => globs.clusterNameOf(root, true) === undefined) === true) return () => true;
  const [matches, excepts] = [nameMatcher(latest?.entries ?? []), nameMatcher(latest?.exceptions ?? [])];
  return (name, isDirectory) => matches(name, isDirectory) && !excepts(name, isDirectory);
}

function conflictCandidate(name: string, database: string, row: FileEntry): ImportCandidate {
  const sql = `DELETE FROM file WHERE name = '${row.name.replaceAll("'", "''")}'`;
  return { claim: [name, `run "${sql}" in the database ${database}`, 'conflict'] };
}

interface ReplicatedPath {
  readonly file: string;
  readonly name: string;
  readonly found: LocalFile | undefined;
  /** The cluster's version. */
  readonly row: FileEntry | undefined;
  readonly coverage: UsedGlobs;
  readonly record: GlobHistory;
}

/** Returns the manifest entries that describe how the application changed a path on this machine since it was last replicated. */
function localChangeCandidates({ file, name, found, row, coverage, record }: ReplicatedPath): ImportCandidate[] {
  const { baseline, database } = coverage;
  if (baseline === undefined || (found !== undefined && skipReason(found.stats) !== undefined)) return [];
  const entry = found && readEntry(found)?.entry;
  const before = baseline.hashes[file];
  if (entry === undefined)
    return before === undefined || isRootReplaced(baseline, file) ? [] : [{ claim: [name, DELETED_HASH, 'changed'] }];
  if (entry.hash === before) {
    // Report a chmod as `kept`, not `changed`, because it does not conflict with new content from another machine.
    const isChmod = entry.mode !== (baseline.modes?.[file] ?? entry.mode) && !isRootReplaced(baseline, file);
    if (!isChmod || row?.hash !== before) return [{ claim: [name, before, 'kept'] }];
    return [{ claim: [name, before, 'kept', entry.mode], entry: { ...row, name }, source: database }];
  }
  if (row === undefined || row.hash === before || row.hash === entry.hash)
    return [{ claim: [name, entry.hash, 'changed', entry.mode], entry, source: found }];
  if (before !== undefined) {
    // Forget the baseline hash: the operator may resolve the conflict by moving the file away, which is not a deletion.
    Reflect.deleteProperty(baseline.hashes, file);
    record.save();
  }
  return [conflictCandidate(name, database, row)];
}

interface MachineFile {
  readonly address: string;
  readonly hash: string | null;
  readonly kind: FileStatus;
}

const isLocalContent = ({ hash, kind }: MachineFile): boolean =>
  hash !== DELETED_HASH && (kind === 'new' || kind === 'copy' || kind === 'changed');

export class ImportManifests {
  readonly #filesByName = new Map<string, MachineFile[]>();
  /** File modes by name. If machines disagree, the mode is the intersection of their permission bits. */
  readonly modes: Map<string, number> = new Map();
  readonly #machinesWithCopies = new Set<string>();

  add(address: string, claims: readonly ManifestEntry[]): void {
    for (const [name, hash, kind = 'new', mode] of claims) {
      if (mode !== undefined) this.modes.set(name, mode & (this.modes.get(name) ?? mode));
      this.#filesByName.getOrInsert(name, []).push({ address, hash, kind });
      if (kind === 'copy') this.#machinesWithCopies.add(address);
    }
  }

  /** A description of the first conflict that the operator must resolve, or undefined if the machines agree. */
  get conflict(): string | undefined {
    for (const [name, all] of this.#filesByName) {
      const choice = this.#describeConflict(all);
      if (choice !== undefined) return `a choice: ${name} ${choice}`;
    }
    return undefined;
  }

  #describeConflict(all: readonly MachineFile[]): string | undefined {
    const first = (wanted: FileStatus): MachineFile | undefined => all.find(({ kind }) => kind === wanted);
    const [clash, changed, copy] = [first('conflict'), first('changed'), first('copy')];
    if (clash !== undefined)
      return `differs between the cluster and ${clash.address}. To keep the cluster's version, move the file away. To import the file, ${clash.hash}`;
    const contents = all.filter(
      claim =>
        isLocalContent(claim) || (claim.kind === 'renamed' && claim.hash !== DELETED_HASH && changed === undefined),
    );
    const other = contents.find(({ hash }) => hash !== contents[0]!.hash);
    if (other !== undefined) {
      // Do not advise moving a changed file or a copy away, because that would count as deleting it.
      const advice = changed
        ? 'Copy the correct file over the other one'
        : copy
          ? 'Copy the correct file to all other machines'
          : 'Keep the correct file, and move the other one away';
      return `differs between ${contents[0]!.address} and ${other.address}. ${advice}`;
    }
    const deletion = all.find(({ kind, hash }) => kind === 'changed' && hash === DELETED_HASH);
    const holder = copy ?? (deletion && (contents[0] ?? first('kept')));
    const without =
      copy === undefined
        ? deletion?.address
        : [...this.#machinesWithCopies].find(machine => !all.some(({ address }) => address === machine));
    if (holder === undefined || without === undefined) return undefined;
    return `exists on ${holder.address}, but may have been deleted on ${without}. Remove the file or copy it. If one machine has all the correct files, move the directory away on the others`;
  }

  /** Whether the import applies a manifest entry. A local file overrides a deletion, and both override a renamed row. */
  accepts([name, hash, kind, mode]: ManifestEntry): boolean {
    const all = this.#filesByName.get(name) ?? [];
    if (kind === 'kept') return mode !== undefined && !all.some(claim => isLocalContent(claim));
    if (kind !== 'renamed' && hash !== DELETED_HASH) return true;
    return !all.some(claim => isLocalContent(claim) || (kind === 'renamed' && claim.kind === 'changed'));
  }
}
