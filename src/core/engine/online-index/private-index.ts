/**
 * Keeps a privately built index up to date, without passing any value through JavaScript or a column affinity.
 *
 * The large b-tree becomes the index of the helper table `keys`, which is empty between updates. The client's definition gets
 * a small b-tree instead, in which REINDEX computes the entries of a few rows. Two more tables share b-trees with these:
 * `batch` reads the small index as a table, and `old` fills `keys` without changing the large index.
 */

import { SQLITE_CONSTRAINT } from '../../../base/lib/sqlite-codes.ts';
import { quoteName, quoteText } from '../../../base/sql/quote.ts';
import { catchSqlError, SqlError } from '../../sqlite/index.ts';
import type { PrivateDatabase } from './private-database.ts';
import type { NewIndex } from './script.ts';

/** Methods throw SqlError. */
export class PrivateIndex {
  /** The root page of the large b-tree. */
  readonly root: number;
  readonly table: string;
  readonly #db: PrivateDatabase;
  readonly #name: string;
  readonly #columns: readonly string[];
  /** The prefix of the helper tables' names. */
  readonly #prefix: string;

  /** Takes over an index that SQLite has built at `root`. */
  constructor(db: PrivateDatabase, { name, table }: NewIndex, root: number) {
    const prefix = `dqlite_build_${root}`;
    const keys = db.query(`SELECT coll, desc FROM pragma_index_xinfo(${quoteText(name)}) WHERE key ORDER BY seqno`);
    const isUnique =
      db.query(`SELECT 1 FROM pragma_index_list(${quoteText(table.name)}) WHERE name = ${quoteText(name)} AND "unique"`)
        .length > 0;
    const columns = keys.map((_, position) => `c${position}`);
    const order = keys.map(
      ([collation, isDescending], position) =>
        `c${position} COLLATE ${quoteName(collation!)} ${isDescending === '1' ? 'DESC' : 'ASC'}`,
    );
    const list = columns.join();
    db.execute(`CREATE TABLE ${prefix}_keys (${list}); CREATE TABLE ${prefix}_old (${list});
      CREATE TABLE ${prefix}_new (${list});
      CREATE TABLE ${prefix}_batch (${list}, id, PRIMARY KEY (${list}, id)) WITHOUT ROWID;
      CREATE ${isUnique ? 'UNIQUE' : ''} INDEX ${prefix}_index ON ${prefix}_keys (${order.join()})`);
    const rootOf = (helper: string): string =>
      `(SELECT rootpage FROM sqlite_schema WHERE name = '${prefix}_${helper}')`;
    db.connection.withWritableSchema(() =>
      db.execute(`UPDATE sqlite_schema SET rootpage = ${root} WHERE name = '${prefix}_index';
        UPDATE sqlite_schema SET rootpage = ${rootOf('keys')} WHERE name = '${prefix}_old';
        UPDATE sqlite_schema SET rootpage = ${rootOf('batch')} WHERE type = 'index' AND name = ${quoteText(name)}`),
    );
    db.connection.invalidateSchema();
    this.root = root;
    this.table = table.name;
    this.#db = db;
    this.#name = name;
    this.#columns = columns;
    this.#prefix = prefix;
  }

  /** Collects the entries of the rows that the indexed table has now, for removal (`old`) or insertion (`new`). */
  collect(side: 'old' | 'new'): void {
    const [prefix, list] = [this.#prefix, this.#columns.join()];
    this.#db.execute(`BEGIN; REINDEX main.${quoteName(this.#name)};
      INSERT INTO ${prefix}_${side} (rowid, ${list}) SELECT id, ${list} FROM ${prefix}_batch; COMMIT`);
  }

  /** Applies the collected entries. All removals come first, so a UNIQUE violation is a real one. */
  apply(): void {
    const [prefix, list] = [this.#prefix, this.#columns.join()];
    // An unchanged entry stays, so that its page need not be staged again. Equal REALs can differ in their sign.
    const isUnchanged = this.#columns
      .map(column => `k.${column} IS n.${column} AND 'real' NOT IN (typeof(k.${column}), typeof(n.${column}))`)
      .join(' AND ');
    const error = catchSqlError(() =>
      this.#db.execute(`BEGIN;
        DELETE FROM ${prefix}_keys AS k NOT INDEXED
          WHERE NOT EXISTS (SELECT 1 FROM ${prefix}_new AS n WHERE n.rowid = k.rowid AND ${isUnchanged});
        DELETE FROM ${prefix}_new WHERE rowid IN (SELECT rowid FROM ${prefix}_old);
        INSERT INTO ${prefix}_keys (rowid, ${list}) SELECT rowid, ${list} FROM ${prefix}_new;
        DELETE FROM ${prefix}_old; DELETE FROM ${prefix}_new; COMMIT`),
    );
    if (!(error instanceof SqlError)) return;
    // SQLite's message would name a helper table.
    const isDuplicate = (error.code & 0xff) === SQLITE_CONSTRAINT;
    throw isDuplicate ? new SqlError(error.code, `UNIQUE constraint failed: index '${this.#name}'`) : error;
  }
}
