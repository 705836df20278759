/**
 * The terminal-independent core of the shell. It runs SQL and dot-commands in one session, prints results and errors,
 * and can be interrupted. When the leader is lost, it opens a new session, and reports any lost transaction.
 */

import { escapeControls } from '../../base/lib/terminal-text.ts';
import { searchNameWarnings } from '../../base/sql/search-names.ts';
import type { Cluster } from '../../client/index.ts';
import { checkDatabaseExists, LeaderAccess } from '../../client/internal.ts';
import type { Host } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import {
  SQLITE_ABORT_ROLLBACK,
  SQLITE_BUSY,
  SQLITE_BUSY_SNAPSHOT,
  SQLITE_INTERRUPT,
} from '../../base/lib/sqlite-codes.ts';
import { firstWords } from '../../base/sql/words.ts';
import { countWithNoun } from '../../base/lib/counted.ts';
import { EarlierStatementError, hintFor, underlineSpan, errorSpan } from './error.ts';
import { ShellOutput, OutputClosed } from './io.ts';
import { createFormatter, type FormatSettings, type OutputMode } from './modes.ts';
import { planLines } from './plan.ts';
import { isInterrupted, SqlSession, type ShellResult, type ShellRows } from './session.ts';
import { ScriptForeignKeys } from './script-keys.ts';

/** Thrown when a `.read` script stops at an error that has already been printed. */
export class AlreadyReported extends Error {
  override readonly name = 'AlreadyReported';
}

export interface ShellOptions {
  readonly host: Host;
  readonly servers: readonly string[];
  readonly database: string;
  readonly output: ShellOutput;
  /** Prints errors and notices. */
  readonly notify: (text: string) => void;
  readonly mode: OutputMode;
  readonly headers: boolean | undefined;
  /** Whether to treat a double-quoted name as a string if it does not match a column. */
  readonly doubleQuotedStrings: boolean;
  /** If false, the database must exist. */
  readonly create?: boolean;
  /** Whether foreign keys are enforced. By default they are, but scripts may defer checks (`ScriptForeignKeys`). */
  readonly foreignKeys: boolean | undefined;
  /** The encoding of scripts without a byte-order mark. Default: UTF-8. */
  readonly encoding: string | undefined;
  /** Whether the session is interactive. If so, the shell continues after errors. */
  readonly isInteractive: boolean;
  /** Whether to print how many rows each statement changed. This never applies to statements from files. */
  readonly reportsChanges: boolean;
  /** Runs a line that begins with a dot. Rejects with DqliteError. */
  readonly command: (shell: Shell, line: string) => Promise<void>;
}

/** On a terminal, rows are buffered for at most this long to determine column widths. */
const FLUSH_INTERVAL_MS = 300;

/** The shell prints a notice if a statement is still running this long after Ctrl-C. */
const INTERRUPT_NOTICE_MS = 1000;

const HINTS: ReadonlyMap<number, string> = new Map([
  [SQLITE_BUSY, 'another client is writing'],
  [SQLITE_BUSY_SNAPSHOT, 'another client wrote after this transaction started reading: run ROLLBACK and retry'],
  [SQLITE_ABORT_ROLLBACK, 'run ROLLBACK to end the aborted transaction'],
]);

const MACHINE_READABLE_MODES: ReadonlySet<OutputMode> = new Set(['csv', 'tabs', 'json', 'quote', 'insert']);

const NO_SUCH_TABLE_ERROR = /^no such table: /;

export class Shell {
  readonly options: ShellOptions;
  readonly #leaderAccess: LeaderAccess;
  database: string;
  format: FormatSettings;
  /** Where results are printed: standard output, or the file set by `.output`. */
  output: ShellOutput;
  /** Whether `output` was set by `.once`. */
  isOutputOnce = false;
  isTimerOn = false;
  hasQuit = false;
  /** The exit code if there was no error. */
  exitCode = 0;
  /** Whether scripts stop at the first error. */
  stopsAtErrors = true;
  /** Whether a statement or command of a script has failed. */
  hasFailed = false;
  /** The nesting depth of `.read`. */
  scriptDepth = 0;
  readonly scriptForeignKeys: ScriptForeignKeys;
  /** Whether foreign keys are enforced. If undefined, the server's default applies. */
  #foreignKeys: boolean | undefined;
  #session: SqlSession | undefined = undefined;
  #lastAddress: string | undefined = undefined;
  isRunning = false;
  #interruptCount = 0;
  #abortController = new AbortController();
  #interruptTimer: NodeJS.Timeout | undefined = undefined;

  constructor(options: ShellOptions) {
    this.options = options;
    this.database = options.database;
    this.output = options.output;
    this.#foreignKeys = options.foreignKeys;
    this.scriptForeignKeys = new ScriptForeignKeys(this);
    this.#leaderAccess = new LeaderAccess(options.host, options.servers, options.doubleQuotedStrings);
    this.#leaderAccess.create = options.create ?? true;
    this.format = { mode: options.mode, headers: options.headers, nullText: undefined };
  }

  get inTransaction(): boolean {
    return this.#session?.inTransaction === true;
  }

  /** Whether an open transaction may hold changes. False if no transaction is open, or if it has only read. */
  get hasUncommittedChanges(): boolean {
    return this.#session?.hasUncommittedChanges === true;
  }

  /** The cluster administration API. It uses separate connections, so it does not disturb an open transaction. */
  get cluster(): Cluster {
    return this.#leaderAccess.cluster;
  }

  /** Aborts when the user presses Ctrl-C. */
  get signal(): AbortSignal {
    return this.#abortController.signal;
  }

  /** Returns the session with the leader. Opens a new one if there is none. Rejects with DqliteError NO_LEADER. */
  async session(): Promise<SqlSession> {
    if (this.#session?.isBroken === true && !this.inTransaction) this.close();
    if (this.#session === undefined) {
      this.#session = await this.openSession(() => this.signal);
      if (this.#lastAddress !== undefined) this.notify(`(reconnected to ${this.#session.address})\n`);
      this.#lastAddress = this.#session.address;
      if (this.#foreignKeys !== undefined) await this.#session.setForeignKeys(this.#foreignKeys);
    }
    return this.#session;
  }

  /** Opens another session with the leader. `signal` returns the signal for its next statement. */
  openSession(signal: () => AbortSignal): Promise<SqlSession> {
    return SqlSession.open(this.#leaderAccess, this.options.host.clock, this.database, signal);
  }

  /** Switches to another database. If that fails, the current one stays selected. */
  async open(database: string): Promise<void> {
    await this.scriptForeignKeys.finish();
    if (this.inTransaction) {
      throw new DqliteError('USAGE', 'a transaction is open', {
        hint: 'run COMMIT to save its changes or ROLLBACK to discard them',
      });
    }
    const before = this.database;
    this.close();
    this.#lastAddress = undefined;
    this.database = database;
    this.#foreignKeys = this.options.foreignKeys;
    this.scriptForeignKeys.onDatabaseOpened();
    try {
      await this.session();
    } catch (error) {
      this.database = before;
      throw error;
    }
    await this.warnOfNewDatabase();
  }

  /** Warns if the database does not exist yet, since its name may be misspelled. A script is warned only of an empty result. */
  async warnOfNewDatabase(isResultEmpty = false): Promise<void> {
    const absent = this.options.isInteractive || isResultEmpty ? await this.#missingDatabaseHint() : undefined;
    if (absent !== undefined) this.notify(`(${absent})\n`);
  }

  async #missingDatabaseHint(): Promise<string | undefined> {
    const absent = await checkDatabaseExists(this.cluster, this.database);
    return absent && `${absent.message}: ${absent.hint}`;
  }

  /** Rolls the open transaction back. Never rejects. */
  async rollback(): Promise<void> {
    await this.#session?.rollback();
  }

  /** Switches foreign keys on or off, for later sessions too. Has no effect in a transaction. */
  async setForeignKeys(areOn: boolean): Promise<void> {
    this.#foreignKeys = areOn;
    if (this.#session?.isBroken === false) await this.#session.setForeignKeys(areOn);
  }

  /** Interrupts the running command; a second call closes the connection. Returns false if nothing is running. */
  interrupt(): boolean {
    if (!this.isRunning) return false;
    this.#interruptCount++;
    if (this.#interruptCount > 1) {
      this.#session?.close();
    } else {
      this.#abortController.abort();
      this.#interruptTimer = setTimeout(
        () => this.notify('(the statement is still running; press Ctrl-C again to close the connection)\n'),
        INTERRUPT_NOTICE_MS,
      );
    }
    return true;
  }

  /** For commands that run many statements: throws SQLITE_INTERRUPT if the user has pressed Ctrl-C. */
  readonly checkInterrupt = (): void => {
    if (this.#interruptCount > 0) throw new DqliteError('SQLITE', 'interrupted', { sqliteCode: SQLITE_INTERRUPT });
  };

  close(): void {
    this.#session?.close();
    this.#session = undefined;
  }

  async print(text: string): Promise<void> {
    await this.output.write(text);
  }

  /** Redirects results to a file, or back to standard output. Rejects with DqliteError IO. */
  async redirectOutput(file: string | undefined, once = false): Promise<void> {
    const { output } = this;
    this.output = this.options.output;
    this.isOutputOnce = false;
    if (output !== this.output) await output.end();
    if (file === undefined) return;
    this.output = await ShellOutput.toFile(file);
    this.isOutputOnce = once;
  }

  notify(text: string): void {
    this.options.notify(escapeControls(text));
  }

  /** Runs a query on behalf of a dot-command, without printing its rows. */
  readonly query = async (sql: string): Promise<ShellRows> => {
    this.checkInterrupt();
    return (await this.session()).query(sql);
  };

  /** Prints rows in the current mode. */
  async show({ columns, batches }: ShellRows): Promise<void> {
    const { output } = this;
    const { isInteractive } = this.options;
    const format = createFormatter(columns, { ...this.format, screenWidth: output.columns });
    const flush = (): void => void output.write(format.flush()).catch(() => {});
    const timer = output.isTerminal ? setInterval(flush, FLUSH_INTERVAL_MS) : undefined;
    let count = 0;
    try {
      for await (const rows of batches) {
        count += rows.length;
        await output.write(format.rows(rows));
      }
    } finally {
      clearInterval(timer);
      // After an error, print the rows received so far.
      await output.write(format.flush());
    }
    if (columns.length > 0) await output.write(format.end());
    if (isInteractive && count === 0 && columns.length > 0) this.notify('(no rows)\n');
  }

  /** Runs a statement or command, and prints its error. Returns whether it succeeded. Rejects only with OutputClosed. */
  async runReportingErrors(
    work: () => Promise<void>,
    context: { readonly sql?: string; readonly where: string },
  ): Promise<boolean> {
    // `.read` calls this method again, for each command in its file.
    const isNested = this.isRunning;
    this.isRunning = true;
    if (!isNested) {
      this.#interruptCount = 0;
      this.#abortController = new AbortController();
    }
    const startMs = performance.now();
    const { isTimerOn } = this;
    try {
      await work();
      return true;
    } catch (error) {
      if (error instanceof OutputClosed) throw error;
      if (error instanceof EarlierStatementError)
        await this.#reportError(error.cause, { where: error.where || context.where });
      else if (!(error instanceof AlreadyReported)) await this.#reportError(error, context);
      return false;
    } finally {
      this.isRunning = isNested;
      clearTimeout(this.#interruptTimer);
      if (isTimerOn && this.isTimerOn)
        this.notify(`Run Time: real ${((performance.now() - startMs) / 1000).toFixed(3)}\n`);
    }
  }

  async run(sql: string): Promise<void> {
    this.checkInterrupt();
    const { rows, changed } = await this.#runWithRetry(sql);
    await this.scriptForeignKeys.restoreSetting();
    for (const warning of searchNameWarnings(sql)) this.notify(`Warning: ${warning}\n`);
    if (rows !== undefined) await (this.#showsPlanTree(sql) ? this.#showPlan(rows) : this.show(rows));
    if (changed !== undefined && this.options.reportsChanges && this.scriptDepth === 0)
      this.notify(`(${countWithNoun(changed, 'row')} changed)\n`);
  }

  /** Returns whether to draw the result as a query plan tree. Machine-readable output keeps the raw rows. */
  #showsPlanTree(sql: string): boolean {
    if (!this.output.isTerminal || MACHINE_READABLE_MODES.has(this.format.mode)) return false;
    return (
      firstWords(sql, 3)
        .map(({ keyword }) => keyword)
        .join(' ') === 'explain query plan'
    );
  }

  async #showPlan({ batches }: ShellRows): Promise<void> {
    const steps = [];
    for await (const rows of batches) {
      for (const [id, parent, , detail] of rows)
        steps.push({ id: Number(id), parent: Number(parent), detail: String(detail) });
    }
    if (steps.length > 0) await this.print(`${['QUERY PLAN', ...planLines(steps)].join('\n')}\n`);
  }

  async exec(sql: string): Promise<void> {
    this.checkInterrupt();
    await (await this.session()).exec(sql);
  }

  /** Runs several DML statements in one request. Returns false, with nothing changed, if one fails. */
  async runBatch(statements: readonly string[]): Promise<boolean> {
    this.checkInterrupt();
    return (await this.session()).runBatch(statements);
  }

  async #runWithRetry(sql: string): Promise<ShellResult> {
    const session = await this.session();
    try {
      return await session.run(sql);
    } catch (error) {
      // Retry on the new leader if the connection broke or the leader changed, and the statement is known to have had no effect.
      const mayRunElsewhere =
        session.isFatalError(error) && error instanceof DqliteError && error.committed !== 'unknown';
      if (!mayRunElsewhere || this.inTransaction || this.#interruptCount > 0) throw error;
      this.close();
      return (await this.session()).run(sql);
    }
  }

  async #reportError(error: unknown, { sql, where }: { readonly sql?: string; readonly where: string }): Promise<void> {
    if (!(error instanceof DqliteError)) {
      this.notify(`Error${where}: ${error instanceof Error ? (error.stack ?? error.message) : String(error)}\n`);
      return;
    }
    if (this.#interruptCount > 1) {
      this.notify('Interrupted: closed the connection because the server did not stop the statement\n');
    } else if (isInterrupted(error)) {
      this.notify('Interrupted\n');
    } else {
      const code = error.sqliteCode === undefined || error.sqliteCode <= 1 ? '' : ` (${error.sqliteCode})`;
      this.notify(`Error${where}: ${error.message}${code}\n`);
      if (sql !== undefined) await this.#underlineError(sql, error.message);
      // NOT_LEADER needs no hint, because the shell reconnects automatically.
      const hint =
        error.code === 'NOT_LEADER'
          ? undefined
          : (HINTS.get(error.sqliteCode ?? 0) ??
            (error.code === 'USAGE' ? error.hint : undefined) ??
            hintFor(error.message) ??
            error.hint ??
            (NO_SUCH_TABLE_ERROR.test(error.message) ? await this.#missingDatabaseHint() : undefined));
      if (hint !== undefined) this.notify(`  hint: ${hint}\n`);
    }
    if (this.#session?.isFatalError(error) === true) {
      if (this.inTransaction && error.committed !== 'unknown') this.notify('  The open transaction was rolled back.\n');
      this.close();
    } else if (
      (this.options.isInteractive || !this.stopsAtErrors) &&
      (await this.#session?.detectRollback()) === true
    ) {
      this.notify('  The open transaction was rolled back.\n');
    }
  }

  async #underlineError(sql: string, message: string): Promise<void> {
    try {
      const session = this.#session;
      const span = await errorSpan(sql, message, async text => session?.compileError(text));
      if (span !== undefined) this.notify(`${underlineSpan(sql, span)}\n`);
    } catch {
      // The underline is optional. If the connection is broken, the next statement reports it.
    }
  }
}
