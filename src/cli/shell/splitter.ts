/**
 * Splits SQL into statements, ignoring semicolons in strings, names, comments and triggers. Each character is examined
 * once, even in very long statements.
 */

import { stageAfter, type Stage } from '../../lib/sql/statements.ts';
import { endOfQuoted, tokenAt } from '../../lib/sql/tokens.ts';

export interface Statement {
  /** The text from the first token to the semicolon. The last statement may lack the semicolon. */
  readonly sql: string;
  /** The line of the first token, counted from 1 over all pieces. */
  readonly line: number;
}

export class StatementSplitter {
  /** The beginning of the statement in earlier pieces. */
  #before: string[] = [];
  #piece = '';
  /** The offset up to which the piece was examined. */
  #position = 0;
  /** The offset of the next line end in this piece. Infinity if there is none. */
  #lineEnd = Infinity;
  /** The offset where the statement begins in this piece. */
  #start = 0;
  #stage: Stage = 'none';
  /** The closing delimiter of the string, name or comment that the last piece left open. */
  #open: string | undefined = undefined;
  #line: number;
  #startLine = 0;

  constructor(line = 1) {
    this.#line = line;
  }

  /** Whether no statement has begun. Only spaces and complete comments follow the last one. */
  get isIdle(): boolean {
    return this.#stage === 'none' && this.#open === undefined;
  }

  /** The text of the statement that has begun. */
  get pending(): string {
    return this.#stage === 'none' ? '' : [...this.#before, this.#piece.slice(this.#start)].join('');
  }

  /** Adds a piece: complete lines, or the last line. Before that, `next` must have returned undefined. */
  push(piece: string): void {
    if (this.#stage !== 'none') this.#before.push(this.#piece.slice(this.#start));
    this.#piece = piece;
    this.#position = 0;
    this.#findLineEnd(0);
    this.#start = 0;
  }

  /** Returns the next complete statement. */
  next(): Statement | undefined {
    while (this.#position < this.#piece.length) {
      if (this.#open !== undefined) {
        const end = endOfQuoted(this.#piece, this.#position, this.#open);
        if (end !== -1) this.#open = undefined;
        this.#moveTo(end === -1 ? this.#piece.length : end);
        continue;
      }
      const token = tokenAt(this.#piece, this.#position);
      this.#open = token.open;
      if (token.kind !== 'space' && token.kind !== 'comment') {
        const stage = stageAfter(this.#stage, this.#piece, token);
        if (stage === 'end') {
          this.#moveTo(token.end);
          return this.#take();
        }
        if (this.#stage === 'none') {
          this.#start = token.start;
          this.#startLine = this.#line;
        }
        this.#stage = stage;
      }
      this.#moveTo(token.end);
    }
    return undefined;
  }

  /** Returns the last statement, if it has no semicolon. */
  rest(): Statement | undefined {
    if (this.#stage === 'none') {
      this.#open = undefined;
      return undefined;
    }
    this.#position = this.#piece.length;
    return this.#take();
  }

  #moveTo(end: number): void {
    while (this.#lineEnd < end) {
      this.#line++;
      this.#findLineEnd(this.#lineEnd + 1);
    }
    this.#position = end;
  }

  #findLineEnd(from: number): void {
    const at = this.#piece.indexOf('\n', from);
    this.#lineEnd = at === -1 ? Infinity : at;
  }

  #take(): Statement {
    const sql = [...this.#before, this.#piece.slice(this.#start, this.#position)].join('').trimEnd();
    this.#before = [];
    this.#start = this.#position;
    this.#stage = 'none';
    this.#open = undefined;
    return { sql, line: this.#startLine };
  }
}
