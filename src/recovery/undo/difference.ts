/** What an undo changes in one table or other object. */

export interface TableDifference {
  /** The name of the table, or of the object that `type` describes. */
  readonly table: string;
  /**
   * Undefined for a table's rows and definition. `fts5` is the index of an FTS5 table that stores no content,
   * `sequence` is a table's AUTOINCREMENT counter, and `pragma` is `user_version` or `application_id`.
   */
  readonly type?: 'view' | 'index' | 'trigger' | 'fts5' | 'sequence' | 'pragma';
  /**
   * How the definition compares with the restore point: unchanged (`same`), changed (`other`), dropped (`gone`), or
   * created since (`new`). A dropped or changed table is rewritten completely.
   */
  readonly state: 'same' | 'other' | 'gone' | 'new';
  /**
   * The numbers of rows added, removed and changed since the restore point. With `missing`, `added` is 0, `removed`
   * counts the rows to restore, and `changed` counts the rows to skip.
   */
  readonly added: number;
  readonly removed: number;
  readonly changed: number;
  /** Set only when one entry is reverted: the number of its rows that are not reverted. The other counts exclude these rows. */
  readonly conflicts?: number;
}

/** Returns the first difference that the user has not seen in a preview, or has seen with fewer rows. */
export function findUnconfirmed(
  differences: readonly TableDifference[],
  confirmed: readonly TableDifference[],
): TableDifference | undefined {
  const covers = (seen: TableDifference, actual: TableDifference): boolean =>
    (['table', 'type', 'state'] as const).every(name => seen[name] === actual[name]) &&
    (['added', 'removed', 'changed', 'conflicts'] as const).every(name => (seen[name] ?? 0) >= (actual[name] ?? 0));
  return differences.find(actual => !confirmed.some(seen => covers(seen, actual)));
}
