/** Finds differing rows by reading both versions of a table completely, one key range at a time. */

import type { RowDiff } from './comparison.ts';
import type { Reader } from './reader.ts';
import { isSameRow, scanRows, type RowId, type StoredRow } from './rows.ts';
import { hasColumn } from './schema.ts';

export function tableScan(pastReader: Reader, presentReader: Reader): RowDiff {
  return async (past, present) => {
    const changes = { inserted: [] as RowId[], deleted: [] as RowId[], updated: [] as RowId[] };
    const columns = past.columns.filter(name => hasColumn(present, name));
    let after: RowId | undefined;
    /** An empty page stands for all keys after the last one of the restore point. */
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
  };
}
