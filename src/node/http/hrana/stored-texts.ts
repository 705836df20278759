/** The SQL strings that a Hrana client stores by id, so that it need not resend them. */

import { GUARANTEED_SHARES } from '../../../core/server/index.ts';
import type { HttpMemoryBudget } from '../body.ts';
import { HttpFailure, invalidRequest } from '../failure.ts';
import { integerField, stringField, type JsonFields } from '../shape.ts';

/** Limits per client: the number of strings, and their total length in characters. */
const MAX_SQL_COUNT = 10_000;
const MAX_LENGTH_PER_CLIENT = 16 * 1024 * 1024;
/** The limit for all clients together. Above it, each client may still store a little, so that none is starved. */
const MAX_TOTAL_LENGTH = 64 * 1024 * 1024;

/** Rewrites the Rust client's BEGIN READONLY, which only libSQL accepts. SQLite ignores a name after BEGIN TRANSACTION. */
const toStandardSql = (sql: string): string =>
  sql.length < 20 && /^BEGIN READONLY;?$/i.test(sql) ? 'BEGIN TRANSACTION READONLY' : sql;

export class StoredSql {
  readonly #memory: HttpMemoryBudget;
  readonly #sqlById = new Map<number, string>();
  #length = 0;

  constructor(memory: HttpMemoryBudget) {
    this.#memory = memory;
  }

  store(request: JsonFields): void {
    const id = integerField(request, 'sql_id');
    const sql = stringField(request, 'sql');
    if (this.#sqlById.has(id)) throw invalidRequest(`SQL id ${id} is already in use`);
    if (this.#sqlById.size >= MAX_SQL_COUNT || this.#length + sql.length > MAX_LENGTH_PER_CLIENT) {
      throw new HttpFailure(
        'LIMIT',
        `too much stored SQL: the limit is ${MAX_SQL_COUNT} strings or ${MAX_LENGTH_PER_CLIENT} characters`,
      );
    }
    const isFull = this.#memory.storedSqlLength + sql.length > MAX_TOTAL_LENGTH;
    if (isFull && this.#length + sql.length > MAX_TOTAL_LENGTH / GUARANTEED_SHARES) {
      throw new HttpFailure('LIMIT', 'stored SQL strings on this node exceed the memory limit', 503);
    }
    this.#memory.storedSqlLength += sql.length;
    this.#sqlById.set(id, sql);
    this.#length += sql.length;
  }

  close(request: JsonFields): void {
    const id = integerField(request, 'sql_id');
    const length = this.#sqlById.get(id)?.length ?? 0;
    this.#length -= length;
    this.#memory.storedSqlLength -= length;
    this.#sqlById.delete(id);
  }

  get isEmpty(): boolean {
    return this.#sqlById.size === 0;
  }

  /** Must be called when the client can no longer use the strings. */
  clear(): void {
    this.#memory.storedSqlLength -= this.#length;
    this.#length = 0;
    this.#sqlById.clear();
  }

  /** Returns the SQL of a request, which contains either the string or its id. */
  sqlOf(request: JsonFields): string {
    if ((request['sql'] ?? undefined) !== undefined) return toStandardSql(stringField(request, 'sql'));
    const id = integerField(request, 'sql_id');
    const sql = this.#sqlById.get(id);
    if (sql === undefined) throw invalidRequest(`no stored SQL with id ${id}`);
    return sql;
  }
}
