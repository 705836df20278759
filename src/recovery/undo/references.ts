/** Checks whether foreign keys refer to the same parent rows at the restore point and in the live database. */

import type { DatabaseComparison } from './comparison.ts';
import { ParentRows, type ParentMatch } from './parent-rows.ts';
import type { UndoRow } from './reader.ts';
import type { RowId } from './row-ids.ts';
import { batches, isSameRow, readRows, rowsById, type StoredRow } from './rows.ts';
import { hasColumn, type ForeignKey, type UndoTable, type DatabaseVersion } from './schema.ts';

export interface BrokenReference extends ParentMatch {
  readonly row: RowId;
  readonly values: UndoRow;
  /** Whether the child row is missing from the other state, or has different foreign key values there. */
  readonly isNew: boolean;
}

/** The number of child rows checked per group, which limits how many ancestor rows are in memory at a time. */
const ROWS_PER_GROUP = 25_000;

/** Checks one foreign key of a child table, as defined in `state`, against the parent rows of the other state. */
export class ReferenceChecker {
  readonly child: UndoTable;
  readonly foreignKey: ForeignKey;
  readonly #thisState: DatabaseVersion;
  readonly #otherState: DatabaseVersion;
  readonly #createParentRows: () => ParentRows;

  constructor(comparison: DatabaseComparison, state: 'historical' | 'live', child: UndoTable, foreignKey: ForeignKey) {
    this.child = child;
    this.foreignKey = foreignKey;
    this.#thisState = comparison[state];
    this.#otherState = comparison[state === 'historical' ? 'live' : 'historical'];
    this.#createParentRows = () => new ParentRows(comparison, state);
  }

  /** Returns the references of these rows that would lose or change their parent in the other state. */
  async findBroken(ids: Iterable<RowId>): Promise<BrokenReference[]> {
    const found: BrokenReference[][] = [];
    for (const group of batches(ids, ROWS_PER_GROUP)) found.push(await this.#brokenIn(group));
    return found.flat();
  }

  async #brokenIn(ids: readonly RowId[]): Promise<BrokenReference[]> {
    const rows: StoredRow[] = [];
    for await (const batch of readRows(this.#thisState.reader, this.child, this.foreignKey.columns, ids)) {
      rows.push(...batch.filter(({ values }) => !values.includes(null)));
    }
    if (rows.length === 0) return [];
    const tuples = rows.map(({ values }) => values);
    const verdicts = await this.#createParentRows().checkKeys(this.foreignKey, tuples);
    const others = await this.#otherStateValues(
      rows.filter((_row, i) => verdicts[i] !== undefined).map(({ id }) => id),
    );
    return rows.flatMap(({ id, values }, i) => {
      const verdict = verdicts[i];
      if (verdict === undefined) return [];
      return { row: id, values, isNew: !others.has(id) || !isSameRow(values, others.get(id)!), ...verdict };
    });
  }

  async #otherStateValues(ids: readonly RowId[]): Promise<Map<RowId, UndoRow>> {
    const { columns } = this.foreignKey;
    const table = this.#otherState.schema.table(this.child.name);
    if (table?.key.length !== this.child.key.length || !columns.every(name => hasColumn(table, name))) return new Map();
    return rowsById(this.#otherState.reader, table, columns, ids);
  }
}

export const unverifiedParentsText = (parent: string): string =>
  `rows of ${parent} whose keys may have been reused (only if sqlite_sequence was lowered after the restore point)`;
