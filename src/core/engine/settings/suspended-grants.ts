/**
 * The grants of deleted databases, which give no access but which an undo restores (design rules, "Grants of deleted
 * databases"). The table has rows for each name that was ever deleted, so it is queried instead of loaded.
 */

import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import type { SystemDatabase } from './system-database.ts';
import { bytesToKey } from '../text/sql-text.ts';

export class SuspendedGrants {
  readonly #database: SystemDatabase;
  /** The keys of the databases whose grants are marked for a deletion, but are still in force. */
  markedKeys: readonly string[] = [];

  constructor(database: SystemDatabase) {
    this.#database = database;
  }

  /** Must be called inside `SystemDatabase.read`, after each commit of the database with the grants. Throws SqlError. */
  reload(): void {
    const names = this.#select('DISTINCT database', 'last_entry = 0');
    this.markedKeys = names.map(name => bytesToKey(encodeUtf8(name)));
  }

  /** Returns whether a suspended grant matches. An undefined field matches all. Returns true if the table cannot be read. */
  has({ client, database }: { readonly client?: string; readonly database: string | undefined }): boolean {
    const conditions = Object.entries({ client, database }).flatMap(([column, value]) =>
      value === undefined ? [] : `${column} = ${quoteText(value)}`,
    );
    return this.#database.read(() => this.#select('1', `${conditions.join(' AND ')} LIMIT 1`).length) !== 0;
  }

  #select(column: string, condition: string): string[] {
    if (!this.#database.has('suspended')) return [];
    return this.#database.query(`SELECT ${column} FROM suspended WHERE ${condition}`).flat();
  }
}
