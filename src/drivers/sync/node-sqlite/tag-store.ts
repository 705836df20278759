/** An LRU cache of statements for tagged templates. */

import { codedError } from './errors.ts';
import { PARAMETER_COUNT, type StatementResult, type StatementSync } from './statement-sync.ts';

interface StatementPreparer {
  prepare(sql: string): StatementSync;
}

export class TagStore {
  readonly db: StatementPreparer;
  readonly capacity: number;
  readonly #statements = new Map<string, StatementSync>();

  /** @internal */
  constructor(db: StatementPreparer, capacity: number) {
    this.db = db;
    this.capacity = capacity;
  }

  get size(): number {
    return this.#statements.size;
  }

  #statementFor(strings: TemplateStringsArray): StatementSync {
    const sql = strings.join('?');
    const statement = this.#statements.get(sql) ?? this.db.prepare(sql);
    // A Map keeps insertion order, so the least recently used entry comes first.
    this.#statements.delete(sql);
    this.#statements.set(sql, statement);
    if (this.#statements.size > this.capacity) this.#statements.delete(this.#statements.keys().next().value!);
    if (statement[PARAMETER_COUNT] === strings.length - 1) return statement;
    const message =
      'the parameters of the SQL do not match the values of the template: write each one as ${value}, without quotes';
    throw codedError(TypeError, 'ERR_INVALID_ARG_VALUE', message);
  }

  get(strings: TemplateStringsArray, ...values: unknown[]): ReturnType<StatementSync['get']> {
    return this.#statementFor(strings).get(...values);
  }

  all(strings: TemplateStringsArray, ...values: unknown[]): ReturnType<StatementSync['all']> {
    return this.#statementFor(strings).all(...values);
  }

  iterate(strings: TemplateStringsArray, ...values: unknown[]): ReturnType<StatementSync['iterate']> {
    return this.#statementFor(strings).iterate(...values);
  }

  run(strings: TemplateStringsArray, ...values: unknown[]): StatementResult {
    return this.#statementFor(strings).run(...values);
  }

  clear(): void {
    this.#statements.clear();
  }
}
