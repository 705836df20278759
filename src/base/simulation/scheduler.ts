/**
 * Simulated time. Everything that takes time is an event in one queue, and time jumps from one event to the next. The microtask
 * queue is drained between events, so all code woken by an event runs until it waits for another event. A run therefore depends
 * only on the order of events, and the same seed produces the same run.
 *
 * This works only if nothing in the simulation waits for a real timer, file or thread.
 */

import { assert } from '../lib/assert.ts';
import type { Timer } from '../host/types.ts';
import { EventQueue } from './event-queue.ts';

/** A run that takes more simulated time than this is considered stuck. */
const DEFAULT_RUN_LIMIT_MS = 24 * 3600 * 1000;
const STEPS_PER_TURN = 32;

export class SimulationStuckError extends Error {
  override readonly name = 'SimulationStuckError';
}

export class Scheduler {
  readonly #queue = new EventQueue();
  #nowMs = 0;
  #eventCount = 0;
  #running = false;

  get nowMs(): number {
    return this.#nowMs;
  }

  /** The number of events so far. Identical runs have the same count. */
  get eventCount(): number {
    return this.#eventCount;
  }

  schedule(delayMs: number, run: () => void): Timer {
    return this.scheduleAt(this.#nowMs + delayMs, run);
  }

  /** Schedules an event. Events with the same time run in the order in which they were scheduled. */
  scheduleAt(timeMs: number, run: () => void): Timer {
    return this.#queue.add(Math.max(this.#nowMs, timeMs), run);
  }

  /** Runs until there are no events. Rejects if that takes more than `limitMs`. */
  async runUntilIdle(limitMs: number = DEFAULT_RUN_LIMIT_MS): Promise<void> {
    await this.#run(() => false, this.#nowMs + limitMs, 'nothing is left to do');
  }

  /** Runs all events of the next `durationMs`, then advances the clock to the end of that period. */
  async runFor(durationMs: number): Promise<void> {
    const endMs = this.#nowMs + durationMs;
    await this.#run(() => (this.#queue.peek()?.timeMs ?? Infinity) > endMs, Infinity, '');
    this.#nowMs = endMs;
  }

  /** Runs until the condition is true, checked after each event. Rejects if that takes more than `limitMs`. */
  async runUntil(
    condition: () => boolean,
    limitMs: number = DEFAULT_RUN_LIMIT_MS,
    what = 'a condition',
  ): Promise<void> {
    await this.#run(condition, this.#nowMs + limitMs, what);
    if (!condition()) throw new SimulationStuckError(`nothing is left to do at ${this.#nowMs} ms, but not ${what}`);
  }

  /** Runs until the promise has settled. Returns its value, or rejects with its error. */
  async run<T>(work: Promise<T>, limitMs: number = DEFAULT_RUN_LIMIT_MS): Promise<T> {
    let settled = false;
    const settle = (): void => {
      settled = true;
    };
    work.then(settle, settle);
    await this.runUntil(() => settled, limitMs, 'the promise settled');
    return work;
  }

  async #run(done: () => boolean, limitMs: number, what: string): Promise<void> {
    assert(!this.#running, 'the simulation is being run already');
    this.#running = true;
    try {
      await repeatAfterMicrotasks(() => !done() && this.#runNextEvent(limitMs, what));
    } finally {
      this.#running = false;
    }
  }

  /** Returns false if there is no event. */
  #runNextEvent(limitMs: number, what: string): boolean {
    const event = this.#queue.peek();
    if (event === undefined) return false;
    if (event.timeMs > limitMs) {
      throw new SimulationStuckError(`it is ${this.#nowMs} ms, the next event comes after ${limitMs} ms: not ${what}`);
    }
    this.#queue.take();
    this.#nowMs = event.timeMs;
    this.#eventCount++;
    event.run?.();
    return true;
  }
}

/**
 * Calls `step` until it returns false or throws, each time with an empty microtask queue. Node drains that queue before every
 * immediate, so several steps can share a turn of the event loop, which costs more than most events.
 */
function repeatAfterMicrotasks(step: () => boolean): Promise<void> {
  return new Promise((resolve, reject) => {
    let isDone = false;
    const next = (): void => {
      if (isDone) return;
      try {
        isDone = !step();
        if (isDone) resolve();
        else setImmediate(next);
      } catch (error) {
        isDone = true;
        reject(error);
      }
    };
    for (let i = 0; i < STEPS_PER_TURN; i++) setImmediate(next);
  });
}
