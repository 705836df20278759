/** Splits a script into statements. */

import { isTransactionControl, scanSql, type StatementInfo } from '../../../base/sql/statements.ts';
import { splitStatements } from '../../../base/sql/words.ts';

export interface ScriptPart {
  readonly sql: string;
  readonly statements: readonly StatementInfo[];
}

export const toScriptPart = (sql: string): ScriptPart => ({ sql, statements: scanSql(sql).statements });

/** Caches short scripts, because applications pass BEGIN, COMMIT and savepoint statements to `exec` for each transaction. */
const shortScriptCache = new Map<string, readonly ScriptPart[]>();
const MAX_SHORT_SCRIPTS = 32;
const MAX_SHORT_SCRIPT_LENGTH = 64;

/** Splits a script into statements. Each statement keeps the comments that precede it. */
export function splitScript(sql: string): readonly ScriptPart[] {
  if (sql.length > MAX_SHORT_SCRIPT_LENGTH) return splitUncached(sql);
  let parts = shortScriptCache.get(sql);
  if (parts === undefined) {
    if (shortScriptCache.size === MAX_SHORT_SCRIPTS) shortScriptCache.clear();
    shortScriptCache.set(sql, (parts = splitUncached(sql)));
  }
  return parts;
}

function splitUncached(sql: string): ScriptPart[] {
  return Array.from(splitStatements(sql), ({ text }) => toScriptPart(text.trim())).filter(
    ({ statements }) => statements.length > 0,
  );
}

/** Returns the position of the last COMMIT or ROLLBACK, or -1. */
export const lastTransactionEndOf = (parts: readonly ScriptPart[]): number =>
  parts.findLastIndex(({ statements }) => ['commit', 'rollback'].includes(statements[0]!.kind));

/** Whether a statement can join a batch for the leader: it returns no rows, and needs no handling by the driver. */
const isBatchable = ({ statements }: ScriptPart): boolean =>
  statements.every(
    statement => !statement.returnsRows && !isTransactionControl(statement) && statement.verb !== 'VACUUM',
  );

export function joinBatchable(parts: readonly ScriptPart[]): readonly ScriptPart[] {
  if (parts.length === 1) return parts;
  const groups: ScriptPart[][] = [];
  for (const part of parts) {
    const last = groups.at(-1);
    if (last !== undefined && isBatchable(last[0]!) && isBatchable(part)) last.push(part);
    else groups.push([part]);
  }
  return groups.map(group => ({
    sql: group.map(({ sql }) => sql).join('\n'),
    statements: group.flatMap(({ statements }) => statements),
  }));
}
