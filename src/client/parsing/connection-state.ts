/** Detects SQL that is unsafe in a pool because it uses connection state: settings, temporary tables, `last_insert_rowid()`, `changes()`. */

import { DqliteError } from '../../base/lib/errors.ts';
import { appliedPragma, parsePragmaBoolean } from '../../base/sql/pragma.ts';
import { isTransactionControl, type StatementInfo } from '../../base/sql/statements.ts';
import { findCounterFunction, splitStatements } from '../../base/sql/words.ts';
import { objectUses, type ObjectName } from './object-use.ts';

/** Why a SQL string would produce wrong results on a pooled connection. */
export interface PoolHazard {
  readonly state: 'setting' | 'counters' | 'temporary';
  readonly message: string;
  readonly hint: string;
}

export interface ConnectionStateUse {
  /** Undefined if the SQL can run on any connection. */
  readonly hazard: PoolHazard | undefined;
  /** The temporary objects that the SQL creates. */
  readonly created: readonly ObjectName[];
}

/** The per-connection PRAGMAs that affect which rows a statement reads or may write. */
const CONNECTION_PRAGMAS: ReadonlySet<string> = new Set([
  'foreign_keys',
  'ignore_check_constraints',
  'recursive_triggers',
  'case_sensitive_like',
  'query_only',
]);

/** A quick filter: most SQL contains none of these words and needs no further analysis. */
const MAY_USE_STATE = /\b(?:last_insert_rowid|changes|total_changes|temp|temporary)\b/i;

const NO_STATE_USE: ConnectionStateUse = { hazard: undefined, created: [] };
const RESERVE_HINT = 'reserve() for a dedicated connection';
export const TEMPORARY_HINT: string = `use ${RESERVE_HINT}, or transaction()`;

export function analyzeConnectionStateUse(sql: string, statements: readonly StatementInfo[]): ConnectionStateUse {
  const setting = statements.some(({ verb }) => verb === 'PRAGMA' || verb === 'EXPLAIN')
    ? changedSetting(sql)
    : undefined;
  if (setting === undefined && !MAY_USE_STATE.test(sql)) return NO_STATE_USE;
  const uses = objectUses(sql);
  const created = uses.flatMap(use => use.created ?? []);
  if (setting !== undefined)
    return { created, hazard: createHazard('setting', `PRAGMA ${setting} changes`, `use ${RESERVE_HINT}`) };
  let hasInserted = false;
  let hasChanged = false;
  let endsWithTemporaryObject = false;
  for (const [i, { text }] of [...splitStatements(sql)].entries()) {
    const statement = statements[i]!;
    if (isTransactionControl(statement)) continue;
    endsWithTemporaryObject = uses[i]!.created !== undefined;
    if (statement.verb === 'CREATE') continue; // in a trigger body, the counter functions do not depend on the connection's earlier writes
    const counter = findCounterFunction(text);
    if (counter !== undefined && !(counter === 'last_insert_rowid' ? hasInserted : hasChanged)) {
      const result = counter === 'last_insert_rowid' ? 'lastInsertId' : 'rowsAffected';
      const hint = `use the result's ${result}, RETURNING, transaction(), or ${RESERVE_HINT}`;
      return { created, hazard: createHazard('counters', `${counter}() reads the state of`, hint) };
    }
    hasChanged ||= statement.kind === 'change';
    hasInserted ||= statement.verb === 'INSERT' || statement.verb === 'REPLACE';
  }
  if (!endsWithTemporaryObject) return { ...NO_STATE_USE, created };
  return { created, hazard: createHazard('temporary', 'temporary objects belong to', TEMPORARY_HINT) };
}

/** The error for SQL that leaves a pooled connection in a transaction. `hasRun` means it ran and was rolled back. */
export function transactionLeftOpenError(
  { sql, statements }: { readonly sql: string; readonly statements: readonly StatementInfo[] },
  hasRun: boolean,
): DqliteError {
  const message = `${statements[0]!.verb}: a transaction needs a single connection, but calls share a connection pool`;
  const hint = `use transaction() or batch(), or ${RESERVE_HINT}`;
  if (!hasRun) return new DqliteError('USAGE', message, { hint, sql });
  // Statements before the open transaction may have committed.
  const isOneTransaction =
    statements[0]!.kind === 'begin' && !statements.some(({ kind }) => TRANSACTION_END_KINDS.has(kind));
  return new DqliteError('USAGE', `${message}. The SQL left a transaction open, so it was rolled back`, {
    hint: `add COMMIT, or ${hint}`,
    sql,
    committed: isOneTransaction ? false : 'unknown',
  });
}

const TRANSACTION_END_KINDS: ReadonlySet<string> = new Set(['commit', 'rollback']);

export const poolHazardError = ({ message, hint }: Pick<PoolHazard, 'message' | 'hint'>, sql: string): DqliteError =>
  new DqliteError('USAGE', message, { hint, sql });

function createHazard(state: PoolHazard['state'], what: string, hint: string): PoolHazard {
  return { state, message: `${what} a single connection, but calls share a connection pool`, hint };
}

/** Returns the first of `CONNECTION_PRAGMAS` that the SQL changes. `foreign_keys=ON` is the servers' default, so no change. */
function changedSetting(sql: string): string | undefined {
  for (const { text } of splitStatements(sql)) {
    const { name = '', value } = appliedPragma(text) ?? {};
    if (CONNECTION_PRAGMAS.has(name) && value !== undefined && !(name === 'foreign_keys' && parsePragmaBoolean(value)))
      return name;
  }
  return undefined;
}
