/** Decides what a machine contributes to an import, and whether the machines agree (design rules, "Importing files"). */

import { isRootReplaced, type GlobCoverage, type CoverageHistory } from './coverage.ts';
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
type ClaimKind = 'new' | 'copy' | 'changed' | 'kept' | 'renamed' | 'conflict';

/** The placeholder hash in a claim for a deleted file. */
export const DELETED_HASH = 'deleted';

/** A machine's statement about one file. Older supervisors omit `kind` or `mode`. For a conflict, `hash` holds advice instead. */
export type FileClaim = readonly [name: string, hash: string | null, kind?: ClaimKind, mode?: number];

export interface OfferItem {
  readonly claim: FileClaim;
  /** The row to store in the cluster, if any. */
  readonly entry?: FileEntry | undefined;
  /** The local file, or the database that has the content. */
  readonly source?: LocalFile | string | undefined;
}

export interface StoredFiles {
  readonly id: string | undefined;
  readonly entries: ReadonlyMap<string, FileEntry>;
}

export interface OfferOptions {
  readonly database: string;
  readonly globs: FileGlobs;
  readonly record: CoverageHistory;
  /** The stored files by database name, for `database` and for every former database in `record`. */
  readonly stored: ReadonlyMap<string, StoredFiles>;
  /** Whether the latest instance has replicated the path. */
  isCovered(file: string, name: string, isDirectory: boolean): boolean;
}

/** Returns what this machine contributes to the import, in a stable order. */
export async function buildOffer(options: OfferOptions): Promise<OfferItem[]> {
  const { database, globs, record, stored } = options;
  const local = await listFiles(globs);
  /** Maps each candidate path to whether it is a directory. */
  const paths = new Map<string, boolean>();
  for (const coverage of [...record.all, { database, globs }]) {
    for (const { name, hash } of stored.get(coverage.database)!.entries.values()) {
      await yieldIfDue();
      const file = coverage.globs.pathOf(name, hash === null);
      if (file !== undefined) paths.set(file, hash === null);
    }
  }
  for (const { file, stats } of local.values()) paths.set(file, stats.isDirectory());
  const mayBeCopy = outdatedCopyPredicate(options);
  const items: OfferItem[] = [];
  for (const file of [...paths.keys()].toSorted()) {
    await yieldIfDue();
    const isDirectory = paths.get(file)!;
    const name = globs.nameOf(file, isDirectory);
    if (name === undefined) continue;
    const coverage = record.coverageOf(file, isDirectory);
    const isKnown = coverage !== undefined && coverage.id === stored.get(coverage.database)!.id;
    const formerName = isKnown ? coverage.globs.nameOf(file, isDirectory) : undefined;
    const isRenamed = formerName !== undefined && (formerName !== name || coverage!.database !== database);
    if (!isRenamed && options.isCovered(file, name, isDirectory)) continue;
    const found = local.get(file);
    const target = stored.get(database)!.entries.get(name);
    if (formerName === undefined) {
      const entry = found && skipReason(found.stats) === undefined ? readEntry(found)?.entry : undefined;
      if (entry === undefined) continue;
      const kind = coverage !== undefined || mayBeCopy(name, isDirectory) ? 'copy' : 'new';
      if (target !== undefined && target.hash !== entry.hash) items.push(conflictItem(name, database, target));
      else items.push({ claim: [name, entry.hash, kind, entry.mode], entry, source: found });
      continue;
    }
    const row = stored.get(coverage!.database)!.entries.get(formerName);
    items.push(...localChangeClaims({ file, name, found, row, record, coverage: coverage! }));
    if (isRenamed && (row ?? target) !== undefined) {
      const claim: FileClaim = [name, row === undefined ? DELETED_HASH : row.hash, 'renamed'];
      items.push({ claim, entry: row && { ...row, name }, source: coverage!.database });
    }
  }
  return items;
}

/** Returns a predicate for files that may be outdated copies. It matches names, because the record misses moved directories. */
function outdatedCopyPredicate({ globs, record }: OfferOptions): (name: string, isDirectory: boolean) => boolean {
  const latest = record.all[0]?.globs;
  if (latest?.roots.some(root => globs.nameOf(root, true) === undefined) === true) return () => true;
  const [matches, excepts] = [nameMatcher(latest?.entries ?? []), nameMatcher(latest?.exceptions ?? [])];
  return (name, isDirectory) => matches(name, isDirectory) && !excepts(name, isDirectory);
}

function conflictItem(name: string, database: string, row: FileEntry): OfferItem {
  const sql = `DELETE FROM file WHERE name = '${row.name.replaceAll("'", "''")}'`;
  return { claim: [name, `run "${sql}" in the database ${database}`, 'conflict'] };
}

interface ReplicatedPath {
  readonly file: string;
  readonly name: string;
  readonly found: LocalFile | undefined;
  /** The cluster's version. */
  readonly row: FileEntry | undefined;
  readonly coverage: GlobCoverage;
  readonly record: CoverageHistory;
}

/** Returns the claims that describe how the application changed a path on this machine since it was last replicated. */
function localChangeClaims({ file, name, found, row, coverage, record }: ReplicatedPath): OfferItem[] {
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
  return [conflictItem(name, database, row)];
}

interface MachineClaim {
  readonly address: string;
  readonly hash: string | null;
  readonly kind: ClaimKind;
}

const isLocalContent = ({ hash, kind }: MachineClaim): boolean =>
  hash !== DELETED_HASH && (kind === 'new' || kind === 'copy' || kind === 'changed');

export class ImportOffers {
  readonly #claimsByName = new Map<string, MachineClaim[]>();
  /** File modes by name. If machines disagree, the mode is the intersection of their permission bits. */
  readonly modes: Map<string, number> = new Map();
  readonly #machinesWithCopies = new Set<string>();

  add(address: string, claims: readonly FileClaim[]): void {
    for (const [name, hash, kind = 'new', mode] of claims) {
      if (mode !== undefined) this.modes.set(name, mode & (this.modes.get(name) ?? mode));
      this.#claimsByName.set(name, [...(this.#claimsByName.get(name) ?? []), { address, hash, kind }]);
      if (kind === 'copy') this.#machinesWithCopies.add(address);
    }
  }

  /** A description of the first conflict that the operator must resolve, or undefined if the machines agree. */
  get conflict(): string | undefined {
    for (const [name, all] of this.#claimsByName) {
      const choice = this.#describeConflict(all);
      if (choice !== undefined) return `a choice: ${name} ${choice}`;
    }
    return undefined;
  }

  #describeConflict(all: readonly MachineClaim[]): string | undefined {
    const first = (wanted: ClaimKind): MachineClaim | undefined => all.find(({ kind }) => kind === wanted);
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

  /** Whether the import applies a claim. A local file overrides a deletion, and both override a renamed row. */
  accepts([name, hash, kind, mode]: FileClaim): boolean {
    const all = this.#claimsByName.get(name) ?? [];
    if (kind === 'kept') return mode !== undefined && !all.some(claim => isLocalContent(claim));
    if (kind !== 'renamed' && hash !== DELETED_HASH) return true;
    return !all.some(claim => isLocalContent(claim) || (kind === 'renamed' && claim.kind === 'changed'));
  }
}
