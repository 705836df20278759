/** The state of a client's request, which all code that runs it shares, and the rules for stopping it. */

import type { StatementKind } from '../../../base/sql/statements.ts';
import type { SqlError, TimeAndSeed } from '../../sqlite/index.ts';
import { statementCanceled } from '../failure.ts';
import type { ResponseSink } from '../response-sink.ts';
import type { ExecutionRequest } from '../rows/request.ts';
import type { CompiledSql } from '../text/compile.ts';
import { endsCommitted, hasStatement, statementKind } from '../text/sql-text.ts';
import type { ClientState } from './client-state.ts';
import type { EarlyResponses } from './early-responses.ts';
import { PendingResponse, type RequestState } from './response.ts';
import { SqlPosition } from './sql-position.ts';

/** `next`: run the request's next statement. `stop`: the request has been answered, or continues later. */
export type NextAction = 'next' | 'stop';

/** A wait for the write lock or for a runner. */
export interface CancelableWait {
  /** Does nothing if the wait is over. */
  cancel(): void;
  /** Handles an INTERRUPT. Returns false if the write first gets time to finish, and cancels itself later. */
  interrupt?(): boolean;
}

/**
 * - `drop` ends the request without a response.
 * - `fail` sends the error at once, and `failWhenSendable` under the usual rules of `response.ts`.
 * - `endResult` ends the rows with the error.
 */
type StopAction = 'drop' | 'fail' | 'failWhenSendable' | 'endResult';

export type StopReason =
  /** The client has sent INTERRUPT. */
  | 'interrupted'
  /** See design rules, "Clients that leave". */
  | 'clientLeft'
  /** The client will not read the result (`Session.cancelResult`). A write that waits for pages continues. */
  | 'resultCanceled'
  /** The server ends the open result, because it aborts the transaction or the client has lost its access. */
  | 'resultEnded'
  /** The server cancels a statement on a write runner, because the client has left or may no longer write. */
  | 'longWriteEnded'
  /** An operator has canceled the client's work. */
  | 'workCanceled'
  /** The session has ended, or may not run the request. */
  | 'rejected';

const END_RESULT = { streaming: 'endResult', draining: 'endResult' } as const;
const FAIL_WAITS = { waitingForPages: 'fail', waitingForLock: 'fail', inLongWrite: 'fail' } as const;

/** What each reason does in each state. In any other state the request continues, and a response that is ready is still sent. */
const STOPS: Readonly<Record<StopReason, Partial<Record<RequestState, StopAction>>>> = {
  interrupted: {
    waitingForPages: 'drop',
    waitingToRetry: 'drop',
    waitingForLock: 'drop',
    inLongWrite: 'drop',
    draining: 'drop',
  },
  clientLeft: { waitingForLock: 'failWhenSendable', inLongWrite: 'fail' },
  resultCanceled: { ...END_RESULT, waitingForPages: 'fail' },
  resultEnded: END_RESULT,
  longWriteEnded: { inLongWrite: 'fail' },
  workCanceled: { ...END_RESULT, ...FAIL_WAITS },
  rejected: { ...FAIL_WAITS, running: 'fail', waitingToRetry: 'fail', draining: 'fail' },
};

export class RunningRequest {
  readonly client: ClientState;
  readonly request: ExecutionRequest;
  readonly response: PendingResponse;
  readonly position: SqlPosition;
  /** The request's latest wait. */
  wait: CancelableWait | undefined = undefined;
  /** Continues on the dedicated connection at the current statement. `DedicatedStatements` sets it. Throws SqlError. */
  resume!: () => void;
  /** Like `resume`, for the end of a wait: an error becomes the response. */
  resumeGuarded!: () => void;
  /** The time and the random seed of the latest statement that its transaction has recorded. */
  timeAndSeed: TimeAndSeed | undefined = undefined;
  /** Whether the current statement is a slow read that has waited for a commit, so that a runner can take it. */
  isSlowRead = false;
  /** Whether the client has sent an INTERRUPT that could not stop the request immediately. */
  isInterrupted = false;

  constructor(client: ClientState, request: ExecutionRequest, sink: ResponseSink) {
    this.client = client;
    this.request = request;
    this.response = new PendingResponse(client, request, sink);
    this.position = new SqlPosition(request, this.response.meter);
  }

  /** Returns true if the caller may stop the request now. A write in a moved transaction instead gets time to finish, and then cancels itself. */
  requestCancel(): boolean {
    return this.response.state !== 'inLongWrite' || this.wait!.interrupt?.() !== false;
  }

  /** Does what `STOPS` says. Returns false if the request continues. */
  stop(reason: StopReason, error: SqlError): boolean {
    const { response } = this;
    const { state } = response;
    const action = STOPS[reason][state];
    if (action === undefined || this.#isExempt(reason)) return false;
    if (action === 'endResult' || state === 'draining') response.endStream(error);
    if (action === 'drop' || state === 'waitingForLock' || state === 'inLongWrite') this.#cancelWait();
    if (action === 'fail') response.failNow(error);
    else if (action === 'failWhenSendable') response.fail(error);
    else if (action === 'drop') {
      response.meter.fail();
      response.end();
    }
    return true;
  }

  #isExempt(reason: StopReason): boolean {
    const { client, request, response, position } = this;
    if (reason === 'interrupted') return !this.requestCancel();
    if (reason === 'resultCanceled')
      return response.state === 'waitingForPages' && statementKind(request.sql) === 'change';
    // A moved transaction's statement may finish, since most are short. `Session.cancelResult` stops the long ones.
    const isInteractiveMove = response.state === 'inLongWrite' && client.inTransaction && !position.isAfterBegin;
    return reason === 'clientLeft' && isInteractiveMove && !client.isDisconnected;
  }

  #cancelWait(): void {
    const { client } = this;
    const { isAfterBegin, offset } = this.position;
    const hasBegunTransaction = isAfterBegin && client.inTransaction;
    this.wait?.cancel();
    // A script that stops halfway must not leave its transaction open. A failed wait for the lock does, as in SQLite.
    if (!hasBegunTransaction || client.isClosed || this.response.state === 'waitingForLock') return;
    client.holder.abort(statementCanceled());
    // Unless the script was complete, the client may have sent more of the transaction, which must fail until its ROLLBACK.
    if (endsCommitted(this.request.sql, offset)) client.acknowledgeAbort();
  }
}

/** Returns the client's `EarlyResponses`, or undefined if this response cannot be early or has no commit to wait for. */
export function earlyResponsesFor(
  { client, request, position }: RunningRequest,
  { statement, tail }: CompiledSql,
  kind: StatementKind,
): EarlyResponses | undefined {
  const early = client.earlyResponses;
  const isAdmitted = early?.isEligible(statement, kind) === true;
  return isAdmitted && position.offset === 0 && !hasStatement(request.sql, tail) ? early : undefined;
}
