/** A call's AbortSignal and deadline. Whichever component is currently serving the call sets the handler. */

import type { Clock, Timer } from '../../base/host/types.ts';
import { abortError, DqliteError } from '../../base/lib/errors.ts';
import { withOutcome } from './failure.ts';
import { MAX_TIMER_MS } from '../options.ts';

export class Cancellation {
  readonly #signal: AbortSignal | undefined;
  readonly #timer: Timer | undefined;
  #error: DqliteError | undefined = undefined;
  #cancelListener: ((error: DqliteError) => void) | undefined = undefined;
  #handler: ((error: DqliteError) => void) | undefined = undefined;

  /** Returns undefined if the call has neither a signal nor a deadline (`timeoutMs` 0). */
  static of(clock: Clock, signal: AbortSignal | undefined, timeoutMs: number): Cancellation | undefined {
    return signal === undefined && timeoutMs === 0 ? undefined : new Cancellation(clock, signal, timeoutMs);
  }

  private constructor(clock: Clock, signal: AbortSignal | undefined, timeoutMs: number) {
    this.#signal = signal;
    if (signal?.aborted === true) {
      this.#error = abortError(signal);
      this.#timer = undefined;
      return;
    }
    signal?.addEventListener('abort', this.#onAbort, { once: true });
    const onTimeout = (): void => this.#cancel(new DqliteError('TIMEOUT', `timed out after ${timeoutMs} ms`));
    // A longer timer would fire at once.
    const hasLimit = timeoutMs !== 0 && !(timeoutMs > MAX_TIMER_MS);
    this.#timer = hasLimit ? clock.setTimer(timeoutMs, onTimeout, true) : undefined;
  }

  /** The cancellation error, once the call is canceled. */
  get error(): DqliteError | undefined {
    return this.#error;
  }

  /** Replaces the handler. It runs on cancellation, or immediately if the call is already canceled. */
  set handler(handler: ((error: DqliteError) => void) | undefined) {
    this.#handler = handler;
    if (this.#error !== undefined) handler?.(this.#error);
  }

  /** Removes a handler, unless a pipelined statement has already replaced it. */
  removeHandler(handler: (error: DqliteError) => void): void {
    if (this.#handler === handler) this.#handler = undefined;
  }

  /** Registers a callback that runs on cancellation in addition to `handler`. Replaces any earlier `onCancel` callback. */
  onCancel(action: (error: DqliteError) => void): void {
    if (this.#error !== undefined) action(this.#error);
    else this.#cancelListener = action;
  }

  /** Cancels the timer and removes the abort listener. */
  end(): void {
    this.#handler = undefined;
    this.#timer?.cancel();
    this.#signal?.removeEventListener('abort', this.#onAbort);
  }

  readonly #onAbort = (): void => this.#cancel(abortError(this.#signal!));

  #cancel(error: DqliteError): void {
    if (this.#error !== undefined) return;
    this.#error = error;
    this.#handler?.(error);
    this.#cancelListener?.(error);
  }
}

/**
 * Settles like `work`, unless the call is canceled first. Then it rejects with an error that has the given `committed`, and
 * `work` keeps running.
 */
export function raceCancellation<T>(
  work: Promise<T>,
  cancellation: Cancellation | undefined,
  committed?: false,
): Promise<T> {
  if (cancellation === undefined) return work;
  const cancelled = new Promise<never>((_resolve, reject) => {
    cancellation.onCancel(error => reject(withOutcome(error, { committed })));
  });
  return Promise.race([work, cancelled]);
}
