/**
 * Judges the bytes of every commit of a build before the node may publish it (design rules, "Online indexes"). It trusts the
 * committed version, the node's list of changed pages and SQLite's own writes, and nothing that the builder computes. Methods
 * throw SqlError, after which the checker is unusable.
 */

import { PageSet, type PackedPages } from '../../pages/index.ts';
import { isSameBytes, PageHints } from '../../row-diff/index.ts';
import {
  changedRows,
  checkAllEntries,
  checkChangedEntries,
  expectedChanges,
  type IndexVersion,
} from './check-entries.ts';
import { compareTables } from './check-rows.ts';
import { candidateOf, checkOwners, checkUsedPages, type Candidate } from './check-space.ts';
import { EntryCursor, TreeChecker, type Forest } from './check-trees.ts';
import { checkError } from './errors.ts';
import type { Pages } from './private-database.ts';
import type { ScriptRun } from './script.ts';

/** Indexes that are known to be right. */
interface CheckedIndexes extends Forest {
  /** A run of the script whose tables have the indexed rows. */
  readonly run: ScriptRun;
}

export class CommitChecker {
  /** The pages that a staging commit has written, and no other commit since. */
  readonly #stagedPages = new PageSet();
  /** The pages that may differ from `#previous`. */
  #changed = new PageSet();
  readonly #built: CheckedIndexes;
  #previous: CheckedIndexes | undefined = undefined;
  readonly #trees = new TreeChecker();
  readonly #hints = new PageHints();

  /** `built` is the result of SQLite's CREATE INDEX, before the builder gets it. `built.run.db` must stay open until `checkLast`. */
  constructor(built: CheckedIndexes) {
    this.#built = built;
  }

  /** Must be called with the pages of all other commits, and with those of a staging commit that was discarded. */
  noteChanges(pages: Int32Array): void {
    for (const page of pages) {
      this.#stagedPages.delete(page);
      this.#changed.add(page);
    }
  }

  /** Checks that a commit on `base` writes only free pages, and keeps them free. */
  checkStaging(base: Pages, commit: PackedPages): void {
    const candidate = candidateOf(base, commit);
    checkOwners(checkUsedPages(base, candidate, candidate.writes.keys(), []), candidate, new PageSet());
    for (const page of candidate.writes.keys()) {
      this.#stagedPages.add(page);
      this.#changed.add(page);
    }
  }

  /** Checks that a commit is the result of the script, with complete indexes. `run.db` must stay open until the next call. */
  checkLast(run: ScriptRun, commit: PackedPages): void {
    const candidate = candidateOf(run.db.base, commit);
    const written = [...run.changed, ...candidate.writes.keys()];
    const checked = { run, pages: candidate, roots: run.indexes.map(({ root }) => root) };
    const available = checkUsedPages(run.result, candidate, written, checked.roots);
    for (const { table } of run.indexes)
      if (!isSameBytes(candidate.page(table.root), run.recorded.page(table.root)))
        throw checkError(`the root page of ${table.name} was not restored`);
    for (const page of written) this.#changed.add(page);
    const shared = this.#trees.check(checked, this.#previous, this.#changed);
    checkOwners(available, candidate, this.#trees.pages);
    this.#checkOrigins(candidate);
    shared.forEach((subtrees, position) => this.#checkEntries(checked, position, subtrees));
    this.#previous = checked;
    this.#changed = new PageSet();
    for (const page of written) this.#changed.add(page);
  }

  /** Other free pages may have the right bytes here, but other bytes on a replica or in the archive. */
  #checkOrigins({ writes }: Candidate): void {
    for (const page of this.#trees.pages.toArray())
      if (!this.#stagedPages.has(page) && !writes.has(page))
        throw checkError(`the index links to page ${page}, which this build has not written`);
  }

  #checkEntries(checked: CheckedIndexes, position: number, shared: ReadonlySet<number>): void {
    const indexIn = ({ run, pages, roots }: CheckedIndexes): IndexVersion => ({
      run,
      position,
      candidate: pages,
      root: roots[position]!,
    });
    const [before, after] = [indexIn(this.#previous ?? this.#built), indexIn(checked)];
    const rows =
      this.#previous === undefined
        ? compareTables(before.candidate, after.candidate, checked.run.indexes[position]!.table.root)
        : changedRows(before, after, this.#changed, this.#hints);
    const changes = rows && expectedChanges(before, after, rows);
    if (changes === undefined) checkAllEntries(after);
    else checkChangedEntries(new EntryCursor(before.candidate, before.root), after, shared, changes);
  }
}
