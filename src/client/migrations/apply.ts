/** Runs and records a migration in a single transaction (design rules, "Migrations"). */

import { sleep } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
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
import { RECORDS_TABLE } from './history.ts';
import type { ToolFormat, Migration } from './migration.ts';
import { buildIndexes, planIndexes, type IndexPlan, type MigrationConnection } from './online.ts';
import { orphanCheckOf } from './orphan-check.ts';
import { ORPHANS_MESSAGE, type MigrationRecorder } from './records.ts';
import { ReusedKeyCheck } from './reused-keys.ts';
import { parseScript, type MigrationScript, type MigrationStatement } from './script.ts';
import { describeLosses, LostTriggerCheck, mayRebuild, readSchemaState, type SchemaState } from './rebuild-losses.ts';

export interface MigrationTarget extends StatementExecutor {
  reserve(options?: CallOptions): Promise<MigrationConnection>;
}

export interface ApplyContext {
  readonly db: MigrationTarget;
  readonly host: ClientHost;
  readonly call: CallOptions;
  /** Returns a new client for the same database that treats an unknown double-quoted name as a string. */
  readonly openLenientClient: () => MigrationTarget & AsyncDisposable;
  readonly warn: (message: string) => void;
  /** Whether a migration must keep the triggers that it does not drop deliberately. */
  readonly isStrict: (migration: Migration) => boolean;
  /** See `MigrateOptions`. */
  readonly online: boolean;
  readonly building: ((name: string, activity: IndexBuildActivity) => void) | undefined;
  readonly built: ((name: string) => void) | undefined;
}

type ForeignKeysSetting = 'on' | 'off';
type Attempt = (connection: MigrationConnection) => Promise<void>;

const FIND_UPDATE_ACTION_SQL = `SELECT 1 FROM sqlite_master AS t, pragma_foreign_key_list(t.name) AS k
  WHERE t.type = 'table' AND k.on_update NOT IN ('NO ACTION', 'RESTRICT') LIMIT 1`;
/** With a trigger or ON CONFLICT REPLACE, any write may delete or update other rows. */
const FIND_INDIRECT_CHANGE_SQL = `SELECT 1 FROM sqlite_master WHERE type = 'trigger' OR sql LIKE '%CONFLICT%REPLACE%' LIMIT 1`;
const RETRY_DELAY_MS = 100;
const TRANSIENT_CODES: ReadonlySet<string> = new Set(['CONNECTION', 'NOT_LEADER', 'NO_LEADER', 'LEADERSHIP_LOST']);
const DOUBLE_QUOTED_STRING_ERROR = /no such column: ("[^]*") - should this be a string literal/;
/** The formats in which a double-quoted string stays an error. The others fall back to accepting it, like their tools. */
const STRICT_QUOTING_FORMATS: ReadonlySet<ToolFormat> = new Set(['plain', 'Drizzle']);

/** Applies and records a migration. Returns false if another instance applied it first. */
export async function applyMigration(
  context: ApplyContext,
  recorder: MigrationRecorder,
  migration: Migration,
): Promise<boolean> {
  const { db, call, warn } = context;
  const { name } = migration;
  const script = parseScript(migration.sql);
  const plan = context.online ? await planOnline(context, script) : undefined;
  if (plan?.kind === 'blocking')
    warn(`the migration ${name} ${plan.reason}: leave it unchanged, and give later indexes their own migration`);
  if (plan?.kind === 'rejected') {
    const hint =
      'migrate at a quiet time, without --online or the "online" option. All pending files then block writers';
    throw new DqliteError('UNSUPPORTED', `the migration ${name} ${plan.reason}`, { hint, committed: false });
  }
  let before: SchemaState | undefined;
  let triggerCheck: LostTriggerCheck | undefined;
  try {
    if (mayRebuild(script.statements)) before = await readSchemaState(db, call);
    if (before !== undefined && context.isStrict(migration))
      triggerCheck = new LostTriggerCheck(before, script.statements);
    const isApplied = await (plan?.kind === 'online'
      ? runOnline(context, recorder, migration, script)
      : runWithForeignKeys(context, recorder, migration, script, triggerCheck));
    if (!isApplied) return false;
  } catch (error) {
    throw error instanceof DqliteError ? migrationError(triggerCheck?.explain(error) ?? error, migration) : error;
  }
  if (before !== undefined) {
    const losses = await readSchemaState(db, call).then(
      after => describeLosses(before, after, script.statements),
      (error: Error) => [`was applied, but the check for lost triggers and counters failed: ${error.message}`],
    );
    for (const loss of losses) warn(`the migration ${name} ${loss}`);
  }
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
  return true;
}

/** Returns how a migration would run with the `online` option, after the `pending` statements. */
export async function planOnline(
  context: ApplyContext,
  script: MigrationScript,
  pending: readonly MigrationStatement[] = [],
): Promise<IndexPlan> {
  let plan: IndexPlan = { kind: 'ordinary' };
  await retryOnLeader(context, async connection => {
    plan = await planIndexes(connection, script, pending, context.call);
  });
  return plan;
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
  try {
    const isApplied = await runWithQuoteFallback(context, migration, ({ session }) =>
      buildIndexes(session, script, host.clock, call, activity => building?.(name, activity)),
    );
    if (isApplied) built?.(name);
    return isApplied;
  } catch (error) {
    if (!(error instanceof DqliteError) || error.code !== 'SQLITE') throw error;
    // An instance without the option ends the build by applying the migration itself.
    const sql = `SELECT 1 FROM ${RECORDS_TABLE} WHERE name = ? AND checksum = ?`;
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
  triggerCheck: LostTriggerCheck | undefined,
): Promise<boolean> {
  const [first, second] = await chooseForeignKeySettings(context, migration, script);
  const mayReuseKeys = first === 'off' && script.foreignKeys === undefined && (script.mayInsert || script.mayUpdate);
  const check = mayReuseKeys ? await ReusedKeyCheck.of(context.db, script.statements, context.call) : undefined;
  const run = async (keys: ForeignKeysSetting, warning?: string): Promise<boolean> => {
    const checked = keys === 'off' && warning === undefined ? check : undefined;
    const sql = buildTransaction(recorder, migration, script, keys, checked, triggerCheck);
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
  triggerCheck: LostTriggerCheck | undefined,
): string {
  const recordCondition = `name = ${quoteText(migration.name)}`;
  const orphanCheck = keys === 'off' ? orphanCheckOf(migration, statements) : undefined;
  // Inside a transaction, this PRAGMA cannot turn foreign keys off. It only makes DROP TABLE fail if that would change rows
  // in child tables (design rules, "Foreign keys that stay on").
  const body = statements.flatMap(statement =>
    keys === 'on' && statement.head.startsWith('DROP TABLE')
      ? `PRAGMA foreign_keys=OFF; ${statement.text} PRAGMA foreign_keys=ON;`
      : [withoutResultRows(statement.text, recordCondition), ...(check?.statementsAfter(statement) ?? [])],
  );
  return [
    'BEGIN IMMEDIATE;',
    recorder.prologueSql(migration),
    orphanCheck?.beforeSql ?? '',
    check?.setupSql ?? '',
    ...body,
    // If the migration turned CHECK constraints off, turn them on again: one of them detects orphaned rows.
    statements.some(({ head }) => head.includes('IGNORE_CHECK')) ? 'PRAGMA ignore_check_constraints=OFF;' : '',
    orphanCheck?.afterSql ?? '',
    check?.verifySql ?? '',
    triggerCheck?.verifySql(recordCondition) ?? '',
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
  return verb === 'EXPLAIN' ? '' : `UPDATE ${RECORDS_TABLE} SET at = at WHERE ${recordCondition} AND (${count}) < 0;`;
}

async function runWithQuoteFallback(
  context: ApplyContext,
  { name, format }: Migration,
  attempt: Attempt,
): Promise<boolean> {
  try {
    return await retryOnLeader(context, attempt);
  } catch (error) {
    const quoted = error instanceof DqliteError ? DOUBLE_QUOTED_STRING_ERROR.exec(error.message)?.[1] : undefined;
    if (quoted === undefined || STRICT_QUOTING_FORMATS.has(format)) throw error;
    await using db = context.openLenientClient();
    const isApplied = await retryOnLeader({ ...context, db }, attempt);
    if (isApplied)
      context.warn(
        `the migration ${name} uses the double-quoted name ${quoted}, which is not a column, so it was treated as a string`,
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
async function retryOnLeader({ db, host, call }: ApplyContext, attempt: Attempt): Promise<boolean> {
  for (;;) {
    await using connection = await db.reserve(call);
    try {
      await attempt(connection);
      return true;
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      if (error.message.includes(`constraint failed: ${RECORDS_TABLE}.`)) return false;
      const isTransient = TRANSIENT_CODES.has(error.code) || error.sqliteCode === SQLITE_BUSY || isHandoverAbort(error);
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
      'if the double-quoted text is meant as a string, use single quotes, or pass --double-quoted-strings (doubleQuotedStrings in connect)';
  }
  return new DqliteError(error.code, `the migration ${name} failed: ${message}`, {
    hint,
    committed: error.code === 'SQLITE' ? false : error.committed,
    cause: error,
    sqliteCode: error.sqliteCode,
  });
}
