/**
 * Analyzes SQL without SQLite: where statements end, what they do, whether they return rows, and how many parameters they
 * have. The client needs this to choose between the protocol's QUERY (for rows) and EXEC (for effects) requests. Given the
 * wrong one, old servers ignore the statement or crash (wire spec sections 3.5 and 3.6).
 */

import { toAsciiUpper } from './quote.ts';
import { tokenAt, tokensOf, type Token } from './tokens.ts';

/**
 * The state of the scanner that finds the end of a statement, as in SQLite's `sqlite3_complete` (complete.c). The first semicolon
 * ends a statement, except in a trigger, whose body contains semicolons. A trigger ends with a semicolon, END and another semicolon.
 */
export type ScanState = 'none' | 'explain' | 'create' | 'trigger' | 'trigger;' | 'trigger;end' | 'other';

/** Returns the state after a token that is not a space or comment, or `end` if the token is the statement's final semicolon. */
export function nextScanState(state: ScanState, text: string, token: Token): ScanState | 'end' {
  if (token.kind === 'semicolon') {
    if (state === 'none') return 'none';
    return state === 'trigger' || state === 'trigger;' ? 'trigger;' : 'end';
  }
  if (state === 'other' || state === 'trigger') return state;
  return stateAfterWord(state, token.kind === 'word' ? toAsciiUpper(text.slice(token.start, token.end)) : '');
}

function stateAfterWord(state: Exclude<ScanState, 'other' | 'trigger'>, word: string): ScanState {
  switch (state) {
    case 'none':
      if (word === 'EXPLAIN') return 'explain';
      return word === 'CREATE' ? 'create' : 'other';
    case 'explain':
      // Stay in `explain` across other words, because QUERY PLAN may come between EXPLAIN and CREATE.
      if (word === 'CREATE') return 'create';
      return ['EXPLAIN', 'TEMP', 'TEMPORARY', 'TRIGGER', 'END'].includes(word) ? 'other' : 'explain';
    case 'create':
      if (word === 'TRIGGER') return 'trigger';
      return word === 'TEMP' || word === 'TEMPORARY' ? 'create' : 'other';
    case 'trigger;':
      return word === 'END' ? 'trigger;end' : 'trigger';
    case 'trigger;end':
      return 'trigger';
  }
}

/** The type of a statement. `change` stands for INSERT, REPLACE, UPDATE and DELETE, which report a row count. */
export type StatementKind =
  | 'begin'
  | 'commit'
  | 'rollback'
  | 'rollbackTo'
  | 'savepoint'
  | 'release'
  | 'vacuum'
  | 'pragma'
  | 'change'
  | 'other';

/** Returns the kind of a statement from its upper-case first word. For `rollback`, the caller must check whether TO follows. */
export function kindOfVerb(verb: string): StatementKind {
  return KIND_BY_VERB.get(verb) ?? 'other';
}

const KIND_BY_VERB: ReadonlyMap<string, StatementKind> = new Map([
  ['INSERT', 'change'],
  ['REPLACE', 'change'],
  ['UPDATE', 'change'],
  ['DELETE', 'change'],
  ['BEGIN', 'begin'],
  ['COMMIT', 'commit'],
  ['END', 'commit'],
  ['ROLLBACK', 'rollback'],
  ['SAVEPOINT', 'savepoint'],
  ['RELEASE', 'release'],
  ['VACUUM', 'vacuum'],
  ['PRAGMA', 'pragma'],
]);

const TRANSACTION_CONTROL = new Set<StatementKind>([
  'begin',
  'commit',
  'rollback',
  'rollbackTo',
  'savepoint',
  'release',
]);

/** Returns whether a statement is BEGIN, COMMIT, ROLLBACK or a savepoint operation. */
export function isTransactionControl({ kind }: Pick<StatementInfo, 'kind'>): boolean {
  return TRANSACTION_CONTROL.has(kind);
}

export interface StatementInfo {
  /** The first word in capitals. For WITH, the first word after the common table expressions. */
  readonly verb: string;
  readonly kind: StatementKind;
  /** Whether the statement returns rows, so that it must be sent as a query. */
  readonly returnsRows: boolean;
  /** Whether the statement is SELECT, VALUES or EXPLAIN, and therefore changes nothing. */
  readonly isRead: boolean;
  /** The highest index of a parameter, as SQLite numbers them. */
  readonly parameterCount: number;
  /** The names of parameters with their prefixes, in the order of their indexes. */
  readonly parameterNames: ReadonlySet<string>;
  readonly returning: boolean;
}

export interface ScannedSql {
  readonly statements: readonly StatementInfo[];
  /** The offset after the last statement and its semicolon. Only spaces and comments follow. */
  readonly end: number;
}

const READ_VERBS: ReadonlySet<string> = new Set(['SELECT', 'VALUES', 'EXPLAIN']);

/** Collects the properties of one statement. */
class StatementScanner {
  readonly #sql: string;
  #verb = '';
  #kind: StatementKind = 'other';
  #hasReturning = false;
  #parenDepth = 0;
  #followsCloseParen = false;
  #parameterCount = 0;
  #parameterNames: Set<string> | undefined = undefined;

  constructor(sql: string) {
    this.#sql = sql;
  }

  addToken({ kind, start, end }: Token): void {
    const followsCloseParen = this.#followsCloseParen;
    this.#followsCloseParen = false;
    if (this.#verb === '') this.#setVerb(toAsciiUpper(this.#sql.slice(start, end)));
    else if (kind === 'word' && this.#parenDepth === 0) this.#addWord(start, end, followsCloseParen);
    if (kind === 'variable') {
      this.#addParameter(this.#sql.slice(start, end));
    } else if (kind === 'other') {
      const mark = this.#sql.charCodeAt(start);
      if (mark === OPEN_PAREN) this.#parenDepth++;
      if (mark === CLOSE_PAREN) this.#parenDepth--;
      this.#followsCloseParen = mark === CLOSE_PAREN;
    }
  }

  #setVerb(verb: string): void {
    this.#verb = verb;
    this.#kind = kindOfVerb(verb);
  }

  /** Checks a word outside parentheses for the main verb after WITH, for RETURNING, and for the TO of ROLLBACK TO. */
  #addWord(start: number, end: number, followsCloseParen: boolean): void {
    if (this.#verb === 'WITH') {
      // The main statement begins after the closing parenthesis of the last common table expression. Other words that
      // can follow a parenthesis, such as AS, are ignored.
      if (followsCloseParen) {
        const word = toAsciiUpper(this.#sql.slice(start, end));
        if (READ_VERBS.has(word) || kindOfVerb(word) === 'change') this.#setVerb(word);
      }
    } else if (this.#kind === 'change') {
      this.#hasReturning ||= end - start === 9 && toAsciiUpper(this.#sql.slice(start, end)) === 'RETURNING';
    } else if (this.#kind === 'rollback') {
      if (toAsciiUpper(this.#sql.slice(start, end)) === 'TO') this.#kind = 'rollbackTo';
    }
  }

  #addParameter(token: string): void {
    if (token === '?') {
      this.#parameterCount++;
    } else if (token.startsWith('?')) {
      this.#parameterCount = Math.max(this.#parameterCount, Number(token.slice(1)));
    } else if (this.#parameterNames?.has(token) !== true) {
      this.#parameterNames ??= new Set();
      this.#parameterNames.add(token);
      this.#parameterCount++;
    }
  }

  get verb(): string {
    return this.#verb;
  }

  result(): StatementInfo {
    const isRead = READ_VERBS.has(this.#verb);
    return {
      verb: this.#verb,
      kind: this.#kind,
      returnsRows: this.#hasReturning || isRead || this.#kind === 'pragma',
      isRead,
      parameterCount: this.#parameterCount,
      parameterNames: this.#parameterNames ?? NO_NAMES,
      returning: this.#hasReturning,
    };
  }
}

const NO_NAMES: ReadonlySet<string> = new Set();
const OPEN_PAREN = 0x28;
const CLOSE_PAREN = 0x29;

/** Describes the statements in an SQL string. */
export function scanSql(sql: string): ScannedSql {
  const statements: StatementInfo[] = [];
  let end = 0;
  let scan: StatementScanner | undefined;
  let state: ScanState = 'none';
  for (let position = 0; position < sql.length;) {
    const token = tokenAt(sql, position);
    position = token.end;
    if (token.kind === 'space' || token.kind === 'comment') continue;
    const next = nextScanState(state, sql, token);
    state = next === 'end' ? 'none' : next;
    if (next === 'none') continue;
    end = token.end;
    if (next === 'end') {
      statements.push(scan!.result());
      scan = undefined;
    } else {
      scan ??= new StatementScanner(sql);
      scan.addToken(token);
    }
  }
  if (scan !== undefined) statements.push(scan.result());
  return { statements, end };
}

const NON_ADDING_VERBS: ReadonlySet<string> = new Set(['BEGIN', 'DELETE', 'DROP', 'VACUUM']);

/** What a statement that takes the write lock can do. */
export interface WriteEffects {
  /** Whether it can add data, other than through its triggers. */
  readonly addsData: boolean;
  /** Whether it is ANALYZE or a schema change, both of which can change the statistics that its connection has loaded. */
  readonly changesStatistics: boolean;
}

export function writeEffectsOf(sql: string): WriteEffects {
  const scanner = new StatementScanner(sql);
  for (const token of tokensOf(sql)) {
    if (token.kind === 'semicolon') continue;
    scanner.addToken(token);
    if (scanner.verb !== 'WITH') break;
  }
  return { addsData: !NON_ADDING_VERBS.has(scanner.verb), changesStatistics: kindOfVerb(scanner.verb) === 'other' };
}
