/**
 * An asynchronous connection to a replicated database. The leader runs every statement, through a `DriverSession` in the node's
 * thread. The application's thread does not block, so one connection can wait for the transaction of another connection in the
 * same thread.
 */

import { connectionFinalizer } from '../collectable.ts';
import { SQLITE_ABORT_ROLLBACK, SQLITE_BUSY } from '../../../base/lib/sqlite-codes.ts';
import { isTransactionControl } from '../../../base/sql/statements.ts';
import { pragmaOf } from '../../../base/sql/pragma.ts';
import { DatabaseHandle } from '../replicated/handle.ts';
import type { DriverArguments, DriverMethod, OpenRequest, MethodResult } from '../replicated/messages.ts';
import type { NodeThreadProxy } from '../replicated/node.ts';
import { enablesAutoVacuum, ignoreShrinkError, IS_NEW_DATABASE_SQL, NO_ROWS } from '../replicated/pragmas.ts';
import { joinBatchable, splitScript, type ScriptPart } from '../replicated/script.ts';
import { emulatedColumnsOf, PragmaState, rewriteWritableSchema } from '../replicated/settings.ts';
import { SqlFailure, type RunCounters, type RowSet, type RawValue } from '../connection.ts';
import { vacuumTargetQueryOf, VacuumTarget } from '../vacuum-into.ts';
import { closedError, type AsyncConnection, type AsyncCursor } from './connection.ts';

/** The result codes for a transaction that a failover aborted, and for a cluster without a leader. */
const FAILOVER_CODES: readonly unknown[] = [SQLITE_ABORT_ROLLBACK, SQLITE_BUSY];

export class AsyncReplicatedConnection implements AsyncConnection {
  readonly #handle: DatabaseHandle;
  readonly #pragmaState: PragmaState;
  #lastCall: Promise<unknown> = Promise.resolve();
  #isClosed = false;
  #lastCounters: RunCounters = { changes: 0, latestChanges: 0, lastInsertRowid: 0n };

  static async open(thread: NodeThreadProxy, request: OpenRequest): Promise<AsyncReplicatedConnection> {
    const opened = await thread.request(rpc => rpc.call('open', { ...request, isAsync: true }));
    const connection = new AsyncReplicatedConnection(new DatabaseHandle(thread, request, opened), request);
    try {
      if (request.isReadOnly) await connection.#call('run', 'PRAGMA query_only = ON', []);
      return connection;
    } catch (error) {
      await connection.close();
      throw error;
    }
  }

  private constructor(handle: DatabaseHandle, { timeoutMs, isReadOnly }: OpenRequest) {
    this.#handle = handle;
    connectionFinalizer.register(this, handle, this);
    this.#pragmaState = new PragmaState(timeoutMs, isReadOnly);
  }

  #call<M extends DriverMethod>(method: M, ...values: DriverArguments<M>): Promise<MethodResult<M>> {
    if (this.#isClosed) return Promise.reject(closedError());
    this.#isClosed = method === 'close';
    if (this.#isClosed) connectionFinalizer.unregister(this);
    return this.#handle.callAsync(method, ...values);
  }

  #enqueue<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#lastCall.then(work);
    this.#lastCall = result.catch(() => {});
    return result;
  }

  /** Returns the result of a PRAGMA that the driver emulates, or undefined if the leader must run the statement. */
  async #emulatePragma({ sql, statements }: ScriptPart): Promise<RowSet | undefined> {
    const settings = this.#pragmaState;
    const pragma = statements[0]!.kind === 'pragma' ? pragmaOf(sql) : undefined;
    if (pragma === undefined || (pragma.name === 'query_only' && !settings.isReadOnly)) return undefined;
    const edits = rewriteWritableSchema(sql);
    if (edits !== sql) return this.#call('rows', edits, [], Infinity);
    if (enablesAutoVacuum(pragma) && !this.#handle.inTransaction && !settings.isReadOnly)
      return this.#enableAutoVacuum(sql);
    const names = emulatedColumnsOf(pragma);
    if (names === undefined) return undefined;
    const { timeoutMs } = settings;
    const row = settings.run(pragma);
    if (settings.timeoutMs !== timeoutMs) await this.#call('setLockTimeout', settings.timeoutMs);
    return { names, rows: names.length > 0 ? [row] : [] };
  }

  /** Enables `auto_vacuum`. Even a new database needs a VACUUM for this, because its creation wrote a table. */
  async #enableAutoVacuum(pragma: string): Promise<RowSet> {
    const isNew = Number((await this.#call('rows', IS_NEW_DATABASE_SQL, [], 1)).rows[0]![0]) === 1;
    await this.#call('run', pragma, []);
    if (isNew) await this.#call('run', 'VACUUM', []).catch(ignoreShrinkError);
    return NO_ROWS;
  }

  async #vacuumInto(query: string, values: readonly RawValue[]): Promise<void> {
    const { rows } = await this.#call('rows', query, values, 1);
    const target = new VacuumTarget(rows[0]?.[0], this.#handle.inTransaction);
    await this.#call('export', target.temporaryFile);
    target.finish();
  }

  async #run(statement: ScriptPart, values: readonly RawValue[]): Promise<RunCounters> {
    const query = statement.statements[0]!.verb === 'VACUUM' ? vacuumTargetQueryOf(statement.sql) : undefined;
    if (query !== undefined) await this.#vacuumInto(query, values);
    else if ((await this.#emulatePragma(statement)) === undefined)
      this.#lastCounters = await this.#call('run', statement.sql, values);
    return this.#lastCounters;
  }

  async #rows(statement: ScriptPart, values: readonly RawValue[]): Promise<RowSet> {
    if (statement.statements[0]!.returnsRows)
      return (await this.#emulatePragma(statement)) ?? this.#call('rows', statement.sql, values, Infinity);
    await this.#run(statement, values);
    return NO_ROWS;
  }

  check({ sql, statements: [statement] }: ScriptPart): Promise<void> {
    const { kind, verb, parameterCount } = statement!;
    // Skip PRAGMAs, which SQLite applies at compile time, and transaction control, which must work after a failover.
    const isCompiled = kind !== 'pragma' && verb !== 'EXPLAIN' && !isTransactionControl(statement!);
    const values = Array.from({ length: parameterCount }, () => null);
    return this.#enqueue(async () => {
      try {
        if (isCompiled) await this.#call('rows', `EXPLAIN QUERY PLAN ${vacuumTargetQueryOf(sql) ?? sql}`, values, 0);
      } catch (error) {
        // Ignore failover errors: a failed check would drop the queued calls, which report the error themselves.
        if (!(error instanceof SqlFailure) || !FAILOVER_CODES.includes(error.sqliteCode)) throw error;
      }
    });
  }

  run(statement: ScriptPart, values: readonly RawValue[]): Promise<RunCounters> {
    return this.#enqueue(() => this.#run(statement, values));
  }

  rows(statement: ScriptPart, values: readonly RawValue[]): Promise<RowSet> {
    return this.#enqueue(() => this.#rows(statement, values));
  }

  async cursor(statement: ScriptPart, values: readonly RawValue[]): Promise<AsyncCursor> {
    const first = await this.#enqueue(async () =>
      statement.statements[0]!.isRead
        ? this.#call('iterate', statement.sql, values)
        : { ...(await this.#rows(statement, values)), isLast: true, cursor: 0 },
    );
    let { rows, isLast } = first;
    let position = 0;
    return {
      names: first.names,
      next: async () => {
        if (position === rows.length && !isLast) {
          ({ rows, isLast } = await this.#enqueue(() => this.#call('more', first.cursor)));
          position = 0;
        }
        return rows[position++];
      },
      close: () => {
        // Ignore errors: if the connection was lost, its cursors are already closed.
        if (!isLast) this.#enqueue(() => this.#call('stop', first.cursor)).catch(() => {});
        isLast = true;
      },
    };
  }

  exec(sql: string): Promise<void> {
    return this.#enqueue(async () => {
      const parts = joinBatchable(splitScript(sql));
      for (const [i, part] of parts.entries()) {
        try {
          await (part.statements.length > 1 ? this.#call('script', part.sql) : this.#run(part, []));
        } catch (error) {
          // If a failover aborted a transaction that this script would have committed, roll back for the application.
          const isLost = error instanceof SqlFailure && error.sqliteCode === SQLITE_ABORT_ROLLBACK;
          const wouldEnd = parts.slice(i + 1).some(({ statements }) => statements[0]!.kind === 'commit');
          if (isLost && wouldEnd && this.#handle.inTransaction) await this.#call('run', 'ROLLBACK', []);
          throw error;
        }
      }
    });
  }

  serialize(): Promise<Uint8Array> {
    return this.#enqueue(() => this.#call('file'));
  }

  close(): Promise<void> {
    return this.#enqueue(() => this.#call('close'));
  }
}
