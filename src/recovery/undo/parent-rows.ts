/** Decides whether a referenced key belongs to the same row in both states (design rules, "Undo"). */

import type { DatabaseComparison } from './comparison.ts';
import { ParentKey, type RowSimilarity } from './parent-key.ts';
import type { UndoRow } from './reader.ts';
import type { TableReversal } from './reversal.ts';
import type { RowId } from './row-ids.ts';
import { batches, toRowId } from './rows.ts';
import type { ForeignKey } from './schema.ts';

export interface ParentMatch {
  /** The parent row in the state that the child row was read from. */
  readonly parent: RowId | undefined;
  /**
   * What the parent key refers to in the other state: no row (`absent`), possibly another row (`different`), or the same row
   * unless an AUTOINCREMENT counter was lowered in between (`unproven`).
   */
  readonly parentStatus: 'absent' | 'different' | 'unproven';
}

interface ParentRow {
  readonly key: ParentKey;
  readonly tuple: UndoRow;
  id: RowId | undefined;
  similarity: RowSimilarity;
  /** Whether the row with this key has a different rowid in the other state. */
  isMoved: boolean;
  /** The parent rows that this row refers to in both states. */
  parents: [ForeignKey, ParentRow][];
}

/**
 * Compares parent rows together with all their ancestors. Deleting a row usually deletes its descendants too, and their
 * replacements can look identical, such as the empty cart of a new customer.
 */
export class ParentRows {
  readonly #comparison: DatabaseComparison;
  readonly #state: 'historical' | 'live';
  readonly #reversals: ReadonlyMap<string, TableReversal> | undefined;
  readonly #keys = new Map<string, ParentKey>();
  readonly #rows = new Map<ParentKey, Map<string, ParentRow>>();
  /** For each key, the rows with the highest rowids that were never deleted, in descending order. */
  readonly #newestUndeleted = new Map<ParentKey, ParentRow[]>();
  #hasChangedRow = false;

  /** If one of the `reversals` updates a parent row, the reverted values are compared. */
  constructor(
    comparison: DatabaseComparison,
    state: 'historical' | 'live',
    reversals?: ReadonlyMap<string, TableReversal>,
  ) {
    this.#reversals = reversals;
    this.#comparison = comparison;
    this.#state = state;
  }

  /** Returns a `ParentMatch` for each value of the foreign key, or undefined if the value refers to the same row in both states. */
  async checkKeys(foreignKey: ForeignKey, tuples: readonly UndoRow[]): Promise<(ParentMatch | undefined)[]> {
    const rows = await this.#loadWithAncestors(this.#parentKeyFor(foreignKey), tuples);
    const replaced = await this.#findReplaced(false);
    const unproven = await this.#findReplaced(true);
    return rows.map(row => {
      const { id: parent, similarity } = row;
      if (similarity === 'absent') return { parent, parentStatus: 'absent' };
      if (similarity === 'changed' || replaced.has(row)) return { parent, parentStatus: 'different' };
      return unproven.has(row) ? { parent, parentStatus: 'unproven' } : undefined;
    });
  }

  #parentKeyFor(reference: ForeignKey): ParentKey {
    const name = JSON.stringify([reference.parent, reference.parentColumns, reference.columns.length]);
    if (!this.#keys.has(name)) {
      const key = new ParentKey(this.#comparison, this.#state, reference, this.#reversals?.get(reference.parent));
      this.#keys.set(name, key);
      this.#rows.set(key, new Map());
    }
    return this.#keys.get(name)!;
  }

  /**
   * Loads and compares rows and their ancestors. It collects all ancestors from the restore point first, so that the live
   * rows can be read in batches.
   */
  async #loadWithAncestors(first: ParentKey, tuples: readonly UndoRow[]): Promise<ParentRow[]> {
    const unread = new Map<ParentKey, ParentRow[]>();
    const added = new Map<ParentKey, ParentRow[]>();
    const rowOf = (key: ParentKey, tuple: UndoRow): ParentRow => {
      const known = this.#rows.get(key)!.get(toRowId(tuple));
      if (known !== undefined) return known;
      const row: ParentRow = { key, tuple, id: undefined, similarity: 'same', isMoved: false, parents: [] };
      this.#rows.get(key)!.set(toRowId(tuple), row);
      for (const lists of [unread, added]) appendToList(lists, key, row);
      return row;
    };
    const wanted = tuples.map(tuple => rowOf(first, tuple));
    // A loop over a Map also visits the entries that are added meanwhile.
    for (const [key, rows] of this.#state === 'historical' ? unread : []) {
      unread.delete(key);
      for (const foreignKey of key.foreignKeys) {
        const parentKey = this.#parentKeyFor(foreignKey);
        for (const batch of batches(rows)) {
          for (const [position, tuple] of (await key.foreignKeyValues(foreignKey, keyValuesOf(batch))).entries()) {
            if (tuple !== undefined) batch[position]!.parents.push([foreignKey, rowOf(parentKey, tuple)]);
          }
        }
      }
    }
    for (const [key, rows] of added) {
      for (const batch of batches(rows)) {
        for (const [position, { changedKeys, ...found }] of (await key.compare(keyValuesOf(batch))).entries()) {
          const row = Object.assign(batch[position]!, found);
          this.#hasChangedRow ||= !['same', 'absent', 'similar'].includes(row.similarity);
          row.parents = row.parents.filter(([foreignKey]) => !changedKeys.includes(foreignKey));
        }
      }
    }
    return wanted;
  }

  /**
   * Returns the rows that may have been deleted and replaced. SQLite reuses a rowid only if all higher rowids are free, so a
   * row that was never deleted proves that the rows below it were not replaced. That can in turn rule out their descendants.
   */
  async #findReplaced(distrustsCounters: boolean): Promise<Set<ParentRow>> {
    if (!this.#hasChangedRow) return new Set();
    const highestKept = new Map<ParentKey, bigint>();
    const isAboveKept = ({ key, id }: ParentRow): boolean =>
      !highestKept.has(key) || rowidOf(id!) > highestKept.get(key)!;
    for (;;) {
      const asked = new Set<ParentKey>();
      for (const key of this.#rows.keys()) await key.readHistory();
      const suspects = this.#findPossiblyReplaced(distrustsCounters, row => {
        if (row.isMoved || row.similarity === 'replaced') return true;
        asked.add(row.key);
        return isAboveKept(row);
      });
      let isFinal = true;
      for (const key of asked) {
        if (!this.#newestUndeleted.has(key)) {
          this.#newestUndeleted.set(key, await this.#loadWithAncestors(key, await key.newestUndeleted()));
          isFinal = false;
          continue;
        }
        const kept = this.#newestUndeleted.get(key)!.find(row => row.id !== undefined && !suspects.has(row));
        if (kept === undefined || !isAboveKept(kept)) continue;
        highestKept.set(key, rowidOf(kept.id!));
        isFinal = false;
      }
      if (isFinal) return suspects;
    }
  }

  /** Returns the changed rows whose keys can have been reused, and their descendants. */
  #findPossiblyReplaced(distrustsCounters: boolean, isReusable: (row: ParentRow) => boolean): Set<ParentRow> {
    const suspects = new Set<ParentRow>();
    const children = new Map<ParentRow, ParentRow[]>();
    for (const rows of this.#rows.values()) {
      for (const row of rows.values()) {
        const { id, similarity, parents } = row;
        if (id === undefined || similarity === 'same' || similarity === 'absent') continue;
        for (const [, parent] of parents) appendToList(children, parent, row);
        if (similarity !== 'similar' && (similarity !== 'edited' || distrustsCounters) && isReusable(row))
          suspects.add(row);
      }
    }
    for (const parent of suspects) {
      for (const child of children.get(parent) ?? []) {
        const { autoincrementState } = child.key;
        // If one counter was lowered, the others probably were too.
        const isDistrusted =
          distrustsCounters || autoincrementState === 'suspect' || parent.key.autoincrementState !== 'none';
        if (autoincrementState === 'none' || (isDistrusted && isReusable(child))) suspects.add(child);
      }
    }
    return suspects;
  }
}

/** Parses a rowid literal. Only the minimum 64-bit integer is written as an expression in parentheses. */
const rowidOf = (id: RowId): bigint => (id.startsWith('(') ? -(2n ** 63n) : BigInt(id));

const keyValuesOf = (rows: readonly ParentRow[]): UndoRow[] => rows.map(({ tuple }) => tuple);

function appendToList<Key, Item>(lists: Map<Key, Item[]>, key: Key, item: Item): void {
  if (lists.get(key)?.push(item) === undefined) lists.set(key, [item]);
}
