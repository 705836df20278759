/** Finds views, triggers and foreign keys that a schema change breaks. SQLite checks them only when they are used. */

import { DqliteError } from '../../base/lib/errors.ts';
import { SQLITE_ERROR } from '../../base/lib/sqlite-codes.ts';
import { quoteName } from '../../base/sql/quote.ts';
import type { TransferConnection } from '../transfer/server-connection.ts';
import type { UndoPlan } from './plan.ts';
import type { UndoSchemaObject } from './schema.ts';
import type { UndoScope } from './scope.ts';

interface CompileProbe {
  readonly object: UndoSchemaObject;
  /** Describes the operation that would fail if `sql` does not compile. */
  readonly operation: string;
  readonly sql: string;
}

/** Call this before a schema change. Call the returned function afterwards, to report what the change has broken. */
export async function prepareSchemaCheck(
  server: TransferConnection,
  scope: UndoScope,
): Promise<(plan: UndoPlan) => Promise<void>> {
  const { created, dropped } = scope;
  // Keep the probes that compile before the change, or whose object does not exist yet.
  const probes: CompileProbe[] = [];
  for (const probe of created.size + dropped.size === 0 ? [] : probesOf(scope)) {
    if (created.has(probe.object) || (await compileError(server, probe)) === undefined) probes.push(probe);
  }
  return async ({ notes, blockers, comparison: { advice } }) => {
    const broken = new Set<UndoSchemaObject>();
    for (const probe of probes) {
      const { object, operation } = probe;
      const failure = broken.has(object) ? undefined : await compileError(server, probe);
      if (failure === undefined) continue;
      broken.add(object);
      const isRecreated = created.has(object) && ![...dropped].some(({ owner }) => owner === object.owner);
      const hint = advice.withForce('also restore or drop the objects named in this error', 'skips this check');
      // Report only a note: restoring a dropped object is worthwhile even if one of its dependencies is missing.
      if (isRecreated) notes.push(`${operation} will fail: ${failure}`);
      else blockers.push({ message: `${operation} would fail: ${failure}`, hint });
    }
  };
}

async function compileError(server: TransferConnection, { sql }: CompileProbe): Promise<string | undefined> {
  try {
    await server.rows(`EXPLAIN ${sql}`);
    return undefined;
  } catch (error) {
    if (error instanceof DqliteError && error.sqliteCode === SQLITE_ERROR) return error.message;
    throw error;
  }
}

function* probesOf({ result }: UndoScope): Generator<CompileProbe> {
  for (const object of result.objects) {
    const name = quoteName(object.name);
    if (object.type === 'view')
      yield { object, operation: `reading the view ${object.name}`, sql: `SELECT * FROM ${name}` };
    if (object.type !== 'table') continue;
    const operation = `writing to ${object.name}`;
    if (object.foreignKeys.length > 0) yield { object, operation, sql: `PRAGMA foreign_key_check(${name})` };
    if (!result.triggers.some(({ owner }) => owner === object.owner)) continue;
    const assignments = object.columns.map(column => `${quoteName(column)} = NULL`).join(', ');
    for (const sql of [
      `INSERT INTO ${name} DEFAULT VALUES`,
      `UPDATE ${name} SET ${assignments}`,
      `DELETE FROM ${name}`,
    ]) {
      yield { object, operation, sql };
    }
  }
}
