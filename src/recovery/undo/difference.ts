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
  /** Set in a preview. It identifies the rows that would be written, and the values that would be overwritten. */
  readonly digest?: string;
}
