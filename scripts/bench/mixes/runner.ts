/** Runs the turns of one side of a mix, and adds up what its calls have written. */

import type { Database } from '../database.ts';
import { between } from '../generators.ts';
import { repeat } from '../plan.ts';
import { Rollback, type Call, type Mix, type Totals } from './mix.ts';

export interface MixTurn {
  /** Calls per second. Calls that finish after the turn count for everything but this. */
  readonly rate: number;
  readonly latenciesMs: readonly number[];
  readonly retries: number;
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
  readonly #acknowledged: Totals;
  #deck: Call[] = [];

  /** The runners of one database share `acknowledged`. */
  constructor(mix: Mix, db: Database, acknowledged: Totals) {
    this.#mix = mix;
    this.#db = db;
    this.#acknowledged = acknowledged;
  }

  /** Throws if a call fails. */
  async run(callers: number, seconds: number): Promise<MixTurn> {
    const latenciesMs: number[] = [];
    let retries = 0;
    let finishedInTime = 0;
    const db = observingRetries(this.#db, () => retries++);
    const endMs = performance.now() + 1000 * seconds;
    await repeat(callers, { seconds }, async index => {
      const startMs = performance.now();
      try {
        const added = await this.#nextCall()({ db, index });
        for (const [name, amount] of Object.entries(added ?? {})) this.#acknowledged[name]! += amount;
      } catch (error) {
        if (!(error instanceof Rollback)) throw error;
      }
      const doneMs = performance.now();
      latenciesMs.push(doneMs - startMs);
      if (doneMs <= endMs) finishedInTime++;
    });
    return { rate: finishedInTime / seconds, latenciesMs, retries };
  }

  /** Draws without replacement, so that a short turn also has the right proportions. */
  #nextCall(): Call {
    if (this.#deck.length === 0)
      this.#deck = this.#mix.calls.flatMap(([weight, call]) => Array<Call>(weight).fill(call));
    return this.#deck.splice(between(0, this.#deck.length - 1), 1)[0]!;
  }
}
