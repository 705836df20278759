/** Schedules the historical requests of a node. Clients take turns, and no request aborts another. */

import { DqliteError } from '../base/lib/errors.ts';

/** Few requests run together, because a request for another restore point waits for all of them. */
const MAX_RUNNING = 4;
const MAX_WAITING_PER_CLIENT = 100;
const MAX_WAITING = 1000;

export interface QueuedRequest {
  readonly user: string;
  /** Aborts when the caller has left. */
  readonly signal: AbortSignal;
  /** A write that has started runs to its end, even without its caller. */
  readonly isWrite: boolean;
  /** Whether the request can start while others run. */
  canShare(): boolean;
  run(): Promise<string>;
}

interface PendingRequest extends QueuedRequest {
  readonly resolve: (result: string) => void;
  readonly reject: (error: unknown) => void;
}

const canceledError = (): DqliteError => new DqliteError('CLOSED', 'the request was canceled');

export class HistoryQueue {
  /** The waiting requests by client, in the order of the clients' turns. No list is empty. */
  readonly #waiting = new Map<string, PendingRequest[]>();
  readonly #running = new Set<PendingRequest>();
  readonly #abortRunning: () => void;

  /** `abortRunning` must make all running requests reject. */
  constructor(abortRunning: () => void) {
    this.#abortRunning = abortRunning;
  }

  /** Runs a request in its turn. Rejects with DqliteError if the queue is full or the request is canceled. */
  add(request: QueuedRequest): Promise<string> {
    return new Promise((resolve, reject) => {
      if (request.signal.aborted) throw canceledError();
      const own = this.#waiting.get(request.user) ?? [];
      const total = [...this.#waiting.values()].reduce((sum, { length }) => sum + length, 0);
      if (own.length >= MAX_WAITING_PER_CLIENT || total >= MAX_WAITING) {
        const count = total >= MAX_WAITING ? total : own.length;
        throw new DqliteError('CONFIGURATION', `${count} historical queries are waiting: try again later`);
      }
      const pending = { ...request, resolve, reject };
      this.#waiting.set(request.user, [...own, pending]);
      request.signal.addEventListener('abort', () => this.#cancel(pending), { once: true });
      this.#advance();
    });
  }

  rejectWaiting(error: DqliteError): void {
    for (const request of [...this.#waiting.values()].flat()) request.reject(error);
    this.#waiting.clear();
  }

  #cancel(request: PendingRequest): void {
    const others = this.#waiting.get(request.user)?.filter(other => other !== request) ?? [];
    if (others.length > 0) this.#waiting.set(request.user, others);
    else this.#waiting.delete(request.user);
    if (!this.#running.has(request)) request.reject(canceledError());
    this.#advance();
  }

  #advance(): void {
    const running = this.#running;
    if (running.size > 0 && [...running].every(({ signal, isWrite }) => signal.aborted && !isWrite))
      return this.#abortRunning();
    // The loop also visits the clients that it moves to the end.
    for (const [user, [request, ...later]] of this.#waiting) {
      // No request overtakes the next one, which could otherwise wait forever for its restore point.
      if (running.size >= MAX_RUNNING || (running.size > 0 && !request!.canShare())) return;
      this.#waiting.delete(user);
      if (later.length > 0) this.#waiting.set(user, later);
      this.#start(request!);
    }
  }

  #start(request: PendingRequest): void {
    this.#running.add(request);
    const end = (): void => {
      this.#running.delete(request);
      this.#advance();
    };
    request.run().finally(end).then(request.resolve, request.reject);
  }
}
