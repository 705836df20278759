/**
 * A job queue under faults. Each job is added together with an order, and its handler completes it together with an effect.
 * No acknowledged job may be lost, and each order must have exactly one effect. Workers also stop and crash.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { DqliteError, type Client } from '../../src/client/index.ts';
import { defineQueue, type Job } from '../../src/drivers/jobs/index.ts';
import { Violation } from '../simulation/history.ts';
import { until } from '../support/wait.ts';

const WORKERS = 2;
const queue = defineQueue<number>('order');
const PLANNED_FAILURE = new Error('the handler fails on purpose');

export class JobWorkload {
  readonly #connect: () => Promise<Client>;
  readonly #db: Client;
  readonly #random: SeededRandom;
  readonly #violated: (error: Error) => void;
  readonly #acknowledged = new Set<number>();
  readonly #refused = new Set<number>();
  readonly #counts = { 'job attempts': 0, 'job workers crashed': 0 };
  readonly #producing: Promise<void>;
  readonly #working: Promise<unknown>;
  #phase: 'faults' | 'draining' | 'over' = 'faults';

  private constructor(
    connect: () => Promise<Client>,
    db: Client,
    random: SeededRandom,
    violated: (error: Error) => void,
  ) {
    this.#connect = connect;
    this.#db = db;
    this.#random = random;
    this.#violated = violated;
    this.#producing = this.#produce().catch(violated);
    this.#working = Promise.all(Array.from({ length: WORKERS }, () => this.#work())).catch(violated);
  }

  static async start(
    connect: () => Promise<Client>,
    random: SeededRandom,
    violated: (error: Error) => void,
  ): Promise<JobWorkload> {
    const db = await connect();
    await db.batch(['CREATE TABLE orders (number INTEGER PRIMARY KEY)', 'CREATE TABLE effect (number INTEGER)']);
    return new JobWorkload(connect, db, random, violated);
  }

  async #produce(): Promise<void> {
    for (let number = 0; this.#phase === 'faults'; number++) {
      const delayMs = this.#random.pick([0, 0, 300]);
      try {
        await this.#db.transaction(
          async tx => {
            await tx.sql`INSERT INTO orders VALUES (${number})`;
            await queue.add(tx, number, { delayMs });
          },
          { retries: this.#random.pick([0, 3]) },
        );
        this.#acknowledged.add(number);
      } catch (error) {
        if (!(error instanceof DqliteError)) throw error;
        if (error.committed === false) this.#refused.add(number);
      }
      await sleep(this.#random.below(100));
    }
  }

  /** Runs one worker after another. Closing its client is a crash: the leases of its jobs must expire. */
  async #work(): Promise<void> {
    const onError = (error: unknown): void => {
      const isBug =
        error instanceof DqliteError
          ? error.code === 'USAGE' || error.sqliteName === 'SQLITE_ERROR'
          : error !== PLANNED_FAILURE;
      if (isBug) this.#violated(error as Error);
    };
    while (this.#phase !== 'over') {
      const db = await this.#connect().catch(() => undefined);
      if (db === undefined) continue;
      const options = { leaseMs: 1000, attempts: 1000, retryDelayMs: () => 50, onError };
      const worker = queue.work(db, (number, job) => this.#handle(db, number, job), options);
      await sleep(this.#random.below(5000));
      while (this.#phase === 'draining') await sleep(100);
      if (this.#random.chance(0.5)) await worker.stop({ timeoutMs: this.#random.pick([0, 1000]) });
      else this.#counts['job workers crashed']++;
      await db.close({ timeoutMs: 0 });
      await worker.done;
    }
  }

  /** Ignores its signal, and may use a client that outlives its worker, so that it overlaps with later attempts. */
  async #handle(db: Client, number: number, job: Job): Promise<void> {
    const random = this.#random;
    const mayFail = (): void => {
      if (random.chance(0.05)) throw PLANNED_FAILURE;
    };
    this.#counts['job attempts']++;
    await sleep(random.below(random.pick([5, 5, 200, 3000])));
    await random.pick([db, this.#db]).transaction(
      async tx => {
        await tx.sql`INSERT INTO effect VALUES (${number})`;
        await job.complete(tx);
        mayFail();
      },
      { retries: random.pick([0, 3]) },
    );
    mayFail();
  }

  /** Waits until all jobs have run, checks their effects, and returns what has happened. The faults must be over. */
  async finish(): Promise<Record<string, number>> {
    this.#phase = 'draining';
    await this.#producing;
    const isEmpty = async (): Promise<boolean> =>
      Object.values(await queue.counts(this.#db)).every(count => count === 0);
    await until(isEmpty, 'all jobs have run', 120_000);
    this.#phase = 'over';
    await this.#working;
    const rows = await this.#db.sql<{ number: number; isOrdered: number; effects: number }>`
      SELECT number, sum(isOrder) AS isOrdered, sum(NOT isOrder) AS effects
      FROM (SELECT number, 1 AS isOrder FROM orders UNION ALL SELECT number, 0 FROM effect) GROUP BY number`;
    for (const { number, isOrdered, effects } of rows) {
      if (isOrdered !== effects) throw new Violation(`job ${number} has ${isOrdered} orders and ${effects} effects`);
      if (this.#refused.has(number)) throw new Violation(`job ${number} was refused and has run`);
    }
    const [lost] = this.#acknowledged.difference(new Set(rows.map(({ number }) => number)));
    if (lost !== undefined) throw new Violation(`job ${lost} was acknowledged and is lost`);
    return { ...this.#counts, 'jobs acknowledged': this.#acknowledged.size };
  }
}
