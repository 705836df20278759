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
import { PendingBegin } from '../replicated/pending-begin.ts';
import { enablesAutoVacuum, ignoreShrinkError, IS_NEW_DATABASE_SQL, NO_ROWS } from '../replicated/pragmas.ts';
import { joinBatchable, lastTransactionEndOf, splitScript, type ScriptPart } from '../replicated/script.ts';
import { emulatedColumnsOf, PragmaState, rewriteWritableSchema } from '../replicated/settings.ts';
import { checkSyntax } from '../replicated/syntax.ts';
import { isBusyFailure, SqlFailure, type RunCounters, type RowSet, type RawValue } from '../connection.ts';
import { scrubContent } from '../scrub.ts';
import { vacuumTargetQueryOf, VacuumTarget } from '../vacuum-into.ts';
import { closedError, type AsyncConnection, type AsyncCursor } from './connection.ts';

/** The result codes for a transaction that a failover aborted, and for a cluster without a leader. */
const FAILOVER_CODES: readonly unknown[] = [SQLITE_ABORT_ROLLBACK, SQLITE_BUSY];
/** The calls whose first argument is SQL. */
const SQL_METHODS: ReadonlySet<DriverMethod> = new Set(['run', 'rows', 'iterate', 'script']);

export type ConnectionSettings = Pick<OpenRequest, 'timeoutMs' | 'isReadOnly'>;

/** Starts the node and creates the database, if necessary. Throws SqlFailure or TypeError. */
type Locate = () => { readonly thread: NodeThreadProxy; readonly database: string };

function setsForeignKeys({ sql, statements }: ScriptPart): boolean {
  const pragma = statements[0]!.kind === 'pragma' ? pragmaOf(sql) : undefined;
  return pragma?.name === 'foreign_keys' && pragma.value !== undefined;
}

export class AsyncReplicatedConnection implements AsyncConnection {
  readonly #locate: Locate;
  /** Undefined until an attempt to open the database has found a leader. */
  #handle: DatabaseHandle | undefined = undefined;
  readonly #pragmaState: PragmaState;
  readonly #pendingBegin = new PendingBegin();
  /** A `PRAGMA foreign_keys` that has found no leader. It is sent before the next statement. */
  #unsentForeignKeys: string | undefined = undefined;
  #lastCall: Promise<unknown> = Promise.resolve();
  #isClosed = false;
  #lastCounters: RunCounters = { changes: 0, latestChanges: 0, lastInsertRowid: 0n };

  /** Succeeds without a leader, and each call then tries to open the database again (design rules, "Pending BEGIN"). */
  static async open(settings: ConnectionSettings, locate: Locate): Promise<AsyncReplicatedConnection> {
    const connection = new AsyncReplicatedConnection(settings, locate);
    try {
      await connection.#openHandle();
    } catch (error) {
      if (!isBusyFailure(error)) throw error;
    }
    return connection;
  }

  private constructor({ timeoutMs, isReadOnly }: ConnectionSettings, locate: Locate) {
    this.#locate = locate;
    this.#pragmaState = new PragmaState(timeoutMs, isReadOnly);
  }

  async #openHandle(): Promise<DatabaseHandle> {
    const { thread, database } = this.#locate();
    const { timeoutMs, isReadOnly } = this.#pragmaState;
    const request = { database, timeoutMs, isReadOnly, isAsync: true };
    const handle = new DatabaseHandle(thread, request, await thread.request(rpc => rpc.call('open', request)));
    try {
      if (isReadOnly) await handle.callAsync('run', 'PRAGMA query_only = ON', []);
    } catch (error) {
      await handle.callAsync('close');
      throw error;
    }
    void thread.timeZone.checkSchema(database);
    connectionFinalizer.register(this, handle, this);
    return (this.#handle = handle);
  }

  /** Whether the leader has begun a transaction. A pending BEGIN does not count. */
  get #inTransaction(): boolean {
    return this.#handle?.inTransaction === true;
  }

  async #call<M extends DriverMethod>(method: M, ...values: DriverArguments<M>): Promise<MethodResult<M>> {
    if (this.#isClosed) throw closedError();
    const handle = this.#handle ?? (await this.#openHandle());
    if (this.#unsentForeignKeys !== undefined && method !== 'setLockTimeout') {
      await handle.callAsync('run', this.#unsentForeignKeys, []);
      this.#unsentForeignKeys = undefined;
    }
    if (SQL_METHODS.has(method)) handle.checkTimeZone(values[0] as string);
    return handle.callAsync(method, ...values);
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
    if (enablesAutoVacuum(pragma) && !this.#inTransaction && !settings.isReadOnly) return this.#enableAutoVacuum(sql);
    const names = emulatedColumnsOf(pragma);
    if (names === undefined) return undefined;
    const { timeoutMs } = settings;
    const row = settings.run(pragma);
    if (settings.timeoutMs !== timeoutMs && this.#handle !== undefined)
      await this.#call('setLockTimeout', settings.timeoutMs);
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
    const target = new VacuumTarget(rows[0]?.[0], this.#inTransaction);
    await this.#call('export', target.temporaryFile);
    target.finish();
  }

  /** Must precede each statement. Rejects if a pending BEGIN fails again. Resolves with `skip` if the statement was emulated. */
  async #continuePendingBegin({ sql, statements }: ScriptPart): Promise<'run' | 'skip'> {
    const pending = this.#pendingBegin;
    if (pending.sql === undefined) return 'run';
    if (pending.emulate(sql, statements[0]!)) return 'skip';
    await this.#call('run', pending.sql, []);
    for (const emulated of pending.complete()) await this.#call('run', emulated, []);
    return 'run';
  }

  /** Runs a statement on the leader. Postpones those that need no lock in SQLite, and whose errors libraries do not expect. */
  async #runOrPostpone(statement: ScriptPart, values: readonly RawValue[]): Promise<void> {
    const { sql, statements } = statement;
    const isPostponablePragma = !this.#inTransaction && setsForeignKeys(statement);
    if (isPostponablePragma && this.#handle === undefined) return this.#postponeForeignKeys(sql);
    try {
      this.#lastCounters = await this.#call('run', sql, values);
    } catch (error) {
      if (isPostponablePragma && isBusyFailure(error)) this.#postponeForeignKeys(sql);
      else if (this.#inTransaction || !this.#pendingBegin.postpone(sql, statements[0]!, error)) throw error;
    }
  }

  /** Throws SqlFailure for an invalid PRAGMA, which would make every later statement fail. */
  #postponeForeignKeys(sql: string): void {
    checkSyntax(sql);
    this.#unsentForeignKeys = sql;
  }

  async #run(statement: ScriptPart, values: readonly RawValue[]): Promise<RunCounters> {
    if ((await this.#continuePendingBegin(statement)) === 'skip') return this.#lastCounters;
    const query = statement.statements[0]!.verb === 'VACUUM' ? vacuumTargetQueryOf(statement.sql) : undefined;
    if (query !== undefined) await this.#vacuumInto(query, values);
    else if ((await this.#emulatePragma(statement)) === undefined) await this.#runOrPostpone(statement, values);
    return this.#lastCounters;
  }

  async #rows(statement: ScriptPart, values: readonly RawValue[]): Promise<RowSet> {
    if (statement.statements[0]!.returnsRows && !setsForeignKeys(statement)) {
      await this.#continuePendingBegin(statement);
      return (await this.#emulatePragma(statement)) ?? this.#call('rows', statement.sql, values, Infinity);
    }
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
    const first = await this.#enqueue(async () => {
      if (!statement.statements[0]!.isRead)
        return { ...(await this.#rows(statement, values)), isLast: true, cursor: 0 };
      await this.#continuePendingBegin(statement);
      return this.#call('iterate', statement.sql, values);
    });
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

  async #runBatch(batch: ScriptPart): Promise<void> {
    await this.#continuePendingBegin(batch);
    await this.#call('script', batch.sql);
  }

  exec(sql: string, isEndedLater = false): Promise<void> {
    return this.#enqueue(async () => {
      const parts = joinBatchable(splitScript(sql));
      const lastEnd = isEndedLater ? Infinity : lastTransactionEndOf(parts);
      for (const [i, part] of parts.entries()) {
        try {
          await (part.statements.length > 1 ? this.#runBatch(part) : this.#run(part, []));
          // The script's next statement would fail, and leave open a transaction that the application expects the script to end.
          if (part.statements[0]!.kind === 'begin' && i < lastEnd) this.#pendingBegin.reject();
        } catch (error) {
          // If a failover aborted a transaction that this script would have committed, roll back for the application.
          const isLost = error instanceof SqlFailure && error.sqliteCode === SQLITE_ABORT_ROLLBACK;
          const wouldEnd = parts.slice(i + 1).some(({ statements }) => statements[0]!.kind === 'commit');
          if (isLost && wouldEnd && this.#inTransaction) await this.#call('run', 'ROLLBACK', []);
          throw error;
        }
      }
    });
  }

  serialize(): Promise<Uint8Array> {
    return this.#enqueue(() => this.#call('file').then(scrubContent));
  }

  close(): Promise<void> {
    return this.#enqueue(async () => {
      if (this.#isClosed) throw closedError();
      this.#isClosed = true;
      connectionFinalizer.unregister(this);
      await this.#handle?.callAsync('close');
    });
  }
}
