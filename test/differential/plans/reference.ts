/** The SQLite of Node.js: another version and another compiler than the product's, so that the two share few faults. */

import { DatabaseSync } from 'node:sqlite';
import { counted, inOrder, type Answer, type Oracle } from '../reference.ts';
import type { Step, Value } from '../workload.ts';
import { withoutHints } from './parts.ts';

/** Compiles each call anew, and builds no automatic indexes. Throws if a statement fails, because the workload has no errors. */
export class NativeReference implements Oracle {
  /** Each INSERT of the workload that reports a rowid also sets it, so nothing reads an earlier one. */
  lastInsertId = 0n;
  readonly #db: DatabaseSync;
  #hasWritten = false;

  constructor(file: string) {
    this.#db = new DatabaseSync(file, { returnArrays: true, readBigInts: true });
    this.exec('PRAGMA automatic_index = OFF; PRAGMA journal_mode = MEMORY; PRAGMA synchronous = OFF');
  }

  get inTransaction(): boolean {
    return this.#db.isTransaction;
  }

  get isWriting(): boolean {
    return this.inTransaction && this.#hasWritten;
  }

  get dataVersion(): number {
    return Number(this.#db.prepare('PRAGMA data_version').get()![0]);
  }

  exec(sql: string): void {
    this.#hasWritten &&= this.inTransaction;
    this.#db.exec(sql);
  }

  run(step: Step): Answer {
    const { sql, parameters } = step;
    this.#hasWritten = this.isWriting || /^(?:INSERT|REPLACE|UPDATE|DELETE)/.test(sql);
    const statement = this.#db.prepare(withoutHints(sql));
    const columns = statement.columns().map(({ name }) => name);
    if (columns.length > 0)
      return inOrder(step, { columns, rows: statement.all(...parameters) as unknown as Value[][] });
    const { changes, lastInsertRowid } = statement.run(...parameters);
    return counted(sql, Number(changes), () => BigInt(lastInsertRowid));
  }

  [Symbol.dispose](): void {
    this.#db.close();
  }
}
