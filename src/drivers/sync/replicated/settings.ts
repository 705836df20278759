/**
 * Emulates the PRAGMAs that applications typically run at startup. Most of them configure the database file. The server
 * rejects or ignores those, because a replicated database has no such file.
 */

import { applicationEnv } from '../../../base/host/index.ts';
import { parsePragmaBoolean, pragmaOf, type Pragma } from '../../../base/sql/pragma.ts';
import { STORAGE_PRAGMAS, type EmulatedPragma } from '../../../base/sql/storage-pragmas.ts';
import { printNotice } from '../print.ts';

/** The driver implements `busy_timeout` and `query_only`. The others do not affect results, so it only stores their values. */
const EMULATED_PRAGMAS: Readonly<Record<string, EmulatedPragma>> = {
  ...Object.fromEntries(STORAGE_PRAGMAS),
  query_only: { initial: 0 },
  encoding: { initial: 'UTF-8', isFixed: true },
};

const JOURNAL_MODES: ReadonlySet<string> = new Set(['delete', 'truncate', 'persist', 'memory', 'wal', 'off']);

/** Settings that affect how a connection runs statements. */
const CONNECTION_PRAGMAS: ReadonlySet<string> = new Set([
  'analysis_limit',
  'automatic_index',
  'case_sensitive_like',
  'cell_size_check',
  'dqlite_writable_schema',
  'foreign_keys',
  'full_column_names',
  'ignore_check_constraints',
  'legacy_alter_table',
  'max_page_count',
  'recursive_triggers',
  'reverse_unordered_selects',
  'short_column_names',
  'trusted_schema',
]);

/** Whether a PRAGMA changes a connection setting, which must then be reapplied to each new connection. */
export function changesConnectionSetting(pragma: Pragma | undefined, inTransaction: boolean): boolean {
  if (pragma?.value === undefined || !CONNECTION_PRAGMAS.has(pragma.name)) return false;
  // SQLite ignores `foreign_keys` inside a transaction.
  return pragma.name !== 'foreign_keys' || !inTransaction;
}

/** Adds a setting to the list for new connections, replacing any earlier value. */
export function withSetting(settings: readonly string[], sql: string): string[] {
  const { name, schema } = pragmaOf(sql)!;
  const isReplaced = (earlier: Pragma): boolean => earlier.name === name && earlier.schema === schema;
  return [...settings.filter(earlier => !isReplaced(pragmaOf(earlier)!)), sql];
}

function parseNumber(value: string): number {
  const number = Math.trunc(Number(value));
  return Number.isFinite(number) ? number : Number(['on', 'yes', 'true'].includes(value));
}

/** Returns the columns of a PRAGMA that the driver emulates, or undefined if SQLite must run it. */
export function emulatedColumnsOf({ schema = 'main', name, value }: Pragma): readonly string[] | undefined {
  if (schema !== 'main' && schema !== 'temp') return undefined;
  if (name === 'wal_checkpoint') return ['busy', 'log', 'checkpointed'];
  if (!Object.hasOwn(EMULATED_PRAGMAS, name)) return undefined;
  const { initial, returnsValue, column = name } = EMULATED_PRAGMAS[name]!;
  return initial !== undefined && (value === undefined || returnsValue) ? [column] : [];
}

/** The values of the emulated PRAGMAs for one connection. */
export class PragmaState {
  readonly #values = new Map<string, string | number>();
  readonly isReadOnly: boolean;
  /** In defensive mode, SQLite ignores `journal_mode = OFF`. */
  isDefensive = true;

  constructor(timeoutMs: number, isReadOnly: boolean) {
    this.isReadOnly = isReadOnly;
    this.#values.set('busy_timeout', timeoutMs);
  }

  get timeoutMs(): number {
    return Number(this.#values.get('busy_timeout'));
  }

  get isQueryOnly(): boolean {
    return (this.#values.get('query_only') ?? 0) !== 0;
  }

  get mayWrite(): boolean {
    return !this.isReadOnly && !this.isQueryOnly;
  }

  /** Emulates a PRAGMA. Returns the row that reports its value. */
  run({ schema, name, value }: Pragma): (string | number)[] {
    if (name === 'wal_checkpoint') {
      const frames = (this.#values.get('journal_mode') ?? 'wal') === 'wal' ? 0 : -1;
      return [0, frames, frames];
    }
    const { initial = 0, isFixed } = EMULATED_PRAGMAS[name]!;
    const key = schema === 'temp' && name !== 'busy_timeout' && name !== 'query_only' ? `temp.${name}` : name;
    const next = value === undefined || isFixed ? undefined : this.#parseValue(name, value);
    if (next !== undefined) this.#values.set(key, next);
    return [this.#values.get(key) ?? initial];
  }

  /** Returns undefined for a value that SQLite ignores. */
  #parseValue(name: string, text: string): string | number | undefined {
    if (name === 'journal_mode') {
      return JOURNAL_MODES.has(text) && !(text === 'off' && this.isDefensive) ? text : undefined;
    }
    if (name === 'query_only') return Number(parsePragmaBoolean(text));
    const word = EMULATED_PRAGMAS[name]!.words?.indexOf(text) ?? -1;
    if (word !== -1) return word;
    return name === 'busy_timeout' ? Math.min(Math.max(parseNumber(text), 0), 2 ** 31 - 1) : parseNumber(text);
  }
}

let hasWarnedOfWritableSchema = false;

/**
 * The server ignores `PRAGMA writable_schema`. If the operator has opted in, returns the statement with the server's
 * checked pragma in its place (design rules, "Schema edits").
 */
export function rewriteWritableSchema(sql: string): string {
  if (!/writable_schema/i.test(sql)) return sql;
  const { name, value } = pragmaOf(sql) ?? {};
  if (name !== 'writable_schema' || value === undefined) return sql;
  if (applicationEnv()['DQLITE_WRITABLE_SCHEMA'] === '1')
    return `PRAGMA dqlite_writable_schema = ${parsePragmaBoolean(value) ? 'ON' : 'OFF'}`;
  // Warn, because an operator who runs a third-party application would otherwise see only a failed migration.
  if (parsePragmaBoolean(value) && applicationEnv()['DQLITE_REPLICATE'] !== undefined && !hasWarnedOfWritableSchema) {
    hasWarnedOfWritableSchema = true;
    printNotice(
      'dqlite-node ignores PRAGMA writable_schema, so changes to sqlite_master will fail. To allow them, set DQLITE_WRITABLE_SCHEMA=1',
    );
  }
  return sql;
}
