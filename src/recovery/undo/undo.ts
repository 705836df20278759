/** Rolls back tables or a whole database in a running cluster, or reverts one log entry (design rules, "Undo"). */

import type { CommitVersions } from '../archive/index.ts';
import { DqliteError, messageOf, isError } from '../../base/lib/errors.ts';
import { HELPER_TABLES, JOB_TABLE } from '../../base/lib/helper-tables.ts';
import { hasReason } from '../../protocol/wire/index.ts';
import { tableFilter } from '../history/history.ts';
import { openVersion } from '../restore/restored-source.ts';
import { revivedJobNotes } from '../transfer/revived-jobs.ts';
import { connectToLeader, type DatabaseAddress, type TransferConnection } from '../transfer/server-connection.ts';
import type { SourceDatabase } from '../transfer/source-database.ts';
import { isUploadable, upload } from '../transfer/upload.ts';
import { Advice, type Blocker } from './advice.ts';
import { applyPlan } from './apply.ts';
import { checkConfirmed, checkHasDigests, differencesWithDigests } from './confirmation.ts';
import type { TableDifference } from './difference.ts';
import { differencesOf } from './differences.ts';
import { assertKeepsLaterWrites, assertNoCascades, assertWithinRequest } from './invariants.ts';
import type { UndoTarget } from './live-pages.ts';
import { newTenantBlocker } from './new-tenants.ts';
import { planUndo, type UndoPlan } from './plan.ts';
import { UndoPlanner, type MakePlan } from './planner.ts';
import { sourceReader } from './reader.ts';
import { planRevert, readRevertedEntry, sharedEntryWarnings, type RevertOptions } from './revert-plan.ts';
import { readSchema, type UndoSchemaObject } from './schema.ts';
import type { UndoOptions } from './scope.ts';
import type { HelpfulOption } from './wording.ts';

export interface UndoPreview {
  /** What `undo` would change. */
  readonly differences: readonly TableDifference[];
  /** What would still differ from the restore point afterwards, and other warnings. */
  readonly notes: readonly string[];
  /** Set if `undo` would be rejected. */
  readonly refusal: { readonly message: string; readonly hint: string | undefined } | undefined;
  /** The options that the refusal or the notes recommend changing. */
  readonly helpfulOptions: readonly HelpfulOption[];
}

export interface RevertPreview extends UndoPreview {
  /** What to check first, because the entry may also hold other clients' transactions. Names the rows that would be deleted. */
  readonly warnings: readonly string[];
}

/** An undo or a revert, after its options have been checked. */
interface Operation {
  readonly source: SourceDatabase;
  readonly target: UndoTarget;
  readonly options: UndoOptions;
  readonly advice: Advice;
  readonly makePlan: MakePlan;
  /** The commit to revert, if any. */
  readonly entry?: CommitVersions;
}

/** Takes no write lock. Rejects with DqliteError. */
export async function previewUndo(
  source: SourceDatabase,
  target: UndoTarget,
  options: UndoOptions,
): Promise<UndoPreview> {
  const operation = undoOperation(source, target, options);
  const found = await withPlanner(operation, async planner => {
    const plan = await planner.plan();
    options.onStillMissing?.(await countStillMissing(planner, plan));
    return previewOf(plan, options);
  });
  // The plan's warnings do not apply to a whole database: it is replaced page by page, which restores even the indexes that SQL cannot.
  const preview =
    options.tables === undefined ? { ...found, notes: [], refusal: undefined, helpfulOptions: [] } : found;
  return withTenantFindings(operation, { ...preview, notes: [...preview.notes, ...(await jobNotes(operation))] });
}

async function jobNotes({ source, options: { tables } }: Operation): Promise<string[]> {
  return tables === undefined || tableFilter(tables)(JOB_TABLE) ? revivedJobNotes(source, 'the restore point') : [];
}

/** Resolves with notes once the undo is committed. Rejects with DqliteError, whose `committed` is false or `'unknown'`. */
export async function undo(source: SourceDatabase, target: UndoTarget, options: UndoOptions): Promise<string[]> {
  const operation = undoOperation(source, target, options);
  const forced = await checkTenants(operation);
  const revived = await jobNotes(operation).catch((error: unknown) => {
    throw withOutcome(error, false);
  });
  const warnings = [...forced, ...revived];
  if (options.tables !== undefined) return [...(await undoWithSql(operation)), ...warnings];
  const check = (): Promise<void> =>
    withPlanner(operation, async planner => checkConfirmed(await planner.plan(), options));
  const obstacle = await replaceByUpload(source, target, options.confirmed && check);
  if (obstacle === undefined) return warnings;
  if (options.confirmed === undefined) return [...(await undoWithSql(operation)), ...warnings];
  // SQL checks the confirmation again, under the write lock. The hints of its blockers would recommend this very restore.
  const hint = `only an upload can restore it, but ${obstacle}. Resolve that and confirm again, or restore without a confirmation, which discards any later writes`;
  const makePlan: MakePlan = async comparison => {
    const plan = await operation.makePlan(comparison);
    return { ...plan, blockers: plan.blockers.map(({ message }) => ({ message, hint })) };
  };
  return [...(await undoWithSql({ ...operation, makePlan })), ...warnings];
}

/** Like `previewUndo`, for one entry. `target.laterLog` must begin with that entry. */
export function previewRevert(
  step: CommitVersions,
  target: UndoTarget,
  options: RevertOptions,
): Promise<RevertPreview> {
  return withRevertOperation(step, target, options, async operation => {
    const preview = await withPlanner(operation, async planner => {
      const plan = await planner.plan();
      return { ...(await previewOf(plan, operation.options)), warnings: await sharedEntryWarnings(plan) };
    });
    return withTenantFindings(operation, preview);
  });
}

/** Like `undo`, for one entry. */
export function revert(step: CommitVersions, target: UndoTarget, options: RevertOptions): Promise<string[]> {
  return withRevertOperation(step, target, options, async operation => {
    const forced = await checkTenants(operation);
    return [...(await undoWithSql(operation)), ...forced];
  });
}

/** Throws DqliteError USAGE. */
function undoOperation(source: SourceDatabase, target: UndoTarget, options: UndoOptions): Operation {
  checkUndoOptions(options);
  const advice = new Advice(target, options.wording);
  return { source, target, options, advice, makePlan: comparison => planUndo(comparison, options) };
}

const undoWithSql = (operation: Operation): Promise<string[]> =>
  withPlanner(operation, planner => commitUndo(planner, operation.options));

const joinMessages = (problems: readonly { readonly message: string }[]): string =>
  problems.map(({ message }) => message).join('; also, ');

const forcedNote = ({ message }: Blocker): string => `the undo was forced even though ${message}`;

async function withTenantFindings<Preview extends UndoPreview>(
  { source, target, options, advice }: Operation,
  preview: Preview,
): Promise<Preview> {
  const blocker = await newTenantBlocker(source, target, advice);
  if (blocker === undefined) return preview;
  if (options.force === true) return { ...preview, notes: [...preview.notes, forcedNote(blocker)] };
  const message = joinMessages([blocker, ...(preview.refusal === undefined ? [] : [preview.refusal])]);
  return { ...preview, refusal: { message, hint: blocker.hint }, helpfulOptions: ['force'] };
}

/** Rejects if the undo would give data to the wrong clients. With `force`, resolves with a note instead. */
async function checkTenants({ source, target, options, advice }: Operation): Promise<string[]> {
  try {
    const blocker = await newTenantBlocker(source, target, advice);
    if (blocker === undefined) return [];
    if (options.force === true) return [forcedNote(blocker)];
    throw new DqliteError('CONFIGURATION', blocker.message, { hint: blocker.hint });
  } catch (error) {
    throw withOutcome(error, false);
  }
}

/** Throws DqliteError USAGE. */
function checkRevertOptions({ tables, force, allOrNothing, confirmed }: RevertOptions): void {
  tableFilter(tables);
  checkHasDigests(confirmed);
  if (allOrNothing === true && force === true) {
    throw new DqliteError('USAGE', '"allOrNothing" cannot be combined with "force", which allows an incomplete undo');
  }
}

/** Throws DqliteError USAGE. */
function checkUndoOptions(options: UndoOptions): void {
  const { tables, missing, allOrNothing } = options;
  checkRevertOptions(options);
  if (allOrNothing === true && missing !== true) {
    throw new DqliteError('USAGE', '"allOrNothing" requires "missing": an exact undo overwrites later writes');
  }
  if (missing === true && tables === undefined) {
    throw new DqliteError('USAGE', '"missing" requires "tables": list the tables with missing rows');
  }
}

async function withRevertOperation<Result>(
  step: CommitVersions,
  address: UndoTarget,
  options: RevertOptions,
  work: (operation: Operation) => Promise<Result>,
): Promise<Result> {
  checkRevertOptions(options);
  const { tables, force, allOrNothing = force !== true, confirmed, omitsDigests, wording } = options;
  if (step.before.size === 0 || step.after.size === 0) {
    throw new DqliteError(
      'CONFIGURATION',
      `entry ${step.entry} created or deleted the database, and only rows can be reverted`,
      {
        hint: step.after.size === 0 ? `restore the whole database to entry ${step.entry - 1}` : 'delete the database',
      },
    );
  }
  using before = await openVersion(step.before);
  using after = await openVersion(step.after);
  const reader = sourceReader(after);
  const entry = await readRevertedEntry(step.entry, step, { reader, schema: await readSchema(reader) });
  const target = { ...address, restorePoint: { at: step.entry - 1 } };
  return await work({
    source: before,
    target,
    options: { tables, force, allOrNothing, confirmed, omitsDigests },
    advice: new Advice(target, wording),
    makePlan: comparison => planRevert(comparison, entry, { ...options, allOrNothing }),
    entry: step,
  });
}

async function withPlanner<Result>(
  { source, target, advice, makePlan, entry }: Operation,
  work: (planner: UndoPlanner) => Promise<Result>,
): Promise<Result> {
  const server = await connectToLeader(target);
  const planner = new UndoPlanner(source, server, target, advice, makePlan, entry);
  try {
    return await planner.withDumpFallback(() => work(planner));
  } finally {
    planner.close();
    server.close();
  }
}

/** Counts the deleted rows that a plan does not restore. If that fails, every skipped row counts, because the undo may have committed. */
async function countStillMissing(planner: UndoPlanner, plan: UndoPlan): Promise<number> {
  const { missingRows, missingRowTables } = plan;
  try {
    return await missingRows.countStillMissing(tables => planner.reusedRowids(plan.comparison, tables));
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error;
    return missingRowTables.reduce((sum, table) => sum + missingRows.skippedCount(table), 0);
  }
}

async function previewOf(plan: UndoPlan, options: UndoOptions): Promise<UndoPreview> {
  const rejection = await rejectionOf(plan, options);
  return {
    differences: await (options.omitsDigests === true ? differencesOf : differencesWithDigests)(plan),
    notes: await notesOf(plan, options),
    refusal: rejection && { message: rejection.message, hint: rejection.hint },
    helpfulOptions: helpfulOptionsOf(plan, rejection !== undefined),
  };
}

function helpfulOptionsOf({ blockers, allReversals, missingRows }: UndoPlan, isRejected: boolean): HelpfulOption[] {
  const found = [...missingRows.helpfulOptions, ...allReversals.flatMap(({ conflicts }) => conflicts.helpfulOptions)];
  if (isRejected && blockers.length === 0) found.push('allOrNothing');
  if (isRejected) for (const { option = 'force' } of blockers) found.push(option);
  return [...new Set(found)];
}

async function commitUndo(planner: UndoPlanner, options: UndoOptions): Promise<string[]> {
  const { server } = planner;
  // Disable foreign keys, or deleting a row would cascade to other tables.
  await server.exec('PRAGMA foreign_keys = OFF');
  const deferred = new Map<string, string>();
  for (; ; planner.discardPlan()) {
    let building: UndoSchemaObject | undefined;
    try {
      const { plan, notes } = await runUndoTransaction(
        planner,
        options,
        new Set(deferred.keys()),
        index => (building = index),
      );
      options.onStillMissing?.(await countStillMissing(planner, plan));
      return [...notes, ...(await createDeferredIndexes(server, deferred))];
    } catch (error) {
      if (options.allOrNothing === true) throw error;
      // If creating an index timed out, retry and create it after the commit, where the time limit is higher.
      if (building === undefined || !isError(error) || !hasReason(error, 'causedByStepTimeout')) throw error;
      deferred.set(building.name, building.sql);
    }
  }
}

async function rejectionOf(plan: UndoPlan, { force, allOrNothing }: UndoOptions): Promise<DqliteError | undefined> {
  const { blockers } = plan;
  const [first] = blockers;
  if (force === true) return undefined;
  if (first === undefined) return allOrNothing === true ? conflictError(plan) : undefined;
  return new DqliteError('CONFIGURATION', joinMessages(blockers), { hint: first.hint });
}

async function conflictError(plan: UndoPlan): Promise<DqliteError | undefined> {
  const { allReversals, reverted, missingRows } = plan;
  const { wording } = plan.comparison.advice;
  const notes = await missingRows.conflictNotes();
  // The rows of helper tables expire by themselves.
  const reversals = allReversals.filter(({ table }) => !HELPER_TABLES.has(table.owner));
  for (const reversal of reversals) notes.push(...(await reversal.notes()));
  // A later write can equal one half of a revert. If all rows have their earlier state, the revert has probably run before.
  for (const reversal of reverted.length > 0 ? reversals : []) notes.push(...(await reversal.alreadyRevertedNotes()));
  if (notes.length === 0) return undefined;
  const override = allReversals.length > 0 ? wording.skipConflicts : wording.allowSkipping;
  const canMerge = reversals.some(({ conflicts }) => conflicts.helpfulOptions.includes('merge'));
  const remedy = canMerge ? wording.merge : 'correct the data with SQL';
  return new DqliteError('CONFIGURATION', `the undo would be incomplete (${notes.join('; ')})`, {
    hint: `${remedy}, or ${override} to change only the other rows`,
  });
}

async function notesOf(plan: UndoPlan, { force }: UndoOptions): Promise<string[]> {
  const forced = force === true ? plan.blockers.map(forcedNote) : [];
  return [...(await plan.missingRows.notes()), ...plan.notes, ...forced];
}

/** All checks run before the commit, so a failed check leaves the database unchanged. */
async function runUndoTransaction(
  planner: UndoPlanner,
  options: UndoOptions,
  deferredIndexes: ReadonlySet<string>,
  onCreateIndex: (index: UndoSchemaObject | undefined) => void,
): Promise<{ readonly plan: UndoPlan; readonly notes: readonly string[] }> {
  const { server } = planner;
  let plan: UndoPlan | undefined;
  let notes: string[];
  const check = async (): Promise<void> => {
    const rejection = await rejectionOf(plan!, options);
    if (rejection !== undefined) throw rejection;
  };
  try {
    await assertNoCascades(server);
    await planner.prepare();
    // Check before the lock too, so that other writers rarely wait while the rows are read.
    if (options.confirmed !== undefined) await checkConfirmed(await planner.plan(), options);
    await server.exec('BEGIN IMMEDIATE');
    // This read waits until all that the transaction sees is committed, so the planner finds those commits in the log.
    await server.rows('SELECT 1 FROM sqlite_schema LIMIT 1');
    plan = await planner.plan();
    await checkConfirmed(plan, options);
    await check();
    assertWithinRequest(plan, options);
    for (const reversal of plan.reverted) await assertKeepsLaterWrites(server, reversal);
    const mayOmitIndexes = options.missing === true && options.allOrNothing !== true;
    await applyPlan(server, plan, { mayOmitIndexes, deferredIndexes, onCreateIndex });
    await check();
    notes = await notesOf(plan, options);
  } catch (error) {
    await server.exec('ROLLBACK').catch(() => {});
    throw withOutcome(error, false, plan && constraintHint(error, plan));
  }
  await server.exec('COMMIT').catch((error: unknown) => {
    throw withOutcome(error, error instanceof DqliteError && error.committed === false ? false : 'unknown');
  });
  return { plan, notes };
}

/** Returns a hint for a UNIQUE violation. The rows were valid at the restore point, so a newer index is the likely cause. */
function constraintHint(
  error: unknown,
  { scope, comparison, reverted, missingRowTables }: UndoPlan,
): string | undefined {
  if (!(error instanceof DqliteError) || error.sqliteName !== 'SQLITE_CONSTRAINT_UNIQUE') return undefined;
  if (reverted.length + missingRowTables.length > 0)
    return 'change or delete the newer rows that have the same values, and run the undo again';
  const { schema: historical } = comparison.historical;
  const newer = scope.result.objects.filter(
    object =>
      object.type === 'index' &&
      scope.requested.has(historical.objectByName(object.owner)!) &&
      !historical.counterpart(object),
  );
  if (newer.length === 0) return 'remove the duplicate rows, or also restore the table that the index belongs to';
  return `the restored rows violate an index that was created after the restore point: drop ${newer.map(({ name }) => name).join(' or ')}, or use ${comparison.advice.wording.missing}`;
}

export function withOutcome(error: unknown, committed: false | 'unknown', hint?: string): unknown {
  if (!(error instanceof DqliteError)) return error;
  const { code, message, sqliteCode } = error;
  const outcome = committed === false ? 'nothing was changed' : 'the outcome of the undo is unknown';
  return new DqliteError(code, `${message}; ${outcome}`, {
    cause: error,
    committed,
    sqliteCode,
    hint: committed === false ? (hint ?? error.hint) : 'run the undo again to see what still differs',
  });
}

async function createDeferredIndexes(
  server: TransferConnection,
  indexes: ReadonlyMap<string, string>,
): Promise<string[]> {
  const notes: string[] = [];
  for (const [name, sql] of indexes) {
    await server.exec(sql).catch((error: unknown) => {
      notes.push(`the index ${name} was not restored (${messageOf(error)}): create it with ${sql}`);
    });
  }
  return notes;
}

/** Returns undefined once the database is replaced, and otherwise why SQL has to restore it. */
async function replaceByUpload(
  source: SourceDatabase,
  target: DatabaseAddress,
  checkDatabase: (() => Promise<void>) | undefined,
): Promise<string | undefined> {
  if (!isUploadable(source)) return 'the format of its pages does not allow one';
  try {
    const isDone = await upload(target, { source, replacesDatabase: true, checkDatabase });
    return isDone
      ? undefined
      : 'the leader runs C dqlite or an earlier release, which cannot check one for later writes';
  } catch (error) {
    const isUnknown = error instanceof DqliteError && error.committed === 'unknown';
    if (!isUnknown && error instanceof DqliteError && error.code === 'SQLITE') return `it failed: ${error.message}`;
    throw withOutcome(error, isUnknown ? 'unknown' : false);
  }
}
