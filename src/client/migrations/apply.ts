/** Runs and records a migration in a single transaction (design rules, "Migrations"). */

import { sleep } from '../../base/host/index.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { MIGRATION_TABLE } from '../../base/lib/helper-tables.ts';
import { hasTrait, maySucceedWithLeader } from '../../base/lib/retryable.ts';
import { SQLITE_BUSY, SQLITE_CONSTRAINT_FOREIGNKEY } from '../../base/lib/sqlite-codes.ts';
import type { IndexBuildActivity } from '../../base/lib/statement-statistics.ts';
import { quoteText } from '../../base/sql/quote.ts';
import { searchNameWarnings } from '../../base/sql/search-names.ts';
import { scanSql } from '../../base/sql/statements.ts';
import { wordsOf } from '../../base/sql/words.ts';
import { hasReason } from '../../protocol/wire/index.ts';
import type { StatementExecutor } from '../coordination/database.ts';
import type { ClientHost } from '../host.ts';
import { isHandoverAbort } from '../transport/failure.ts';
import type { CallOptions } from '../types.ts';
import { mayUseQuotedStrings } from './double-quotes.ts';
import type { Migration } from './migration.ts';
import { KeptCounters } from './kept-counters.ts';
import { LostTriggerCheck, type TriggerAtRisk } from './lost-triggers.ts';
import {
  buildIndexes,
  hasOnlyIndexes,
  mayBuildUnderLock,
  planIndexes,
  type IndexPlan,
  type MigrationConnection,
} from './online.ts';
import { orphanCheckOf } from './orphan-check.ts';
import { ORPHANS_MESSAGE, type MigrationRecorder } from './records.ts';
import { ReusedKeyCheck } from './reused-keys.ts';
import { parseScript, type MigrationScript, type MigrationStatement } from './script.ts';
import { readSchemaState, TableRebuilds } from './rebuilds.ts';

export interface MigrationTarget extends StatementExecutor {
  reserve(options?: CallOptions): Promise<MigrationConnection>;
}

export interface ApplyContext {
  readonly db: MigrationTarget;
  readonly host: ClientHost;
  readonly call: CallOptions;
  /** All migrations of the directory, in order. */
  readonly migrations: readonly Migration[];
  /** Returns a new client for the same database that treats an unknown double-quoted name as a string. */
  readonly openLenientClient: () => MigrationTarget & AsyncDisposable;
  readonly warn: (message: string) => void;
  /** Whether a migration must keep the triggers that it does not drop deliberately. */
  readonly isStrict: (migration: Migration) => boolean;
  /** See `MigrateOptions`. Undefined builds online where that works, and otherwise under the write lock. */
  readonly online: boolean | undefined;
  readonly building: ((name: string, activity: IndexBuildActivity) => void) | undefined;
  readonly built: ((name: string) => void) | undefined;
}

export type MigrationOutcome =
  | { readonly kind: 'applied'; readonly lostTriggers: readonly TriggerAtRisk[] }
  /** Another instance has applied the migration first. */
  | { readonly kind: 'overtaken' }
  /** An online build has failed, and one under the write lock may succeed. */
  | { readonly kind: 'needs lock'; readonly error: DqliteError };

/** What the transaction of a migration that rebuilds tables does in addition. */
interface RebuildAdditions {
  readonly triggers?: LostTriggerCheck | undefined;
  readonly counters?: KeptCounters;
}

type ForeignKeysSetting = 'on' | 'off';
type Attempt = (connection: MigrationConnection) => Promise<void>;

const FIND_UPDATE_ACTION_SQL = `SELECT 1 FROM sqlite_master AS t, pragma_foreign_key_list(t.name) AS k
  WHERE t.type = 'table' AND k.on_update NOT IN ('NO ACTION', 'RESTRICT') LIMIT 1`;
/** With a trigger or ON CONFLICT REPLACE, any write may delete or update other rows. */
const FIND_INDIRECT_CHANGE_SQL = `SELECT 1 FROM sqlite_master WHERE type = 'trigger' OR sql LIKE '%CONFLICT%REPLACE%' LIMIT 1`;
const RETRY_DELAY_MS = 100;
const DOUBLE_QUOTED_STRING_ERROR = /no such column: ("[^]*") - should this be a string literal/;

/** Applies and records a migration. `later` are the migrations that will run after it. */
export async function applyMigration(
  context: ApplyContext,
  recorder: MigrationRecorder,
  migration: Migration,
  later: readonly Migration[],
): Promise<MigrationOutcome> {
  const script = parseScript(migration.sql);
  const isOnline = await buildsOnline(context, migration, script);
  const isStrict = context.isStrict(migration);
  let triggers: LostTriggerCheck | undefined;
  try {
    let additions: RebuildAdditions = {};
    if (new TableRebuilds(script.statements).mayRebuild) {
      const before = await readOnLeader(context, connection => readSchemaState(connection, context.call));
      triggers = new LostTriggerCheck(before, script.statements, later);
      additions = { triggers: isStrict ? triggers : undefined, counters: new KeptCounters(before, script.statements) };
    }
    const isApplied = await (isOnline
      ? runOnline(context, recorder, migration, script)
      : runWithForeignKeys(context, recorder, migration, script, additions));
    if (!isApplied) return { kind: 'overtaken' };
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error;
    const mayTakeLock = isOnline && context.online === undefined && context.call.signal?.aborted !== true;
    if (mayTakeLock && mayBuildUnderLock(error)) return { kind: 'needs lock', error };
    throw migrationError(triggers?.explain(error) ?? error, migration);
  }
  const mayHaveLost = triggers?.atRisk.some(({ repair }) => !isStrict || repair !== undefined) === true;
  const lostTriggers = mayHaveLost ? await findLostTriggers(context, migration, triggers!) : [];
  await finishMigration(context, migration, script);
  return { kind: 'applied', lostTriggers };
}

/** Decides whether the leader builds the migration's indexes online. With `online: true`, rejects if it should but cannot. */
async function buildsOnline(context: ApplyContext, { name }: Migration, script: MigrationScript): Promise<boolean> {
  const { online, call, warn } = context;
  if (online === false) return false;
  if (online === undefined) {
    // An online build takes several times as long, so it could exceed a time limit that suffices under the lock.
    const hasTimeLimit = (call.timeoutMs ?? 0) > 0;
    return !hasTimeLimit && hasOnlyIndexes(script) && (await planOnline(context, script)).kind === 'online';
  }
  const plan = await planOnline(context, script);
  if (plan.kind === 'blocking')
    warn(`the migration ${name} ${plan.reason}: leave it unchanged, and give later indexes their own migration`);
  if (plan.kind !== 'rejected') return plan.kind === 'online';
  const hint = 'migrate at a quiet time, without --online or the "online" option. This file then blocks writers';
  throw new DqliteError('UNSUPPORTED', `the migration ${name} ${plan.reason}`, { hint, committed: false });
}

async function findLostTriggers(
  context: ApplyContext,
  { name }: Migration,
  triggers: LostTriggerCheck,
): Promise<TriggerAtRisk[]> {
  try {
    return triggers.lostIn(await readOnLeader(context, connection => readSchemaState(connection, context.call)));
  } catch (error) {
    context.warn(`the migration ${name} was applied, but the check for lost triggers failed: ${messageOf(error)}`);
    return [];
  }
}

/** Reports the statements of a committed migration that did not run as written, and runs its VACUUM. */
async function finishMigration(
  { db, call, warn }: ApplyContext,
  { name }: Migration,
  script: MigrationScript,
): Promise<void> {
  for (const warning of script.statements.flatMap(({ text }) => searchNameWarnings(text)))
    warn(`in the migration ${name}, ${warning}`);
  for (const pragma of script.omittedPragmas)
    warn(`the migration ${name} sets PRAGMA ${pragma}, which does not apply to a replicated database`);
  if (script.hasVacuum) {
    await db
      .exec('VACUUM', [], call)
      .catch((error: DqliteError) =>
        warn(`the migration ${name} was applied, but its VACUUM failed: ${error.message}`),
      );
  }
}

/** Returns how a migration would run with `online: true`, after the `pending` statements. */
export function planOnline(
  context: ApplyContext,
  script: MigrationScript,
  pending: readonly MigrationStatement[] = [],
): Promise<IndexPlan> {
  return readOnLeader(context, connection => planIndexes(connection, script, pending, context.call));
}

/** Reads on the leader, because a local replica may be missing the changes of earlier migrations. */
async function readOnLeader<T>(
  context: ApplyContext,
  read: (connection: MigrationConnection) => Promise<T>,
): Promise<T> {
  let result!: T;
  await retryOnLeader(context, async connection => {
    result = await read(connection);
  });
  return result;
}

/** Lets the leader build the migration's indexes, and commit them with its record. */
async function runOnline(
  context: ApplyContext,
  recorder: MigrationRecorder,
  migration: Migration,
  { statements }: MigrationScript,
): Promise<boolean> {
  const { db, host, call, building, built } = context;
  const { name } = migration;
  const script = {
    record: `${recorder.prologueSql(migration)}\n${recorder.epilogueSql(migration)}`,
    indexes: statements.map(({ text }) => text).join('\n'),
  };
  const build: Attempt = ({ session }) =>
    buildIndexes(session, script, host.clock, call, activity => building?.(name, activity));
  try {
    // By default, a build is not repeated if its leader is lost: its memory use may be what stopped that leader.
    const isApplied = await runWithQuoteFallback(context, migration, build, context.online === true);
    if (isApplied) built?.(name);
    return isApplied;
  } catch (error) {
    if (!(error instanceof DqliteError) || error.code !== 'SQLITE') throw error;
    // An instance that applies the migration under the lock ends the build.
    const sql = `SELECT 1 FROM ${MIGRATION_TABLE} WHERE name = ? AND checksum = ?`;
    if ((await db.query(sql, [name, migration.checksum], { ...call, rows: 'array' })).length > 0) return false;
    throw error;
  }
}

/** Runs the migration with the preferred `foreign_keys` setting, and retries with the other one if foreign keys require it. */
async function runWithForeignKeys(
  context: ApplyContext,
  recorder: MigrationRecorder,
  migration: Migration,
  script: MigrationScript,
  additions: RebuildAdditions,
): Promise<boolean> {
  const [first, second] = await chooseForeignKeySettings(context, migration, script);
  const mayReuseKeys = first === 'off' && script.foreignKeys === undefined && (script.mayInsert || script.mayUpdate);
  const check = mayReuseKeys ? await ReusedKeyCheck.of(context.db, script.statements, context.call) : undefined;
  const run = async (keys: ForeignKeysSetting, warning?: string): Promise<boolean> => {
    const checked = keys === 'off' && warning === undefined ? check : undefined;
    const sql = buildTransaction(recorder, migration, script, keys, checked, additions);
    const isApplied = await runWithQuoteFallback(context, migration, transactionOf(context, keys, sql));
    if (isApplied && warning !== undefined) context.warn(`the migration ${migration.name} ${warning}`);
    return isApplied;
  };
  const warningPrefix = 'ran with foreign keys on, because turning them off would';
  try {
    return await run(first);
  } catch (error) {
    const finding = check?.reuseFromError(error);
    if (finding === undefined) {
      if (second === undefined || !isForeignKeyError(error)) throw error;
      return run(second, second === 'on' ? `${warningPrefix} leave orphaned rows` : undefined);
    }
    const { reuse, table } = finding;
    if (reuse === 'chosen')
      return run(
        'off',
        `ran with foreign keys off and reused keys of ${table}: any child rows now refer to the new rows`,
      );
    if (reuse === 'unrelated' && second === 'on')
      return run('on', `${warningPrefix} attach the children of deleted rows to new rows of ${table}`);
    const remedy =
      reuse === 'rebuilt'
        ? 'copy the ids into the rebuilt table and delete rows in a separate migration'
        : 'add PRAGMA foreign_keys=ON to the file to run the ON DELETE actions';
    throw new DqliteError('CONFIGURATION', `new rows of ${table} would get the ids and the children of deleted rows`, {
      hint: `${remedy}, or add PRAGMA foreign_keys=OFF to keep the child rows`,
      committed: false,
    });
  }
}

/** Returns the `foreign_keys` setting to try first, and a fallback in case that fails with a foreign key error. */
async function chooseForeignKeySettings(
  { db, call }: ApplyContext,
  { format, sql }: Migration,
  { foreignKeys, mayDelete, mayUpdate, mayInsert }: MigrationScript,
): Promise<readonly [ForeignKeysSetting, ForeignKeysSetting?]> {
  if (foreignKeys !== undefined) return [foreignKeys];
  if (format === 'plain' || format === 'Prisma') return ['on'];
  // The other tools leave foreign keys off by default, but that requires a check for orphaned rows. To avoid
  // the check, try with foreign keys on first if the migration can trigger no foreign key action.
  const has = async (inFile: RegExp, inSchema: string): Promise<boolean> =>
    inFile.test(sql) || (await db.query(inSchema, [], { ...call, rows: 'array' })).length > 0;
  const mayTriggerAction =
    mayDelete ||
    (mayUpdate && (await has(/\bON\s+UPDATE\s+(?:CASCADE|SET)\b/i, FIND_UPDATE_ACTION_SQL))) ||
    ((mayUpdate || mayInsert) && (await has(/\b(?:TRIGGER|REPLACE)\b/i, FIND_INDIRECT_CHANGE_SQL)));
  if (!mayTriggerAction) return ['on', 'off'];
  return format === 'Diesel' || format === 'Flyway' ? ['off'] : ['off', 'on'];
}

function isForeignKeyError(error: unknown): boolean {
  if (!(error instanceof DqliteError)) return false;
  return (
    error.sqliteCode === SQLITE_CONSTRAINT_FOREIGNKEY ||
    error.message.includes(ORPHANS_MESSAGE) ||
    /foreign key mismatch|REFERENCES column/.test(error.message)
  );
}

/** Builds the migration's transaction as a single SQL string, so that the server can move a slow statement to another thread. */
function buildTransaction(
  recorder: MigrationRecorder,
  migration: Migration,
  { statements }: MigrationScript,
  keys: ForeignKeysSetting,
  check: ReusedKeyCheck | undefined,
  { triggers, counters }: RebuildAdditions,
): string {
  const recordCondition = `name = ${quoteText(migration.name)}`;
  const orphanCheck = keys === 'off' ? orphanCheckOf(migration, statements) : undefined;
  // Inside a transaction, this PRAGMA cannot turn foreign keys off. It only makes DROP TABLE fail if that would change rows
  // in child tables (design rules, "Foreign keys that stay on").
  const body = statements.flatMap(statement => [
    ...(keys === 'on' && statement.head.startsWith('DROP TABLE')
      ? [`PRAGMA foreign_keys=OFF; ${statement.text} PRAGMA foreign_keys=ON;`]
      : [withoutResultRows(statement.text, recordCondition), ...(check?.statementsAfter(statement) ?? [])]),
    ...(counters?.statementsAfter(statement) ?? []),
  ]);
  return [
    'BEGIN IMMEDIATE;',
    recorder.prologueSql(migration),
    orphanCheck?.beforeSql ?? '',
    check?.setupSql ?? '',
    counters?.saveSql ?? '',
    ...body,
    counters?.cleanUpSql ?? '',
    // If the migration turned CHECK constraints off, turn them on again: one of them detects orphaned rows.
    statements.some(({ head }) => head.includes('IGNORE_CHECK')) ? 'PRAGMA ignore_check_constraints=OFF;' : '',
    orphanCheck?.afterSql ?? '',
    check?.verifySql ?? '',
    triggers?.verifySql(recordCondition) ?? '',
    recorder.epilogueSql(migration),
    'COMMIT',
  ].join('\n');
}

/**
 * Rewrites a statement to return no rows, as scripts require (wire spec section 3.5). Queries still run to completion, because
 * some are designed to fail on bad data. `recordCondition` selects this migration's record.
 */
function withoutResultRows(text: string, recordCondition: string): string {
  const { verb, isRead, returning } = scanSql(text).statements[0]!;
  if (returning) {
    const clause = wordsOf(text).findLast(({ keyword }) => keyword === 'returning');
    return `${text.slice(0, clause!.start)};`;
  }
  if (!isRead) return text;
  const count = `WITH dqlite_rows AS MATERIALIZED (${text.slice(0, -1)}) SELECT count(*) FROM dqlite_rows`;
  return verb === 'EXPLAIN' ? '' : `UPDATE ${MIGRATION_TABLE} SET at = at WHERE ${recordCondition} AND (${count}) < 0;`;
}

async function runWithQuoteFallback(
  context: ApplyContext,
  migration: Migration,
  attempt: Attempt,
  repeatsAfterCrash = true,
): Promise<boolean> {
  try {
    return await retryOnLeader(context, attempt, repeatsAfterCrash);
  } catch (error) {
    const quoted = error instanceof DqliteError ? DOUBLE_QUOTED_STRING_ERROR.exec(error.message)?.[1] : undefined;
    if (quoted === undefined) throw error;
    const before = await readOnLeader(context, connection => readSchemaState(connection, context.call));
    if (!mayUseQuotedStrings(migration, context.migrations, before)) throw error;
    await using db = context.openLenientClient();
    const isApplied = await retryOnLeader({ ...context, db }, attempt, repeatsAfterCrash);
    if (isApplied)
      context.warn(
        `the migration ${migration.name} uses the double-quoted name ${quoted}, which is not a column, so it was treated as a string`,
      );
    return isApplied;
  }
}

/** Runs the transaction, which is safe to retry because it records the migration. Returns false if already recorded. */
export function commitWithRetries(context: ApplyContext, keys: ForeignKeysSetting, sql: string): Promise<boolean> {
  return retryOnLeader(context, transactionOf(context, keys, sql));
}

function transactionOf({ call }: ApplyContext, keys: ForeignKeysSetting, sql: string): Attempt {
  return async connection => {
    if (keys === 'off') await connection.exec('PRAGMA foreign_keys = OFF', [], call);
    await connection.exec(sql, [], call);
  };
}

/** Repeats an attempt after a leader change or a lock timeout. Returns false if it finds the migration recorded. */
async function retryOnLeader(
  { db, host, call }: ApplyContext,
  attempt: Attempt,
  repeatsAfterCrash = true,
): Promise<boolean> {
  for (;;) {
    await using connection = await db.reserve(call);
    try {
      await attempt(connection);
      return true;
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      if (error.message.includes(`constraint failed: ${MIGRATION_TABLE}.`)) return false;
      const isTransient = maySucceedWithLeader(error) || error.sqliteCode === SQLITE_BUSY || isHandoverAbort(error);
      const mayHaveCrashed = hasTrait(error, 'unanswered');
      if (mayHaveCrashed && !repeatsAfterCrash) throw error;
      if (!isTransient || call.signal?.aborted === true) throw error;
    }
    await sleep(host.clock, RETRY_DELAY_MS, true);
  }
}

function migrationError(error: DqliteError, { name }: Migration): DqliteError {
  let { message, hint } = error;
  if (message.includes(ORPHANS_MESSAGE)) {
    message = ORPHANS_MESSAGE;
    hint =
      'the migration ran with foreign keys off and was rolled back: change its SQL so that it leaves no orphaned rows';
  } else if (hasReason(error, 'foreignKeysStayOn')) {
    message = 'DROP TABLE would delete or change rows in tables that reference this one';
    hint = 'add PRAGMA foreign_keys=OFF to the file to leave those rows unchanged';
  } else if (DOUBLE_QUOTED_STRING_ERROR.test(message)) {
    hint =
      'that column does not exist: check whether an earlier migration has renamed or dropped it. Only if the text is meant as a string, ' +
      'use single quotes, or pass --double-quoted-strings (doubleQuotedStrings in connect)';
  }
  return new DqliteError(error.code, `the migration ${name} failed: ${message}`, {
    hint,
    committed: error.code === 'SQLITE' ? false : error.committed,
    cause: error,
    sqliteCode: error.sqliteCode,
  });
}
