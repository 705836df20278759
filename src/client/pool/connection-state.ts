/**
 * Detects SQL that depends on connection state: settings, temporary tables, `last_insert_rowid()` and `changes()`. A
 * client's calls share a pool, so the next call may see another caller's state.
 */

import { DqliteError } from '../../lib/errors.ts';
import { isTransactionControl, stageAfter, type Stage, type StatementText } from '../../lib/sql/statements.ts';
import { tokensOf } from '../../lib/sql/tokens.ts';
import { objectUses, type SchemaObject } from './object-use.ts';

/** Why a SQL string would produce wrong results on a pooled connection. */
export interface Defect {
  readonly state: 'setting' | 'counters' | 'temporary';
  readonly message: string;
  readonly hint: string;
}

export interface ConnectionUse {
  /** Undefined if the SQL can run on any connection. */
  readonly defect: Defect | undefined;
  /** The temporary objects that the SQL creates. */
  readonly created: readonly SchemaObject[];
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

const NONE: ConnectionUse = { defect: undefined, created: [] };
const RESERVE = 'reserve() for a dedicated connection';
export const TEMPORARY_HINT: string = `use ${RESERVE}, or transaction()`;

export function connectionUse(sql: string, statements: readonly StatementText[]): ConnectionUse {
  const setting = statements.some(({ kind }) => kind === 'pragma') ? SETTING.exec(sql)?.[1] : undefined;
  if (setting === undefined && !SUSPICIOUS.test(sql)) return NONE;
  const uses = objectUses(sql);
  const created = uses.flatMap(use => use.created ?? []);
  if (setting !== undefined)
    return { created, defect: defect('setting', `PRAGMA ${setting} changes`, `use ${RESERVE}`) };
  let hasInserted = false;
  let hasChanged = false;
  let isUnused = false;
  for (const [i, text] of plainStatements(sql).entries()) {
    const statement = statements[i]!;
    if (isTransactionControl(statement)) continue;
    isUnused = uses[i]!.created !== undefined;
    if (statement.verb === 'CREATE') continue; // inside a trigger, these functions do not depend on the connection's earlier writes
    const counter = COUNTER.exec(text)?.[1]!.toLowerCase();
    if (counter !== undefined && !(counter === 'last_insert_rowid' ? hasInserted : hasChanged)) {
      const result = counter === 'last_insert_rowid' ? 'lastInsertId' : 'rowsAffected';
      const hint = `use the result's ${result}, RETURNING, transaction(), or ${RESERVE}`;
      return { created, defect: defect('counters', `${counter}() reads the state of`, hint) };
    }
    hasChanged ||= statement.kind === 'change';
    hasInserted ||= statement.verb === 'INSERT' || statement.verb === 'REPLACE';
  }
  if (!isUnused) return { ...NONE, created };
  return { created, defect: defect('temporary', 'temporary objects belong to', TEMPORARY_HINT) };
}

export const rejection = ({ message, hint }: Pick<Defect, 'message' | 'hint'>, sql: string): DqliteError =>
  new DqliteError('USAGE', message, { hint, sql });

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
