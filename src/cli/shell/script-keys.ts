/**
 * Foreign keys in scripts: the SQL argument, standard input, and files run by `.read`.
 *
 * Foreign keys are enforced, so ON DELETE actions run and orphan rows are rejected. However, sqlite3 disables them by
 * default, and many scripts rely on that: they load a child table before its parent, or rebuild a table (create, copy,
 * drop, rename), where DROP TABLE would delete the rows of child tables. So in a script that defines tables, a
 * statement blocked by foreign keys starts a `PostponedCheck`.
 *
 * A script that sets `PRAGMA foreign_keys` gets that setting, with warnings about orphans and lost rows.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import { isTransactionControl, scanSql } from '../../base/sql/statements.ts';
import { SQLITE_CONSTRAINT_FOREIGNKEY, SQLITE_ERROR } from '../../base/lib/sqlite-codes.ts';
import { quoteName } from '../../base/sql/quote.ts';
import { foreignKeysSetting } from '../../base/sql/pragma.ts';
import {
  childAtRisk,
  isForeignKeyError,
  isSet,
  newViolations,
  violationsIn,
  type Violations,
} from './key-violations.ts';
import { lastRowid, PostponedCheck, settingRowid, type SqlRunner } from './postponed-check.ts';
import { tableDefinition, type TableDdl } from './statement.ts';

interface Runner extends SqlRunner {
  readonly options: { readonly foreignKeys: boolean | undefined };
  readonly stopsAtErrors: boolean;
  /** Runs several DML statements in one request. Returns false, with nothing changed, if one fails. */
  runTogether(statements: readonly string[]): Promise<boolean>;
  say(text: string): void;
}

/** A running script. Scripts can be nested. */
interface Scope {
  /** Whether the script's first change defines a table, as in a dump. Undefined until the script changes something. */
  isDump?: boolean;
  /** The setting before the script's first `PRAGMA foreign_keys`. It is restored at the end of a dump. */
  before?: { readonly areOn: boolean; readonly wanted: boolean | undefined };
}

/** A statement or command in the script's open transaction. It prints nothing when replayed. */
type Step = (isReplay: boolean) => Promise<unknown>;

/** A transaction whose SQL exceeds this many characters is not kept for replay. */
const MAX_REPLAY_LENGTH = 64 * 1024 * 1024;
const DROP_HINT =
  'use --foreign-keys off to keep those rows, as sqlite3 does, or --foreign-keys on to run the foreign key actions';

export class ScriptKeys {
  readonly #shell: Runner;
  readonly #scopes: Scope[] = [];
  /** The value that the script has set with `PRAGMA foreign_keys`. */
  #requested: boolean | undefined = undefined;
  #definesTables = false;
  #postponed: PostponedCheck | undefined = undefined;
  /** The violations that existed before the script disabled foreign keys. `isDump` is set at its first change. */
  #unchecked: { readonly before: Violations; isDump?: boolean } | undefined = undefined;
  /** The steps of the open transaction, for replay. Undefined if the transaction cannot be replayed. */
  #steps: Step[] | undefined = undefined;
  #stepsLength = 0;
  /** `last_insert_rowid()` before `#steps`, and whether any step uses it. A rollback does not restore this value. */
  #rowid: { readonly value: string; isUsed: boolean } | undefined = undefined;
  /** The `foreign_keys` setting to restore as soon as no transaction is open. */
  #toRestore: boolean | undefined = undefined;

  constructor(shell: Runner) {
    this.#shell = shell;
  }

  /** Whether the script has opened a transaction. */
  get inTransaction(): boolean {
    return this.#postponed?.inScriptTransaction ?? this.#shell.inTransaction;
  }

  get #isActive(): boolean {
    return this.#scopes.length > 0 && this.#shell.options.foreignKeys === undefined;
  }

  /** Must be called when a script begins. */
  enter(): void {
    if (this.#scopes.push({}) > 1) return;
    this.#requested = this.#steps = this.#unchecked = undefined;
    this.#definesTables = false;
  }

  /** Must be called when a script ends. Rejects if the script left foreign key violations. */
  async leave(isGood: boolean): Promise<void> {
    const { isDump, before } = this.#scopes.pop()!;
    if (isDump === true && before !== undefined && this.#postponed === undefined) {
      this.#requested = before.wanted;
      this.#toRestore = before.areOn;
      await this.restore();
    }
    if (this.#scopes.length === 0) await (isGood ? this.finish() : this.settle());
  }

  /** Restores the `foreign_keys` setting after a dump, unless a transaction is open. */
  async restore(): Promise<void> {
    const areOn = this.#toRestore;
    if (areOn === undefined || this.#shell.inTransaction) return;
    this.#toRestore = undefined;
    await this.#shell.setForeignKeys(areOn);
  }

  /** Ends a postponed check now. Rejects if the violations are not resolved. */
  async settle(): Promise<void> {
    const postponed = this.#postponed;
    this.#postponed = undefined;
    await postponed?.end();
  }

  /** Must be called when the script is done with a database. Reports any violations that the script left. */
  async finish(): Promise<void> {
    await this.settle();
    const unchecked = this.#unchecked;
    if (this.#shell.inTransaction) return;
    this.#unchecked = undefined;
    if (unchecked?.isDump === undefined) return;
    const found = await newViolations(this.#shell.query, unchecked.before);
    if (found === undefined) return;
    const message = `the script completed but left foreign key violations: ${found}`;
    if (!unchecked.isDump) return this.#shell.say(`(${message})\n`);
    const hint = 'PRAGMA foreign_key_check lists the rows. Use --foreign-keys off to skip this check';
    throw new DqliteError('SQLITE', message, { hint });
  }

  /** Must be called when the shell has opened another database. */
  opened(): void {
    this.#requested = this.#toRestore = undefined;
    for (const scope of this.#scopes) delete scope.before;
  }

  /** Runs a statement. `where` is its position in the script, for errors that are reported later. */
  async run(sql: string, where: string): Promise<void> {
    const shell = this.#shell;
    const [first] = scanSql(sql).statements;
    if (!this.#isActive || first === undefined || first.isRead) return shell.run(sql);
    const setting = this.inTransaction ? undefined : foreignKeysSetting(sql);
    if (setting !== undefined) return this.#set(setting);
    if (first.verb === 'VACUUM') await this.settle();
    else if (first.verb !== 'INSERT' && (await this.#postponed?.tryToEnd()) === true) this.#postponed = undefined;
    const definition = tableDefinition(sql);
    if (definition !== undefined || first.kind === 'change') this.#changes(definition !== undefined);
    const isUsed = /\blast_insert_rowid\b/i.test(sql);
    if (!shell.inTransaction) {
      const mayBeNeeded = this.#isAutomatic && (isUsed || isTransactionControl(first));
      this.#rowid = mayBeNeeded ? { value: await lastRowid(shell.query), isUsed } : undefined;
    } else if (this.#rowid !== undefined) this.#rowid.isUsed ||= isUsed;
    await this.#step(sql.length, where, async isReplay => {
      if (this.#postponed !== undefined) return this.#postponed.run(sql, isReplay);
      if (definition !== undefined) await this.#guard(definition);
      return shell.run(sql);
    });
  }

  /** Runs several DML statements in one request. Returns false, with nothing changed, if one fails. */
  async runTogether(statements: readonly string[]): Promise<boolean> {
    const shell = this.#shell;
    if (!this.#isActive) return shell.runTogether(statements);
    this.#changes(false);
    if (!(await shell.runTogether(statements))) return false;
    const length = statements.reduce((sum, sql) => sum + sql.length, 0);
    this.#record(length, () => shell.exec(statements.join('\n')));
    return true;
  }

  /** Runs a command that inserts rows. `isRepeatable` means that it can be rerun after a failure or rollback. */
  async insert(command: () => Promise<void>, isRepeatable: boolean): Promise<void> {
    if (!this.#isActive) return command();
    this.#changes(false);
    if (isRepeatable) return this.#step(0, '', command);
    this.#steps = undefined;
    return command();
  }

  async #set(areOn: boolean): Promise<void> {
    await this.settle();
    this.#scopes.at(-1)!.before ??= { areOn: await isSet(this.#shell.query, 'foreign_keys'), wanted: this.#requested };
    if (!areOn) this.#unchecked ??= { before: await violationsIn(this.#shell.query) };
    this.#requested = areOn;
    await this.#shell.setForeignKeys(areOn);
  }

  /** Records that the script changes the database. Must be called before each change. */
  #changes(definesTable: boolean): void {
    this.#definesTables ||= definesTable;
    for (const scope of this.#scopes) scope.isDump ??= definesTable;
    if (this.#requested === false && this.#unchecked !== undefined)
      this.#unchecked.isDump ??= this.#scopes.at(-1)!.isDump!;
  }

  async #step(length: number, where: string, step: Step): Promise<void> {
    const shell = this.#shell;
    if (!shell.inTransaction) [this.#steps, this.#stepsLength] = [[], 0];
    try {
      await step(false);
      this.#record(length, step);
    } catch (error) {
      if (!this.#mayPostpone || !isForeignKeyError(error) || !(await isSet(shell.query, 'foreign_keys'))) throw error;
      const steps = this.#steps!;
      this.#postponed = await PostponedCheck.begin(shell, { error, where });
      // Restore only the rowid from before the transaction, because the replayed statements may get different rowids.
      if (this.#rowid?.isUsed === true) await shell.exec(settingRowid(this.#rowid.value));
      for (const earlier of steps) await earlier(true);
      await step(false);
    }
  }

  get #isAutomatic(): boolean {
    return this.#requested === undefined && this.#postponed === undefined;
  }

  /** Whether a foreign key check may be postponed. Never with `.bail off`, where a failure must not roll back later statements. */
  get #mayPostpone(): boolean {
    return this.#definesTables && this.#isAutomatic && this.#shell.stopsAtErrors && this.#steps !== undefined;
  }

  #record(length: number, step: Step): void {
    this.#stepsLength += length;
    if (!this.#isAutomatic || !this.#shell.inTransaction || this.#stepsLength > MAX_REPLAY_LENGTH)
      this.#steps = undefined;
    this.#steps?.push(step);
  }

  /**
   * Takes the write lock if a transaction is open, because a transaction that starts with a read fails if another
   * client writes first. Returns false if the table is known not to exist.
   */
  async #lock(table: string): Promise<boolean> {
    try {
      if (this.#shell.inTransaction) await this.#shell.exec(`DELETE FROM main.${quoteName(table)} WHERE 0`);
      return true;
    } catch (error) {
      if (!(error instanceof DqliteError) || error.sqliteCode !== SQLITE_ERROR) throw error;
      return error.message !== `no such table: main.${table}`;
    }
  }

  /** Rejects statements that would silently damage child tables. */
  async #guard({ verb, table }: TableDdl): Promise<void> {
    const { query } = this.#shell;
    if (verb === 'CREATE' || this.#requested === false) return;
    if (!(await this.#lock(table)) || !(await isSet(query, 'foreign_keys'))) return;
    const details = { sqliteCode: SQLITE_CONSTRAINT_FOREIGNKEY, hint: DROP_HINT };
    if (verb === 'RENAME') {
      // With legacy_alter_table, child tables keep the old name only while foreign keys are off.
      if (!this.#mayPostpone || !(await isSet(query, 'legacy_alter_table'))) return;
      throw new DqliteError('SQLITE', `other tables would refer to the missing table ${table}`, details);
    }
    const child = await childAtRisk(query, table);
    if (child === undefined) return;
    if (this.#requested === true) return this.#shell.say(`(DROP TABLE ${table} deletes or changes rows of ${child})\n`);
    throw new DqliteError(
      'SQLITE',
      'DROP TABLE would delete or change rows in tables that reference this one',
      details,
    );
  }
}
