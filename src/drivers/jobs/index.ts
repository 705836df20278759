/** Background jobs in the application's database, published as `dqlite-node/jobs`. */

import '../../base/host/missing-globals.ts';
import type { Client, OnceResult } from '../../client/index.ts';
import type { Job } from './attempt.ts';
import { ClaimedJobs } from './claimed-jobs.ts';
import {
  checkOptions,
  checkValue,
  DELAY,
  FUNCTION,
  INHERITED,
  integer,
  NAME,
  newJob,
  oneOf,
  workSettingsOf,
} from './options.ts';
import type { AddOptions, Rule, WorkOptions } from './options.ts';
import { APPLICATION_SQL, LEASED_STATES, WORKER_SQL, type QueueState } from './table.ts';
import { checkClient, executorOf, unlessMissing, usageError, withTable, WorkerClient, type Target } from './target.ts';
import { isCopy } from './upkeep.ts';
import { QueueWorker, type Worker } from './worker.ts';

export type { Job } from './attempt.ts';
export type { AddOptions, FailedAttempt, WorkOptions } from './options.ts';
export type { Target } from './target.ts';
export type { Worker } from './worker.ts';

/** A `waiting` job may be delayed, or wait for its next attempt. A `held` one was inherited by a fork or a restored cluster. */
export type JobState = 'waiting' | 'running' | 'failed' | 'held';

/** The job has succeeded when the handler returns or resolves. It gets the payload as parsed from JSON, so a Date is a string. */
export type Handler<T> = (payload: OnceResult<T>, job: Job) => unknown;

export interface StoredJob<T> {
  readonly id: string;
  readonly state: JobState;
  readonly payload: OnceResult<T>;
  readonly priority: number;
  /** When the job is due, its lease ends, or it failed. A job that `stop` or a crash has returned has the time 0, which puts it first. */
  readonly runAt: Date;
  /** How often the job has started. */
  readonly attempts: number;
  readonly key: string | undefined;
  /** The stack trace of the latest failure. */
  readonly error: string | undefined;
}

export interface RunDueOptions extends Pick<WorkOptions, 'attempts' | 'retryDelayMs' | 'inherited'> {
  /** Includes the jobs that become due within this time, because SQL ignores fake timers. Default 0. */
  readonly aheadMs?: number | undefined;
}

interface ListedRow extends Pick<StoredJob<unknown>, 'id' | 'priority' | 'attempts'> {
  readonly state: string;
  readonly payload: string;
  readonly run_at: number;
  readonly key: string | null;
  readonly error: string | null;
}

const STATES: readonly JobState[] = ['waiting', 'running', 'failed', 'held'];
const AS_NUMBERS = { integers: 'number' } as const;
/** `runDue` renews no lease. */
const RUN_DUE_LEASE_MS = 900_000;

const stateOf = (stored: string): JobState => (LEASED_STATES.includes(stored) ? 'running' : (stored as JobState));

/** A queue whose jobs have payloads of type `T`. Invalid arguments cause DqliteError USAGE, before anything is stored. */
export class JobQueue<T = void> {
  readonly name: string;

  /** @internal */
  constructor(name: string) {
    checkValue('the name of a queue', name, NAME);
    this.name = name;
  }

  /**
   * Adds a job. In a transaction, the job exists if and only if that commits. The payload is stored as JSON of up to 256 KiB. Resolves
   * with the job's id, or with undefined if a job with the same `key` has not started yet. A call that fails with
   * `committed: 'unknown'` may have added the job.
   */
  async add(on: Target, payload: T, options: AddOptions = {}): Promise<string | undefined> {
    const { execute } = executorOf('add()', on);
    const job = newJob('add()', payload, options);
    return (await withTable(execute, () => execute(APPLICATION_SQL.add, [this.name, ...job]))) > 0 ? job[0] : undefined;
  }

  /** Adds jobs with one statement. Resolves with their number, which leaves out those with a duplicate `key`. */
  async addMany(on: Target, jobs: readonly (AddOptions & { readonly payload: T })[]): Promise<number> {
    const { execute } = executorOf('addMany()', on);
    checkValue('the jobs of addMany()', jobs, ['an array', Array.isArray]);
    const rows = Array.from(jobs, (job, i) => {
      const call = `job ${i + 1} of addMany()`;
      checkValue(call, job, ['an object with a "payload"', value => 'payload' in Object(value)]);
      const { payload, ...options } = job;
      return newJob(call, payload, options);
    });
    const parameters = [this.name, JSON.stringify(rows)];
    return rows.length === 0 ? 0 : withTable(execute, () => execute(APPLICATION_SQL.addMany, parameters));
  }

  /** Starts a worker, which runs each job at least once. Any number of workers can share a queue. Stop it before you close `db`. */
  work(db: Client, handler: Handler<T>, options: WorkOptions = {}): Worker {
    checkClient('work()', db);
    checkValue('the handler of work()', handler, FUNCTION);
    return new QueueWorker(db, handler, workSettingsOf(this.name, options));
  }

  /**
   * For tests: runs the jobs that are due now, one at a time and in order, and resolves with their number. It uses no timers, and fires
   * no schedule. If the handler throws, the attempt has failed, and `runDue` rejects with that error.
   */
  async runDue(db: Client, handler: Handler<T>, options: RunDueOptions = {}): Promise<number> {
    checkClient('runDue()', db);
    checkValue('the handler of runDue()', handler, FUNCTION);
    checkOptions('runDue()', options, {
      aheadMs: DELAY,
      attempts: integer(1),
      retryDelayMs: FUNCTION,
      inherited: INHERITED,
    });
    const { aheadMs = 0, ...others } = options;
    const [{ name }, client] = [this, new WorkerClient(db)];
    const { origin } = (await client.query<QueueState>(WORKER_SQL.watch, { name, limit: null }))[0]!;
    if (origin !== null && isCopy(db, origin) && options.inherited !== 'run')
      throw usageError(
        `the queue "${name}" has had a worker in another database, of which this is a copy`,
        "pass inherited: 'run'",
      );
    const claimed = new ClaimedJobs(client, workSettingsOf(name, { ...others, leaseMs: RUN_DUE_LEASE_MS }));
    let count = 0;
    for (const { id } of await client.query<{ id: string }>(WORKER_SQL.due, { name, aheadMs })) {
      const attempt = await claimed.claimById(id);
      if (attempt === undefined) continue;
      try {
        await attempt.run(handler);
        claimed.settle(attempt);
      } catch (error) {
        claimed.settle(attempt, attempt.reschedulingAfter(error));
        throw error;
      } finally {
        await claimed.store();
      }
      count++;
    }
    return count;
  }

  /** Returns up to `limit` jobs (default 100), ordered by state, priority and time. Finished jobs are deleted. */
  async list(
    db: Client,
    options: { readonly state?: JobState | undefined; readonly limit?: number | undefined } = {},
  ): Promise<StoredJob<T>[]> {
    checkClient('list()', db);
    checkOptions('list()', options, { state: oneOf(...STATES), limit: integer(1) });
    const states = [...STATES, ...LEASED_STATES].filter(state => stateOf(state) === (options.state ?? stateOf(state)));
    const query = db.query<ListedRow>(
      APPLICATION_SQL.list,
      [this.name, JSON.stringify(states), options.limit ?? 100],
      AS_NUMBERS,
    );
    return (await unlessMissing(Promise.resolve(query), [])).map(({ run_at, ...row }) => ({
      ...row,
      state: stateOf(row.state),
      payload: JSON.parse(row.payload) as OnceResult<T>,
      runAt: new Date(run_at),
      key: row.key ?? undefined,
      error: row.error ?? undefined,
    }));
  }

  /** Returns the number of jobs in each state. */
  async counts(db: Client): Promise<Record<JobState, number>> {
    checkClient('counts()', db);
    const query = db.query<{ state: string; count: number }>(APPLICATION_SQL.counts, [this.name], AS_NUMBERS);
    const counts = { waiting: 0, running: 0, failed: 0, held: 0 };
    for (const { state, count } of await unlessMissing(Promise.resolve(query), []))
      if (stateOf(state) in counts) counts[stateOf(state)] += count;
    return counts;
  }

  /** Returns failed or held jobs to the queue, with all their attempts. A held job keeps its due time. Resolves with their number. */
  retry(on: Target, which: { readonly id: string } | { readonly state: 'failed' | 'held' }): Promise<number> {
    return this.#change('retry', on, which, { id: NAME, state: oneOf('failed', 'held') });
  }

  /** Deletes jobs that are not running, and resolves with their number. A `key` matches only a job that has not started. */
  remove(
    on: Target,
    which: { readonly id: string } | { readonly key: string } | { readonly state: 'waiting' | 'failed' | 'held' },
  ): Promise<number> {
    return this.#change('remove', on, which, { id: NAME, key: NAME, state: oneOf('waiting', 'failed', 'held') });
  }

  async #change(verb: 'retry' | 'remove', on: Target, which: object, rules: Record<string, Rule>): Promise<number> {
    const { execute } = executorOf(`${verb}()`, on);
    checkOptions(`${verb}()`, which, rules);
    const [given, ...others] = Object.entries(which).filter(([, value]) => value !== undefined) as [string, string][];
    if (given === undefined || others.length > 0)
      throw usageError(`${verb}() needs exactly one of ${Object.keys(rules).join(', ')}`);
    return unlessMissing(
      execute(APPLICATION_SQL[`${verb} ${given[0]}` as keyof typeof APPLICATION_SQL], [this.name, given[1]]),
      0,
    );
  }
}

/**
 * Returns a queue. That needs no database, so any module can export one. Throws DqliteError USAGE for an invalid name.
 *
 *     export const welcome = defineQueue<{ userId: number }>('welcome');
 */
export function defineQueue<T = void>(name: string): JobQueue<T> {
  return new JobQueue<T>(name);
}
