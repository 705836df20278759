/**
 * Compares the rows of two versions of a database. It walks both versions of each table in key order, and skips the subtrees that
 * they share. The time is proportional to the number of changed pages, and memory use is independent of the row count.
 */

import { TreeCursor } from './cursor.ts';
import { BtreeFile, isSameBytes, isSameCell, rowidOf, TreePage, type Cell } from './file.ts';
import { PageHints } from './hints.ts';
import { LARGE_ROW_BYTES } from './large-values.ts';
import { compareKeys, hasBuiltInCollation, readKey } from './record.ts';
import { hasSameLargeValues, type DiffRow, type RowDelta } from './rows.ts';
import type { DiffTable, DiffVersion } from './schema.ts';
import { MalformedPageError, readPage, type PageNumbers, type Pausable } from './view.ts';
import { AncestorFinder } from './ancestors.ts';
import { OverflowChains, Freelist } from './chains.ts';

export interface DiffOptions {
  /** Selects the tables to compare. The default is all, including shadow tables and internal ones. */
  readonly tables?: (table: DiffTable) => boolean;
  /** Page locations from earlier diffs. Sharing one instance among the diffs of a database saves work. */
  readonly hints?: PageHints;
}

/** The changed rows of a diff. An undefined item means that a `PageView` has paused the diff. */
type RowDeltas = Generator<RowDelta | undefined, void, void>;

/** A cursor over the rows of one version of a table. */
class TableCursor extends TreeCursor {
  readonly table: DiffTable;

  constructor(file: BtreeFile, table: DiffTable) {
    super(file, table.root, !table.withoutRowid);
    this.table = table;
  }

  *row(): Pausable<DiffRow> {
    const { table } = this;
    const cell = this.item as Cell;
    const rowid = table.withoutRowid ? undefined : rowidOf(cell);
    const { stream } = this.file.view;
    if (stream === undefined || cell.payloadBytes <= LARGE_ROW_BYTES)
      return { table, rowid, record: yield* this.takeRecord() };
    const { record, large } = yield* this.takeSplitRecord(
      stream,
      table.key.map(column => table.columns[column]!.field),
    );
    const values = table.columns.map(({ field }) => (field === undefined ? undefined : large.get(field)));
    return { table, rowid, record, large: { values, recordBytes: cell.payloadBytes } };
  }
}

/** Replaces each unchanged large value of `after` with the same object from `before`. */
function* shareLargeValues({ large: before }: DiffRow, { large: after }: DiffRow): Pausable<void> {
  if (before === undefined || after === undefined) return;
  for (const [column, value] of after.values.entries()) {
    const old = before.values[column];
    if (old !== undefined && value !== undefined && (yield* old.equals(value))) after.values[column] = old;
  }
}

function* remainingRows(side: TableCursor, as: keyof RowDelta): RowDeltas {
  while (side.item !== undefined) {
    if (typeof side.item === 'number') yield* side.descend();
    else yield { before: undefined, after: undefined, [as]: yield* side.row() };
  }
}

function* compareRows(old: TableCursor, now: TableCursor): Pausable<number> {
  const [a, b] = [old.item as Cell, now.item as Cell];
  const { withoutRowid, keyOrders } = now.table;
  if (!withoutRowid) return Math.sign(Number(rowidOf(a) - rowidOf(b)));
  return compareKeys(
    yield* readKey(old.file, a, keyOrders.length),
    yield* readKey(now.file, b, keyOrders.length),
    keyOrders,
  );
}

function* diffTrees(old: TableCursor, now: TableCursor, affected: AffectedPages): RowDeltas {
  for (let [a, b] = [old.item, now.item]; a !== undefined && b !== undefined; a = old.item, b = now.item) {
    const isShared =
      typeof a === 'number' || typeof b === 'number'
        ? a === b && !affected.hasSubtree(a as number)
        : isSameCell(a, b) && !affected.hasChain(a.overflow);
    if (isShared) {
      old.skip();
      now.skip();
    } else if (typeof a === 'number' || typeof b === 'number') {
      // Descend even if the subtree may be shared. That costs one path to a leaf, after which both cursors are aligned again.
      if (typeof a === 'number') yield* old.descend();
      if (typeof b === 'number') yield* now.descend();
    } else {
      const order = yield* compareRows(old, now);
      const before = order <= 0 ? yield* old.row() : undefined;
      const after = order >= 0 ? yield* now.row() : undefined;
      if (order === 0 && before!.large !== undefined) yield* shareLargeValues(before!, after!);
      const isSame = order === 0 && isSameBytes(before!.record, after!.record) && hasSameLargeValues(before!, after!);
      if (!isSame) yield { before, after };
    }
  }
  yield* remainingRows(old, 'before');
  yield* remainingRows(now, 'after');
}

const keyOrderSignature = ({ withoutRowid, keyOrders }: DiffTable): string => JSON.stringify([withoutRowid, keyOrders]);

/** Whether the primary keys match by field position or by name, so that renaming or dropping a column is not a new key. */
function hasSameKey(old: DiffTable, now: DiffTable): boolean {
  const keyOf = ({ key, columns }: DiffTable, by: 'field' | 'name'): string => key.map(i => columns[i]![by]).join('\0');
  return keyOf(old, 'field') === keyOf(now, 'field') || keyOf(old, 'name') === keyOf(now, 'name');
}

/** Whether two versions of a table have the same key, order and built-in collations, so their rows can be paired. */
function isComparable(old: DiffTable, now: DiffTable): boolean {
  return (
    (old === now || (keyOrderSignature(old) === keyOrderSignature(now) && hasSameKey(old, now))) &&
    now.keyOrders.every(hasBuiltInCollation)
  );
}

/**
 * Yields the rows that differ, table by table, in key order. A row is identified by its table's name and its rowid, or
 * its key in a WITHOUT ROWID table. `changed` must contain every page whose content differs, and may contain others.
 * Throws MalformedPageError.
 */
export function* diffRows(
  before: DiffVersion,
  after: DiffVersion,
  changed: PageNumbers,
  options: DiffOptions = {},
): RowDeltas {
  const { tables: isWanted = (): boolean => true, hints = new PageHints() } = options;
  const oldFile = before.schema.tables.size === 0 ? undefined : yield* BtreeFile.open(before.view);
  const newFile = after.schema.tables.size === 0 ? undefined : yield* BtreeFile.open(after.view);
  for (const old of before.schema.tables.values()) {
    if (!after.schema.tables.has(old.name) && isWanted(old))
      yield* remainingRows(new TableCursor(oldFile!, old), 'before');
  }
  const tables = [...after.schema.tables.values()].filter(table => isWanted(table));
  let affected: AffectedPages | undefined;
  for (const now of tables) {
    const old = before.schema.tables.get(now.name);
    if (old !== undefined && isComparable(old, now)) {
      affected ??= yield* findAffected([oldFile!, newFile!], changed, tables, hints);
      if (old.root !== now.root || affected.hasSubtree(now.root))
        yield* diffTrees(new TableCursor(oldFile!, old), new TableCursor(newFile!, now), affected);
      continue;
    }
    // Skip an unchanged table with an unknown collation. SQLite cannot write to it, and an import rewrites its root page.
    if (old?.sql === now.sql && old.root === now.root && !changed.has(now.root)) continue;
    if (old !== undefined) yield* remainingRows(new TableCursor(oldFile!, old), 'before');
    yield* remainingRows(new TableCursor(newFile!, now), 'after');
  }
}

/** Reports whether a subtree or overflow chain may differ between the versions. A false positive costs only a comparison. */
interface AffectedPages {
  hasSubtree(root: number): boolean;
  hasChain(head: number): boolean;
}

/** `isMostlyRewritten` is false below this many changed pages, because locating so few is cheap. */
const MIN_REWRITTEN_PAGES = 256;

/** Returns whether nearly all pages changed, as after VACUUM or an import. A full comparison is then cheaper than locating each. */
function isMostlyRewritten({ view }: BtreeFile, changed: PageNumbers): boolean {
  let count = 0;
  for (const page of changed) if (page <= view.size) count++;
  return count >= Math.max(MIN_REWRITTEN_PAGES, 0.9 * view.size);
}

/**
 * Locates the changed pages in the new version, whose tables are `tables`. The old version need not be searched: if a subtree or
 * chain differs, its first differing page has the same ancestors in both versions.
 */
function* findAffected(
  [before, after]: readonly [BtreeFile, BtreeFile],
  changed: PageNumbers,
  tables: readonly DiffTable[],
  hints: PageHints,
): Pausable<AffectedPages> {
  if (isMostlyRewritten(after, changed)) return { hasSubtree: () => true, hasChain: head => head !== 0 };
  const ancestors = new AncestorFinder(after, tables, hints);
  const freelist = new Freelist(after);
  const overflows: number[] = [];
  for (const page of changed) {
    if (page === 1 || page > before.view.size || page > after.view.size || after.isPointerMap(page)) continue;
    const bytes = yield* readPage(after.view, page);
    if (after.looksLikeOverflow(page, bytes)) {
      const old = yield* readPage(before.view, page);
      if (before.looksLikeOverflow(page, old) && !isSameBytes(old, bytes)) overflows.push(page);
      continue;
    }
    try {
      yield* ancestors.find(new TreePage(page, bytes, after.usableBytes));
    } catch (error) {
      // A free page can have any content.
      if (!(error instanceof MalformedPageError) || !(yield* freelist.has(page))) throw error;
    }
  }
  const chains = new OverflowChains(after, hints, freelist, ancestors);
  if (overflows.length > 0) for (const page of changed) if (page <= after.view.size) yield* chains.recordHints(page);
  for (const page of overflows) yield* chains.find(page);
  return {
    hasSubtree: root => changed.has(root) || ancestors.pages.has(root) || chains.ownerPages.has(root),
    hasChain: head => chains.headPages.has(head),
  };
}
