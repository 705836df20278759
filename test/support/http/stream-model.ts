/** Predicts the results of a Hrana stream: plain SQLite, plus the rules of "Errors in a transaction" in the HTTP reference. */

import { SQLITE_ABORT } from '../../../src/base/lib/sqlite-codes.ts';
import { sqliteCodeName } from '../../../src/base/lib/errors.ts';
import type { StockDatabase } from '../../../src/core/sqlite/sqlite.test.helpers.ts';

export interface ModelStatement {
  readonly sql: string;
  readonly kind: 'begin' | 'commit' | 'rollback' | 'savepoint' | 'write' | 'other';
}

/** An error code, or the rows as text. */
export type Outcome = string | string[][];

const ABORTED = sqliteCodeName(SQLITE_ABORT)!;

export class StreamModel {
  readonly #database: StockDatabase;
  readonly #version: number;
  #isRolledBack = false;
  #hasFailedCommit = false;
  /** The special cases that have occurred. */
  readonly #reached: Set<string>;

  constructor(database: StockDatabase, version: number, reached: Set<string>) {
    this.#database = database;
    this.#version = version;
    this.#reached = reached;
  }

  /** Runs one statement, or a script up to its first error. */
  run(statements: readonly ModelStatement[]): Outcome {
    const onlyKind = statements.length === 1 ? statements[0]!.kind : undefined;
    let isEarlierTransaction = this.#isInTransaction();
    const hadTransaction = isEarlierTransaction || this.#isRolledBack;
    const followsFailedCommit = this.#hasFailedCommit;
    this.#hasFailedCommit = false;
    if (onlyKind === 'rollback' && followsFailedCommit && !hadTransaction) {
      this.#reached.add('rollback after a failed commit');
      return [];
    }
    let outcome: Outcome = [];
    for (const statement of statements) {
      outcome = this.#runStatement(statement);
      const hasEnded = isEarlierTransaction && !this.#isInTransaction();
      if (hasEnded) isEarlierTransaction = false;
      if (typeof outcome !== 'string') continue;
      this.#isRolledBack ||= hasEnded && this.#version < 3;
      this.#hasFailedCommit = onlyKind === 'commit' && hadTransaction;
      break;
    }
    return outcome;
  }

  #runStatement({ sql, kind }: ModelStatement): Outcome {
    if (this.#isRolledBack) {
      this.#reached.add(`${kind} after a rollback`);
      if (kind === 'commit' || kind === 'rollback') this.#isRolledBack = false;
      if (kind === 'rollback') return [];
      if (kind === 'commit' || kind === 'savepoint' || kind === 'write') return ABORTED;
    }
    const { code, rows = [] } = this.#database.attempt(sql.replace('BEGIN CONCURRENT', 'BEGIN'));
    if (kind === 'begin' && code === undefined) this.#isRolledBack = false;
    return code === undefined ? rows.map(row => row.map(String)) : sqliteCodeName(code & 0xff)!;
  }

  #isInTransaction(): boolean {
    return this.#database.attempt('BEGIN; ROLLBACK').code !== undefined;
  }
}
