/** The SQL texts that a client of Hrana stores under numbers, so that it need not send them again. */

import type { MemoryBudget } from '../budget.ts';
import { Failure } from '../failure.ts';
import { integer, text, type Fields } from '../shape.ts';

/** Limits for stored SQL texts: their number, and their total length in characters. */
const MAX_TEXTS = 10_000;
const MAX_TEXT_LENGTH = 16 * 1024 * 1024;

/**
 * The Rust client begins read-only transactions with BEGIN READONLY, which only libSQL accepts. After BEGIN
 * TRANSACTION, SQLite accepts any word, as a name.
 */
const standard = (sql: string): string =>
  sql.length < 20 && /^BEGIN READONLY;?$/i.test(sql) ? 'BEGIN TRANSACTION READONLY' : sql;

/** SQL texts that the client has stored under numbers. */
export class StoredTexts {
  /** For the texts of all clients, in characters. */
  readonly #budget: MemoryBudget;
  readonly #texts = new Map<number, string>();
  #length = 0;

  constructor(budget: MemoryBudget) {
    this.#budget = budget;
  }

  store(request: Fields): void {
    const id = integer(request, 'sql_id');
    const sql = text(request, 'sql');
    if (this.#texts.has(id)) throw new Failure('REQUEST_INVALID', `SQL id ${id} is already in use`);
    if (this.#texts.size >= MAX_TEXTS || this.#length + sql.length > MAX_TEXT_LENGTH) {
      throw new Failure(
        'LIMIT',
        `too much stored SQL: the limit is ${MAX_TEXTS} strings or ${MAX_TEXT_LENGTH} characters`,
      );
    }
    this.#budget.take(sql.length, this.#length);
    this.#texts.set(id, sql);
    this.#length += sql.length;
  }

  close(request: Fields): void {
    const id = integer(request, 'sql_id');
    const length = this.#texts.get(id)?.length ?? 0;
    this.#length -= length;
    this.#budget.free(length);
    this.#texts.delete(id);
  }

  get isEmpty(): boolean {
    return this.#texts.size === 0;
  }

  /** Must be called when the client cannot use the texts any more. */
  clear(): void {
    this.#budget.free(this.#length);
    this.#length = 0;
    this.#texts.clear();
  }

  /** Returns the SQL text of a request, which has the text itself or its number. */
  of(request: Fields): string {
    if ((request['sql'] ?? undefined) !== undefined) return standard(text(request, 'sql'));
    const id = integer(request, 'sql_id');
    const sql = this.#texts.get(id);
    if (sql === undefined) throw new Failure('REQUEST_INVALID', `no stored SQL with id ${id}`);
    return sql;
  }
}
