/**
 * The checker's rules for entries. An index must equal an earlier version of it, apart from the entries of the changed rows. SQLite
 * computes those with REINDEX, for a table that has only the cells of these rows.
 */

import { quoteName } from '../../../base/sql/quote.ts';
import { PAGE_SIZE, writeUint32, type PageSet } from '../../pages/index.ts';
import { BtreeFile, decodeRecord, diffRows, type PageHints } from '../../row-diff/index.ts';
import { bytesToKey } from '../text/sql-text.ts';
import type { ChangedRowid } from './check-rows.ts';
import { edgeEntryOf, EntryCursor, isSameItem, type TreeItem } from './check-trees.ts';
import { checkError } from './errors.ts';
import { resultOf, type Pages, type PageWrites } from './private-database.ts';
import type { ScriptRun } from './script.ts';

/** One index in a candidate for the last commit, or as SQLite has built it. */
export interface IndexVersion {
  readonly run: ScriptRun;
  /** The position in `run.indexes`. */
  readonly position: number;
  readonly candidate: Pages;
  /** The index's root page in `candidate`. */
  readonly root: number;
}

/** The records that must leave and enter an index, as byte strings. */
export interface EntryChanges {
  readonly removed: Set<string>;
  readonly added: Set<string>;
}

/** One interior page can link to this many leaves. */
const BATCH_ROWS = 200;
/** Beyond this size of changed entries, the whole index is checked again, which needs no memory for them. */
const MAX_CHANGE_BYTES = 16 * 1024 * 1024;
/** An estimate of what a `Set` needs for each string. */
const BYTES_PER_KEY = 64;
const TABLE_INTERIOR = 5;
const TABLE_LEAF = 13;

const wrongEntries = ({ run, position }: IndexVersion, problem: string): Error =>
  checkError(`the index ${run.indexes[position]!.name} ${problem}`);

/** Lets SQLite index the table that `table` describes. The result is valid until the next call. */
function reindex({ run, position }: IndexVersion, table: PageWrites): EntryCursor {
  const { name, root } = run.indexes[position]!;
  run.db.write(table);
  run.db.execute(`REINDEX main.${quoteName(name)}`);
  return new EntryCursor(run.db, root);
}

/** Checks that the index has exactly the entries of a blocking build, in the same order. */
export function checkAllEntries(index: IndexVersion): void {
  const { run, position, candidate } = index;
  const { root, table } = run.indexes[position]!;
  run.db.withShortRuns(() => reindex(index, new Map([[table.root, candidate.page(table.root)]])));
  checkChangedEntries(new EntryCursor(run.db, root), index, new Set(), { removed: new Set(), added: new Set() });
  // Abandon the copy, because the next REINDEX would read all of it in order to free it.
  run.db.write(new Map([[root, run.result.page(root)]]));
  run.db.connection.releaseMemory();
}

/** Returns the stored cell of a row. It still links to the row's overflow pages. */
function cellOf(file: BtreeFile, root: number, rowid: bigint): Uint8Array | undefined {
  let page = resultOf(file.readTreePage(root));
  for (;;) {
    let [low, high] = [0, page.count];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (page.rowid(middle) < rowid) low = middle + 1;
      else high = middle;
    }
    if (!page.isLeaf) page = resultOf(file.readTreePage(page.child(low)));
    else if (low === page.count || page.rowid(low) !== rowid) return undefined;
    else return page.bytes.subarray(page.cell(low).start, page.cell(low).end);
  }
}

/** Returns a table page whose cells are `size` bytes apart. */
function pageWithCells(type: number, cells: readonly Uint8Array[], size: number): Uint8Array {
  const bytes = new Uint8Array(PAGE_SIZE);
  const view = new DataView(bytes.buffer);
  bytes[0] = type;
  view.setUint16(3, cells.length);
  view.setUint16(5, PAGE_SIZE - cells.length * size);
  cells.forEach((cell, position) => {
    const offset = PAGE_SIZE - (position + 1) * size;
    view.setUint16((type === TABLE_LEAF ? 8 : 12) + 2 * position, offset);
    bytes.set(cell, offset);
  });
  return bytes;
}

/** Returns the entries of up to `BATCH_ROWS` rows, in the order of the index. */
function entriesOfRows(index: IndexVersion, rowids: readonly bigint[]): string[] {
  if (rowids.length === 0) return [];
  const { db, indexes } = index.run;
  const { root } = indexes[index.position]!.table;
  const file = resultOf(BtreeFile.open(index.candidate));
  const table: PageWrites = new Map();
  const links = rowids.map((rowid, position) => {
    const cell = cellOf(file, root, rowid);
    if (cell === undefined) throw wrongEntries(index, `has an entry for the missing row ${rowid}`);
    const leaf = rowids.length === 1 ? root : db.scratchPage(position);
    table.set(leaf, pageWithCells(TABLE_LEAF, [cell], Math.max(4, cell.length)));
    // A scan never compares the keys of interior cells, so they are all 0.
    const link = new Uint8Array(5);
    writeUint32(link, 0, leaf);
    return link;
  });
  if (rowids.length > 1) {
    const interior = pageWithCells(TABLE_INTERIOR, links.slice(0, -1), 5);
    interior.set(links.at(-1)!.subarray(0, 4), 8);
    table.set(root, interior);
  }
  return reindex(index, table)
    .readAll()
    .map(entry => bytesToKey(entry));
}

/** Yields the rows that differ between two versions. `changed` must have every page that differs. */
export function* changedRows(
  before: IndexVersion,
  after: IndexVersion,
  changed: PageSet,
  hints: PageHints,
): Generator<ChangedRowid> {
  const { name } = after.run.indexes[after.position]!.table;
  const [from, to] = [before, after].map(({ run }) => ({ view: run.result, schema: run.schema }));
  for (const delta of diffRows(from!, to!, changed, { tables: table => table.name === name, hints }))
    yield { before: delta!.before?.rowid, after: delta!.after?.rowid };
}

/** Returns how the entries must differ between two versions, or undefined if too many do. */
export function expectedChanges(
  before: IndexVersion,
  after: IndexVersion,
  rows: Iterable<ChangedRowid>,
): EntryChanges | undefined {
  const changes: EntryChanges = { removed: new Set(), added: new Set() };
  const [oldRowids, newRowids]: [bigint[], bigint[]] = [[], []];
  let bytes = 0;
  const addBatch = (): void => {
    const old = new Set(entriesOfRows(before, oldRowids.splice(0)));
    const added = entriesOfRows(after, newRowids.splice(0)).filter(entry => !old.delete(entry));
    for (const entry of added) changes.added.add(entry);
    for (const entry of old) changes.removed.add(entry);
    for (const entry of [...added, ...old]) bytes += entry.length + BYTES_PER_KEY;
  };
  for (const row of rows) {
    if (row.before !== undefined) oldRowids.push(row.before);
    if (row.after !== undefined) newRowids.push(row.after);
    if (Math.max(oldRowids.length, newRowids.length) === BATCH_ROWS) addBatch();
    if (bytes > MAX_CHANGE_BYTES) return undefined;
  }
  addBatch();
  return changes;
}

/** Checks that an index differs from the tree of `old` by exactly `changes`. Both have the subtrees in `shared`. */
export function checkChangedEntries(
  old: EntryCursor,
  after: IndexVersion,
  shared: ReadonlySet<number>,
  { removed, added }: EntryChanges,
): void {
  const now = new EntryCursor(after.candidate, after.root);
  const take = (entries: Set<string>, item: TreeItem | undefined): boolean =>
    typeof item === 'object' && entries.delete(bytesToKey(item));
  const order = new OrderCheck(after);
  let previous: TreeItem | undefined;
  let wasAdded = false;
  for (;;) {
    const isSame = old.alignWith(now, shared);
    const { item } = now;
    const isAdded = !isSame && take(added, item);
    if (!isSame && !isAdded) {
      if (!take(removed, old.item)) throw wrongEntries(after, 'differs from its table');
      old.skip();
      continue;
    }
    if (item === undefined) break;
    if (isAdded && previous !== undefined) order.add(previous, 'last');
    if (isAdded || wasAdded) order.add(item, 'first');
    previous = item;
    wasAdded = isAdded;
    if (isSame) old.skip();
    now.skip();
  }
  if (added.size > 0) throw wrongEntries(after, 'is missing entries');
  if (removed.size > 0) throw wrongEntries(after, 'has outdated entries');
  order.flush();
}

/** Lets SQLite sort the rows of each new entry and its neighbors. That also finds duplicates in a UNIQUE index. */
class OrderCheck {
  readonly #index: IndexVersion;
  #entries: Uint8Array[] = [];

  constructor(index: IndexVersion) {
    this.#index = index;
  }

  add(item: TreeItem, edge: 'first' | 'last'): void {
    const entry = edgeEntryOf(this.#index.candidate, item, edge);
    if (!isSameItem(entry, this.#entries.at(-1))) this.#entries.push(entry);
    if (this.#entries.length === BATCH_ROWS) this.flush();
  }

  flush(): void {
    const entries = this.#entries;
    const sorted = entriesOfRows(
      this.#index,
      entries.map(entry => decodeRecord(entry)!.at(-1) as bigint),
    );
    if (entries.some((entry, position) => bytesToKey(entry) !== sorted[position]))
      throw wrongEntries(this.#index, 'is out of order');
    // The batches overlap, so that each pair of neighbors is compared.
    this.#entries = entries.slice(-1);
  }
}
