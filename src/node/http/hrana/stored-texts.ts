/** The SQL strings that a Hrana client stores by id, so that it need not resend them. */

import { GUARANTEED_SHARES } from '../../../core/server/index.ts';
import { Failure } from '../failure.ts';
import type { HttpMemory } from '../memory.ts';
import { integer, text, type Fields } from '../shape.ts';

/** Limits per client: the number of strings, and their total length in characters. */
const MAX_TEXTS = 10_000;
const MAX_TEXT_LENGTH = 16 * 1024 * 1024;
/** The total limit across clients. Above it, each client may still store a small amount, so that none is starved. */
const MAX_TOTAL_LENGTH = 64 * 1024 * 1024;

/** Rewrites the Rust client's BEGIN READONLY, which only libSQL accepts. SQLite ignores a name after BEGIN TRANSACTION. */
const toStandardSql = (sql: string): string =>
  sql.length < 20 && /^BEGIN READONLY;?$/i.test(sql) ? 'BEGIN TRANSACTION READONLY' : sql;

export class StoredSql {
  readonly #memory: HttpMemory;
  readonly #texts = new Map<number, string>();
  #length = 0;

  constructor(memory: HttpMemory) {
    this.#memory = memory;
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
    const isFull = this.#memory.storedSqlLength + sql.length > MAX_TOTAL_LENGTH;
    if (isFull && this.#length + sql.length > MAX_TOTAL_LENGTH / GUARANTEED_SHARES) {
      throw new Failure('LIMIT', 'stored SQL strings on this node exceed the memory limit', 503);
    }
    this.#memory.storedSqlLength += sql.length;
    this.#texts.set(id, sql);
    this.#length += sql.length;
  }

  close(request: Fields): void {
    const id = integer(request, 'sql_id');
    const length = this.#texts.get(id)?.length ?? 0;
    this.#length -= length;
    this.#memory.storedSqlLength -= length;
    this.#texts.delete(id);
  }

  get isEmpty(): boolean {
    return this.#texts.size === 0;
  }

  /** Must be called when the client can no longer use the strings. */
  clear(): void {
    this.#memory.storedSqlLength -= this.#length;
    this.#length = 0;
    this.#texts.clear();
  }

  /** Returns the SQL of a request, which contains either the string or its id. */
  sqlOf(request: Fields): string {
    if ((request['sql'] ?? undefined) !== undefined) return toStandardSql(text(request, 'sql'));
    const id = integer(request, 'sql_id');
    const sql = this.#texts.get(id);
    if (sql === undefined) throw new Failure('REQUEST_INVALID', `no stored SQL with id ${id}`);
    return sql;
  }
}
