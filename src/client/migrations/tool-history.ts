/** Matches the rows of another tool's history table to the migrations in a directory. */

import type { ToolHistoryRow, ToolHistory } from './history.ts';
import { compareVersions, hexDigest, isRepeatable, leadingNumber } from './migration.ts';
import type { Migration, MigrationRejection } from './migration.ts';
import { drizzle } from './tools.ts';

/** A migration's state according to a history table. */
export interface ToolMatch extends MigrationRejection {
  readonly state: 'applied' | 'changed' | 'failed' | 'blocked';
}

export interface ToolMatches {
  /** Whether the table tracks the migrations in this directory. */
  readonly tracksDirectory: boolean;
  /** Whether the table lists migrations that `dqlite_migration` does not. */
  readonly hasForeignRows: boolean;
  /** The state of each migration. A migration that is missing from the map is pending. */
  readonly byMigration: ReadonlyMap<Migration, ToolMatch>;
  /** The keys of failed migrations that have no file. */
  readonly failed: readonly string[];
}

/** Matches another tool's history to the migrations. `recorded` and `names` describe what `dqlite_migration` lists. */
export function matchHistory(
  history: ToolHistory,
  migrations: readonly Migration[],
  recorded: ReadonlySet<Migration>,
  names: ReadonlySet<string>,
): ToolMatches {
  const { tool, table, rows } = history;
  const keyed = migrations.filter(migration => tool.keyOf(migration) !== undefined);
  const matches = matchHistoryRows(history, keyed);
  const matched = new Set(matches.values());
  const ownKeys = new Set(
    keyed.filter(migration => recorded.has(migration)).map(migration => matches.get(migration)?.key),
  );
  // dqlite-node allows out-of-order migrations, so only rows written by the other tool can mark a migration as too old.
  const foreign = rows.filter(({ key, name }) => !ownKeys.has(key) && !names.has(name ?? key));
  const matchedKeys = new Set([...matched].map(({ key }) => key));
  const withoutFile = foreign.filter(row => !matchedKeys.has(row.key));
  const lastMatched = keyed.findLast(migration => matches.has(migration));
  const byMigration = new Map<Migration, ToolMatch>();
  const source = `${table.name} (${tool.name})`;
  for (const migration of keyed) {
    const row = matches.get(migration);
    const finding =
      row === undefined
        ? stateWithoutRow(history, migration, keyed, { foreign, withoutFile, lastMatched })
        : stateFromRow(history, migration, row);
    if (finding !== undefined)
      byMigration.set(migration, { ...finding, reason: finding.reason.replace('TABLE', source) });
  }
  const tracksDirectory = matches.size > 0 || [...byMigration.values()].some(({ state }) => state === 'applied');
  return {
    tracksDirectory,
    hasForeignRows: foreign.length > 0,
    byMigration,
    failed: withoutFile.filter(({ state }) => state === 'failed').map(({ key }) => key),
  };
}

type KeyExtractors = readonly [
  ofRow: (row: ToolHistoryRow) => string | null,
  ofMigration: (migration: Migration) => string | undefined,
];

const toSeconds = (ms: string | number | undefined): string => String(Math.floor(Number(ms) / 1000));
const fileHash = ({ bytes }: Migration): string => hexDigest('sha256', bytes);

/**
 * Ways to match Drizzle's rows, in order. Only 1.0 records names, and `drizzle-kit up` renames migrations and truncates
 * timestamps to seconds.
 */
const DRIZZLE_KEY_EXTRACTORS: readonly KeyExtractors[] = [
  [({ name }) => name, ({ name }) => name],
  [
    ({ key, checksum }) => `${toSeconds(key)} ${checksum}`,
    migration => `${toSeconds(migration.timestampMs)} ${fileHash(migration)}`,
  ],
  [({ key, name }) => (name === null ? key : null), ({ timestampMs }) => String(timestampMs)],
  [
    ({ key, name }) => (name === null ? toSeconds(key) : null),
    ({ timestampMs }) => (timestampMs! % 1000 === 0 ? toSeconds(timestampMs) : undefined),
  ],
  [({ checksum, name }) => (name === null ? checksum : null), fileHash],
];

/** Normalizes a version, because Flyway treats 1, 01 and 1.0 as the same. */
const normalizeKey = (key: string | undefined): string | undefined =>
  key !== undefined && /^[\d.]+$/.test(key) ? key.replaceAll(/\b0+(?=\d)|(?:\.0+)+$/g, '') : key;

/** Pairs each migration with at most one row, and each row with at most one migration. */
function matchHistoryRows(
  { tool, rows }: ToolHistory,
  migrations: readonly Migration[],
): Map<Migration, ToolHistoryRow> {
  const byKey: KeyExtractors = [({ key }) => normalizeKey(key)!, migration => normalizeKey(tool.keyOf(migration))];
  const matches = new Map<Migration, ToolHistoryRow>();
  // Prefer `applied` rows, because a migration that failed and then succeeded has a row in each state.
  const free = new Set((['applied', 'failed'] as const).flatMap(state => rows.filter(row => row.state === state)));
  for (const [ofRow, ofMigration] of tool === drizzle ? DRIZZLE_KEY_EXTRACTORS : [byKey]) {
    const candidates = new Map<string | null | undefined, ToolHistoryRow[]>();
    for (const row of free) candidates.set(ofRow(row), [...(candidates.get(ofRow(row)) ?? []), row]);
    for (const migration of migrations) {
      const row =
        matches.has(migration) || isFlywayBaseline(migration)
          ? undefined
          : candidates.get(ofMigration(migration))?.shift();
      if (row === undefined) continue;
      matches.set(migration, row);
      free.delete(row);
    }
  }
  return matches;
}

export const isFlywayBaseline = ({ format, name }: Migration): boolean => format === 'Flyway' && name.startsWith('B');

export const FAILED_HINT =
  'the migration may be partly applied. Either finish it manually and run --baseline --to with its name, or revert it manually and delete its row from the history table';

function stateFromRow({ tool }: ToolHistory, migration: Migration, row: ToolHistoryRow): ToolMatch | undefined {
  if (row.state === 'failed') return { state: 'failed', reason: 'is marked as failed in TABLE', hint: FAILED_HINT };
  const { text, bytes, isExternal } = migration;
  const unix = text.replaceAll('\r\n', '\n');
  // Try each line ending, because the tool may have computed the checksum from a checkout on another system.
  const forms = [text, Buffer.from(bytes).toString(), unix, unix.replaceAll('\n', '\r\n')];
  const isSame =
    tool.checksum === undefined ||
    row.checksum === null ||
    isExternal ||
    forms.some(form => tool.checksum!(form) === row.checksum);
  if (isSame) return { state: 'applied', reason: 'is recorded in TABLE' };
  if (isRepeatable(migration)) return undefined;
  return {
    state: 'changed',
    reason: 'has changed since it was recorded in TABLE',
    hint: 'restore the original file, or accept the change with --baseline --to',
  };
}

/** What a history table holds apart from the row of one migration. */
interface OtherRows {
  /** The rows that `dqlite_migration` does not list. */
  readonly foreign: readonly ToolHistoryRow[];
  /** Those of them that match no file. */
  readonly withoutFile: readonly ToolHistoryRow[];
  /** The last migration that has a row. */
  readonly lastMatched: Migration | undefined;
}

function stateWithoutRow(
  { tool }: ToolHistory,
  migration: Migration,
  all: readonly Migration[],
  { foreign, withoutFile, lastMatched }: OtherRows,
): ToolMatch | undefined {
  const key = tool.keyOf(migration)!;
  if (isRepeatable(migration)) return undefined;
  const isNotOlder = (row: ToolHistoryRow): boolean =>
    leadingNumber(row.key) !== undefined && leadingNumber(key) !== undefined && compareVersions(row.key, key) >= 0;
  if (foreign.some(row => row.state === 'baseline' && isNotOlder(row)))
    return { state: 'applied', reason: 'is at or below the version recorded in TABLE' };
  if (isFlywayBaseline(migration)) return undefined;
  const duplicate =
    tool === drizzle
      ? undefined
      : all.find(
          other =>
            other !== migration && !isFlywayBaseline(other) && normalizeKey(tool.keyOf(other)) === normalizeKey(key),
        );
  if (duplicate !== undefined) {
    const reason = `has the same version as ${duplicate.name}, so TABLE cannot distinguish them`;
    return {
      state: 'blocked',
      reason,
      hint: 'give the migration a new version number, or mark it as applied with --baseline --to',
    };
  }
  if (tool.skipsOlder?.(migration) && foreign.some(isNotOlder)) {
    // After a baseline, the tool's rows are in `dqlite_migration` too, so their times stop mattering.
    const isLater = lastMatched !== undefined && all.indexOf(migration) > all.indexOf(lastMatched);
    const remedy = isLater
      ? `run --baseline --to ${lastMatched.name} and migrate again`
      : 'copy its SQL into a new migration, and run that baseline too';
    return {
      state: 'blocked',
      reason: 'is older than the newest migration in TABLE, so the tool that owns that table has skipped it',
      hint: `if it has been run by hand or must never run, use --baseline --to ${migration.name}. If it must run, ${remedy}`,
    };
  }
  const later = withoutFile.find(isNotOlder);
  if (later === undefined) return undefined;
  return {
    state: 'blocked',
    reason: `is not recorded in TABLE, but ${later.name ?? later.key} is recorded and has no file: they may be the same migration`,
    hint: 'if files were renamed or squashed, mark them as applied with --baseline --to; otherwise restore the missing file',
  };
}
