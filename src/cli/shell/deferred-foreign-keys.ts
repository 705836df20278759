/**
 * Runs part of a script with foreign keys off, inside a transaction that the shell opens. It commits only if there are
 * no new violations. Until then, the script's own transactions become savepoints.
 */

import { ParsedSql } from '../../client/internal.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { queryStrings } from './dump.ts';
import { EarlierStatementError } from './error.ts';
import { describeNewViolations, findViolations, type ViolationCounts } from './key-violations.ts';
import type { ShellQuery } from './session.ts';
import { SavepointStack } from '../../base/sql/savepoints.ts';

/** The parts of the shell that run SQL. */
export interface SqlRunner {
  readonly inTransaction: boolean;
  readonly query: ShellQuery;
  /** Runs a statement and prints its rows. */
  run(sql: string): Promise<void>;
  /** Runs statements and prints nothing. */
  exec(sql: string): Promise<void>;
  rollback(): Promise<void>;
  setForeignKeys(areOn: boolean): Promise<void>;
}

/** The error and script position of the statement that failed with foreign keys on. */
export interface BlockedStatement {
  readonly error: DqliteError;
  readonly where: string;
}

const SAVEPOINT = 'dqlite_script';
/** Caps the checks in `commitIfResolved`, because each reads all child tables. The final check always runs. */
const MAX_INTERIM_CHECKS = 100;
const ROLLED_BACK_HINT =
  'this statement, its transaction and all later statements were rolled back. Use --foreign-keys off to skip the check';

export const lastRowid = async (query: ShellQuery): Promise<string> =>
  (await queryStrings(query, 'SELECT CAST(last_insert_rowid() AS TEXT)'))[0]![0]!;

/** Returns SQL that sets `last_insert_rowid()`, which only an INSERT can do. */
export const setLastRowidSql = (rowid: string): string =>
  `CREATE TEMP TABLE dqlite_rowid (id INTEGER PRIMARY KEY); INSERT INTO dqlite_rowid VALUES (${rowid}); DROP TABLE dqlite_rowid`;

export class DeferredForeignKeyCheck {
  readonly #shell: SqlRunner;
  readonly #blockedStatement: BlockedStatement;
  readonly #initialViolations: ViolationCounts;
  /** The transaction state as the script sees it. */
  readonly #scriptSavepoints = new SavepointStack();
  #checkCount = 0;

  private constructor(shell: SqlRunner, blockedStatement: BlockedStatement, before: ViolationCounts) {
    this.#shell = shell;
    this.#blockedStatement = blockedStatement;
    this.#initialViolations = before;
  }

  /** Turns foreign keys off and starts a deferred check. This rolls back any open transaction, which the caller must replay. */
  static async begin(shell: SqlRunner, blocked: BlockedStatement): Promise<DeferredForeignKeyCheck> {
    await shell.rollback();
    const before = await findViolations(shell.query);
    try {
      await shell.setForeignKeys(false);
      await shell.run('BEGIN IMMEDIATE');
    } catch (error) {
      await shell.setForeignKeys(true);
      throw error;
    }
    return new DeferredForeignKeyCheck(shell, blocked, before);
  }

  get inScriptTransaction(): boolean {
    return this.#scriptSavepoints.isOpen;
  }

  async run(sql: string, isSilent: boolean): Promise<void> {
    const { kind } = new ParsedSql(sql).firstStatement;
    const shell = this.#shell;
    const script = this.#scriptSavepoints;
    const isBegin = !script.isOpen && (kind === 'begin' || kind === 'savepoint');
    if (isBegin) await shell.exec(`SAVEPOINT ${SAVEPOINT}`);
    if (kind === 'commit' || kind === 'rollback') {
      if (!script.isOpen) throw new DqliteError('SQLITE', `cannot ${kind} - no transaction is active`);
      await shell.exec(`${kind === 'rollback' ? `ROLLBACK TO ${SAVEPOINT};` : ''} RELEASE ${SAVEPOINT}`);
    } else if (!isBegin || kind === 'savepoint') {
      await (isSilent ? shell.exec(sql) : shell.run(sql));
    }
    script.record(sql, { kind });
  }

  /** Commits if the violations are resolved. Returns true if it committed. */
  async commitIfResolved(): Promise<boolean> {
    if (this.#scriptSavepoints.isOpen || this.#checkCount++ >= MAX_INTERIM_CHECKS) return false;
    if ((await describeNewViolations(this.#shell.query, this.#initialViolations)) !== undefined) return false;
    await this.#shell.run('COMMIT');
    await this.#shell.setForeignKeys(true);
    return true;
  }

  /** Commits if the violations are resolved. Otherwise rolls back, and throws the blocked statement's error. */
  async end(): Promise<void> {
    const shell = this.#shell;
    const { error, where } = this.#blockedStatement;
    try {
      // The shell's transaction may already have ended, for example because the leader was lost.
      const mayCommit = shell.inTransaction && !this.#scriptSavepoints.isOpen;
      if (mayCommit && (await describeNewViolations(shell.query, this.#initialViolations)) === undefined)
        return await shell.run('COMMIT');
      const { code, message, sqliteCode } = error;
      throw new EarlierStatementError(new DqliteError(code, message, { hint: ROLLED_BACK_HINT, sqliteCode }), where);
    } finally {
      await shell.rollback();
      await shell.setForeignKeys(true);
    }
  }
}
