/** Runs input line by line: interactive input, a command-line argument or a file. */

import { DqliteError } from '../../base/lib/errors.ts';
import { scanSql } from '../../base/sql/statements.ts';
import { pragmaOf } from '../../base/sql/pragma.ts';
import { STORAGE_PRAGMAS } from '../../base/sql/storage-pragmas.ts';
import { findCounterFunction, firstWords } from '../../base/sql/words.ts';
import { splitIntoLines, withLineFeeds } from './io.ts';
import { StatementSplitter, type SplitStatement } from './splitter.ts';
import type { Shell } from './shell.ts';

/** Words that users know from other shells, mapped to their dot-commands. None of them is valid SQL. */
const BARE_COMMANDS: ReadonlyMap<string, string> = new Map([
  ['exit', '.quit'],
  ['quit', '.quit'],
  ['help', '.help'],
]);

/** DML statements from a file are batched up to this many characters. Longer ones are sent alone. */
const MAX_BATCH_LENGTH = 64 * 1024;

/**
 * Returns whether a statement can be batched. OR ROLLBACK cannot, because it would end the batch's transaction. UPDATE and
 * DELETE can be slow, so outside a transaction they run individually, to let other clients write in between.
 */
function isBatchable(sql: string, inTransaction: boolean): boolean {
  const [verb, or, action] = firstWords(sql, 3).map(({ keyword }) => keyword);
  const verbs = inTransaction ? ['insert', 'replace', 'update', 'delete'] : ['insert', 'replace'];
  // Exclude calls such as changes(): they depend on the previous statement, which would run twice if its batch failed.
  return (
    verbs.includes(verb ?? '') && !(or === 'or' && action === 'rollback') && findCounterFunction(sql) === undefined
  );
}

/** Other programs put these PRAGMAs at the start of a dump. They are skipped, as the server controls them. */
function setsFilePragma(sql: string): boolean {
  const { name = '', value } = pragmaOf(sql) ?? {};
  const rule = STORAGE_PRAGMAS.get(name)?.server;
  return value !== undefined && rule !== undefined && rule !== 'apply';
}

export class ShellScript {
  readonly #shell: Shell;
  /** The name for error messages; undefined for interactive input or a command-line argument. */
  readonly #name: string | undefined;
  #splitter = new StatementSplitter();
  #lineNumber = 0;
  /** Statements waiting to be sent as a batch. */
  #batch: SplitStatement[] = [];
  #batchLength = 0;

  constructor(shell: Shell, name: string | undefined) {
    this.#shell = shell;
    this.#name = name;
  }

  /** The prompt for the next line. It shows whether a statement is incomplete and whether a transaction is open. */
  get prompt(): string {
    if (!this.#splitter.isBetweenStatements) return '   ...> ';
    return this.#shell.inTransaction ? 'dqlite*> ' : 'dqlite> ';
  }

  /** The lines of an incomplete statement. */
  get pending(): string {
    return this.#splitter.pending;
  }

  /** Drops an incomplete statement. */
  reset(): void {
    this.#splitter = new StatementSplitter(this.#lineNumber + 1);
  }

  /** Runs the statements that end in this line. Returns false if a failure must stop the script. */
  async runLine(line: string): Promise<boolean> {
    this.#lineNumber++;
    if (this.#splitter.isBetweenStatements) {
      // Skip lines that start with #, as sqlite3 does, so that a script can have a shebang line.
      if (line.startsWith('#')) {
        this.reset();
        return true;
      }
      const command = this.#parseCommand(line);
      if (command !== undefined) {
        this.reset();
        const where = this.#location(this.#lineNumber);
        return (
          (await this.#flushBatch()) &&
          this.#runReportingErrors(() => this.#shell.options.command(this.#shell, command), { where })
        );
      }
    }
    this.#splitter.push(line);
    for (let next = this.#splitter.next(); next !== undefined; next = this.#splitter.next()) {
      if (!(await this.#runOrBatch(next))) return this.#discardRestOfLine();
      if (this.#shell.hasQuit) break;
    }
    return true;
  }

  /** Runs the last statement, even without a final semicolon. Returns false if it failed. */
  async end(): Promise<boolean> {
    if (!(await this.#flushBatch())) return false;
    const rest = this.#splitter.rest();
    return rest === undefined || this.#execStatement(rest);
  }

  /** Runs a script until a statement fails or the shell exits. Returns false on failure. */
  async runFile(chunks: AsyncIterable<string>): Promise<boolean> {
    const { scriptForeignKeys } = this.#shell;
    scriptForeignKeys.enterScript();
    let succeeded = false;
    try {
      succeeded = await this.#runLines(chunks);
    } catch (error) {
      if (!(error instanceof DqliteError) || this.#lineNumber === 0) throw error;
      const caveat = this.#shell.inTransaction ? ', but the open transaction was not committed' : '';
      const message = `${error.message}; the statements up to line ${this.#lineNumber} have run${caveat}`;
      throw new DqliteError(error.code, message, { cause: error, hint: error.hint });
    } finally {
      const where = this.#name === undefined ? '' : ` in ${this.#name}`;
      if (!(await this.#runReportingErrors(() => scriptForeignKeys.leaveScript(succeeded), { where })))
        succeeded = false;
    }
    return succeeded;
  }

  async #runLines(chunks: AsyncIterable<string>): Promise<boolean> {
    // If the first line ends with CR LF, assume that Windows converted the file, and turn each CR LF back into LF. In other
    // files, a CR LF inside a string is data.
    let hasCrLf = this.#name === undefined ? false : undefined;
    const batches = splitIntoLines(chunks);
    for await (const lines of this.#name === undefined ? batches : withLineFeeds(batches)) {
      for (const line of lines) {
        hasCrLf ??= line.endsWith('\r\n');
        if (!(await this.runLine(hasCrLf && line.endsWith('\r\n') ? `${line.slice(0, -2)}\n` : line))) return false;
        if (this.#shell.hasQuit) return true;
      }
      // Flush now, because the process that writes the input may be waiting for these statements to run.
      if (!(await this.#flushBatch())) return false;
    }
    return this.end();
  }

  #parseCommand(line: string): string | undefined {
    if (this.#shell.options.isInteractive) {
      const [, word = ''] = /^\s*(\w+)\s*;?\s*$/.exec(line) ?? [];
      const command = BARE_COMMANDS.get(word.toLowerCase());
      if (command !== undefined) return command;
    }
    return /^\s*\./.test(line) ? line.trim() : undefined;
  }

  /** Discards the remaining statements on a line after an error. */
  #discardRestOfLine(): false {
    while (this.#splitter.next() !== undefined);
    return false;
  }

  async #runOrBatch(statement: SplitStatement): Promise<boolean> {
    if (!this.#mayBatch(statement.sql)) return (await this.#flushBatch()) && this.#execStatement(statement);
    this.#batch.push(statement);
    this.#batchLength += statement.sql.length;
    return this.#batchLength < MAX_BATCH_LENGTH || this.#flushBatch();
  }

  #mayBatch(sql: string): boolean {
    const { isTimerOn, scriptForeignKeys, options } = this.#shell;
    const isReported = this.#name === undefined && options.reportsChanges;
    if (isReported || isTimerOn || sql.length > MAX_BATCH_LENGTH) return false;
    if (!isBatchable(sql, scriptForeignKeys.inTransaction)) return false;
    return !/\bRETURNING\b/i.test(sql) || scanSql(sql).statements[0]?.returning === false;
  }

  async #flushBatch(): Promise<boolean> {
    const statements = this.#batch;
    if (statements.length === 0) return true;
    this.#batch = [];
    this.#batchLength = 0;
    let batchSucceeded = false;
    if (statements.length > 1) {
      const texts = statements.map(({ sql }) => sql);
      const where = this.#location(statements[0]!.line, statements.at(-1)!.line);
      const work = async (): Promise<void> =>
        void (batchSucceeded = await this.#shell.scriptForeignKeys.runBatch(texts));
      if (!(await this.#runReportingErrors(work, { where }))) return false;
    }
    // If the batch failed, nothing took effect. Run its statements one by one, so the error reports the right line.
    for (const statement of batchSucceeded ? [] : statements) {
      if (!(await this.#execStatement(statement))) return false;
    }
    return true;
  }

  #execStatement({ sql, line }: SplitStatement): Promise<boolean> {
    const where = this.#location(line);
    const work = async (): Promise<void> => {
      if (this.#name === undefined || !setsFilePragma(sql)) await this.#shell.scriptForeignKeys.run(sql, where);
    };
    return this.#runReportingErrors(work, { sql, where });
  }

  async #runReportingErrors(
    work: () => Promise<void>,
    context: { readonly sql?: string; readonly where: string },
  ): Promise<boolean> {
    const { isOutputOnce } = this.#shell;
    const endOutput = (): Promise<void> | false => isOutputOnce && this.#shell.redirectOutput(undefined);
    if (await this.#shell.runReportingErrors(() => Promise.try(work).finally(endOutput), context)) return true;
    this.#shell.hasFailed = true;
    return !this.#shell.stopsAtErrors && !this.#shell.signal.aborted;
  }

  #location(line: number, last = line): string {
    if (this.#name === undefined) return '';
    return ` in ${this.#name}, ${last === line ? `line ${line}` : `lines ${line} to ${last}`}`;
  }
}
