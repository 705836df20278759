/** Runs the turns of one side of a mix in one application instance. */

import { setTimeout as sleep } from 'node:timers/promises';
import type { Database } from '../database.ts';
import { between } from '../generators.ts';
import { repeat } from '../plan.ts';
import { addTotals, Rollback, type Call, type Mix, type Totals } from './mix.ts';

export interface MixTurn {
  /** Calls per second. Calls that finish after the turn count for everything but this. */
  readonly rate: number;
  readonly latenciesMs: readonly number[];
  readonly retries: number;
  /** What the acknowledged calls have added to the totals. */
  readonly added: Totals;
}

function observingRetries(db: Database, onRetry: () => void): Database {
  return {
    ...db,
    transaction(work, access) {
      let attempts = 0;
      return db.transaction(tx => {
        if (attempts++ > 0) onRetry();
        return work(tx);
      }, access);
    },
  };
}

export class MixRunner {
  readonly #mix: Mix;
  readonly #db: Database;
  #deck: Call[] = [];

  constructor(mix: Mix, db: Database) {
    this.#mix = mix;
    this.#db = db;
  }

  /** The callers' indexes start at `firstCaller`. Throws if a call fails. */
  async run(callers: number, firstCaller: number, seconds: number): Promise<MixTurn> {
    const added: Totals = {};
    const latenciesMs: number[] = [];
    let retries = 0;
    let finishedInTime = 0;
    const db = observingRetries(this.#db, () => retries++);
    const endMs = performance.now() + 1000 * seconds;
    const { intervalMs, timedCall } = this.#mix;
    const dueMs = Array<number>(callers).fill(performance.now());
    await repeat(callers, { seconds }, async index => {
      if (intervalMs !== undefined) {
        // The schedule ignores how long the calls take, so that a faster side gets no more load.
        dueMs[index]! += 2 * intervalMs * Math.random();
        await sleep(Math.max(0, dueMs[index]! - performance.now()));
      }
      const call = this.#nextCall();
      const startMs = performance.now();
      try {
        addTotals(added, (await call({ db, index: firstCaller + index })) ?? {});
      } catch (error) {
        if (!(error instanceof Rollback)) throw error;
      }
      const doneMs = performance.now();
      if (timedCall === undefined || call === timedCall) latenciesMs.push(doneMs - startMs);
      if (doneMs <= endMs) finishedInTime++;
    });
    return { rate: finishedInTime / seconds, latenciesMs, retries, added };
  }

  /** Draws without replacement, so that a short turn also has the right proportions. */
  #nextCall(): Call {
    if (this.#deck.length === 0)
      this.#deck = this.#mix.calls.flatMap(([weight, call]) => Array<Call>(weight).fill(call));
    return this.#deck.splice(between(0, this.#deck.length - 1), 1)[0]!;
  }
}
