/** Rolls back tables or a whole database in a running cluster, or reverts one log entry (design rules, "Undo"). */

import type { CommitVersions } from '../archive/index.ts';
import { DqliteError, messageOf, isError } from '../../base/lib/errors.ts';
import { HELPER_TABLES } from '../../base/lib/helper-tables.ts';
import { hasReason } from '../../protocol/wire/index.ts';
import { tableFilter } from '../history/history.ts';
import { openVersion } from '../restore/restored-source.ts';
import { connectToLeader, type DatabaseAddress, type TransferConnection } from '../transfer/server-connection.ts';
import type { SourceDatabase } from '../transfer/source-database.ts';
import { isUploadable, upload } from '../transfer/upload.ts';
import { applyPlan } from './apply.ts';
import { findUnconfirmed, type TableDifference } from './difference.ts';
import { differencesOf } from './differences.ts';
import { assertKeepsLaterWrites, assertNoCascades, assertWithinRequest } from './invariants.ts';
import type { UndoTarget } from './live-pages.ts';
import { planUndo, type UndoPlan } from './plan.ts';
import { UndoPlanner, type MakePlan } from './planner.ts';
import { sourceReader } from './reader.ts';
import { OTHER_COLUMNS_CHANGED_REASON } from './reversal.ts';
import {
  planRevert,
  readRevertedEntry,
  sharedEntryWarnings,
  SKIP_CONFLICTS,
  type RevertOptions,
} from './revert-plan.ts';
import { readSchema, type UndoSchemaObject } from './schema.ts';
import type { UndoOptions } from './scope.ts';

export interface UndoPreview {
  /** What `undo` would change. */
  readonly differences: readonly TableDifference[];
  /** What would still differ from the restore point afterwards, and other warnings. */
  readonly notes: readonly string[];
  /** Set if `undo` would be rejected. */
  readonly refusal: { readonly message: string; readonly hint: string | undefined } | undefined;
}

export interface RevertPreview extends UndoPreview {
  /** What to check first, because the entry may also hold other clients' transactions. Names the rows that would be deleted. */
  readonly warnings: readonly string[];
}

type UndoOperation<Result> = (planner: UndoPlanner, options: UndoOptions) => Promise<Result>;

/** Takes no write lock. Rejects with DqliteError. */
export async function previewUndo(
  source: SourceDatabase,
  target: UndoTarget,
  options: UndoOptions,
): Promise<UndoPreview> {
  checkUndoOptions(options);
  const found = await withPlanner(
    source,
    target,
    options,
    comparison => planUndo(comparison, options),
    async planner => {
      const plan = await planner.plan();
      options.onStillMissing?.(await countStillMissing(planner, plan));
      return previewOf(plan, options);
    },
  );
  // No warnings apply to a whole database: it is replaced page by page, which restores even the indexes that SQL cannot.
  return options.tables === undefined ? { ...found, notes: [], refusal: undefined } : found;
}

/** Resolves with notes once the undo is committed. Rejects with DqliteError, whose `committed` is false or `'unknown'`. */
export async function undo(source: SourceDatabase, target: UndoTarget, options: UndoOptions): Promise<string[]> {
  checkUndoOptions(options);
  const undoWithSql = (): Promise<string[]> =>
    withPlanner(source, target, options, comparison => planUndo(comparison, options), commitUndo);
  if (options.tables !== undefined) return undoWithSql();
  if (options.confirmed === undefined) return (await tryReplaceByUpload(source, target)) ? [] : undoWithSql();
  // Only SQL can compare and write under one lock. An upload remains for what SQL cannot restore.
  return undoWithSql().catch(async (error: unknown) => {
    if (!(error instanceof DqliteError) || error.committed !== false) throw error;
    checkConfirmed((await previewUndo(source, target, options)).differences, options.confirmed!);
    if (await tryReplaceByUpload(source, target)) return [];
    throw error;
  });
}

/** Throws DqliteError CONFIGURATION. */
function checkConfirmed(differences: readonly TableDifference[], confirmed: readonly TableDifference[]): void {
  const unconfirmed = findUnconfirmed(differences, confirmed);
  if (unconfirmed === undefined) return;
  throw new DqliteError('CONFIGURATION', `${unconfirmed.table} has changed since the preview`, {
    hint: 'check the new preview, and confirm again',
    committed: false,
  });
}

/** Like `previewUndo`, for one entry. `target.laterLog` must begin with that entry. */
export function previewRevert(
  step: CommitVersions,
  target: UndoTarget,
  options: RevertOptions,
): Promise<RevertPreview> {
  return withRevertPlanner(step, target, options, async (planner, resolved) => {
    const plan = await planner.plan();
    return { ...(await previewOf(plan, resolved)), warnings: await sharedEntryWarnings(plan) };
  });
}

/** Like `undo`, for one entry. */
export function revert(step: CommitVersions, target: UndoTarget, options: RevertOptions): Promise<string[]> {
  return withRevertPlanner(step, target, options, commitUndo);
}

/** Throws DqliteError USAGE. */
function checkRevertOptions({ tables, force, allOrNothing }: RevertOptions): void {
  tableFilter(tables);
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

async function withRevertPlanner<Result>(
  step: CommitVersions,
  target: UndoTarget,
  options: RevertOptions,
  work: UndoOperation<Result>,
): Promise<Result> {
  checkRevertOptions(options);
  const { tables, force, allOrNothing = force !== true, confirmed } = options;
  if (step.before.size === 0 || step.after.size === 0) {
    throw new DqliteError(
      'CONFIGURATION',
      `entry ${step.entry} created or deleted the database, and only rows can be reverted`,
      {
        hint: step.after.size === 0 ? `restore the whole database to entry ${step.entry - 1}` : 'delete the database',
      },
    );
  }
  const before = await openVersion(step.before);
  let after: SourceDatabase | undefined;
  try {
    const reader = sourceReader((after = await openVersion(step.after)));
    const entry = await readRevertedEntry(step.entry, step, { reader, schema: await readSchema(reader) });
    const make: MakePlan = comparison => planRevert(comparison, entry, { ...options, allOrNothing });
    return await withPlanner(before, target, { tables, force, allOrNothing, confirmed }, make, work, step);
  } finally {
    before.close();
    after?.close();
  }
}

async function withPlanner<Result>(
  source: SourceDatabase,
  target: UndoTarget,
  options: UndoOptions,
  make: MakePlan,
  work: UndoOperation<Result>,
  entry?: CommitVersions,
): Promise<Result> {
  const server = await connectToLeader(target);
  const planner = new UndoPlanner(source, server, target, make, entry);
  try {
    return await planner.withDumpFallback(() => work(planner, options));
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
    differences: await differencesOf(plan),
    notes: await notesOf(plan, options),
    refusal: rejection && { message: rejection.message, hint: rejection.hint },
  };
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
  const message = blockers.map(blocker => blocker.message).join('; also, ');
  return new DqliteError(first.code, message, { hint: first.hint });
}

async function conflictError({ allReversals, reverted, missingRows }: UndoPlan): Promise<DqliteError | undefined> {
  const notes = await missingRows.conflictNotes();
  // The rows of helper tables expire by themselves.
  const reversals = allReversals.filter(({ table }) => !HELPER_TABLES.has(table.owner));
  for (const reversal of reversals) notes.push(...(await reversal.notes()));
  // A later write can equal one half of a revert. If all rows have their earlier state, the revert has probably run before.
  for (const reversal of reverted.length > 0 ? reversals : []) notes.push(...(await reversal.alreadyRevertedNotes()));
  if (notes.length === 0) return undefined;
  const override = allReversals.length > 0 ? SKIP_CONFLICTS : 'omit the "allOrNothing" option';
  const canMerge = notes.some(note => note.includes(OTHER_COLUMNS_CHANGED_REASON));
  const remedy = canMerge ? 'use the "merge" option' : 'correct the data with SQL';
  return new DqliteError('CONFIGURATION', `the undo would be incomplete (${notes.join('; ')})`, {
    hint: `${remedy}, or ${override} to change only the other rows`,
  });
}

async function notesOf(plan: UndoPlan, { force }: UndoOptions): Promise<string[]> {
  const forced = force === true ? plan.blockers.map(({ message }) => `the undo was forced even though ${message}`) : [];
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
    await server.exec('BEGIN IMMEDIATE');
    // This read waits until all that the transaction sees is committed, so the planner finds those commits in the log.
    await server.rows('SELECT 1 FROM sqlite_schema LIMIT 1');
    plan = await planner.plan();
    if (options.confirmed !== undefined) checkConfirmed(await differencesOf(plan), options.confirmed);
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
  return `the restored rows violate an index that was created after the restore point: drop ${newer.map(({ name }) => name).join(' or ')}, or use the "missing" option`;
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

/** Returns false, with nothing changed, if the leader rejects the upload: it runs C dqlite, or a limit applies. */
async function tryReplaceByUpload(source: SourceDatabase, target: DatabaseAddress): Promise<boolean> {
  if (!isUploadable(source)) return false;
  try {
    return await upload(target, { source, replacesDatabase: true });
  } catch (error) {
    const isUnknown = error instanceof DqliteError && error.committed === 'unknown';
    if (!isUnknown && error instanceof DqliteError && error.code === 'SQLITE') return false;
    throw withOutcome(error, isUnknown ? 'unknown' : false);
  }
}
