/** Callers that increment a counter with `once`, and retry until it succeeds. Each increment must count exactly once. */

import assert from 'node:assert/strict';
import type { Client, Transaction } from '../../../src/client/index.ts';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import { until } from '../wait.ts';

const CALLERS = 6;
const DEADLINE_MS = 120_000;
/** Ten years. Keys expire by the leader's wall clock, which the cluster simulation advances by days to start a scrub. */
const KEEP_MS = 10 * 365 * 24 * 60 * 60 * 1000;

async function increment(tx: Transaction): Promise<void> {
  await tx.exec('CREATE TABLE IF NOT EXISTS counter AS SELECT 0 AS n');
  await tx.exec('UPDATE counter SET n = n + 1');
}

export class OnceCounter {
  /** The number of acknowledged increments. */
  added = 0;
  /** The number of calls that failed and were retried. */
  failures = 0;
  #isOver = false;
  readonly #db: Client;
  readonly #pause: () => Promise<unknown>;
  readonly #working: Promise<unknown>;

  /** `pause`: waits after a failure. */
  constructor(db: Client, pause: () => Promise<unknown>) {
    this.#db = db;
    this.#pause = pause;
    this.#working = Promise.all(Array.from({ length: CALLERS }, (_, caller) => this.#count(caller)));
    this.#working.catch(() => {});
  }

  async #count(caller: number): Promise<void> {
    for (let turn = 0; !this.#isOver; turn++) {
      await this.#repeated(() => this.#db.once(`${caller} ${turn}`, increment, { keepMs: KEEP_MS }));
      this.added++;
    }
  }

  async #repeated<T>(call: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await call();
      } catch (error) {
        if (!(error instanceof DqliteError) || error.code === 'CLOSED') throw error;
        this.failures++;
        await this.#pause();
      }
    }
  }

  /** Resolves after this many more increments. */
  async more(count: number): Promise<void> {
    const wanted = this.added + count;
    await Promise.race([this.#working, until(() => this.added >= wanted, `${count} more additions`, DEADLINE_MS)]);
  }

  /** Stops the callers, and checks the counter. */
  async verify(): Promise<void> {
    this.#isOver = true;
    await this.#working;
    const rows = await this.#repeated(() => this.#db.query('SELECT n FROM counter').result());
    assert.deepEqual(rows.rows, [{ n: this.added }]);
  }
}
