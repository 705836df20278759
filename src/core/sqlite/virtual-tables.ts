/** The virtual tables that a connection has found in its schema. */

import { fold, quoteName } from '../../base/sql/quote.ts';

/** How the names of tables end in which SQLite's modules keep the content of a virtual table. */
const SHADOW = /^(.+)_(?:config|content|data|docsize|idx|node|parent|rowid|segdir|segments|stat)$/;

/** Returns a row for each virtual table: its name, and whether it is a full-text table. */
export const VIRTUAL_TABLES = `SELECT lower(name), sql LIKE '%USING%fts%' FROM sqlite_schema
  WHERE sql BETWEEN 'CREATE VIRTUAL' AND 'CREATE VIRTUAM'`;

export class VirtualTables {
  /** Folded names. SQL's `lower()` folds like `fold`. */
  readonly #names = new Set<string>();
  readonly fullText: Set<string> = new Set();

  clear(): void {
    this.#names.clear();
    this.fullText.clear();
  }

  add(name: string, isFullText: boolean): void {
    this.#names.add(name);
    if (isFullText) this.fullText.add(name);
  }

  /** Whether the content of a virtual table is in this table. Only SQLite changes it. */
  isShadow(table: string): boolean {
    const name = SHADOW.exec(fold(table))?.[1];
    return name !== undefined && this.#names.has(name);
  }

  /** Returns queries that read a row of each full-text table. */
  get probes(): string[] {
    return Array.from(this.fullText, name => `SELECT 1 FROM main.${quoteName(name)} LIMIT 1`);
  }
}
