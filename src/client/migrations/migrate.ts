/** Applies each migration in a directory exactly once, even if many instances start at the same time. */

import { DqliteError } from '../../base/lib/errors.ts';
import { MIGRATION_TABLE } from '../../base/lib/helper-tables.ts';
import type { IndexBuildActivity } from '../../base/lib/statement-statistics.ts';
import { escapeControls } from '../../base/lib/terminal-text.ts';
import type { StatementExecutor } from '../coordination/database.ts';
import { withHelperTable } from '../coordination/helper-table.ts';
import type { ClientHost } from '../host.ts';
import type { CallOptions } from '../types.ts';
import { applyMigration, commitWithRetries, planOnline, type ApplyContext } from './apply.ts';
import { readMigrationDirectory, type MigrationDirectory } from './directory.ts';
import { readHistory } from './history.ts';
import { compareVersions, flywayVersion, type Migration } from './migration.ts';
import { blockingFileAdvice } from './online.ts';
import { isProblem, buildPlan, type MigrationStatus, type MigrationStep } from './plan.ts';
import { CREATE_RECORDS_SQL, MigrationRecorder } from './records.ts';
import type { TableTrigger } from './rebuilds.ts';
import { RunTime } from './run-time.ts';
import { parseScript, type MigrationStatement } from './script.ts';

export interface MigrationStatusOptions extends CallOptions {
  /** Other tools' history tables, or `user_version`, to ignore because they are unrelated to this directory. */
  readonly ignoreHistory?: readonly string[] | undefined;
}

export type StrictMigrations = boolean | { readonly except: readonly string[] };

export interface MigrateOptions extends MigrationStatusOptions {
  /** Called before each migration that this instance applies. */
  readonly applying?: ((name: string) => void) | undefined;
  /** Called for each file that is skipped, and each statement that does not run as written. Default: `process.emitWarning`. */
  readonly warning?: ((message: string) => void) | undefined;
  /**
   * Marks migrations as applied without running them: those up to and including this name or version. `true` marks all, but
   * only while the database has no migration history.
   */
  readonly baseline?: boolean | string | undefined;
  /** Returns the names of the migrations that would be applied, without running them. */
  readonly dryRun?: boolean | undefined;
  /**
   * Whether to roll back a migration that loses a trigger, and reject with CONFIGURATION. A loss is accepted if this or a later pending
   * file drops the trigger or creates it again. `except` lists the names of migrations that only cause a warning. Default: true.
   */
  readonly strict?: StrictMigrations | undefined;
  /**
   * Whether a file that has only `CREATE INDEX` statements runs without blocking writers, if one of its tables has more than 50,000
   * rows. By default it does, and takes the write lock if an online build is unsupported or fails, or if the call has a `timeoutMs`.
   * With `true`, such a failure rejects the call. With `false`, which is the default for many databases, every file takes the lock.
   */
  readonly online?: boolean | undefined;
  /** Called several times a second during an online build. @internal */
  readonly building?: ((name: string, activity: IndexBuildActivity) => void) | undefined;
  /** Called when this call has applied a migration online. @internal */
  readonly built?: ((name: string) => void) | undefined;
}

export const emitMigrationWarning = (message: string): void =>
  process.emitWarning(escapeControls(message), 'DqliteMigrationWarning');

/** Returns the state of each migration, and of every other entry of the directory. Writes nothing. */
export async function migrationStatus(
  db: StatementExecutor,
  directory: string,
  { ignoreHistory = [], signal, timeoutMs }: MigrationStatusOptions = {},
): Promise<MigrationStatus[]> {
  const { steps } = buildPlan(
    await readMigrationDirectory(directory),
    await readHistory(db, ignoreHistory, { signal, timeoutMs }),
  );
  return steps.map(({ name, state, migration, reason = migration?.warning, hint }) => ({
    name,
    state,
    ...(reason && { reason }),
    ...(hint && { hint }),
  }));
}

/** Returns the names of the migrations that this call has applied. Rejects with DqliteError. */
export async function migrate(
  clients: Pick<ApplyContext, 'db' | 'openLenientClient'>,
  host: ClientHost,
  directory: MigrationDirectory,
  options: MigrateOptions = {},
): Promise<string[]> {
  const { warning: warn = emitMigrationWarning, online, building, built, signal, timeoutMs } = options;
  const call = { signal, timeoutMs };
  const { migrations } = directory;
  const context = {
    ...clients,
    host,
    call,
    migrations,
    warn,
    online,
    building,
    built,
    isStrict: strictnessOf(options.strict),
  };
  const progress: Progress = { applied: [], done: new Set(), needLock: new Set(), lostTriggers: [] };
  try {
    return await migrateUntilCurrent(context, directory, options, progress);
  } catch (error) {
    for (const { migration, name, table, repair } of progress.lostTriggers.filter(
      ({ repair }) => !progress.done.has(repair),
    ))
      warn(`${table} has no trigger ${name} until ${repair.name} is applied, because ${migration.name} has rebuilt it`);
    throw error;
  }
}

/** What one call has done so far. */
interface Progress {
  readonly applied: string[];
  /** The migrations that it has committed or found committed. They are not retried, even if a stale replica is missing their records. */
  readonly done: Set<Migration>;
  /** The migrations whose online build has failed. */
  readonly needLock: Set<Migration>;
  /** The triggers that a migration has lost, and that a later one is expected to repair. */
  readonly lostTriggers: (TableTrigger & { readonly migration: Migration; readonly repair: Migration })[];
}

async function migrateUntilCurrent(
  context: ApplyContext,
  directory: MigrationDirectory,
  { applying, baseline = false, dryRun = false, ignoreHistory = [] }: MigrateOptions,
  progress: Progress,
): Promise<string[]> {
  const { db, call, warn, online } = context;
  const { applied, done } = progress;
  let time: RunTime | undefined;
  // Plan again whenever another instance has applied a migration first.
  for (let isFirst = true; ; isFirst = false) {
    const history = await readHistory(db, ignoreHistory, call);
    const correction = time?.correctionSql(history);
    if (correction !== undefined) await commitWithRetries(context, 'on', correction);
    const plan = buildPlan(directory, history);
    const skipped = isFirst ? plan.steps.filter(({ state }) => state === 'skipped') : [];
    for (const { name, reason } of skipped) warn(`skipped ${name}, which ${reason}`);
    for (const { name, state, reason } of isFirst ? plan.steps : [])
      if (state === 'newer' && reason !== undefined) warn(`the applied migration ${name} ${reason}`);
    const steps =
      baseline === false
        ? pendingSteps(plan.steps, done)
        : baselineSteps(plan.steps, baseline, history.records.size > 0);
    for (const { name, migration, reason } of isFirst && baseline === false ? steps : [])
      for (const warning of [reason, migration!.warning])
        if (warning !== undefined) warn(`the migration ${name} ${warning}`);
    const names = steps.map(({ name }) => name);
    if (dryRun && online !== false && baseline === false) await warnOfBlockingFiles(context, steps);
    if (dryRun || steps.length === 0) return [...applied, ...names];
    await withHelperTable({ exec: sql => db.exec(sql, [], call) }, MIGRATION_TABLE, CREATE_RECORDS_SQL, async () =>
      db.query(`SELECT 1 FROM ${MIGRATION_TABLE} LIMIT 1`, [], { ...call, rows: 'array' }),
    );
    time ??= new RunTime(names);
    const recorder = new MigrationRecorder(plan, history.tables, time);
    if (baseline !== false) {
      if (await commitWithRetries(context, 'on', `BEGIN IMMEDIATE; ${recorder.baselineSql(steps)} COMMIT`))
        return names;
      continue;
    }
    const migrations = steps.map(({ migration }) => migration!);
    if (await applyInOrder(context, recorder, migrations, progress, applying)) return applied;
  }
}

/** Returns false if the plan may be outdated before the last migration has been applied. */
async function applyInOrder(
  context: ApplyContext,
  recorder: MigrationRecorder,
  migrations: readonly Migration[],
  { applied, done, needLock, lostTriggers }: Progress,
  applying: MigrateOptions['applying'],
): Promise<boolean> {
  for (const [position, migration] of migrations.entries()) {
    const isRetry = needLock.has(migration);
    if (!isRetry) applying?.(migration.name);
    const online = isRetry ? false : context.online;
    const outcome = await applyMigration({ ...context, online }, recorder, migration, migrations.slice(position + 1));
    if (outcome.kind === 'needs lock') {
      context.warn(
        `the migration ${migration.name} takes the write lock, because its online build failed: ${outcome.error.message}`,
      );
      needLock.add(migration);
      // The build may have committed, or failed because the database was replaced.
      return false;
    }
    done.add(migration);
    if (outcome.kind === 'overtaken') return false;
    applied.push(migration.name);
    for (const { name, table, repair } of outcome.lostTriggers) {
      if (repair !== undefined) lostTriggers.push({ name, table, repair, migration });
      else
        context.warn(
          `the migration ${migration.name} rebuilt ${table} and lost its trigger ${name}: create the trigger again`,
        );
    }
    if (!recorder.onCommitted(migration)) return false;
  }
  return true;
}

async function warnOfBlockingFiles(context: ApplyContext, steps: readonly MigrationStep[]): Promise<void> {
  let pending: readonly MigrationStatement[] = [];
  for (const { name, migration } of steps) {
    const script = parseScript(migration!.sql);
    const plan = await planOnline(context, script, pending);
    pending = pending.concat(script.statements);
    if (plan.kind === 'blocking') context.warn(`the migration ${name} ${plan.reason}: ${blockingFileAdvice(script)}`);
    const consequence = context.online === true ? 'The run would stop there' : 'It would block writers';
    if (plan.kind === 'rejected') context.warn(`the migration ${name} ${plan.reason}. ${consequence}`);
  }
}

/** Returns whether each migration is strict. Throws DqliteError USAGE. */
function strictnessOf(strict: StrictMigrations = true): (migration: Migration) => boolean {
  if (typeof strict === 'boolean') return () => strict;
  if (Array.isArray(strict?.except))
    return ({ name, file }) => !strict.except.includes(name) && !strict.except.includes(file);
  throw new DqliteError('USAGE', 'the "strict" option must be true, false or { except: [names of migrations] }');
}

function throwStepError({ name, reason, hint }: MigrationStep): never {
  throw new DqliteError('CONFIGURATION', `the migration ${name} ${reason}`, { hint, committed: false });
}

function pendingSteps(steps: readonly MigrationStep[], done: ReadonlySet<Migration>): MigrationStep[] {
  const problem = steps.find(isProblem);
  if (problem !== undefined) throwStepError(problem);
  return steps.filter(({ state, migration }) => state === 'pending' && !done.has(migration!));
}

/** Returns the migrations that a baseline marks as applied. Throws only for problems with `dqlite_migration` records. */
function baselineSteps(steps: readonly MigrationStep[], last: true | string, hasRecords: boolean): MigrationStep[] {
  const problem = steps.find(step => isProblem(step) && (step.isRecorded || step.state === 'missing'));
  if (problem !== undefined) throwStepError(problem);
  const files = steps.filter(({ migration }) => migration !== undefined);
  const end = last === true ? files.length - 1 : findStepIndex(files, last);
  const marked = files.slice(0, end + 1).filter(({ isRecorded, state }) => !isRecorded && state !== 'ignored');
  const skipped = marked.find(({ state }) => state !== 'applied');
  const hasHistory = hasRecords || steps.some(({ state }) => state === 'applied');
  // Left in startup code, `baseline: true` would skip every new migration.
  if (last === true && hasHistory && skipped !== undefined) {
    throwStepError({
      ...skipped,
      reason: 'would be marked as applied without running, although this database already has a migration history',
      hint: `to run it, migrate without a baseline. To skip it, name it: --baseline --to ${marked.at(-1)!.name}`,
    });
  }
  // Reject duplicate names, whose records would conflict on every retry. Sorting has made them adjacent.
  const second = marked.findIndex(({ name }, i) => name === marked[i - 1]?.name);
  if (second === -1) return marked;
  const [one, other] = marked.slice(second - 1, second + 1).map(({ migration }) => migration!.file);
  return throwStepError({
    ...marked[second]!,
    reason: `is defined twice: ${one} and ${other}`,
    hint: 'renumber one of the two files',
  });
}

function findStepIndex(steps: readonly MigrationStep[], nameOrVersion: string): number {
  const isVersion = /^\d+(?:\.\d+)*$/.test(nameOrVersion);
  const matches = steps.filter(({ name, migration }) => {
    const version = flywayVersion(name) ?? /^\d+/.exec(name)?.[0];
    return (
      name === nameOrVersion ||
      migration!.file === nameOrVersion ||
      (isVersion && version !== undefined && compareVersions(version, nameOrVersion) === 0)
    );
  });
  if (matches.length === 1) return steps.indexOf(matches[0]!);
  const what = matches.length === 0 ? 'no migration has' : `${matches.length} migrations have`;
  throw new DqliteError('USAGE', `${what} the name or version "${nameOrVersion}"`, {
    hint: 'use the full name, as listed by --status',
    committed: false,
  });
}
