/**
 * Divides the difference between two versions into parts of bounded size. The parts depend only on the two versions and
 * the filter, so a listener can continue in the middle of a step on another node.
 */

import { isBytes } from '../../base/lib/bytes.ts';
import { PAGE_SIZE } from '../pages/index.ts';
import { byPrimaryKey, changedTables, diffRows, valuesOf } from '../row-diff/index.ts';
import type {
  PageHints,
  PageNumbers,
  DiffRow,
  RowDelta,
  DiffTable,
  FieldValue,
  DiffVersion,
} from '../row-diff/index.ts';
import type { FeedValue, TableChanges } from './events.ts';
import type { TableFilter } from './table-filter.ts';

/** A step up to this size is a single part. */
export const SINGLE_PART_BYTES: number = 512 * 1024;
/** The size of each part of a step that is too large for a single part. */
const PART_BYTES = 64 * 1024;
/** The overhead counted for each change, so that a part cannot hold too many tiny rows. */
const CHANGE_OVERHEAD_BYTES = 64;

export interface FeedPart {
  readonly tables: readonly TableChanges[];
  /** The tables that were created, dropped or altered. Only the first part has them. */
  readonly schema: readonly DiffTable[];
  readonly isLast: boolean;
  /** The approximate size of the part in bytes. */
  readonly bytes: number;
  /** Whether the part has a `LargeValue`, which requires both versions to stay readable until the part is sent. */
  readonly needsPages: boolean;
}

export interface FeedStep {
  readonly before: DiffVersion;
  readonly after: DiffVersion;
  /** A superset of the pages that differ. */
  readonly changed: PageNumbers;
  readonly filter: TableFilter;
  readonly hints: PageHints;
}

/** Yields the parts of a step. Yields undefined whenever the diff pauses because its time slice has ended. */
export function* partsOf(step: FeedStep): Generator<FeedPart | undefined, void> {
  const { before, after, changed, filter, hints } = step;
  const tableNamed = (name: string): DiffTable => after.schema.tables.get(name) ?? before.schema.tables.get(name)!;
  let schema = changedTables(before.schema, after.schema).map(tableNamed).filter(filter.has);
  const diff = (tables: (table: DiffTable) => boolean): Generator<RowDelta | undefined, void> =>
    diffRows(before, after, changed, { tables, hints });
  const partOf = (changes: readonly RowDelta[], isLast: boolean): FeedPart => {
    const bytes = changes.reduce((sum, change) => sum + sizeOf(change), 0);
    const needsPages = changes.some(change => (change.before?.large ?? change.after?.large) !== undefined);
    return { tables: groupByTable(changes, step), schema, isLast, bytes, needsPages };
  };

  // Try a single part first, because rows can be paired by primary key only while all of them are in memory.
  const all = diff(filter.has);
  const taken: RowDelta[] = [];
  if (before.schema.tables.size > 0 && (yield* takeSinglePart(all, taken))) return yield partOf(taken, true);

  let rows: RowDelta[] = [];
  let bytes = 0;
  for (const change of deletionsFirst(step, diff, { taken, rest: all })) {
    if (change === undefined) {
      yield;
      continue;
    }
    if (bytes >= PART_BYTES) {
      yield partOf(rows, false);
      [rows, bytes, schema] = [[], 0, []];
    }
    rows.push(change);
    bytes += sizeOf(change);
  }
  yield partOf(rows, true);
}

const bytesOf = (row: DiffRow | undefined): number => row?.large?.recordBytes ?? row?.record.length ?? 0;
const sizeOf = ({ before, after }: RowDelta): number => CHANGE_OVERHEAD_BYTES + bytesOf(before) + bytesOf(after);

/** Moves changes to `taken` until they exceed `SINGLE_PART_BYTES`. Returns true if all changes fit. */
function* takeSinglePart(
  changes: Iterator<RowDelta | undefined, void>,
  taken: RowDelta[],
): Generator<undefined, boolean> {
  for (let bytes = 0; bytes <= SINGLE_PART_BYTES;) {
    const { done, value: change } = changes.next();
    if (done === true) return true;
    if (change === undefined) yield;
    else bytes += sizeOf(taken[taken.push(change) - 1]!);
  }
  return false;
}

/** A partly consumed diff. It is resumed instead of repeated, because a single row can be very large. */
interface PausedDiff {
  readonly taken: RowDelta[];
  readonly rest: Iterable<RowDelta | undefined>;
}

function* resumeDiff({ taken, rest }: PausedDiff): Generator<RowDelta | undefined, void> {
  while (taken.length > 0) yield taken.shift();
  yield* rest;
}

/**
 * Yields the changes with the deletions of moved keys first. The row diff identifies rows by rowid, so a non-rowid primary key
 * can move to another rowid, and thus to another part. Its deletion must arrive before its insertion, which takes a separate pass.
 */
function* deletionsFirst(
  { before, after, filter }: FeedStep,
  diff: (tables: (table: DiffTable) => boolean) => Iterable<RowDelta | undefined>,
  paused: PausedDiff,
): Generator<RowDelta | undefined, void> {
  const movable = new Set<string>();
  for (const [name, old] of before.schema.tables) {
    const table = after.schema.tables.get(name);
    if (table !== undefined && filter.has(old) && mayMoveKeys(old, table)) movable.add(name);
  }
  const vacatesKey = (change: RowDelta): boolean =>
    change.before !== undefined &&
    movable.has(change.before.table.name) &&
    (change.after === undefined || byPrimaryKey([change]).length > 1);
  if (movable.size > 0) {
    for (const change of diff(({ name }) => movable.has(name))) {
      if (change === undefined) yield;
      else if (vacatesKey(change)) yield { before: change.before, after: undefined };
    }
  }
  for (const change of resumeDiff(paused)) {
    if (change === undefined || !vacatesKey(change)) yield change;
    else if (change.after !== undefined) yield { before: undefined, after: change.after };
  }
}

function mayMoveKeys(old: DiffTable, table: DiffTable): boolean {
  const isRowid = table.key.every(column => table.columns[column]!.field === undefined);
  return old.sql !== table.sql || !(table.withoutRowid || isRowid);
}

function groupByTable(rows: readonly RowDelta[], { before, after }: FeedStep): TableChanges[] {
  const tables = new Map<string, TableChanges>();
  for (const change of byPrimaryKey(rows)) {
    let group = tables.get(change.table);
    if (group === undefined) {
      const old = before.schema.tables.get(change.table);
      const table = after.schema.tables.get(change.table) ?? old!;
      tables.set(change.table, (group = { before: old ?? table, after: table, changes: [] }));
    }
    const { kind, key } = change;
    group.changes.push({
      kind,
      key: key.map(copyIfPageView),
      before: detachValues(change.before),
      after: detachValues(change.after),
    });
  }
  return [...tables.values()];
}

/** Copies a blob that may be a view of a page, which is reused after its version is released. Larger blobs are already copies. */
const copyIfPageView = (value: FieldValue): FieldValue =>
  isBytes(value) && value.length <= PAGE_SIZE ? new Uint8Array(value) : value;

const detachValues = (row: DiffRow | undefined): FeedValue[] | undefined =>
  row && valuesOf(row).map((value, column) => row.large?.values[column] ?? copyIfPageView(value));
