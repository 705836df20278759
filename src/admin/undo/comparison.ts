/** The two states that undo compares. How differing rows are found is left to a `RowDiff`. */

import type { Reader } from './reader.ts';
import { allIds, type RowId } from './rows.ts';
import { hasRows, readSchema, type Schema, type Table } from './schema.ts';

/** What has happened to the rows of a table since the restore point. */
export interface RowChanges {
  readonly inserted: readonly RowId[];
  readonly deleted: readonly RowId[];
  readonly updated: readonly RowId[];
}

/**
 * Finds the rows that differ between two versions of a table. Both have the same `key`. Only columns that exist in both
 * are compared.
 */
export type RowDiff = (past: Table, present: Table) => Promise<RowChanges>;

export interface Side {
  readonly reader: Reader;
  readonly schema: Schema;
}

export const isUnchanged = ({ inserted, deleted, updated }: RowChanges): boolean =>
  inserted.length + deleted.length + updated.length === 0;

export class Comparison {
  /** The database at the restore point. */
  readonly past: Side;
  /** The live database. */
  readonly present: Side;
  readonly #diff: RowDiff;
  readonly #changes = new Map<string, Promise<RowChanges>>();

  private constructor(past: Side, present: Side, diff: RowDiff) {
    this.past = past;
    this.present = present;
    this.#diff = diff;
  }

  static async of(past: Reader, present: Reader, diff: RowDiff): Promise<Comparison> {
    const side = async (reader: Reader): Promise<Side> => ({ reader, schema: await readSchema(reader) });
    return new Comparison(await side(past), await side(present), diff);
  }

  /** Returns a comparison with the live database after it has changed. */
  renewed(schema: Schema): Comparison {
    return new Comparison(this.past, { ...this.present, schema }, this.#diff);
  }

  /** `name` is folded. A table that one side lacks counts as empty there. Each table is compared at most once. */
  changes(name: string): Promise<RowChanges> {
    let changes = this.#changes.get(name);
    if (changes === undefined) this.#changes.set(name, (changes = this.#compare(name)));
    return changes;
  }

  async #compare(name: string): Promise<RowChanges> {
    const [past, present] = [this.past, this.present].map(({ schema }) => {
      const table = schema.table(name);
      return table !== undefined && hasRows(table) && table.key.length > 0 ? table : undefined;
    });
    if (past !== undefined && JSON.stringify(past.key) === JSON.stringify(present?.key)) {
      return this.#diff(past, present!);
    }
    return {
      inserted: present === undefined ? [] : await allIds(this.present.reader, present),
      deleted: past === undefined ? [] : await allIds(this.past.reader, past),
      updated: [],
    };
  }
}
