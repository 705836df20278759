/**
 * A connection to a replicated database. The leader runs every statement, through the same session in the node's thread
 * as the synchronous driver uses. The application's thread does not block, so one of its connections can wait for a
 * transaction of another.
 */

import { SQLITE_ABORT_ROLLBACK, SQLITE_BUSY } from '../../../base/lib/sqlite-codes.ts';
import { isTransactionControl } from '../../../base/sql/statements.ts';
import { pragmaOf } from '../../../base/sql/pragma.ts';
import type { Arguments, Method } from '../cluster/handle.ts';
import type { Calls, Opening } from '../cluster/messages.ts';
import { valueOf, type NodeThread } from '../cluster/node-thread.ts';
import { enablesAutoVacuum, ignoreRefusedShrink, IS_NEW } from '../cluster/pragmas.ts';
import { joined, statementsOf, type Piece } from '../cluster/script.ts';
import { answeredColumns, Settings } from '../cluster/settings.ts';
import { withSchemaEdits } from '../cluster/settings.ts';
import { SqlFailure, type Changes, type Rows, type SqlValue } from '../connection.ts';
import { targetQueryOf, VacuumTarget } from '../vacuum-into.ts';
import { closed, type AsyncConnection, type AsyncCursor } from './connection.ts';

/** The codes of a lost transaction and of a missing leader. */
const TRANSIENT: readonly unknown[] = [SQLITE_ABORT_ROLLBACK, SQLITE_BUSY];

export class ReplicatedConnection implements AsyncConnection {
  readonly #thread: NodeThread;
  readonly #id: number;
  readonly #database: string;
  readonly #settings: Settings;
  #tail: Promise<unknown> = Promise.resolve();
  #inTransaction = false;
  #isClosed = false;
  #latest: Changes = { changes: 0, latestChanges: 0, lastInsertRowid: 0n };

  static async open(thread: NodeThread, opening: Opening): Promise<ReplicatedConnection> {
    const id = valueOf(await thread.request('open', [{ ...opening, isAsync: true }])) as number;
    const connection = new ReplicatedConnection(thread, id, opening);
    try {
      if (opening.isReadOnly) await connection.#call('run', 'PRAGMA query_only = ON', []);
      return connection;
    } catch (error) {
      await connection.close();
      throw error;
    }
  }

  private constructor(thread: NodeThread, id: number, { database, timeoutMs, isReadOnly }: Opening) {
    this.#thread = thread;
    this.#id = id;
    this.#database = database;
    this.#settings = new Settings(timeoutMs, isReadOnly);
  }

  async #call<M extends Method>(method: M, ...values: Arguments<M>): Promise<ReturnType<Calls[M]>> {
    if (this.#isClosed) throw closed();
    this.#isClosed = method === 'close';
    const answer = await this.#thread.request(method, [this.#id, ...values]);
    this.#inTransaction = answer.inTransaction;
    this.#thread.answered(this.#database, answer);
    return valueOf(answer) as ReturnType<Calls[M]>;
  }

  #inTurn<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#tail.then(work);
    this.#tail = result.catch(() => {});
    return result;
  }

  /** Returns the result of a PRAGMA that the driver emulates, or undefined if the leader must run the statement. */
  async #emulated({ text, statements }: Piece): Promise<Rows | undefined> {
    const settings = this.#settings;
    const pragma = statements[0]!.kind === 'pragma' ? pragmaOf(text) : undefined;
    if (pragma === undefined || (pragma.name === 'query_only' && !settings.isReadOnly)) return undefined;
    const edits = withSchemaEdits(text, process.env);
    if (edits !== text) return this.#call('rows', edits, [], Infinity);
    if (enablesAutoVacuum(pragma) && !this.#inTransaction && !settings.isReadOnly) return this.#enableAutoVacuum(text);
    const names = answeredColumns(pragma);
    if (names === undefined) return undefined;
    const { timeoutMs } = settings;
    const row = settings.run(pragma);
    if (settings.timeoutMs !== timeoutMs) await this.#call('setLockTimeout', settings.timeoutMs);
    return { names, rows: names.length > 0 ? [row] : [] };
  }

  /** Creating a database writes to it, so even a new one needs a VACUUM. */
  async #enableAutoVacuum(pragma: string): Promise<Rows> {
    const isNew = Number((await this.#call('rows', IS_NEW, [], 1)).rows[0]![0]) === 1;
    await this.#call('run', pragma, []);
    if (isNew) await this.#call('run', 'VACUUM', []).catch(ignoreRefusedShrink);
    return { names: [], rows: [] };
  }

  async #vacuumInto(query: string, values: readonly SqlValue[]): Promise<void> {
    const { rows } = await this.#call('rows', query, values, 1);
    const target = new VacuumTarget(rows[0]?.[0], this.#inTransaction);
    await this.#call('export', target.temporary);
    target.finish();
  }

  async #run(statement: Piece, values: readonly SqlValue[]): Promise<Changes> {
    const query = statement.statements[0]!.verb === 'VACUUM' ? targetQueryOf(statement.text) : undefined;
    if (query !== undefined) await this.#vacuumInto(query, values);
    else if ((await this.#emulated(statement)) === undefined)
      this.#latest = await this.#call('run', statement.text, values);
    return this.#latest;
  }

  async #rows(statement: Piece, values: readonly SqlValue[]): Promise<Rows> {
    if (statement.statements[0]!.givesRows)
      return (await this.#emulated(statement)) ?? this.#call('rows', statement.text, values, Infinity);
    await this.#run(statement, values);
    return { names: [], rows: [] };
  }

  check({ text, statements: [statement] }: Piece): Promise<void> {
    const { kind, verb, parameterCount } = statement!;
    // SQLite applies a PRAGMA when it compiles it, and ROLLBACK must work in a lost transaction.
    const isCompiled = kind !== 'pragma' && verb !== 'EXPLAIN' && !isTransactionControl(statement!);
    const values = Array.from({ length: parameterCount }, () => null);
    return this.#inTurn(async () => {
      try {
        if (isCompiled) await this.#call('rows', `EXPLAIN QUERY PLAN ${targetQueryOf(text) ?? text}`, values, 0);
      } catch (error) {
        // A statement that fails here never calls back again, so a failover is reported when the statement runs.
        if (!(error instanceof SqlFailure) || !TRANSIENT.includes(error.sqliteCode)) throw error;
      }
    });
  }

  run(statement: Piece, values: readonly SqlValue[]): Promise<Changes> {
    return this.#inTurn(() => this.#run(statement, values));
  }

  rows(statement: Piece, values: readonly SqlValue[]): Promise<Rows> {
    return this.#inTurn(() => this.#rows(statement, values));
  }

  async cursor(statement: Piece, values: readonly SqlValue[]): Promise<AsyncCursor> {
    const first = await this.#inTurn(async () =>
      statement.statements[0]!.isRead
        ? this.#call('iterate', statement.text, values)
        : { ...(await this.#rows(statement, values)), isLast: true, cursor: 0 },
    );
    let { rows, isLast } = first;
    let position = 0;
    return {
      names: first.names,
      next: async () => {
        if (position === rows.length && !isLast) {
          ({ rows, isLast } = await this.#inTurn(() => this.#call('more', first.cursor)));
          position = 0;
        }
        return rows[position++];
      },
      close: () => {
        // A lost connection has no cursors left to stop.
        if (!isLast) this.#inTurn(() => this.#call('stop', first.cursor)).catch(() => {});
        isLast = true;
      },
    };
  }

  exec(sql: string): Promise<void> {
    return this.#inTurn(async () => {
      const pieces = joined(statementsOf(sql));
      for (const [i, piece] of pieces.entries()) {
        try {
          await (piece.statements.length > 1 ? this.#call('script', piece.text) : this.#run(piece, []));
        } catch (error) {
          // A script that would have ended its lost transaction must not leave the ROLLBACK to the application.
          const isLost = error instanceof SqlFailure && error.sqliteCode === SQLITE_ABORT_ROLLBACK;
          const wouldEnd = pieces.slice(i + 1).some(({ statements }) => statements[0]!.kind === 'commit');
          if (isLost && wouldEnd && this.#inTransaction) await this.#call('run', 'ROLLBACK', []);
          throw error;
        }
      }
    });
  }

  serialize(): Promise<Uint8Array> {
    return this.#inTurn(() => this.#call('file', this.#database));
  }

  close(): Promise<void> {
    return this.#inTurn(() => this.#call('close'));
  }
}
