/** Runs the statements of a request while its client is in an optimistic transaction (`optimistic-transaction.ts`). */

import type { StatementKind } from '../../../base/sql/statements.ts';
import { SqlError, type SqlStatement } from '../../sqlite/index.ts';
import { nestedBegin } from '../failure.ts';
import { expectsRows } from '../rows/request.ts';
import type { CompiledSql } from '../text/compile.ts';
import { commitRejection } from './rejections.ts';
import { permissionError } from '../text/permission-levels.ts';
import { hasStatement } from '../text/sql-text.ts';
import type { GroupOutcome, GroupStatements } from '../database/group-statements.ts';
import type { OptimisticTransaction, RequestStatement } from './optimistic-transaction.ts';
import type { NextAction, RunningRequest } from './running-request.ts';
import { GroupRequest } from './group-request.ts';
import { foreignKeyGuardOf } from './foreign-key-guard.ts';

export class OptimisticStatements {
  readonly #running: RunningRequest;
  /** Whether the COMMIT has already been attempted in a write group. */
  #hasTriedGroup = false;

  constructor(running: RunningRequest) {
    this.#running = running;
  }

  /**
   * Runs a statement without the lock. Returns `as usual` if the caller must run it like any other statement. Returns
   * `needs lock` if the statement was discarded, and the caller must take the lock and call `convertToLocked`. Throws SqlError.
   */
  run(
    transaction: OptimisticTransaction,
    compiled: CompiledSql,
    kind: StatementKind,
  ): NextAction | 'as usual' | 'needs lock' {
    const { client, request } = this.#running;
    if (kind === 'rollback' || (kind === 'commit' && !transaction.hasWritten)) return 'as usual';
    const { statement, tail } = compiled;
    // Reject a nested BEGIN without the lock. Clients send it after an error to test if the transaction is open.
    const rejection =
      kind === 'begin' ? nestedBegin() : statement.needsLock ? permissionError(client, statement, kind) : undefined;
    if (rejection === undefined && kind !== 'commit') return this.#runAndRecord(transaction, compiled, kind);
    client.finish(request.key, compiled);
    if (rejection !== undefined) throw rejection;
    transaction.rowids.declare(request);
    return this.#commitInGroup(transaction, tail) ? 'stop' : 'needs lock';
  }

  /** Records a compilation error of the current statement, which a replay must reproduce. */
  recordCompileError(kind: StatementKind, error: SqlError): void {
    this.#running.client.optimistic?.recordCompileError(this.#currentStatement(kind), error);
  }

  /** Converts the transaction to one that holds the lock. The request then resumes at its current statement. Throws SqlError. */
  convertToLocked(kind: StatementKind): NextAction {
    const { client, response } = this.#running;
    const { optimistic } = client;
    if (optimistic === undefined) {
      // The server aborted the transaction in the meantime.
      client.releaseLock();
      return 'next';
    }
    response.dependOnNewest();
    try {
      const rejection = commitRejection(client);
      if (rejection !== undefined) throw rejection;
      if (!optimistic.convertToLocked(client.connection(), kind !== 'commit')) {
        const proceed = (): void => {
          if (this.convertToLocked(kind) === 'next') this.#running.resume();
        };
        client.engine.clock.defer(() => response.whenReady(() => response.guard(proceed)));
        return 'stop';
      }
    } catch (error) {
      if (error instanceof SqlError) {
        if (!client.connection().autocommit) client.connection().rollBack();
        client.statementEnded(kind, error);
      }
      throw error;
    }
    response.newRowids = optimistic.rowids.reassigned;
    // Keep no record at COMMIT. It would be needed only if the COMMIT failed and the transaction continued, which is rare.
    client.continueLocally(optimistic.lockedRecord(kind !== 'commit'));
    return 'next';
  }

  #runAndRecord(
    transaction: OptimisticTransaction,
    compiled: CompiledSql,
    kind: StatementKind,
  ): NextAction | 'as usual' | 'needs lock' {
    const { client, request, response, position } = this.#running;
    const { statement, tail } = compiled;
    // The foreign key guard applies only under the lock.
    const isGuarded = foreignKeyGuardOf(client, request.sql, position.offset) !== 'none';
    const outcome = isGuarded ? undefined : transaction.run(statement, this.#currentStatement(kind));
    // Only a read may run unrecorded. A replay would lose any other effect, such as a temporary table or ATTACH.
    if (outcome === undefined && isRead(statement) && !transaction.hasWritten) {
      statement.reset();
      transaction.skipRead(statement, this.#currentStatement(kind), tail);
      return 'as usual';
    }
    client.finish(request.key, compiled);
    if (outcome === undefined) return 'needs lock';
    if (!statement.isReadOnly) {
      client.transaction.mayHaveWritten = true;
      if (outcome.error === undefined) client.transaction.writes++;
    }
    client.statementEnded(kind, outcome.error);
    if (outcome.error !== undefined) throw outcome.error;
    if (position.advance(tail, statement.parameterCount)) return 'next';
    if (outcome.result === undefined || request.mode !== 'query') {
      transaction.resultSent();
      response.succeed(false);
    } else {
      response.deliverRows(outcome.result, false);
    }
    return 'stop';
  }

  /** Commits the transaction together with the writes of other clients. Returns false if it needs the lock. */
  #commitInGroup(transaction: OptimisticTransaction, tail: number): boolean {
    const { client, request, position } = this.#running;
    const { lock, store } = client.database;
    const isOnlyStatement = position.offset === 0 && !hasStatement(request.sql, tail) && !expectsRows(request);
    // If no other client has written since the transaction began, its private pages can be published as they are.
    const isNewest = lock.owner === undefined && client.connection().file.version === store.newest;
    if (!isOnlyStatement || isNewest || this.#hasTriedGroup) return false;
    return new OptimisticCommit(this.#running, transaction, () => {
      this.#hasTriedGroup = true;
      this.#running.resume();
    }).join();
  }

  #currentStatement(kind: StatementKind): RequestStatement {
    const { request, position } = this.#running;
    return { request, offset: position.offset, usedParameters: position.usedParameters, kind };
  }
}

/** Whether a statement returns rows and changes nothing, not even on its connection. */
const isRead = (statement: SqlStatement): boolean =>
  statement.isReadOnly && !statement.needsLock && statement.columnCount > 0;

/**
 * The COMMIT of an optimistic transaction in a write group. Its record is replayed without interruption, between the
 * writes of other clients, and commits together with them.
 */
class OptimisticCommit extends GroupRequest {
  readonly #transaction: OptimisticTransaction;

  constructor(running: RunningRequest, transaction: OptimisticTransaction, runAlone: () => void) {
    super(running, runAlone);
    this.#transaction = transaction;
  }

  /** Replays the transaction in the open group, or begins a group. Returns false if it needs the write lock for itself. */
  join(): boolean {
    const { client } = this.running;
    if (!this.#transaction.mayJoinGroup || commitRejection(client) !== undefined) return false;
    return this.joinGroup(client.needsSeparateEntry(client));
  }

  run(statements: GroupStatements): GroupOutcome | undefined {
    const { client, response } = this.running;
    return response.meter.measure(client.engine.sqlite, () => this.#transaction.runInGroup(statements));
  }

  groupCommitted({ error, ...counters }: GroupOutcome, version: number, isCreator: boolean): void {
    const { client, response } = this.running;
    if (error === undefined) client.copyCounters(counters);
    if (client.optimistic === this.#transaction) {
      // Drop the private pages.
      client.connection().rollBack();
      client.statementEnded('commit', error);
    }
    response.groupPublished(version, isCreator && error === undefined);
    if (error !== undefined) return response.fail(error);
    response.newRowids = this.#transaction.rowids.reassigned;
    response.succeed(false);
  }
}
