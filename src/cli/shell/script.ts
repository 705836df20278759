/** Runs a text line by line: what a person types, an argument of the command line, or a file. */

import { scanSql } from '../../lib/sql/statements.ts';
import { linesOf } from './io.ts';
import { StatementSplitter, type Statement } from './splitter.ts';
import type { Shell } from './shell.ts';

/** What people type who know other shells. None of it is SQL. */
const WORDS: ReadonlyMap<string, string> = new Map([
  ['exit', '.quit'],
  ['quit', '.quit'],
  ['help', '.help'],
]);

/** Changes of a file are sent together until their texts have this many characters. Longer ones are sent alone. */
const MAX_TOGETHER = 64 * 1024;

/**
 * Changes that may be sent together. OR ROLLBACK ends the transaction that they would run in. Outside of a transaction,
 * an UPDATE or DELETE may take long, and others should write before the next one.
 */
const INSERT = /^(?:INSERT|REPLACE)\b(?!\s+OR\s+ROLLBACK\b)/i;
const CHANGE = /^(?:INSERT|REPLACE|UPDATE|DELETE)\b(?!\s+OR\s+ROLLBACK\b)/i;
/** Their values depend on the statement before. It would run twice if one of its group fails. */
const COUNTERS = /\b(?:last_insert_rowid|changes|total_changes)\s*\(/i;

/** Settings of database files, which other programs write in front of their dumps. Here the server decides. */
const FILE_SETTING =
  /^PRAGMA\s+(?:\w+\s*\.\s*)?(?:journal_mode|synchronous|page_size|cache_size|default_cache_size|cache_spill|locking_mode|temp_store|mmap_size|busy_timeout|wal_autocheckpoint|read_uncommitted)\s*[=(]/i;

export class Script {
  readonly #shell: Shell;
  /** The name for error messages; undefined if a person types, or if the text is an argument of the command line. */
  readonly #name: string | undefined;
  #splitter = new StatementSplitter();
  #lineNumber = 0;
  /** Changes that wait to be sent together. */
  #waiting: Statement[] = [];
  #waitingLength = 0;

  constructor(shell: Shell, name: string | undefined) {
    this.#shell = shell;
    this.#name = name;
  }

  /** The prompt for the next line. It shows whether a statement is incomplete and whether a transaction is open. */
  get prompt(): string {
    if (!this.#splitter.isIdle) return '   ...> ';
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

  /** Runs the statements that end in this line. Returns false if one failed, and the script must end. */
  async line(line: string): Promise<boolean> {
    this.#lineNumber++;
    if (this.#splitter.isIdle) {
      // Skip lines that begin with #, as sqlite3's shell does. So a script can name its interpreter in its first line.
      if (line.startsWith('#')) {
        this.reset();
        return true;
      }
      const command = this.#commandIn(line);
      if (command !== undefined) {
        this.reset();
        const where = this.#where(this.#lineNumber);
        return (
          (await this.#flush()) && this.#attempt(() => this.#shell.options.command(this.#shell, command), { where })
        );
      }
    }
    this.#splitter.push(line);
    for (let next = this.#splitter.next(); next !== undefined; next = this.#splitter.next()) {
      if (!(await this.#take(next))) return this.#skipLine();
      if (this.#shell.isOver) break;
    }
    return true;
  }

  /** Runs the last statement, which may lack its semicolon. Returns false if it failed. */
  async end(): Promise<boolean> {
    if (!(await this.#flush())) return false;
    const rest = this.#splitter.rest();
    return rest === undefined || this.#run(rest);
  }

  /** Runs a script until a statement fails or the shell ends. Returns false if one failed. */
  async file(pieces: AsyncIterable<string>): Promise<boolean> {
    const { scriptKeys } = this.#shell;
    scriptKeys.enter();
    let isGood = false;
    try {
      isGood = await this.#lines(pieces);
    } finally {
      const where = this.#name === undefined ? '' : ` in ${this.#name}`;
      if (!(await this.#attempt(() => scriptKeys.leave(isGood), { where }))) isGood = false;
    }
    return isGood;
  }

  async #lines(pieces: AsyncIterable<string>): Promise<boolean> {
    // A file whose first line ends with CR LF was saved on Windows. The line ends in its texts were LF before. In other
    // files, CR LF in a text is a part of that text.
    let hasCrLf = this.#name === undefined ? false : undefined;
    for await (const lines of linesOf(pieces)) {
      for (const line of lines) {
        hasCrLf ??= line.endsWith('\r\n');
        if (!(await this.line(hasCrLf && line.endsWith('\r\n') ? `${line.slice(0, -2)}\n` : line))) return false;
        if (this.#shell.isOver) return true;
      }
      // The program that writes the input may wait for this.
      if (!(await this.#flush())) return false;
    }
    return this.end();
  }

  #commandIn(line: string): string | undefined {
    if (this.#shell.options.isInteractive) {
      const [, word = ''] = /^\s*(\w+)\s*;?\s*$/.exec(line) ?? [];
      const command = WORDS.get(word.toLowerCase());
      if (command !== undefined) return command;
    }
    return /^\s*\./.test(line) ? line.trim() : undefined;
  }

  /** Forgets the other statements of a line after an error. */
  #skipLine(): false {
    while (this.#splitter.next() !== undefined);
    return false;
  }

  /** Runs a statement, or keeps it to send it with the next ones. */
  async #take(statement: Statement): Promise<boolean> {
    if (!this.#mayWait(statement.sql)) return (await this.#flush()) && this.#run(statement);
    this.#waiting.push(statement);
    this.#waitingLength += statement.sql.length;
    return this.#waitingLength < MAX_TOGETHER || this.#flush();
  }

  #mayWait(sql: string): boolean {
    const { isTimed, scriptKeys, options } = this.#shell;
    const isReported = this.#name === undefined && options.reportsChanges;
    if (isReported || isTimed || sql.length > MAX_TOGETHER) return false;
    if (!(scriptKeys.inTransaction ? CHANGE : INSERT).test(sql) || COUNTERS.test(sql)) return false;
    return !/\bRETURNING\b/i.test(sql) || scanSql(sql).statements[0]?.returning === false;
  }

  /** Runs the statements that wait. */
  async #flush(): Promise<boolean> {
    const statements = this.#waiting;
    if (statements.length === 0) return true;
    this.#waiting = [];
    this.#waitingLength = 0;
    let areDone = false;
    if (statements.length > 1) {
      const texts = statements.map(({ sql }) => sql);
      const where = this.#where(statements[0]!.line, statements.at(-1)!.line);
      const work = async (): Promise<void> => void (areDone = await this.#shell.scriptKeys.runTogether(texts));
      if (!(await this.#attempt(work, { where }))) return false;
    }
    // One has failed, and none has taken effect. Now the error names its line, and those before it are done.
    for (const statement of areDone ? [] : statements) {
      if (!(await this.#run(statement))) return false;
    }
    return true;
  }

  #run({ sql, line }: Statement): Promise<boolean> {
    const where = this.#where(line);
    const work = async (): Promise<void> => {
      if (this.#name === undefined || !FILE_SETTING.test(sql)) await this.#shell.scriptKeys.run(sql, where);
    };
    return this.#attempt(work, { sql, where });
  }

  async #attempt(
    work: () => Promise<void>,
    context: { readonly sql?: string; readonly where: string },
  ): Promise<boolean> {
    const { isOutputForOne } = this.#shell;
    const isGood = await this.#shell.attempt(work, context);
    if (isOutputForOne) await this.#shell.writeTo(undefined);
    if (isGood) return true;
    this.#shell.hasFailed = true;
    return !this.#shell.stopsAtErrors && !this.#shell.signal.aborted;
  }

  #where(line: number, last = line): string {
    if (this.#name === undefined) return '';
    return ` in ${this.#name}, ${last === line ? `line ${line}` : `lines ${line} to ${last}`}`;
  }
}
