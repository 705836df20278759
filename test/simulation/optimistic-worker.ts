/** Runs optimistic transactions with `retries` through the product's client, checked against the history. */

import type { Client } from '../../src/client/index.ts';
import { DqliteError } from '../../src/lib/errors.ts';
import type { SeededRandom } from '../../src/lib/random.ts';
import { SQLITE_CONSTRAINT, SQLITE_CORRUPT, SQLITE_ERROR } from '../../src/lib/sqlite-codes.ts';
import { INSERT, SUMMARY, Violation, type History, type Transaction } from './history.ts';
import type { Value } from './simulated-client.ts';

/** No fault explains these. */
const NEVER: readonly number[] = [SQLITE_ERROR, SQLITE_CORRUPT, SQLITE_CONSTRAINT];
const AS_ARRAYS = { rows: 'array', integers: 'bigint' } as const;

export class OptimisticWorker {
  committed = 0;
  /** Runs of the transaction function after the first one. */
  retried = 0;
  isOver = false;
  readonly #db: Client;
  readonly #history: History;
  readonly #random: SeededRandom;
  readonly #sleep: (ms: number) => Promise<void>;

  constructor(db: Client, history: History, random: SeededRandom, sleep: (ms: number) => Promise<void>) {
    this.#db = db;
    this.#history = history;
    this.#random = random;
    this.#sleep = sleep;
  }

  /** Rejects with `Violation`. */
  async run(): Promise<void> {
    for (; !this.isOver; await this.#sleep(this.#random.below(60))) await this.#transact();
    await this.#db.close({ timeoutMs: 0 });
  }

  /** A transaction that reads nothing, not even its rowid, commits without a conflict. */
  async #transact(): Promise<void> {
    const history = this.#history;
    const random = this.#random;
    const reads = random.chance(0.5);
    let write: Transaction | undefined;
    try {
      const { inserted, summary } = await this.#db.transaction(
        async tx => {
          if (write !== undefined) {
            history.refuse(write);
            this.retried++;
          }
          const { id, parts, amount, payload } = (write = history.begin(random, 300));
          const inserted = await tx.exec(INSERT, [id, parts, amount, payload]);
          await this.#sleep(random.below(random.pick([1, 30])));
          return { inserted, summary: reads ? ((await tx.query(SUMMARY, [], AS_ARRAYS)) as Value[][]) : undefined };
        },
        { retries: 3 },
      );
      const place = Number(inserted.lastInsertId);
      this.committed++;
      history.acknowledge(write!, place);
      const seen = summary === undefined ? place : history.sawSummary(summary, place);
      if (seen !== place) throw new Violation(`an optimistic transaction wrote at ${place}, and read up to ${seen}`);
    } catch (error) {
      if (!(error instanceof DqliteError) || NEVER.includes((error.sqliteCode ?? 0) & 0xff)) throw error;
      if (write !== undefined && error.committed !== 'unknown') history.refuse(write);
    }
  }
}
