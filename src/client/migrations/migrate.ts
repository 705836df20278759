/** Applies each migration in a directory exactly once, even if many instances start at the same time. */

import { DqliteError } from '../../base/lib/errors.ts';
import type { IndexBuildActivity } from '../../base/lib/statement-statistics.ts';
import { escapeControls } from '../../base/lib/terminal-text.ts';
import type { StatementExecutor } from '../coordination/database.ts';
import { withHelperTable } from '../coordination/helper-table.ts';
import type { ClientHost } from '../host.ts';
import type { CallOptions } from '../types.ts';
import { applyMigration, commitWithRetries, planOnline, type ApplyContext } from './apply.ts';
import { readMigrationDirectory, type MigrationDirectory } from './directory.ts';
import { readHistory, RECORDS_TABLE } from './history.ts';
import { compareVersions, flywayVersion, type Migration } from './migration.ts';
import { blockingFileAdvice } from './online.ts';
import { isProblem, buildPlan, type MigrationStatus, type MigrationStep } from './plan.ts';
import { CREATE_RECORDS_SQL, MigrationRecorder } from './records.ts';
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
  /** Marks migrations as applied without running them: all, or those up to and including this name or version. */
  readonly baseline?: boolean | string | undefined;
  /** Returns the names of the migrations that would be applied, without running them. */
  readonly dryRun?: boolean | undefined;
  /**
   * Rolls back a migration that loses a trigger without `DROP TRIGGER`, and rejects with CONFIGURATION. `except` lists the names of
   * migrations that only cause a warning, as all do by default.
   */
  readonly strict?: StrictMigrations | undefined;
  /**
   * Builds the indexes of a file that has only `CREATE INDEX` statements without blocking writers, if one of its tables has more
   * than 50,000 rows. With `dryRun`, warns about each file whose indexes would block writers or be rejected.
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
  const { applying, baseline = false, dryRun = false, ignoreHistory = [], signal, timeoutMs } = options;
  const { warning: warn = emitMigrationWarning, online = false, building, built } = options;
  const { db } = clients;
  const call = { signal, timeoutMs };
  const context = { ...clients, host, call, warn, online, building, built, isStrict: strictnessOf(options.strict) };
  const applied: string[] = [];
  /** The migrations that this call has attempted. They are not retried, even if a stale replica is missing their records. */
  const done = new Set<Migration>();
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
    const steps = baseline === false ? pendingSteps(plan.steps, done) : baselineSteps(plan.steps, baseline);
    for (const { name, migration, reason } of isFirst && baseline === false ? steps : [])
      for (const warning of [reason, migration!.warning])
        if (warning !== undefined) warn(`the migration ${name} ${warning}`);
    const names = steps.map(({ name }) => name);
    if (dryRun && online && baseline === false) await warnOfBlockingFiles(context, steps);
    if (dryRun || steps.length === 0) return [...applied, ...names];
    await withHelperTable({ exec: sql => db.exec(sql, [], call) }, RECORDS_TABLE, CREATE_RECORDS_SQL, async () =>
      db.query(`SELECT 1 FROM ${RECORDS_TABLE} LIMIT 1`, [], { ...call, rows: 'array' }),
    );
    time ??= new RunTime(names);
    const recorder = new MigrationRecorder(plan, history.tables, time);
    if (baseline !== false) {
      if (await commitWithRetries(context, 'on', `BEGIN IMMEDIATE; ${recorder.baselineSql(steps)} COMMIT`))
        return names;
      continue;
    }
    let isCurrent = true;
    for (const { name, migration } of steps) {
      applying?.(name);
      const isApplied = await applyMigration(context, recorder, migration!);
      if (isApplied) applied.push(name);
      done.add(migration!);
      isCurrent = recorder.onCommitted(migration!) && isApplied;
      if (!isCurrent) break;
    }
    if (isCurrent) return applied;
  }
}

async function warnOfBlockingFiles(context: ApplyContext, steps: readonly MigrationStep[]): Promise<void> {
  let pending: readonly MigrationStatement[] = [];
  for (const { name, migration } of steps) {
    const script = parseScript(migration!.sql);
    const plan = await planOnline(context, script, pending);
    pending = pending.concat(script.statements);
    if (plan.kind === 'blocking') context.warn(`the migration ${name} ${plan.reason}: ${blockingFileAdvice(script)}`);
    if (plan.kind === 'rejected') context.warn(`the migration ${name} ${plan.reason}. The run would stop there`);
  }
}

/** Returns whether each migration is strict. Throws DqliteError USAGE. */
function strictnessOf(strict: StrictMigrations = false): (migration: Migration) => boolean {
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
function baselineSteps(steps: readonly MigrationStep[], last: true | string): MigrationStep[] {
  const problem = steps.find(step => isProblem(step) && (step.isRecorded || step.state === 'missing'));
  if (problem !== undefined) throwStepError(problem);
  const files = steps.filter(({ migration }) => migration !== undefined);
  const end = last === true ? files.length - 1 : findStepIndex(files, last);
  const marked = files.slice(0, end + 1).filter(({ isRecorded, state }) => !isRecorded && state !== 'ignored');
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
