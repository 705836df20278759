/** An LRU cache of statements for tagged templates. */

import type { StatementResult, StatementSync } from './statement-sync.ts';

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
    return statement;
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
