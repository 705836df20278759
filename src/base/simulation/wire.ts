/**
 * One direction of a TCP connection between two simulated machines. Messages arrive in order. While the network is blocked, TCP
 * retransmits at doubling intervals. After an outage, all messages wait for the next retransmission, which can add a delay as
 * long as the outage itself.
 *
 * Acknowledgments are assumed to arrive, so blocking one direction does not affect data in the opposite direction.
 */

import type { Scheduler } from './scheduler.ts';

export interface SimulatedRoutes {
  readonly scheduler: Scheduler;
  latencyMs(from: string, to: string): number;
  isBlocked(from: string, to: string): boolean;
}

/** Linux's retransmission intervals: the initial one for connecting, the initial one for data, and the maximum. */
const CONNECT_RETRY_MS = 1000;
const FIRST_RETRY_MS = 200;
const LONGEST_RETRY_MS = 120_000;

export class Wire {
  readonly #routes: SimulatedRoutes;
  readonly #from: string;
  readonly #to: string;
  #lastArrivalMs = 0;
  #firstRetryMs = CONNECT_RETRY_MS;
  readonly #blockedMessages: (() => void)[] = [];

  constructor(routes: SimulatedRoutes, from: string, to: string) {
    this.#routes = routes;
    this.#from = from;
    this.#to = to;
  }

  send(arrive: () => void): void {
    if (this.#blockedMessages.length === 0 && !this.#isBlocked) {
      this.#transmit(arrive);
      return;
    }
    this.#blockedMessages.push(arrive);
    if (this.#blockedMessages.length === 1) this.#retryAfter(this.#firstRetryMs);
  }

  get #isBlocked(): boolean {
    return this.#routes.isBlocked(this.#from, this.#to);
  }

  #transmit(arrive: () => void): void {
    const { scheduler } = this.#routes;
    const arrivalMs = scheduler.nowMs + this.#routes.latencyMs(this.#from, this.#to);
    this.#lastArrivalMs = Math.max(this.#lastArrivalMs, arrivalMs);
    this.#firstRetryMs = FIRST_RETRY_MS;
    scheduler.scheduleAt(this.#lastArrivalMs, arrive);
  }

  #retryAfter(intervalMs: number): void {
    this.#routes.scheduler.schedule(intervalMs, () => {
      if (this.#isBlocked) this.#retryAfter(Math.min(intervalMs * 2, LONGEST_RETRY_MS));
      else for (const arrive of this.#blockedMessages.splice(0)) this.#transmit(arrive);
    });
  }
}
