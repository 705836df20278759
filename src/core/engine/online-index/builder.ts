/** Applies later row changes to the indexes that SQLite has built in a private database, and plans their commits. */

import { freePageCount, PageSet } from '../../pages/index.ts';
import { diffRows, PageHints, type DiffRow, type DiffTable, type DiffVersion } from '../../row-diff/index.ts';
import { Placement, type PlannedCommit } from './placement.ts';
import type { Pages, PrivateDatabase } from './private-database.ts';
import { PrivateIndex } from './private-index.ts';
import { encodeTable, MAX_SCRATCH_ROWS } from './scratch-table.ts';
import type { ScriptRun } from './script.ts';

/** A batch of rows ends at this size. */
const BATCH_BYTES = 1024 * 1024;

interface RowBatch {
  readonly side: 'old' | 'new';
  readonly rows: DiffRow[];
  bytes: number;
}

const usedPagesOf = (db: Pages): number => db.size - freePageCount(db.page(1));

/** Methods throw SqlError, after which the builder is unusable. */
export class IndexBuilder {
  /** The size of the indexes when they were built. */
  readonly builtPages: number;
  readonly placement: Placement;
  readonly #db: PrivateDatabase;
  readonly #indexes: readonly PrivateIndex[];
  /** The version whose rows the indexes have. */
  #indexed: DiffVersion;
  /** The pages that may differ from that version, other than staged ones. */
  #changed = new PageSet();
  readonly #hints = new PageHints();

  /** Takes over the indexes that SQLite has built at `roots`. `trial` is the script's run on `db.base`. */
  constructor(db: PrivateDatabase, roots: readonly number[], trial: ScriptRun) {
    this.builtPages = usedPagesOf(db) - usedPagesOf(db.base);
    this.#indexes = trial.indexes.map((index, position) => new PrivateIndex(db, index, roots[position]!));
    // This makes SQLite write each page that it frees, so that the placement learns of it.
    db.execute('PRAGMA secure_delete = ON');
    db.connection.releaseMemory();
    this.placement = new Placement(db, roots);
    this.#db = db;
    this.#indexed = { view: db.base, schema: trial.schema };
  }

  /** Must be called with the pages of all other commits, and with those of a staging commit that was discarded. */
  noteChanges(pages: Int32Array): void {
    for (const page of pages) this.#changed.add(page);
    this.placement.abandon(pages);
  }

  /** Updates the indexes to the rows after the script. `run.db` must stay open until the next call. */
  catchUp(run: ScriptRun): void {
    this.noteChanges(run.changed);
    const next = { view: run.result, schema: run.schema };
    for (const table of run.schema.tables.values()) this.#updateIndexesOf(table, next);
    this.placement.invalidate(this.#db.takeChanged());
    this.#db.connection.releaseMemory();
    this.#indexed = next;
    this.#changed = new PageSet();
    for (const page of run.changed) this.#changed.add(page);
  }

  /** Returns the last commit, or undefined if more than `limit` pages are not staged. `catchUp` must have seen `run`. */
  planLast(run: ScriptRun, limit: number): (PlannedCommit & { readonly placed: number }) | undefined {
    const roots = run.indexes.map(({ root }) => root);
    const plan = this.placement.link(run.result, roots, limit);
    if (plan === undefined) return undefined;
    for (const page of run.changed) if (!plan.writes.has(page)) plan.writes.set(page, run.result.page(page));
    return plan;
  }

  #updateIndexesOf(table: DiffTable, next: DiffVersion): void {
    const indexes = this.#indexes.filter(index => index.table === table.name);
    const old: RowBatch = { side: 'old', rows: [], bytes: 0 };
    const now: RowBatch = { side: 'new', rows: [], bytes: 0 };
    const add = (batch: RowBatch, row: DiffRow | undefined): void => {
      if (row === undefined) return;
      batch.rows.push(row);
      batch.bytes += row.record.length;
      if (batch.rows.length === MAX_SCRATCH_ROWS || batch.bytes >= BATCH_BYTES) this.#collect(table, indexes, batch);
    };
    const options = { tables: ({ name }: DiffTable) => name === table.name, hints: this.#hints };
    let hasChanged = false;
    for (const delta of diffRows(this.#indexed, next, this.#changed, options)) {
      add(old, delta!.before);
      add(now, delta!.after);
      hasChanged = true;
    }
    if (!hasChanged) return;
    for (const batch of [old, now]) if (batch.rows.length > 0) this.#collect(table, indexes, batch);
    for (const index of indexes) {
      index.apply();
      this.#db.limitMemory();
    }
  }

  /** Replaces the private table by the batch's rows, collects their entries, and empties the batch. */
  #collect({ root }: DiffTable, indexes: readonly PrivateIndex[], batch: RowBatch): void {
    const db = this.#db;
    let used = 0;
    db.write(encodeTable(batch.rows.splice(0), root, () => db.scratchPage(used++)));
    batch.bytes = 0;
    for (const index of indexes) index.collect(batch.side);
    db.limitMemory();
  }
}
