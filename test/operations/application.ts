/**
 * Keeps every caller reading and writing, and records the outcomes. The application makes about 40 calls per second.
 * Writes speed up around leader changes and the bad UPDATE, so that commits overlap them.
 */

import { setTimeout as pause } from 'node:timers/promises';
import { until, within } from '../support/wait.ts';
import { failureOf, type Caller, type Failure } from './callers.ts';
import { initialKey, type Committed } from './tickets.ts';

const MEAN_PAUSE_MS = 500;
const PEAK_MEAN_PAUSE_MS = 10;
/** Few enough that concurrent transactions change the same row. */
const PARENT_COUNT = 5;

export type Access = 'read' | 'write';

export interface Call {
  readonly caller: Caller;
  readonly access: Access;
  readonly durationMs: number;
  readonly failure: Failure | undefined;
}

/** Makes one call at a time. */
interface Loop {
  readonly caller: Caller;
  readonly access: Access;
  /** When the latest successful call began. */
  succeededAtMs: number;
}

export class Application {
  readonly #loops: readonly Loop[];
  readonly #finished: Promise<unknown>;
  readonly #outcomes = new Map<string, Committed>();
  readonly #calls: Call[] = [];
  #lastAcknowledged = initialKey(0);
  #writeCount = 0;
  #isAtPeak = false;
  #isStopping = false;

  constructor(callers: readonly Caller[]) {
    this.#loops = callers.flatMap(caller => {
      const accesses: Access[] = ['read', ...Array<Access>(caller.writers ?? 1).fill('write')];
      return accesses.map(access => ({ caller, access, succeededAtMs: 0 }));
    });
    this.#finished = Promise.all(this.#loops.map(loop => this.#run(loop)));
  }

  /** Returns the outcomes of the writes that have ended, by key. */
  outcomes(): Map<string, Committed> {
    return new Map(this.#outcomes);
  }

  /** Returns the calls that have ended since the previous use. */
  takeCalls(): Call[] {
    return this.#calls.splice(0);
  }

  /** Waits until each reader and writer has begun a new call that succeeded. All earlier calls have then ended. */
  async untilProgress(only?: Access): Promise<void> {
    const sinceMs = performance.now();
    const stuck = (): string[] =>
      this.#loops
        .filter(({ access, succeededAtMs }) => access === (only ?? access) && succeededAtMs < sinceMs)
        .map(({ caller, access }) => `${caller.name} ${access}`);
    await until(() => stuck().length === 0, 'progress').catch((cause: unknown) => {
      throw new Error(`no progress: ${stuck().join(', ')}`, { cause });
    });
  }

  /** Writes so often during `work` that commits overlap. */
  async atPeak(work: () => Promise<unknown>): Promise<void> {
    this.#isAtPeak = true;
    try {
      await this.untilProgress('write');
      await work();
    } finally {
      this.#isAtPeak = false;
    }
  }

  async call(caller: Caller, access: Access): Promise<Call> {
    const startMs = performance.now();
    const failure = await (access === 'read' ? this.#read(caller) : this.#write(caller));
    return { caller, access, durationMs: performance.now() - startMs, failure };
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await within(this.#finished, 'the last calls end');
  }

  async #run(loop: Loop): Promise<void> {
    while (!this.#isStopping) {
      const startMs = performance.now();
      const call = await this.call(loop.caller, loop.access);
      this.#calls.push(call);
      if (call.failure === undefined) loop.succeededAtMs = startMs;
      const meanMs = this.#isAtPeak && loop.access === 'write' ? PEAK_MEAN_PAUSE_MS : MEAN_PAUSE_MS;
      await pause(2 * meanMs * Math.random());
    }
  }

  /** Reads the latest acknowledged ticket of any caller. */
  async #read(caller: Caller): Promise<Failure | undefined> {
    const key = this.#lastAcknowledged;
    try {
      const { length } = await caller.read(key);
      if (length === 1) return undefined;
      return { code: 'wrong result', message: `${length} rows for the acknowledged ${key}`, committed: undefined };
    } catch (error) {
      return failureOf(error);
    }
  }

  async #write(caller: Caller): Promise<Failure | undefined> {
    const number = this.#writeCount++;
    const key = `${caller.name} ${number}`;
    try {
      await caller.write({ key, parent: initialKey(number % PARENT_COUNT) });
      this.#outcomes.set(key, true);
      this.#lastAcknowledged = key;
      return undefined;
    } catch (error) {
      const failure = failureOf(error);
      // An application may retry any write whose error does not say that it may have committed.
      this.#outcomes.set(key, failure.committed ?? false);
      return failure;
    }
  }
}
