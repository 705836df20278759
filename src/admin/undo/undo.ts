/** Rolls back tables or a whole database in a running cluster to a restore point (design rules, "Undo"). */

import { DqliteError, messageOf, TOO_SLOW } from '../../lib/errors.ts';
import { connectServer, type DatabaseAddress, type Server } from '../transfer/server.ts';
import type { SourceDatabase } from '../transfer/source-database.ts';
import { isSendable, upload } from '../transfer/upload.ts';
import { applyPlan } from './apply.ts';
import { Comparison } from './comparison.ts';
import { differencesOf, type TableDifference } from './differences.ts';
import { planUndo, type Plan } from './plan.ts';
import { serverReader, sourceReader } from './reader.ts';
import type { SchemaObject } from './schema.ts';
import type { UndoOptions } from './scope.ts';

export interface UndoPreview {
  /** What `undo` would change. */
  readonly differences: readonly TableDifference[];
  /** What would still differ from the restore point afterwards, and other warnings. */
  readonly notes: readonly string[];
  /** Set if `undo` would be rejected. */
  readonly refusal: { readonly message: string; readonly hint: string | undefined } | undefined;
}

/** Takes no write lock. Rejects with DqliteError. */
export async function previewUndo(
  source: SourceDatabase,
  target: DatabaseAddress,
  options: UndoOptions,
): Promise<UndoPreview> {
  return withServer(target, options, async server => {
    const plan = await planned(source, server, options);
    const differences = await differencesOf(plan);
    // A whole database is replaced page by page, which restores even the indexes that SQL cannot.
    if (options.tables === undefined) return { differences, notes: [], refusal: undefined };
    const refusal = refusalOf(plan, options);
    return {
      differences,
      notes: await notesOf(plan, options),
      refusal: refusal && { message: refusal.message, hint: refusal.hint },
    };
  });
}

/** Resolves with notes once the undo is committed. Rejects with DqliteError, whose `committed` is false or `'unknown'`. */
export async function undo(source: SourceDatabase, target: DatabaseAddress, options: UndoOptions): Promise<string[]> {
  return withServer(target, options, async server => {
    if (options.tables === undefined && (await replaceFile(source, target))) return [];
    // Otherwise deleting a row would cascade to other tables.
    await server.exec('PRAGMA foreign_keys = OFF');
    const deferred = new Map<string, string>();
    for (;;) {
      let building: SchemaObject | undefined;
      try {
        const notes = await transaction(source, server, options, new Set(deferred.keys()), index => (building = index));
        return [...notes, ...(await createDeferred(server, deferred))];
      } catch (error) {
        // The time limit is higher outside a transaction.
        if (building === undefined || !messageOf(error).includes(TOO_SLOW)) throw error;
        deferred.set(building.name, building.sql);
      }
    }
  });
}

async function withServer<T>(
  target: DatabaseAddress,
  options: UndoOptions,
  use: (server: Server) => Promise<T>,
): Promise<T> {
  checkUndoOptions(options);
  const server = await connectServer(target);
  try {
    return await use(server);
  } finally {
    server.close();
  }
}

/** Throws DqliteError USAGE. */
function checkUndoOptions({ tables, missing }: UndoOptions): void {
  if (tables !== undefined && (!Array.isArray(tables) || tables.some(name => typeof name !== 'string'))) {
    throw new DqliteError('USAGE', '"tables" must be an array of table names');
  }
  if (missing === true && tables === undefined) {
    throw new DqliteError('USAGE', '"missing" requires "tables": list the tables with missing rows');
  }
}

async function planned(source: SourceDatabase, server: Server, options: UndoOptions): Promise<Plan> {
  return planUndo(await Comparison.of(sourceReader(source), serverReader(server)), options);
}

function refusalOf({ objections }: Plan, { force }: UndoOptions): DqliteError | undefined {
  const [first] = objections;
  if (first === undefined || force === true) return undefined;
  const message = objections.map(objection => objection.message).join('; also, ');
  return new DqliteError(first.code, message, { hint: first.hint });
}

async function notesOf(plan: Plan, { force }: UndoOptions): Promise<string[]> {
  const forced =
    force === true ? plan.objections.map(({ message }) => `the undo was forced even though ${message}`) : [];
  return [...(await plan.missingRows.notes()), ...plan.notes, ...forced];
}

/** All checks run before the commit, so a failed check leaves the database unchanged. */
async function transaction(
  source: SourceDatabase,
  server: Server,
  options: UndoOptions,
  deferred: ReadonlySet<string>,
  onIndex: (index: SchemaObject | undefined) => void,
): Promise<string[]> {
  let plan: Plan | undefined;
  let notes: string[];
  const check = (): void => {
    const refusal = refusalOf(plan!, options);
    if (refusal !== undefined) throw refusal;
  };
  try {
    await server.exec('BEGIN IMMEDIATE');
    plan = await planned(source, server, options);
    check();
    await applyPlan(server, plan, { missing: options.missing === true, deferred, onIndex });
    check();
    notes = await notesOf(plan, options);
  } catch (error) {
    await server.exec('ROLLBACK').catch(() => {});
    throw withOutcome(error, false, plan && constraintHint(error, plan));
  }
  await server.exec('COMMIT').catch((error: unknown) => {
    throw withOutcome(error, error instanceof DqliteError && error.committed === false ? false : 'unknown');
  });
  return notes;
}

/** The restored rows satisfied the unique indexes at the restore point, so a newer index is the likely cause. */
function constraintHint(error: unknown, { scope, comparison }: Plan): string | undefined {
  if (!(error instanceof DqliteError) || error.sqliteName !== 'SQLITE_CONSTRAINT_UNIQUE') return undefined;
  const { schema: past } = comparison.past;
  const newer = scope.result.objects.filter(
    object => object.type === 'index' && scope.named.has(past.named(object.owner)!) && !past.counterpart(object),
  );
  if (newer.length === 0) return 'remove the duplicate rows, or also restore the table that the index belongs to';
  return `the restored rows violate an index that was created after the restore point: drop ${newer.map(({ name }) => name).join(' or ')}, or use the "missing" option`;
}

function withOutcome(error: unknown, committed: false | 'unknown', hint?: string): unknown {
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

async function createDeferred(server: Server, indexes: ReadonlyMap<string, string>): Promise<string[]> {
  const notes: string[] = [];
  for (const [name, sql] of indexes) {
    await server.exec(sql).catch((error: unknown) => {
      notes.push(`the index ${name} was not restored (${messageOf(error)}): create it with ${sql}`);
    });
  }
  return notes;
}

/** Returns false, with nothing changed, if the leader rejects the upload: it runs C dqlite, or a limit applies. */
async function replaceFile(source: SourceDatabase, target: DatabaseAddress): Promise<boolean> {
  if (!isSendable(source)) return false;
  try {
    return await upload(target, { source, replaces: true });
  } catch (error) {
    const isUnknown = error instanceof DqliteError && error.committed === 'unknown';
    if (!isUnknown && error instanceof DqliteError && error.code === 'SQLITE') return false;
    throw withOutcome(error, isUnknown ? 'unknown' : false);
  }
}
