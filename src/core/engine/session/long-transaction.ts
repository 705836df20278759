/**
 * The node's handle to a transaction that has moved to a write runner (design rules, "Long transactions"). It sends one
 * step at a time, starting with the replay of the record. The client's session keeps the write lock.
 */

import { Queue } from '../../../base/lib/queue.ts';
import { SQLITE_BUSY_SNAPSHOT, SQLITE_NOMEM } from '../../../base/lib/sqlite-codes.ts';
import { catchSqlError, SqlError } from '../../sqlite/index.ts';
import type { LockOwner } from '../database/write-lock.ts';
import { notLeader, statementCanceled } from '../failure.ts';
import { errorOf, type ReadJob } from '../runners/read-messages.ts';
import type {
  RunnerTransaction,
  LongWriteExecutor,
  RunnerWrite,
  RunAction,
  StepResult,
  TransactionAction,
} from '../runners/write-messages.ts';
import type { WriteReport } from '../runners/write-meter.ts';
import { RunnerPages, type RunnerClient } from './runner-pages.ts';
import type { TransactionRecord } from './transaction-record.ts';

/**
 * Receives the runner's reply. An SqlError means that the transaction was aborted. `return` means that the runner cannot continue,
 * and that the step must run again after the transaction has moved back to the client's connection.
 */
export type StepCallback = (reply: StepResult | SqlError | 'return') => void;

export interface RunnerStep {
  readonly action: TransactionAction;
  /** Undefined for the replay, and if the client no longer waits for the reply. */
  callback: StepCallback | undefined;
  /** Whether a runner has received the step. */
  hasStarted?: boolean;
}

interface TransactionClient extends RunnerClient {
  readonly holder: LockOwner;
  abortedError(cause: string): SqlError;
}

export class LongTransaction implements RunnerTransaction {
  readonly pages: RunnerPages;
  readonly #client: TransactionClient;
  readonly #runners: LongWriteExecutor;
  readonly #record: TransactionRecord;
  readonly #transactionNumber: number;
  /** The batches that the runner has yet to replay, before any of `#steps`. */
  readonly #batches: Iterator<Uint8Array, undefined>;
  readonly #steps = new Queue<RunnerStep>();
  #currentStep: { readonly step: RunnerStep; readonly write: RunnerWrite } | undefined = undefined;
  /** Whether all earlier versions are committed, so that the runner may read them. */
  #mayStart = false;
  /** Whether a runner has the transaction open, or is about to open it. */
  #isOpenOnRunner = false;
  /** The last request sent to the runner. The runner keeps it, so later statements of that request need not resend it. */
  #lastSentJob: ReadJob | undefined = undefined;
  /** The error for steps that fail because the transaction was lost or closed. */
  #error: SqlError | undefined = undefined;
  #isClosed = false;

  constructor(client: TransactionClient, record: TransactionRecord) {
    this.#client = client;
    this.#runners = client.engine.writeRunners!;
    this.#record = record;
    this.#transactionNumber = this.#runners.nextJobNumber();
    this.pages = new RunnerPages(client);
    this.#batches = record.batches();
  }

  /** Starts the replay once all earlier versions are committed, so that no undo can remove pages that the runner reads. */
  begin(): void {
    const { database, engine } = this.#client;
    database.whenAllCommitted(error => {
      if (error !== undefined) return this.threadLost(engine.writeRejection() ?? notLeader());
      this.#mayStart = true;
      this.#sendNext();
    });
  }

  report(): WriteReport | undefined {
    return this.#lastSentJob && this.pages.report(this.#lastSentJob.sql);
  }

  /** Queues a step for the runner. Calls back once and asynchronously, unless the step is canceled. */
  send(action: RunAction | { readonly kind: 'more' }, callback: StepCallback): RunnerStep {
    const step = { action, callback };
    if (this.#isClosed) this.#failLater(step);
    else this.#steps.push(step);
    this.#sendNext();
    return step;
  }

  /** Whether the runner is executing this step, and it is a query. */
  isQuerying(step: RunnerStep): boolean {
    return this.#currentStep?.step === step && this.pages.isQuerying;
  }

  /** Cancels a step. This aborts the transaction, unless the step turns out to have had no effect. */
  cancel(step: RunnerStep): void {
    step.callback = undefined;
    this.#steps.remove(step);
    if (this.#currentStep?.step === step) this.#stopCurrent();
  }

  /** Closes the runner's transaction. Must be called when the transaction has ended, or has moved back to the main thread. */
  close(cause = 'it has ended'): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#error ??= this.#client.engine.writeRejection() ?? this.#client.abortedError(cause);
    for (const step of this.#steps.drain()) this.#failLater(step);
    if (this.#currentStep === undefined) return this.#sendNext();
    this.#failLater(this.#currentStep.step);
    this.#stopCurrent();
  }

  threadLost(error: SqlError): void {
    this.#isOpenOnRunner = false;
    const step = this.#currentStep?.step;
    this.#currentStep = undefined;
    if (step !== undefined) this.#steps.unshift(step);
    if (this.#isClosed) return this.#sendNext();
    if (!this.#runners.isAvailable) this.#tryMoveBack();
    this.#abort(error);
  }

  /** If possible, replies `return`, so that the step's callback moves the transaction to the main thread and closes this object. */
  #tryMoveBack(step: RunnerStep | undefined = this.#steps.peekLast()): void {
    if (step?.action.kind === 'run' && this.#record.isComplete) this.#reply(step, 'return');
  }

  #abort(error: SqlError): void {
    if (this.#isClosed) return;
    this.#error = error;
    this.#client.holder.abort(error);
    this.close();
  }

  #failLater(step: RunnerStep): void {
    this.#client.engine.clock.defer(() => this.#reply(step, this.#error!));
  }

  #reply(step: RunnerStep, reply: StepResult | SqlError | 'return'): void {
    const { callback } = step;
    step.callback = undefined;
    callback?.(reply);
  }

  #stopCurrent(): void {
    if (this.#runners.stop(this.#currentStep!.write)) return;
    // The step was still queued, so no reply will arrive.
    this.#currentStep = undefined;
    this.#sendNext();
  }

  #sendNext(): void {
    if (this.#currentStep !== undefined) return;
    if (this.#isClosed && !this.#isOpenOnRunner) {
      this.pages.release();
      return this.#runners.transactionClosed(this);
    }
    if (!this.#mayStart) return;
    const step: RunnerStep | undefined = this.#isClosed
      ? { action: { kind: 'close' }, callback: undefined }
      : this.#nextStep();
    if (step === undefined) return;
    const { maxStatementMs, maxStepMs } = this.#client.engine.options;
    const write: RunnerWrite = {
      jobNumber: this.#runners.nextJobNumber(),
      transaction: this,
      // Moving to a runner must not shorten the time limit.
      maxMs: maxStatementMs === 0 || maxStepMs === 0 ? 0 : Math.max(maxStatementMs, maxStepMs),
      start: () => {
        step.hasStarted = true;
        return { transaction: this.#transactionNumber, action: this.#actionToSend(step.action) };
      },
      done: result => this.#onStepDone(step, result),
      failed: error => this.threadLost(error),
    };
    this.#currentStep = { step, write };
    this.pages.onStepStart();
    this.#runners.start(write);
  }

  #nextStep(): RunnerStep | undefined {
    const batch = catchSqlError(() => this.#batches.next().value);
    if (batch instanceof SqlError) {
      this.#abort(batch);
      return undefined;
    }
    return batch === undefined ? this.#steps.shift() : { action: { kind: 'replay', batch }, callback: undefined };
  }

  #actionToSend(action: TransactionAction): TransactionAction {
    if (action.kind === 'replay' && !this.#isOpenOnRunner) {
      this.#isOpenOnRunner = true;
      return { ...action, opens: { pages: this.pages.shareVersion(0), needsBegin: this.#record.needsBegin } };
    }
    if (action.kind !== 'run') return action;
    if (action.job === this.#lastSentJob) return { ...action, job: undefined };
    this.#lastSentJob = action.job;
    return action;
  }

  #onStepDone(step: RunnerStep, result: StepResult): void {
    const { isOpen, failure, hasChanged = false } = result;
    const { kind } = step.action;
    this.#isOpenOnRunner = isOpen;
    this.#currentStep = undefined;
    if (this.#isClosed) return this.#sendNext();
    if (kind === 'run' && result.recorded === undefined) this.#record.drop();
    const hasDiverged = kind === 'replay' && failure?.code === SQLITE_BUSY_SNAPSHOT;
    // Retry on the main thread, which has a larger heap and the connection that the statements first ran on.
    if (failure?.code === SQLITE_NOMEM || hasDiverged) this.#tryMoveBack(kind === 'replay' ? undefined : step);
    const isAnswered = step.callback !== undefined && (isOpen || kind === 'run');
    if (isAnswered) this.#reply(step, result);
    // If the reply ended the transaction normally, this object is already closed and `#abort` does nothing.
    if (!isOpen || (hasChanged && !isAnswered)) {
      this.#abort(kind === 'run' || failure === undefined ? statementCanceled() : errorOf({ ...failure, offset: -1 }));
    }
    if (step.callback !== undefined) this.#failLater(step);
    this.#sendNext();
  }
}
