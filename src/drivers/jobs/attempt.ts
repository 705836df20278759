/** One run of a job's handler, and what its outcome means for the job. */

import { backoffDelayMs } from '../../base/lib/backoff.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { checkValue, DELAY, timeOfJobId, type FailedAttempt, type WorkSettings } from './options.ts';
import { APPLICATION_SQL, RETRY_BACKOFF } from './table.ts';
import { executorOf, unlessMissing, usageError, type Target } from './target.ts';

const MAX_ERROR_LENGTH = 4096;
const MAX_CAUSES = 3;

/** The second argument of a handler. */
export interface Job {
  /** The same in every attempt, so it can serve as an idempotency key for other services. */
  readonly id: string;
  /** When the job was added, by the clock of that process. For the job of a schedule, this is the time of its tick. */
  readonly createdAt: Date;
  /** Counts from 1. */
  readonly attempt: number;
  /** Aborted when the attempt times out, the worker stops without waiting for it, or another worker may have the job. */
  readonly signal: AbortSignal;
  /**
   * Finishes the job as a part of `transaction`, whose writes then commit at most once for this job. Rejects with DqliteError
   * ABORTED if this attempt has lost the job. Let that error roll back the transaction.
   */
  readonly complete: (transaction: Target) => Promise<void>;
}

export interface ClaimedRow {
  readonly id: string;
  readonly priority: number;
  readonly attempts: number;
  readonly payload: string;
}

/** What becomes of a job that has not succeeded. A null `delayMs` releases it without counting the attempt. */
export interface Rescheduling {
  readonly state: 'waiting' | 'failed';
  readonly delayMs: number | null;
  readonly error: string | null;
}

export const RELEASED: Rescheduling = { state: 'waiting', delayMs: null, error: null };

export class Attempt {
  readonly row: ClaimedRow;
  /** The token of the claim, which fences every later write to the job. */
  readonly lease: string;
  readonly controller: AbortController = new AbortController();
  /** Whether the handler may have deleted the job itself. */
  hasCalledComplete = false;
  readonly #settings: WorkSettings;

  constructor(settings: WorkSettings, row: ClaimedRow, lease: string) {
    this.#settings = settings;
    this.row = row;
    this.lease = lease;
  }

  async run(handler: (payload: never, job: Job) => unknown): Promise<void> {
    const { row, controller } = this;
    await handler(JSON.parse(row.payload) as never, {
      id: row.id,
      createdAt: timeOfJobId(row.id),
      attempt: row.attempts,
      // Creating a signal takes longer than the rest of an attempt.
      get signal() {
        return controller.signal;
      },
      complete: transaction => this.#complete(transaction),
    });
  }

  async #complete(transaction: Target): Promise<void> {
    const { execute, isTransaction } = executorOf('complete()', transaction);
    // The job would be deleted at once, and so be lost if the handler's writes failed.
    if (!isTransaction)
      throw usageError('complete() must get a transaction', 'pass the argument of your transaction function');
    this.hasCalledComplete = true;
    const deleted = await unlessMissing(
      execute(APPLICATION_SQL.complete, [this.#settings.name, this.row.id, this.lease]),
      0,
    );
    if (deleted === 0)
      throw this.lostError(
        'let the transaction roll back. It must be in the database of the queue, and call complete() once',
      );
  }

  lostError(hint?: string): DqliteError {
    const message = `job ${this.row.id} does not belong to attempt ${this.row.attempts} any more`;
    return new DqliteError('ABORTED', message, { hint, committed: false });
  }

  /** Decides when the job runs again after `error`. */
  reschedulingAfter(error: unknown): Rescheduling {
    const delayMs = this.row.attempts >= this.#settings.attempts ? null : this.#retryDelayMs(error);
    return {
      state: delayMs === null ? 'failed' : 'waiting',
      delayMs: Math.max(0, Math.ceil(delayMs ?? 0)),
      error: describe(error).slice(0, MAX_ERROR_LENGTH).toWellFormed().replaceAll('\0', ' '),
    };
  }

  #retryDelayMs(error: unknown): number | null {
    const { attempts } = this.row;
    try {
      const delayMs = this.#settings.retryDelayMs?.(error, attempts);
      if (delayMs !== null && delayMs !== undefined) checkValue('the result of retryDelayMs', delayMs, DELAY);
      if (delayMs !== undefined) return delayMs;
    } catch (failure) {
      report(this.#settings, failure);
    }
    return backoffDelayMs(RETRY_BACKOFF, attempts - 1) * (1 + Math.random() / 4);
  }
}

/** Returns the stack traces of an error and its causes. Other properties are left out, because those of an HTTP client include its credentials. */
function describe(error: unknown, depth = 0): string {
  try {
    if (Object(error) !== error) return String(error);
    const {
      stack,
      message,
      status,
      code,
      errors,
      cause = Array.isArray(errors) ? errors[0] : undefined,
    } = error as Record<string, unknown>;
    const text =
      [stack, message].find(part => typeof part === 'string') ??
      `an object with the status ${String(status ?? code)} and the properties [${Object.keys(error as object).join(', ')}]`;
    return cause === undefined || depth === MAX_CAUSES ? text : `${text}\nCaused by: ${describe(cause, depth + 1)}`;
  } catch {
    return 'an unreadable object';
  }
}

/** Passes an error to the application. Never throws. */
export function report({ name, onError }: WorkSettings, error: unknown, job?: FailedAttempt): void {
  const warn = (text: string): void => process.emitWarning(`queue "${name}": ${text}`, 'DqliteJobWarning');
  if (onError !== undefined)
    Promise.try(onError, error, job).catch((failure: unknown) => warn(`onError failed: ${describe(failure)}`));
  else if (job !== undefined)
    warn(`attempt ${job.attempt} of job ${job.id} failed${job.willRetry ? '' : ' permanently'}: ${describe(error)}`);
  else if (!(error instanceof DqliteError)) warn(describe(error));
  else
    warn(`${error.message} (${(error.committed === 'unknown' ? undefined : error.hint) ?? 'the worker will retry'})`);
}
