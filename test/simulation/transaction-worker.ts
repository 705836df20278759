/** Runs optimistic or lazy transactions through the product's client, checked against the history. */

import type { Client } from '../../src/client/index.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { SQLITE_CONSTRAINT, SQLITE_CORRUPT, SQLITE_ERROR } from '../../src/base/lib/sqlite-codes.ts';
import { INSERT, SUMMARY, Violation, type History, type Transaction } from './history.ts';
import type { Value } from './simulated-client.ts';

/** No fault explains these. */
const NEVER: readonly number[] = [SQLITE_ERROR, SQLITE_CORRUPT, SQLITE_CONSTRAINT];
const AS_ARRAYS = { rows: 'array', integers: 'bigint' } as const;
const ROLLED_BACK = new DqliteError('ABORTED', 'rolled back by the application', { committed: false });

export class TransactionWorker {
  committed = 0;
  /** Retries of optimistic transactions, or lazy transactions that began on another server. */
  retried = 0;
  isOver = false;
  readonly mode: 'optimistic' | 'lazy';
  readonly #db: Client;
  readonly #history: History;
  readonly #random: SeededRandom;
  readonly #sleep: (ms: number) => Promise<void>;

  constructor(
    mode: TransactionWorker['mode'],
    db: Client,
    history: History,
    random: SeededRandom,
    sleep: (ms: number) => Promise<void>,
  ) {
    this.mode = mode;
    this.#db = db;
    this.#history = history;
    this.#random = random;
    this.#sleep = sleep;
  }

  /** Rejects with `Violation`. */
  async run(): Promise<void> {
    for (; !this.isOver; await this.#sleep(this.#random.below(60))) {
      await (this.mode === 'lazy' ? this.#lazy() : this.#optimistic());
    }
    await this.#db.close({ timeoutMs: 0 });
  }

  /** A transaction that reads nothing, not even its rowid, commits without a conflict. */
  async #optimistic(): Promise<void> {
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
      this.#failed(error, write);
    }
  }

  /** Faults strike before the first statement too. If that is the INSERT, a retry must not leave a second row. */
  async #lazy(): Promise<void> {
    const history = this.#history;
    const random = this.#random;
    let write: Transaction | undefined;
    let seen: number | undefined;
    try {
      const { lastInsertId } = await this.#db.transaction(
        async tx => {
          await this.#sleep(random.below(random.pick([1, 30, 300])));
          const { server } = tx;
          const floor = history.newest;
          if (random.chance(0.5))
            seen = history.sawSummary((await tx.query(SUMMARY, [], AS_ARRAYS)) as Value[][], floor);
          const { id, parts, amount, payload } = (write = history.begin(random, 300));
          const inserted = await tx.exec(INSERT, [id, parts, amount, payload]);
          if (tx.server !== server) this.retried++;
          if (random.chance(0.2)) throw ROLLED_BACK;
          return inserted;
        },
        { mode: 'lazy' },
      );
      const place = Number(lastInsertId);
      this.committed++;
      history.acknowledge(write!, place);
      if (place !== (seen ?? place - 1) + 1)
        throw new Violation(`a lazy transaction read up to ${seen}, and wrote at ${place}`);
    } catch (error) {
      this.#failed(error, write);
    }
  }

  #failed(error: unknown, write: Transaction | undefined): void {
    if (!(error instanceof DqliteError)) throw error;
    if (NEVER.includes((error.sqliteCode ?? 0) & 0xff)) throw new Violation(error.message, { cause: error });
    if (write !== undefined && error.committed !== 'unknown') this.#history.refuse(write);
  }
}
