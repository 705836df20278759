/**
 * Detects SQL that depends on connection state: settings, temporary tables, `last_insert_rowid()` and `changes()`. A
 * client's calls share a pool, so the next call may see another caller's state.
 */

import { isTransactionControl, stageAfter, type Stage, type StatementText } from '../../lib/sql/statements.ts';
import { tokensOf } from '../../lib/sql/tokens.ts';

/** Why a SQL string would produce wrong results on a pooled connection. */
export interface Defect {
  readonly state: 'setting' | 'counters' | 'temporary';
  readonly message: string;
  readonly hint: string;
}

export interface ConnectionUse {
  /** Undefined if the SQL can run on any connection. */
  readonly defect: Defect | undefined;
  /** The temporary objects that the SQL creates, with lowercase names. */
  readonly created: readonly { readonly name: string; readonly isTrigger: boolean }[];
  /** The lowercase name of the object, if the SQL is a single DROP statement. */
  readonly dropped: string | undefined;
}

/**
 * A per-connection PRAGMA that affects which rows a statement reads or may write. Enabling foreign keys is allowed,
 * because servers already enable them.
 */
const SETTING =
  /\bPRAGMA\s+(?:\w+\s*\.\s*)?(?!foreign_keys\s*[=(]\s*(?:1|on|yes|true)\b)(foreign_keys|ignore_check_constraints|recursive_triggers|case_sensitive_like|query_only)\s*[=(]/i;

/** A quick filter: most SQL contains none of these words and needs no further analysis. */
const SUSPICIOUS = /\b(?:last_insert_rowid|changes|total_changes|temp|temporary)\b/i;
const COUNTER = /\b(last_insert_rowid|changes|total_changes) \( \)/i;
const TEMPORARY = /^CREATE (?:TEMP|TEMPORARY) |^CREATE (?:UNIQUE )?\w+ (?:IF NOT EXISTS )?temp \. /i;
const OBJECT =
  /\b(TABLE|VIEW|INDEX|TRIGGER) (?:IF (?:NOT )?EXISTS )?(?:temp \. )?("(?:[^"]|"")*"|`[^`]*`|\[[^\]]*\]|\S+)/i;

const NONE: ConnectionUse = { defect: undefined, created: [], dropped: undefined };
const RESERVE = 'reserve() for a dedicated connection';
export const TEMPORARY_HINT: string = `use ${RESERVE}, or transaction()`;

export function connectionUse(sql: string, statements: readonly StatementText[]): ConnectionUse {
  const setting = statements.some(({ kind }) => kind === 'pragma') ? SETTING.exec(sql)?.[1] : undefined;
  if (setting !== undefined)
    return { ...NONE, defect: defect('setting', `PRAGMA ${setting} changes`, `use ${RESERVE}`) };
  if (statements.length === 1 && statements[0]!.verb === 'DROP') {
    return { ...NONE, dropped: objectOf(plainStatements(sql)[0]!).name };
  }
  if (!SUSPICIOUS.test(sql)) return NONE;
  const created: ReturnType<typeof objectOf>[] = [];
  let hasInserted = false;
  let hasChanged = false;
  let isUnused = false;
  for (const [i, text] of plainStatements(sql).entries()) {
    const statement = statements[i]!;
    if (isTransactionControl(statement)) continue;
    isUnused = TEMPORARY.test(text);
    if (isUnused) created.push(objectOf(text));
    if (statement.verb === 'CREATE') continue; // a trigger has counters of its own
    const counter = COUNTER.exec(text)?.[1]!.toLowerCase();
    if (counter !== undefined && !(counter === 'last_insert_rowid' ? hasInserted : hasChanged)) {
      const result = counter === 'last_insert_rowid' ? 'lastInsertId' : 'rowsAffected';
      const hint = `use the result's ${result}, RETURNING, transaction(), or ${RESERVE}`;
      return { ...NONE, created, defect: defect('counters', `${counter}() reads the state of`, hint) };
    }
    hasChanged ||= statement.kind === 'change';
    hasInserted ||= statement.verb === 'INSERT' || statement.verb === 'REPLACE';
  }
  if (!isUnused) return { ...NONE, created };
  return { ...NONE, created, defect: defect('temporary', 'temporary objects belong to', TEMPORARY_HINT) };
}

/** Returns whether the SQL contains this lowercase name outside strings and comments. */
export function mentions(sql: string, name: string): boolean {
  for (const { kind, start, end } of tokensOf(sql)) {
    if ((kind === 'word' || kind === 'name') && nameOf(sql.slice(start, end)) === name) return true;
  }
  return false;
}

/** Returns the target of a CREATE or DROP statement, given its normalized text. */
function objectOf(text: string): { readonly name: string; readonly isTrigger: boolean } {
  const [, type = '', name = ''] = OBJECT.exec(text) ?? [];
  return { name: nameOf(name), isTrigger: type.toUpperCase() === 'TRIGGER' };
}

const nameOf = (token: string): string => (/^["`[]/.test(token) ? token.slice(1, -1) : token).toLowerCase();

function defect(state: Defect['state'], what: string, hint: string): Defect {
  return { state, message: `${what} a single connection, but calls share a connection pool`, hint };
}

/** Splits SQL into normalized statements: single spaces between tokens, no comments, and empty string literals. */
function plainStatements(sql: string): string[] {
  const all: string[] = [];
  const words: string[] = [];
  let stage: Stage = 'none';
  for (const token of tokensOf(sql)) {
    const next = stageAfter(stage, sql, token);
    stage = next === 'end' ? 'none' : next;
    if (next === 'end') all.push(words.splice(0).join(' '));
    else if (next !== 'none') words.push(token.kind === 'string' ? "''" : sql.slice(token.start, token.end));
  }
  if (words.length > 0) all.push(words.join(' '));
  return all;
}
