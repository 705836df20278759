/** Turns the SQL of a migration into statements that can run in one transaction, together with its record. */

import { foreignKeysSetting, pragmaOf, type Pragma } from '../../base/sql/pragma.ts';
import { toAsciiUpper } from '../../base/sql/quote.ts';
import { nextScanState, type ScanState } from '../../base/sql/statements.ts';
import { STORAGE_PRAGMAS } from '../../base/sql/storage-pragmas.ts';
import { tokenAt } from '../../base/sql/tokens.ts';
import type { MigrationRejection } from './migration.ts';

export interface MigrationStatement {
  /** The statement's SQL, including the semicolon. */
  readonly text: string;
  /** The first few tokens in upper case, separated by spaces. */
  readonly head: string;
}

export interface MigrationScript {
  readonly statements: readonly MigrationStatement[];
  /** The setting that the script requests: `off` if any of its PRAGMAs turns foreign keys off. */
  readonly foreignKeys: 'on' | 'off' | undefined;
  /** Whether the script may delete rows, which can trigger foreign key actions. */
  readonly mayDelete: boolean;
  readonly mayUpdate: boolean;
  readonly mayInsert: boolean;
  /** VACUUM cannot run in a transaction, so it runs after the commit. */
  readonly hasVacuum: boolean;
  /** The PRAGMAs that are left out of the transaction. */
  readonly omittedPragmas: readonly string[];
  readonly rejection: MigrationRejection | undefined;
}

const HEAD_TOKENS = 8;
/** Markers that end a statement even without a semicolon. Drizzle's marker can be followed by SQL on the same line. */
const SEPARATOR = /--> statement-breakpoint|--\s*\+(?:goose|migrate)\s+StatementEnd\b/iy;
const BEGIN = /^BEGIN\b/;
const COMMIT = /^(?:COMMIT|END)\b/;
const VACUUM = /^VACUUM(?: MAIN)?$/;
/** PRAGMAs that only return rows, even with an argument. */
const READ_ONLY_PRAGMA = /_(?:check|x?info|list)$/;

/** Storage settings and maintenance, which a server may reject in a script. They affect neither the schema nor the data. */
const isFileLevelPragma = (name: string): boolean =>
  STORAGE_PRAGMAS.has(name) || name === 'incremental_vacuum' || name === 'analysis_limit';

const isMainSchemaPragma = ({ schema = 'main' }: Pragma): boolean => schema === 'main';

/** Whether a statement is left out of the transaction, because it has no effect there or `applyMigration` does its work. */
function isOmittedFromTransaction({ text, head }: MigrationStatement): boolean {
  if (BEGIN.test(head) || COMMIT.test(head) || VACUUM.test(head)) return true;
  const pragma = pragmaOf(text);
  if (pragma === undefined) return false;
  const { name, value } = pragma;
  if (name === 'foreign_keys') return true;
  return (
    isMainSchemaPragma(pragma) &&
    (READ_ONLY_PRAGMA.test(name) || isFileLevelPragma(name) || (value === undefined && name !== 'optimize'))
  );
}

export function parseScript(sql: string): MigrationScript {
  const { all, isComplete, mayDelete } = splitScript(sql);
  const settings = all.flatMap(({ text }) => foreignKeysSetting(text) ?? []);
  const pragmas = all.flatMap(({ text }) => pragmaOf(text) ?? []).filter(isMainSchemaPragma);
  const runs = (verb: RegExp): boolean => all.some(({ text, head }) => !head.startsWith('CREATE') && verb.test(text));
  return {
    statements: all.filter(statement => !isOmittedFromTransaction(statement)),
    foreignKeys: settings.includes(false) ? 'off' : settings.length > 0 ? 'on' : undefined,
    mayDelete,
    mayUpdate: runs(/\bUPDATE\b/i),
    mayInsert: runs(/\b(?:INSERT|REPLACE)\b/i),
    hasVacuum: all.some(({ head }) => VACUUM.test(head)),
    omittedPragmas: pragmas.map(({ name }) => name).filter(isFileLevelPragma),
    rejection: isComplete ? transactionControlRejection(all) : TRUNCATED,
  };
}

function splitScript(sql: string): { all: MigrationStatement[]; isComplete: boolean; mayDelete: boolean } {
  const all: MigrationStatement[] = [];
  let stage: ScanState = 'none';
  let head: string[] = [];
  let start = 0;
  let end = 0;
  let mayDelete = false;
  const finish = (text: string): void => {
    all.push({ text, head: head.join(' ') });
    head = [];
  };
  for (let position = 0; position < sql.length;) {
    const token = tokenAt(sql, position);
    position = token.end;
    if (token.missingDelimiter !== undefined) return { all, isComplete: false, mayDelete };
    if (token.kind === 'comment') {
      SEPARATOR.lastIndex = token.start;
      if (!SEPARATOR.test(sql)) continue;
      if (sql[token.start + 2] === '>') position = SEPARATOR.lastIndex;
      if (stage === 'none' || isInTrigger(stage)) continue;
      finish(`${sql.slice(start, end)};`);
      stage = 'none';
    } else if (token.kind !== 'space') {
      if (stage === 'none') start = token.start;
      end = token.end;
      const next = nextScanState(stage, sql, token);
      stage = next === 'end' ? 'none' : next;
      if (next === 'end') finish(sql.slice(start, end));
      if (stage === 'none') continue;
      if (head.length < HEAD_TOKENS) head.push(toAsciiUpper(sql.slice(token.start, end)));
      if (token.kind === 'word' && head[0] !== 'CREATE') {
        mayDelete ||= /^(?:DELETE|REPLACE)$/i.test(sql.slice(token.start, end)) || head.join(' ') === 'DROP TABLE';
      }
    }
  }
  if (stage !== 'none') finish(`${sql.slice(start, end)};`);
  return { all, isComplete: !isInTrigger(stage), mayDelete };
}

const TRUNCATED: MigrationRejection = {
  reason: 'ends inside a comment, a string or a trigger',
  hint: 'check whether the file is truncated',
};

const isInTrigger = (stage: ScanState): boolean => stage === 'trigger' || stage === 'trigger;';

/**
 * Returns a rejection unless BEGIN and COMMIT come in pairs. A file may also start with COMMIT and end with BEGIN, as sqlx
 * migrations do to leave the tool's transaction and turn foreign keys off.
 */
function transactionControlRejection(statements: readonly MigrationStatement[]): MigrationRejection | undefined {
  const hint = 'use BEGIN and COMMIT in pairs, or remove them: the migration and its record run in one transaction';
  if (statements.some(({ head }) => /^ROLLBACK\b(?!.* TO )/.test(head))) return { reason: 'contains a ROLLBACK', hint };
  const control = statements.flatMap(({ head }) => (BEGIN.test(head) ? 'BEGIN' : COMMIT.test(head) ? 'COMMIT' : []));
  const unpaired =
    control.find((verb, i) => verb === control[i - 1]) ?? (control.length % 2 === 1 ? control.at(-1) : undefined);
  return unpaired && { reason: `contains an unmatched ${unpaired}`, hint };
}
