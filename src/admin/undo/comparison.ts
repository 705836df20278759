/** The two states that undo compares: the restore point and the live database. */

import type { Reader } from './reader.ts';
import { allIds } from './rows.ts';
import { hasRows, readSchema, type Schema } from './schema.ts';
import { diffRows, type RowChanges } from './table-scan.ts';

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
  readonly #changes = new Map<string, Promise<RowChanges>>();

  private constructor(past: Side, present: Side) {
    this.past = past;
    this.present = present;
  }

  static async of(past: Reader, present: Reader): Promise<Comparison> {
    const side = async (reader: Reader): Promise<Side> => ({ reader, schema: await readSchema(reader) });
    return new Comparison(await side(past), await side(present));
  }

  /** Returns a fresh comparison, for use after the live database has changed. */
  renewed(schema: Schema): Comparison {
    return new Comparison(this.past, { ...this.present, schema });
  }

  /** `name` must be case-folded. A table that is missing on one side counts as empty. Results are cached. */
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
      return diffRows(this.past.reader, past, this.present.reader, present!);
    }
    return {
      inserted: present === undefined ? [] : await allIds(this.present.reader, present),
      deleted: past === undefined ? [] : await allIds(this.past.reader, past),
      updated: [],
    };
  }
}
