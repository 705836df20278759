/** Decides how `/rows` runs its SQL. Each request has its own connection, so nothing may depend on a later request. */

import { appliedPragma, foreignKeysSetting } from '../../../base/sql/pragma.ts';
import { isTransactionControl, scanSql, type StatementInfo } from '../../../base/sql/statements.ts';
import { beginMode, splitStatements, wordsOf } from '../../../base/sql/words.ts';
import { objectUses } from '../../../client/parsing/object-use.ts';
import { invalidRequest } from '../failure.ts';

export interface ScriptStatement extends Pick<StatementInfo, 'verb' | 'kind' | 'isRead'> {
  readonly text: string;
}

/** The PRAGMAs whose argument selects what they read, or is stored in the database. All others set an option of the connection. */
const PRAGMAS_WITH_EFFECT: ReadonlySet<string> = new Set([
  ...['table_info', 'table_xinfo', 'table_list', 'index_info', 'index_xinfo', 'index_list', 'foreign_key_list'],
  ...['foreign_key_check', 'integrity_check', 'quick_check', 'optimize', 'incremental_vacuum', 'wal_checkpoint'],
  ...['user_version', 'application_id', 'schema_version'],
]);

const BEGIN_MODES: readonly string[] = ['deferred', 'immediate', 'exclusive', 'concurrent'];

function changesOnlyConnection(statement: ScriptStatement): boolean {
  const { name = '', value } = appliedPragma(statement.text) ?? {};
  // Turning foreign keys on does what it says, because that is the default.
  if (value !== undefined) return !PRAGMAS_WITH_EFFECT.has(name) && foreignKeysSetting(statement.text) !== true;
  return isTransactionControl(statement) || objectUses(statement.text)[0]?.created !== undefined;
}

const setsForeignKeys = ({ text }: ScriptStatement): boolean => foreignKeysSetting(text) !== undefined;
const endsTransaction = ({ kind }: ScriptStatement): boolean => kind === 'commit' || kind === 'rollback';
const mayWrite = (statement: ScriptStatement): boolean =>
  !statement.isRead && statement.kind !== 'pragma' && !isTransactionControl(statement);
const dependsOnForeignKeys = ({ kind, verb }: ScriptStatement): boolean =>
  kind === 'change' || verb === 'DROP' || verb === 'ALTER';

const control = (text: string, kind: 'begin' | 'commit'): ScriptStatement => ({
  text,
  verb: text,
  kind,
  isRead: false,
});

/**
 * Returns the statements to run. Several statements need `isScript`, and run as one transaction. Throws HttpFailure before
 * anything has run if the SQL would not do what it appears to do.
 */
export function planStatements(sql: string, isScript: boolean): ScriptStatement[] {
  const infos = scanSql(sql).statements;
  const statements = [...splitStatements(sql)].map(({ text }, position) => ({ ...infos[position]!, text }));
  for (const statement of statements) checkBeginSyntax(statement);
  if (statements.length > 0 && statements.every(changesOnlyConnection)) {
    throw invalidRequest(
      `${statements[0]!.verb} would have no effect, because each request has its own connection: send it in one script with the statements that need it`,
    );
  }
  // Even a single change needs the transaction, because one that fails with OR FAIL would commit its first rows.
  if (isScript && (statements.length > 1 || statements[0]?.kind === 'change')) return inOneTransaction(statements);
  // The engine reports SQL that has no statement, or too many.
  return [{ verb: '', kind: 'other', isRead: false, text: sql }];
}

/** A script's own BEGIN is replaced, so SQLite never sees a statement that follows it without a semicolon. Throws HttpFailure. */
function checkBeginSyntax({ kind, text }: ScriptStatement): void {
  if (kind !== 'begin') return;
  const words = wordsOf(text).filter(word => word.text !== ';');
  let end = BEGIN_MODES.includes(words[1]?.keyword ?? '') ? 2 : 1;
  // The word TRANSACTION can have a name, but no statement is a single name.
  if (words[end]?.keyword === 'transaction') end += words.length === end + 2 ? 2 : 1;
  if (end < words.length)
    throw invalidRequest(`near "${words[end]!.text}": syntax error. End the BEGIN statement with a semicolon`);
}

function inOneTransaction(statements: readonly ScriptStatement[]): ScriptStatement[] {
  const begins = statements.flatMap(({ kind }, position) => (kind === 'begin' ? position : []));
  const ends = statements.flatMap((statement, position) => (endsTransaction(statement) ? position : []));
  if (begins.length !== ends.length || begins.length > 1 || begins[0]! > ends[0]!)
    throw invalidRequest('a script is one transaction: use one BEGIN and one COMMIT or ROLLBACK after it, or neither');
  // SQLite ignores this PRAGMA inside a transaction, so it stays in front.
  const start = begins[0] ?? statements.findIndex(statement => !setsForeignKeys(statement));
  const before = statements.slice(0, start);
  const body = statements.slice(start + begins.length, ends[0]);
  const after = ends[0] === undefined ? [control('COMMIT', 'commit')] : statements.slice(ends[0]);
  const outside = [...before, ...after.slice(1)].find(
    statement => !statement.isRead && !setsForeignKeys(statement) && !isQueryPragma(statement),
  );
  if (outside !== undefined)
    throw invalidRequest(`a script is one transaction: move the ${outside.verb} between its BEGIN and its COMMIT`);
  const late = body.findIndex(setsForeignKeys);
  if (late !== -1 && body.slice(late).some(dependsOnForeignKeys))
    throw invalidRequest('PRAGMA foreign_keys has no effect inside a transaction: move it to the start of the script');
  // That PRAGMA requires the user's own BEGIN IMMEDIATE, as a safeguard.
  const deletesDatabase =
    begins.length > 0 &&
    ['immediate', 'exclusive'].includes(beginMode(statements[start]!.text)) &&
    body.some(({ text }) => appliedPragma(text)?.name === 'delete_database');
  return [
    ...before,
    control(deletesDatabase || body.some(mayWrite) ? 'BEGIN IMMEDIATE' : 'BEGIN', 'begin'),
    ...body,
    ...after,
  ];
}

function isQueryPragma({ text }: ScriptStatement): boolean {
  const pragma = appliedPragma(text);
  return pragma !== undefined && /(?:_info|_xinfo|_list|_check)$/.test(pragma.name);
}
