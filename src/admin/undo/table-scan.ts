/** Finds differing rows by reading both versions of a table completely, one key range at a time. */

import type { Reader } from './reader.ts';
import { isSameRow, scanRows, type RowId, type StoredRow } from './rows.ts';
import { hasColumn, type Table } from './schema.ts';

/** How the rows of a table have changed since the restore point. */
export interface RowChanges {
  readonly inserted: readonly RowId[];
  readonly deleted: readonly RowId[];
  readonly updated: readonly RowId[];
}

/** Both versions must have the same `key`. Only columns that exist in both are compared. */
export async function diffRows(
  pastReader: Reader,
  past: Table,
  presentReader: Reader,
  present: Table,
): Promise<RowChanges> {
  const changes = { inserted: [] as RowId[], deleted: [] as RowId[], updated: [] as RowId[] };
  const columns = past.columns.filter(name => hasColumn(present, name));
  let after: RowId | undefined;
  /** An empty page covers all keys above the highest key at the restore point. */
  const compare = async (page: readonly StoredRow[]): Promise<void> => {
    const unmatched = new Map(page.map(({ id, values }) => [id, values]));
    const last = page.at(-1)?.id;
    for await (const rows of scanRows(presentReader, present, columns, { after, last, pageRows: page.length + 1 })) {
      for (const { id, values } of rows) {
        const earlier = unmatched.get(id);
        if (earlier === undefined) changes.inserted.push(id);
        else if (!isSameRow(earlier, values)) changes.updated.push(id);
        unmatched.delete(id);
      }
    }
    for (const id of unmatched.keys()) changes.deleted.push(id);
    after = last;
  };
  for await (const page of scanRows(pastReader, past, columns)) await compare(page);
  await compare([]);
  return changes;
}
