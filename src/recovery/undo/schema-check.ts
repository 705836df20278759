/** Finds views, triggers and foreign keys that a schema change breaks. SQLite checks them only when they are used. */

import { DqliteError } from '../../base/lib/errors.ts';
import { SQLITE_ERROR } from '../../base/lib/sqlite-codes.ts';
import { quoteName } from '../../base/sql/quote.ts';
import type { TransferConnection } from '../transfer/server-connection.ts';
import type { UndoFindings } from './foreign-keys.ts';
import type { UndoSchemaObject } from './schema.ts';
import type { UndoScope } from './scope.ts';

interface Probe {
  readonly object: UndoSchemaObject;
  /** Describes the operation that would fail if `sql` does not compile. */
  readonly operation: string;
  readonly sql: string;
}

export class SchemaCheck {
  readonly #server: TransferConnection;
  readonly #scope: UndoScope;
  /** The probes that compiled before the change, or whose object did not exist. */
  readonly #probes: Probe[] = [];

  private constructor(server: TransferConnection, scope: UndoScope) {
    this.#server = server;
    this.#scope = scope;
  }

  static async beforeChange(server: TransferConnection, scope: UndoScope): Promise<SchemaCheck> {
    const check = new SchemaCheck(server, scope);
    if (scope.created.size + scope.dropped.size === 0) return check;
    for (const probe of probesOf(scope)) {
      if (scope.created.has(probe.object) || (await check.#compileError(probe)) === undefined)
        check.#probes.push(probe);
    }
    return check;
  }

  async checkAfterChange({ notes, blockers }: UndoFindings): Promise<void> {
    const { created, dropped } = this.#scope;
    const broken = new Set<UndoSchemaObject>();
    for (const probe of this.#probes) {
      const { object, operation } = probe;
      const failure = broken.has(object) ? undefined : await this.#compileError(probe);
      if (failure === undefined) continue;
      broken.add(object);
      const isBack = created.has(object) && ![...dropped].some(({ owner }) => owner === object.owner);
      const hint = 'also restore or drop the objects named in this error. The "force" option skips this check';
      // Restoring a dropped object is better than not restoring it, even if one of its dependencies is missing.
      if (isBack) notes.push(`${operation} will fail: ${failure}`);
      else blockers.push(new DqliteError('CONFIGURATION', `${operation} would fail: ${failure}`, { hint }));
    }
  }

  async #compileError({ sql }: Probe): Promise<string | undefined> {
    try {
      await this.#server.rows(`EXPLAIN ${sql}`);
      return undefined;
    } catch (error) {
      if (error instanceof DqliteError && error.sqliteCode === SQLITE_ERROR) return error.message;
      throw error;
    }
  }
}

function* probesOf({ result }: UndoScope): Generator<Probe> {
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
