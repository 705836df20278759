/**
 * Foreign keys in scripts: the SQL argument, standard input, and files run by `.read`.
 *
 * Foreign keys are enforced, so ON DELETE actions run and orphan rows are rejected. However, sqlite3 disables them by
 * default, and many scripts rely on that: they load a child table before its parent, or rebuild a table (create, copy,
 * drop, rename), where DROP TABLE would delete the rows of child tables. So in a script that defines tables, a
 * statement blocked by foreign keys starts a `DeferredForeignKeyCheck`.
 *
 * A script that sets `PRAGMA foreign_keys` gets that setting, with warnings about orphans and lost rows.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import { isTransactionControl, scanSql } from '../../base/sql/statements.ts';
import { SQLITE_CONSTRAINT_FOREIGNKEY, SQLITE_ERROR } from '../../base/lib/sqlite-codes.ts';
import { quoteName, toAsciiUpper, unquote } from '../../base/sql/quote.ts';
import { foreignKeysSetting } from '../../base/sql/pragma.ts';
import { firstWords } from '../../base/sql/words.ts';
import {
  childAffectedByDrop,
  isForeignKeyError,
  isPragmaOn,
  describeNewViolations,
  findViolations,
  type ViolationCounts,
} from './key-violations.ts';
import { lastRowid, DeferredForeignKeyCheck, setLastRowidSql, type SqlRunner } from './deferred-foreign-keys.ts';

interface ScriptRunner extends SqlRunner {
  readonly options: { readonly foreignKeys: boolean | undefined };
  readonly stopsAtErrors: boolean;
  /** Runs several DML statements in one request. Returns false, with nothing changed, if one fails. */
  runBatch(statements: readonly string[]): Promise<boolean>;
  notify(text: string): void;
}

/** A running script. Scripts can be nested. */
interface ScriptScope {
  /** Whether the script's first change defines a table, as in a dump. Undefined until the script changes something. */
  isDump?: boolean;
  /** The setting before the script's first `PRAGMA foreign_keys`. It is restored at the end of a dump. */
  before?: { readonly areOn: boolean; readonly requested: boolean | undefined };
}

/** Runs a statement or command of the script's open transaction. With `isReplay`, it prints nothing. */
type ReplayStep = (isReplay: boolean) => Promise<unknown>;

/** A transaction whose SQL exceeds this many characters is not kept for replay. */
const MAX_REPLAY_LENGTH = 64 * 1024 * 1024;
const DROP_HINT =
  'use --foreign-keys off to keep those rows, as sqlite3 does, or --foreign-keys on to run the foreign key actions';

export class ScriptForeignKeys {
  readonly #shell: ScriptRunner;
  readonly #scopes: ScriptScope[] = [];
  /** The value that the script has set with `PRAGMA foreign_keys`. */
  #requestedSetting: boolean | undefined = undefined;
  #definesTables = false;
  #deferredCheck: DeferredForeignKeyCheck | undefined = undefined;
  /** Set once the script disables foreign keys. `before` has the earlier violations; `isDump` is set at the next change. */
  #keysOffBaseline: { readonly before: ViolationCounts; isDump?: boolean } | undefined = undefined;
  /** The steps of the open transaction, for replay. Undefined if the transaction cannot be replayed. */
  #replaySteps: ReplayStep[] | undefined = undefined;
  #replaySqlLength = 0;
  /** `last_insert_rowid()` before the transaction began, and whether a step reads it. A rollback does not restore it. */
  #rowidBeforeSteps: { readonly value: string; isUsed: boolean } | undefined = undefined;
  /** The `foreign_keys` setting to restore as soon as no transaction is open. */
  #settingToRestore: boolean | undefined = undefined;

  constructor(shell: ScriptRunner) {
    this.#shell = shell;
  }

  /** Whether the script has opened a transaction. */
  get inTransaction(): boolean {
    return this.#deferredCheck?.inScriptTransaction ?? this.#shell.inTransaction;
  }

  get #isActive(): boolean {
    return this.#scopes.length > 0 && this.#shell.options.foreignKeys === undefined;
  }

  /** Opens a scope for a script, and resets the state unless it is nested. Must be called when a script begins. */
  enterScript(): void {
    if (this.#scopes.push({}) > 1) return;
    this.#requestedSetting = this.#replaySteps = this.#keysOffBaseline = undefined;
    this.#definesTables = false;
  }

  /** Must be called when a script ends. Rejects if the script left foreign key violations. */
  async leaveScript(succeeded: boolean): Promise<void> {
    const { isDump, before } = this.#scopes.pop()!;
    if (isDump === true && before !== undefined && this.#deferredCheck === undefined) {
      this.#requestedSetting = before.requested;
      this.#settingToRestore = before.areOn;
      await this.restoreSetting();
    }
    if (this.#scopes.length === 0) await (succeeded ? this.finish() : this.endDeferredCheck());
  }

  /** Restores the `foreign_keys` setting after a dump, unless a transaction is open. */
  async restoreSetting(): Promise<void> {
    const areOn = this.#settingToRestore;
    if (areOn === undefined || this.#shell.inTransaction) return;
    this.#settingToRestore = undefined;
    await this.#shell.setForeignKeys(areOn);
  }

  /** Ends the deferred foreign key check, if any. Rejects if the violations are not resolved. */
  async endDeferredCheck(): Promise<void> {
    const postponed = this.#deferredCheck;
    this.#deferredCheck = undefined;
    await postponed?.end();
  }

  /** Must be called when the script is done with a database. Reports any violations that the script left. */
  async finish(): Promise<void> {
    await this.endDeferredCheck();
    const unchecked = this.#keysOffBaseline;
    if (this.#shell.inTransaction) return;
    this.#keysOffBaseline = undefined;
    if (unchecked?.isDump === undefined) return;
    const found = await describeNewViolations(this.#shell.query, unchecked.before);
    if (found === undefined) return;
    const message = `the script completed but left foreign key violations: ${found}`;
    if (!unchecked.isDump) return this.#shell.notify(`(${message})\n`);
    const hint = 'PRAGMA foreign_key_check lists the rows. Use --foreign-keys off to skip this check';
    throw new DqliteError('SQLITE', message, { hint });
  }

  /** Forgets the script's `foreign_keys` settings. Must be called when the shell opens another database. */
  onDatabaseOpened(): void {
    this.#requestedSetting = this.#settingToRestore = undefined;
    for (const scope of this.#scopes) delete scope.before;
  }

  /** Runs a statement. `where` is its position in the script, for errors that are reported later. */
  async run(sql: string, where: string): Promise<void> {
    const shell = this.#shell;
    const [first] = scanSql(sql).statements;
    if (!this.#isActive || first === undefined || first.isRead) return shell.run(sql);
    const setting = this.inTransaction ? undefined : foreignKeysSetting(sql);
    if (setting !== undefined) return this.#applyPragma(setting);
    if (first.verb === 'VACUUM') await this.endDeferredCheck();
    else if (first.verb !== 'INSERT' && (await this.#deferredCheck?.commitIfResolved()) === true)
      this.#deferredCheck = undefined;
    const definition = parseTableDdl(sql);
    if (definition !== undefined || first.kind === 'change') this.#recordChange(definition !== undefined);
    const isUsed = /\blast_insert_rowid\b/i.test(sql);
    if (!shell.inTransaction) {
      const mayBeNeeded = this.#managesKeyChecks && (isUsed || isTransactionControl(first));
      this.#rowidBeforeSteps = mayBeNeeded ? { value: await lastRowid(shell.query), isUsed } : undefined;
    } else if (this.#rowidBeforeSteps !== undefined) this.#rowidBeforeSteps.isUsed ||= isUsed;
    await this.#runStep(sql.length, where, async isReplay => {
      if (this.#deferredCheck !== undefined) return this.#deferredCheck.run(sql, isReplay);
      if (definition !== undefined) await this.#protectChildTables(definition);
      return shell.run(sql);
    });
  }

  /** Runs several DML statements in one request. Returns false, with nothing changed, if one fails. */
  async runBatch(statements: readonly string[]): Promise<boolean> {
    const shell = this.#shell;
    if (!this.#isActive) return shell.runBatch(statements);
    this.#recordChange(false);
    if (!(await shell.runBatch(statements))) return false;
    const length = statements.reduce((sum, sql) => sum + sql.length, 0);
    this.#recordStep(length, () => shell.exec(statements.join('\n')));
    return true;
  }

  /** Runs a command that inserts rows. `isRepeatable` means that it can be rerun after a failure or rollback. */
  async runInsertCommand(command: () => Promise<void>, isRepeatable: boolean): Promise<void> {
    if (!this.#isActive) return command();
    this.#recordChange(false);
    if (isRepeatable) return this.#runStep(0, '', command);
    this.#replaySteps = undefined;
    return command();
  }

  async #applyPragma(areOn: boolean): Promise<void> {
    await this.endDeferredCheck();
    this.#scopes.at(-1)!.before ??= {
      areOn: await isPragmaOn(this.#shell.query, 'foreign_keys'),
      requested: this.#requestedSetting,
    };
    if (!areOn) this.#keysOffBaseline ??= { before: await findViolations(this.#shell.query) };
    this.#requestedSetting = areOn;
    await this.#shell.setForeignKeys(areOn);
  }

  /** Records that the script changes the database. Must be called before each change. */
  #recordChange(definesTable: boolean): void {
    this.#definesTables ||= definesTable;
    for (const scope of this.#scopes) scope.isDump ??= definesTable;
    if (this.#requestedSetting === false && this.#keysOffBaseline !== undefined)
      this.#keysOffBaseline.isDump ??= this.#scopes.at(-1)!.isDump!;
  }

  async #runStep(length: number, where: string, step: ReplayStep): Promise<void> {
    const shell = this.#shell;
    if (!shell.inTransaction) [this.#replaySteps, this.#replaySqlLength] = [[], 0];
    try {
      await step(false);
      this.#recordStep(length, step);
    } catch (error) {
      if (!this.#mayDeferCheck || !isForeignKeyError(error) || !(await isPragmaOn(shell.query, 'foreign_keys')))
        throw error;
      const steps = this.#replaySteps!;
      this.#deferredCheck = await DeferredForeignKeyCheck.begin(shell, { error, where });
      // Restore `last_insert_rowid()` only to its value before the transaction: replayed inserts may get other rowids.
      if (this.#rowidBeforeSteps?.isUsed === true) await shell.exec(setLastRowidSql(this.#rowidBeforeSteps.value));
      for (const earlier of steps) await earlier(true);
      await step(false);
    }
  }

  get #managesKeyChecks(): boolean {
    return this.#requestedSetting === undefined && this.#deferredCheck === undefined;
  }

  /** Whether a foreign key check may be deferred. Never with `.bail off`, where a failure must not undo later statements. */
  get #mayDeferCheck(): boolean {
    return (
      this.#definesTables && this.#managesKeyChecks && this.#shell.stopsAtErrors && this.#replaySteps !== undefined
    );
  }

  #recordStep(length: number, step: ReplayStep): void {
    this.#replaySqlLength += length;
    if (!this.#managesKeyChecks || !this.#shell.inTransaction || this.#replaySqlLength > MAX_REPLAY_LENGTH)
      this.#replaySteps = undefined;
    this.#replaySteps?.push(step);
  }

  /**
   * Takes the write lock if a transaction is open, because a transaction that starts with a read fails if another
   * client writes first. Returns false if the table is known not to exist.
   */
  async #takeWriteLock(table: string): Promise<boolean> {
    try {
      if (this.#shell.inTransaction) await this.#shell.exec(`DELETE FROM main.${quoteName(table)} WHERE 0`);
      return true;
    } catch (error) {
      if (!(error instanceof DqliteError) || error.sqliteCode !== SQLITE_ERROR) throw error;
      return error.message !== `no such table: main.${table}`;
    }
  }

  /** Rejects statements that would silently damage child tables. */
  async #protectChildTables({ verb, table }: TableDdl): Promise<void> {
    const { query } = this.#shell;
    if (verb === 'CREATE' || this.#requestedSetting === false) return;
    if (!(await this.#takeWriteLock(table)) || !(await isPragmaOn(query, 'foreign_keys'))) return;
    const details = { sqliteCode: SQLITE_CONSTRAINT_FOREIGNKEY, hint: DROP_HINT };
    if (verb === 'RENAME') {
      // Force a rerun with foreign keys off: only then does legacy_alter_table leave the old name in child tables.
      if (!this.#mayDeferCheck || !(await isPragmaOn(query, 'legacy_alter_table'))) return;
      throw new DqliteError('SQLITE', `other tables would refer to the missing table ${table}`, details);
    }
    const child = await childAffectedByDrop(query, table);
    if (child === undefined) return;
    if (this.#requestedSetting === true)
      return this.#shell.notify(`(DROP TABLE ${table} deletes or changes rows of ${child})\n`);
    throw new DqliteError(
      'SQLITE',
      'DROP TABLE would delete or change rows in tables that reference this one',
      details,
    );
  }
}

interface TableDdl {
  readonly verb: 'CREATE' | 'DROP' | 'RENAME';
  readonly table: string;
}

const DDL_PATTERNS = [
  ['CREATE', /^CREATE (?:VIRTUAL )?TABLE (?:IF NOT EXISTS )?/],
  ['DROP', /^DROP TABLE (?:IF EXISTS )?/],
  ['RENAME', /^ALTER TABLE (?=.* RENAME TO\b)/],
] as const;

/** Returns undefined unless the statement creates, drops or renames a table that is not temporary. */
function parseTableDdl(sql: string): TableDdl | undefined {
  const words = firstWords(sql, 9);
  const text = toAsciiUpper(words.map(({ keyword }) => keyword || '?').join(' '));
  for (const [verb, pattern] of DDL_PATTERNS) {
    const prefix = pattern.exec(text)?.[0];
    if (prefix === undefined) continue;
    const [first, dot, second] = words.slice(prefix.split(' ').length - 1);
    if (dot?.keyword !== '.') return { verb, table: unquote(first?.text ?? '') };
    return first!.name === 'temp' ? undefined : { verb, table: unquote(second?.text ?? '') };
  }
  return undefined;
}
