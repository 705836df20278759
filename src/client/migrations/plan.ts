/** Compares a migration directory with the history of a database, and decides the state of each migration. */

import type { MigrationDirectory } from './directory.ts';
import type { AppliedHistory, ToolHistory } from './history.ts';
import { compareVersions, dieselVersion, flywayVersion, isRepeatable, leadingNumber } from './migration.ts';
import type { Migration } from './migration.ts';
import { parseScript } from './script.ts';
import { checkLooseFile } from './loose-files.ts';
import { FAILED_HINT, isFlywayBaseline, matchHistory, type ToolMatches } from './tool-history.ts';

/**
 * - `applied`, `pending`
 * - `newer`: applied by a later version of the application; the file is not in this directory yet
 * - `skipped`: will not run, although it may have been meant to
 * - `ignored`: not a migration, such as a down file or a README
 * - `changed`, `missing`: the file of an applied migration was edited or deleted
 * - `failed`: another tool left it unfinished
 * - `blocked`: cannot run as written
 *
 * `migrate` applies nothing while any file is in one of the last four states.
 */
export type MigrationState =
  | 'applied'
  | 'pending'
  | 'newer'
  | 'skipped'
  | 'ignored'
  | 'changed'
  | 'missing'
  | 'failed'
  | 'blocked';

export interface MigrationStatus {
  readonly name: string;
  readonly state: MigrationState;
  /** The reason for the state, worded to follow the name in a sentence. */
  readonly reason?: string | undefined;
  /** How to resolve the problem. */
  readonly hint?: string | undefined;
}

export interface MigrationStep extends MigrationStatus {
  /** Undefined for records without a file, and for entries that are not migrations. */
  readonly migration?: Migration;
  /** Whether the migration is recorded in `dqlite_migration`. */
  readonly isRecorded?: boolean;
  /** The history table of another tool, if it determined the state. */
  readonly table?: string;
}

export interface MigrationPlan {
  readonly steps: readonly MigrationStep[];
  /** The other tools' history tables, which must also record newly applied migrations. */
  readonly tools: readonly ToolHistory[];
}

export const isProblem = ({ state }: MigrationStatus): boolean =>
  ['changed', 'missing', 'failed', 'blocked'].includes(state);

const RESTORE_HINT = 'restore the original file, and put the changes in a new migration';

export function buildPlan(directory: MigrationDirectory, history: AppliedHistory): MigrationPlan {
  const { migrations, ignored } = directory;
  const { withFile, withoutFile } = recordedSteps(directory, history.records);
  const recorded = new Set(withFile.keys());
  const names = new Set(history.records.keys());
  const all = history.tools.map(tool => ({ ...tool, ...matchHistory(tool, migrations, recorded, names) }));
  const related = all.filter(({ tracksDirectory }) => tracksDirectory);
  const known = migrations.map(migration => withFile.get(migration) ?? stepFromToolHistory(migration, related));
  const steps = validatePendingSteps(withFlywayBaseline(known)).map((step, _, validated) => {
    if (step.state !== 'pending') return step;
    const firstPending = validated.find(({ state }) => state === 'pending')!;
    const earlierPending = firstPending === step ? undefined : firstPending.name;
    return { ...step, ...checkLooseFile(step.migration!, migrations, all, earlierPending) };
  });
  const unrelated = [
    ...all.filter(({ tracksDirectory, rows }) => !tracksDirectory && rows.length > 0).map(({ table }) => table.name),
    ...history.unknownSources,
  ];
  // Block the first migration if an unrelated history suggests that it ran already, unless dqlite-node has records.
  const isUnexplained = history.records.size === 0 && related.length === 0 && unrelated.length > 0;
  const hasPending = steps.some(({ state }) => state === 'pending');
  const first = migrations.find(({ isExternal }) => !isExternal)!;
  return {
    steps: [
      ...(isUnexplained ? [unexplainedHistoryStep(unrelated[0]!, steps[0]!)] : steps.slice(0, 1)),
      ...steps.slice(1),
      ...(hasPending ? withoutFile : withMergedAsNewer(withoutFile, history)).map(step =>
        withRevertWarning(step, steps, history),
      ),
      ...related.flatMap(({ failed, table }) =>
        failed.map((name): MigrationStep => ({
          name,
          state: 'failed',
          reason: `is marked as failed in ${table.name}`,
          hint: FAILED_HINT,
        })),
      ),
      ...ignored.map(({ name, reason, mayBeIntended, remedy }): MigrationStep => {
        if (remedy !== undefined) return { name, reason, state: 'blocked', hint: remedy };
        if (!history.records.has(name)) return { name, reason, state: mayBeIntended ? 'skipped' : 'ignored' };
        return {
          name,
          state: 'skipped',
          reason: `${reason}, but an earlier release of dqlite-node ran it: check the schema and the data`,
        };
      }),
    ],
    tools: all.filter(({ tracksDirectory, tool, table, rows }) => {
      const isDefault = table.name === tool.table && tool.keyOf(first) !== undefined;
      return tracksDirectory || (isDefault && (rows.length === 0 || tool.autoCreate?.format === first.format));
    }),
  };
}

/** Derives migration states from dqlite-node's own records. */
function recordedSteps(
  { migrations, ignored, compare, path }: MigrationDirectory,
  records: AppliedHistory['records'],
): { withFile: Map<Migration, MigrationStep>; withoutFile: MigrationStep[] } {
  const withFile = new Map<Migration, MigrationStep>();
  const unmatched = new Map(records);
  for (const { name } of [...migrations, ...ignored]) unmatched.delete(name);
  for (const migration of migrations) {
    const { name, checksum, isExternal } = migration;
    const step = { name, migration, isRecorded: true };
    const recorded = records.get(name);
    if (recorded === undefined) {
      const [before] = isExternal ? [] : ([...unmatched].find(([, other]) => other === checksum) ?? []);
      if (before === undefined) continue;
      unmatched.delete(before);
      withFile.set(migration, { ...step, state: 'applied', reason: `was applied as ${before}` });
    } else if (recorded === checksum) {
      withFile.set(migration, { ...step, state: 'applied' });
    } else {
      const changed = {
        state: 'changed',
        reason: `has changed since it was applied (directory: ${path})`,
        hint: RESTORE_HINT,
      } as const;
      const repeated: MigrationStep = { name, migration, state: 'pending' };
      withFile.set(migration, isRepeatable(migration) ? repeated : { ...step, ...changed });
    }
  }
  const last = migrations.findLast(migration => !isRepeatable(migration) && !migration.isExternal)?.name;
  const withoutFile = [...unmatched]
    .sort(([a], [b]) => compare(a, b))
    .flatMap(([name, checksum]): MigrationStep | [] => {
      if (checksum === '') return []; // a non-SQL migration that another tool has run
      // A newer migration is not an error, because the previous version of the application may restart during a rolling upgrade.
      if (last === undefined || compare(name, last) > 0) return { name, state: 'newer' };
      return { name, state: 'missing', reason: `is missing from ${path}`, hint: RESTORE_HINT };
    });
  return { withFile, withoutFile };
}

/**
 * A later version of the application may have merged a migration whose name sorts before existing ones. Its record then looks like
 * that of a deleted file, except that no file was applied after it. Call this only if nothing is pending, because a pending file
 * may be that migration under another name.
 */
function withMergedAsNewer(withoutFile: readonly MigrationStep[], { appliedAt }: AppliedHistory): MigrationStep[] {
  const names = new Set(withoutFile.map(({ name }) => name));
  const fileTimes = [...appliedAt].filter(([name]) => !names.has(name)).map(([, at]) => at);
  return withoutFile.map(step => {
    if (step.state !== 'missing' || fileTimes.some(at => at > appliedAt.get(step.name)!)) return step;
    const reason =
      'has no file in this directory. No file was applied after it, so it belongs to a later version, or its file was deleted';
    return { name: step.name, state: 'newer', reason };
  });
}

/**
 * A previous version of the application has no migrations that follow a newer one. If the directory has one, the record's file
 * was probably deleted, and counts as newer only because of how its name sorts. A hotfix looks the same, so this is no error.
 */
function withRevertWarning(
  record: MigrationStep,
  steps: readonly MigrationStep[],
  { appliedAt }: AppliedHistory,
): MigrationStep {
  if (record.state !== 'newer' || record.reason !== undefined) return record;
  const later = steps.find(
    ({ name, state, migration }) =>
      !isRepeatable(migration!) && (state === 'pending' || (appliedAt.get(name) ?? '') > appliedAt.get(record.name)!),
  );
  if (later === undefined) return record;
  const evidence = later.state === 'pending' ? 'is pending' : 'was applied after it';
  const reason =
    `has no file in this directory, although ${later.name} ${evidence}. If its commit was reverted, restore the file: ` +
    'otherwise migrate rejects the directory as soon as a file sorts after it';
  return { ...record, reason };
}

function stepFromToolHistory(migration: Migration, histories: readonly (ToolHistory & ToolMatches)[]): MigrationStep {
  const { name } = migration;
  const findings = histories.flatMap(({ byMigration, table }) => {
    const finding = byMigration.get(migration);
    return finding === undefined ? [] : { ...finding, table: table.name };
  });
  const finding = findings.find(({ state }) => state === 'applied') ?? findings[0];
  return { name, migration, ...(finding ?? { state: 'pending' }) };
}

/** On a new database, Flyway's latest baseline (B) replaces all versions up to it. Otherwise baselines are ignored. */
function withFlywayBaseline(steps: readonly MigrationStep[]): MigrationStep[] {
  const isNew = steps.every(({ state }) => state === 'pending');
  const baseline = steps.findLastIndex(
    ({ migration, state }) => isFlywayBaseline(migration!) && (isNew || state === 'applied'),
  );
  return steps.map((step, i) => {
    if (step.state !== 'pending' || i === baseline) return step;
    if (i < baseline) return { ...step, state: 'ignored', reason: `is replaced by ${steps[baseline]!.name}` };
    return isFlywayBaseline(step.migration!)
      ? { ...step, state: 'ignored', reason: 'is a baseline, which runs only in new databases' }
      : step;
  });
}

/** Returns the migration's version if its tool requires unique versions, and otherwise undefined. */
function uniqueVersion(migration: Migration): string | undefined {
  const { format, name } = migration;
  if (format === 'Flyway') return isFlywayBaseline(migration) ? undefined : flywayVersion(name);
  if (format === 'Diesel') return /^\d+$/.exec(dieselVersion(name))?.[0];
  return format === 'goose' || format === 'Postgrator' ? leadingNumber(name)?.toString() : undefined;
}

/** Marks the pending migrations that cannot run as `blocked` or `skipped`, before any migration runs. */
function validatePendingSteps(steps: readonly MigrationStep[]): MigrationStep[] {
  const newest = steps.findLastIndex(({ state, migration }) => state === 'applied' && !isRepeatable(migration!));
  const newestRecorded = steps.findLastIndex(({ isRecorded }) => isRecorded);
  return steps.map((step, i) => {
    if (step.state !== 'pending') return step;
    const migration = step.migration!;
    const { format, isExternal } = migration;
    const rejection = migration.rejection ?? parseScript(migration.sql).rejection;
    if (isExternal && i < newestRecorded) return { ...step, ...rejection, state: 'skipped' };
    if (rejection !== undefined) return { ...step, ...rejection, state: 'blocked' };
    const version = uniqueVersion(migration);
    const duplicate = [steps[i - 1], steps[i + 1]].find(other => {
      const otherVersion = other && uniqueVersion(other.migration!);
      return (
        other?.name === step.name ||
        (version !== undefined && otherVersion !== undefined && compareVersions(version, otherVersion) === 0)
      );
    });
    const hint = 'give the migration a new version number';
    if (duplicate !== undefined)
      return { ...step, state: 'blocked', reason: `has the same version as ${duplicate.migration!.file}`, hint };
    if (i > newest || (format !== 'goose' && format !== 'Flyway')) return step;
    const reason = `is older than ${steps[newest]!.name}, which is already applied, and ${format} does not run migrations out of order`;
    return { ...step, state: 'blocked', reason, hint };
  });
}

function unexplainedHistoryStep(source: string, step: MigrationStep): MigrationStep {
  const what =
    source === 'user_version'
      ? 'PRAGMA user_version is set'
      : `the table ${source} lists migrations that match no file in this directory`;
  return {
    ...step,
    state: 'blocked',
    reason: `may already be applied: ${what}`,
    hint: `mark the files that are already applied with --baseline [--to NAME]; if none are, pass --ignore-history ${source}`,
  };
}
