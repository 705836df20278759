/** Splits SQL into statements in a single pass, ignoring semicolons in strings, names, comments and triggers. */

import { nextScanState, type ScanState } from '../../base/sql/statements.ts';
import { endOfQuoted, tokenAt } from '../../base/sql/tokens.ts';

export interface SplitStatement {
  /** The text from the first token to the semicolon. The last statement may omit the semicolon. */
  readonly sql: string;
  /** The 1-based line number of the first token in the whole input. */
  readonly line: number;
}

export class StatementSplitter {
  /** The part of the statement that came from earlier chunks. */
  #earlierChunks: string[] = [];
  #chunk = '';
  /** The scan position in the current chunk. */
  #position = 0;
  /** The offset of the next newline in the current chunk. Infinity if there is none. */
  #lineEnd = Infinity;
  /** The offset where the statement begins in the current chunk. */
  #start = 0;
  #scanState: ScanState = 'none';
  /** The closing delimiter of the string, name or comment that the previous chunk left open. */
  #awaitedDelimiter: string | undefined = undefined;
  #line: number;
  #startLine = 0;

  constructor(line = 1) {
    this.#line = line;
  }

  /** Whether the splitter is between statements, with only whitespace and complete comments since the last one. */
  get isBetweenStatements(): boolean {
    return this.#scanState === 'none' && this.#awaitedDelimiter === undefined;
  }

  /** The text of the incomplete statement. */
  get pending(): string {
    return this.#scanState === 'none' ? '' : [...this.#earlierChunks, this.#chunk.slice(this.#start)].join('');
  }

  /** Adds a chunk of complete lines, or the final line. Call it only after `next` has returned undefined. */
  push(chunk: string): void {
    if (this.#scanState !== 'none') this.#earlierChunks.push(this.#chunk.slice(this.#start));
    this.#chunk = chunk;
    this.#position = 0;
    this.#findLineEnd(0);
    this.#start = 0;
  }

  /** Returns the next complete statement. */
  next(): SplitStatement | undefined {
    while (this.#position < this.#chunk.length) {
      if (this.#awaitedDelimiter !== undefined) {
        const end = endOfQuoted(this.#chunk, this.#position, this.#awaitedDelimiter);
        if (end !== -1) this.#awaitedDelimiter = undefined;
        this.#moveTo(end === -1 ? this.#chunk.length : end);
        continue;
      }
      const token = tokenAt(this.#chunk, this.#position);
      this.#awaitedDelimiter = token.missingDelimiter;
      if (token.kind !== 'space' && token.kind !== 'comment') {
        const stage = nextScanState(this.#scanState, this.#chunk, token);
        if (stage === 'end') {
          this.#moveTo(token.end);
          return this.#takeStatement();
        }
        if (this.#scanState === 'none') {
          this.#start = token.start;
          this.#startLine = this.#line;
        }
        this.#scanState = stage;
      }
      this.#moveTo(token.end);
    }
    return undefined;
  }

  /** Returns the last statement, if it has no semicolon. */
  rest(): SplitStatement | undefined {
    if (this.#scanState === 'none') {
      this.#awaitedDelimiter = undefined;
      return undefined;
    }
    this.#position = this.#chunk.length;
    return this.#takeStatement();
  }

  #moveTo(end: number): void {
    while (this.#lineEnd < end) {
      this.#line++;
      this.#findLineEnd(this.#lineEnd + 1);
    }
    this.#position = end;
  }

  #findLineEnd(from: number): void {
    const at = this.#chunk.indexOf('\n', from);
    this.#lineEnd = at === -1 ? Infinity : at;
  }

  #takeStatement(): SplitStatement {
    const sql = [...this.#earlierChunks, this.#chunk.slice(this.#start, this.#position)].join('').trimEnd();
    this.#earlierChunks = [];
    this.#start = this.#position;
    this.#scanState = 'none';
    this.#awaitedDelimiter = undefined;
    return { sql, line: this.#startLine };
  }
}
