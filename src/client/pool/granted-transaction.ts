/**
 * The client's side of a transaction that runs in the application's thread (design rules, "Lock grants"). It ends with shipped
 * pages, or moves to the leader for good, where it is an ordinary transaction.
 */

import type { Timer } from '../../base/host/types.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { MoveReason, TransactionPlacement, WireRequest } from '../../protocol/wire/index.ts';
import type { GrantedExecutor } from '../grants.ts';
import type { BoundSql } from '../parsing/parsed-sql.ts';
import type { CollectingCall } from '../transport/call.ts';
import type { Cancellation } from '../transport/cancellation.ts';
import { notSentError } from '../transport/failure.ts';
import type { LeaderSession, SessionConfig } from '../transport/session.ts';
import type { RowFormat } from '../values/row-decoder.ts';
import { callFromMessages, parameterTupleOf, type TurnBudget } from './in-thread.ts';

/** After this time without a request, the leader must learn that the transaction is active, and the client that it still has the lock. */
const MAX_SILENCE_MS = 100;

export class GrantedTransaction {
  readonly #executor: GrantedExecutor;
  readonly #session: LeaderSession;
  readonly #config: SessionConfig;
  readonly #turn: TurnBudget;
  readonly #count: (placement: TransactionPlacement) => void;
  #contactMs: number;

  constructor(
    executor: GrantedExecutor,
    session: LeaderSession,
    config: SessionConfig,
    turn: TurnBudget,
    count: (placement: TransactionPlacement) => void,
  ) {
    this.#executor = executor;
    this.#session = session;
    this.#config = config;
    this.#turn = turn;
    this.#count = count;
    this.#contactMs = this.#nowMs;
  }

  get #nowMs(): number {
    return this.#config.host.clock.monotonicMs();
  }

  /** Runs a statement. After a `MoveReason`, the caller must `move`, and send the statement. Rejects if the call is canceled. */
  async run(
    bound: BoundSql,
    format: RowFormat,
    cancellation: Cancellation | undefined,
  ): Promise<CollectingCall | MoveReason> {
    const { plan } = bound;
    const pause = this.#turn.yieldIfDue();
    if (pause !== undefined) await pause;
    const isSilent = this.#nowMs - this.#contactMs >= MAX_SILENCE_MS && cancellation?.error === undefined;
    if (isSilent && !(await this.#send([{ kind: 'hold', waitsForCommit: 0 }], cancellation))) return 'aborted';
    if (cancellation?.error !== undefined) throw notSentError(cancellation.error, plan);
    if (this.#session.isBroken) return 'aborted';
    if (plan.statements.length > 1) return 'statement';
    const { dateParameters = 'sqlite', doubleQuotedStrings } = this.#config;
    const parameters = parameterTupleOf(bound.parameters, dateParameters);
    const response = this.#executor.run(plan.bytes, !doubleQuotedStrings, parameters, plan.returnsRows);
    if (typeof response === 'string') return response;
    if (response.mustWait && !(await this.#waitForCommit(bound, cancellation))) return 'aborted';
    return callFromMessages(plan, format, response.messages);
  }

  /** Resolves with false if the granted version is lost. As on the leader, a cancellation stops only a read. */
  async #waitForCommit({ plan }: BoundSql, cancellation: Cancellation | undefined): Promise<boolean> {
    const startMs = this.#nowMs;
    const waiting = this.#send([{ kind: 'hold', waitsForCommit: 1 }], plan.isRead ? undefined : cancellation);
    const { promise: canceled, reject } = Promise.withResolvers<never>();
    const stop = (error: DqliteError): void => reject(notSentError(error, plan));
    if (plan.isRead && cancellation !== undefined) cancellation.handler = stop;
    const isCommitted = await Promise.race([waiting, canceled]).finally(() => cancellation?.removeHandler(stop));
    if (isCommitted) this.#executor.versionCommitted(this.#nowMs - startMs);
    return isCommitted;
  }

  /**
   * Resolves with whether the leader has accepted all requests. Otherwise the transaction is aborted or its connection is closed,
   * so that the next statement fails with the cause.
   */
  async #send(requests: readonly WireRequest[], cancellation: Cancellation | undefined): Promise<boolean> {
    const session = this.#session;
    let timer: Timer | undefined;
    const closeLater = (): void => void (timer ??= session.closeAfterGrace());
    if (cancellation !== undefined) cancellation.handler = closeLater;
    try {
      await Promise.all(requests.map(request => session.connection.call(request)));
      this.#contactMs = this.#nowMs;
      return true;
    } catch (error) {
      if (session.connection.transactionStatus !== 'aborted') session.connection.close(error as DqliteError);
      return false;
    } finally {
      timer?.cancel();
      cancellation?.removeHandler(closeLater);
    }
  }

  /** Hands the transaction to the leader, which replays its writes before the next statement. Never rejects. */
  async move(reason: MoveReason, cancellation: Cancellation | undefined): Promise<void> {
    const executor = this.#executor;
    // The next statement is not pipelined: after an unnoticed rejection, it would see only a part of the writes.
    const sending = reason === 'aborted' || executor.writes.length === 0 || this.#send(executor.writes, cancellation);
    this.#session.connection.sendNow();
    executor.end();
    this.#count(`moved ${reason}`);
    if (sending !== true) await sending;
  }

  /** Ends the transaction. `send` must send the COMMIT or ROLLBACK at once. Rejects like `send`. */
  async end<T>(commits: boolean, send: () => Promise<T>, cancellation: Cancellation | undefined): Promise<T> {
    const executor = this.#executor;
    const { connection } = this.#session;
    const changes = commits ? executor.commit() : executor.counters();
    if (typeof changes === 'string') return this.move(changes, cancellation).then(send);
    let rejection: unknown;
    if (changes !== undefined) connection.call(changes).catch((error: unknown) => (rejection = error));
    const sent = send();
    // Other writers are waiting for the lock.
    connection.sendNow();
    executor.end();
    this.#count('local');
    const result = await sent;
    if (!commits || rejection === undefined) return result;
    const message = `${connection.address} rejected the pages of the transaction, and then accepted its COMMIT`;
    throw new DqliteError('PROTOCOL', message, { cause: rejection, committed: false });
  }
}
