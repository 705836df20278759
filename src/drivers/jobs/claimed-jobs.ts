/** The jobs that a worker has claimed, from their claim until their outcome is stored. Every write after a claim is safe to repeat. */

import { randomUUID } from 'node:crypto';
import { MIB } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { Attempt, type ClaimedRow, type Rescheduling } from './attempt.ts';
import type { WorkSettings } from './options.ts';
import { WORKER_SQL } from './table.ts';
import type { WorkerClient } from './target.ts';

/** A write may return 8 MiB. Payloads that exceed their share of this size are read after the claim. */
const MAX_CLAIMED_BYTES = 4 * MIB;

const fencesOf = (attempts: readonly Attempt[]): string =>
  JSON.stringify(attempts.map(({ row, lease }) => [row.id, lease]));

export class ClaimedJobs {
  readonly #client: WorkerClient;
  readonly #settings: WorkSettings;
  readonly #attempts = new Set<Attempt>();
  /** The outcomes that are not stored yet. Undefined stands for success. */
  readonly #outcomes = new Map<Attempt, Rescheduling | undefined>();
  /** The token of a claim that may have taken jobs which this worker does not know. */
  #openClaim: string | undefined = undefined;

  constructor(client: WorkerClient, settings: WorkSettings) {
    this.#client = client;
    this.#settings = settings;
  }

  get isEmpty(): boolean {
    return this.#attempts.size === 0 && this.#openClaim === undefined;
  }

  /** Claims up to `count` due jobs, if the queue still has this origin. After a failure, `releaseOpenClaim` must follow. */
  async claim(count: number, origin: string): Promise<Attempt[]> {
    const { name, leaseMs, globalConcurrency: limit = null } = this.#settings;
    const lease = (this.#openClaim = randomUUID());
    const parameters = { name, lease, leaseMs, origin, count, limit, payloadBytes: MAX_CLAIMED_BYTES / count };
    let rows = await this.#client.query<ClaimedRow>(WORKER_SQL.claim, parameters).catch((error: unknown) => {
      if (error instanceof DqliteError && error.committed === false) this.#openClaim = undefined;
      throw error;
    });
    if (rows.some(({ payload }) => payload === null))
      rows = await this.#client.query(WORKER_SQL.payloads, { jobs: JSON.stringify(rows.map(({ id }) => [id, lease])) });
    this.#openClaim = undefined;
    return rows.sort((a, b) => a.priority - b.priority).map(row => this.#track(row, lease));
  }

  /** Claims one job, if it still waits. */
  async claimById(id: string): Promise<Attempt | undefined> {
    const lease = randomUUID();
    const [row] = await this.#client.query<ClaimedRow>(WORKER_SQL.start, {
      id,
      lease,
      leaseMs: this.#settings.leaseMs,
    });
    return row && this.#track(row, lease);
  }

  #track(row: ClaimedRow, lease: string): Attempt {
    const attempt = new Attempt(this.#settings, row, lease);
    this.#attempts.add(attempt);
    return attempt;
  }

  async releaseOpenClaim(): Promise<void> {
    if (this.#openClaim === undefined) return;
    await this.#client.query(WORKER_SQL.unclaim, { name: this.#settings.name, lease: this.#openClaim });
    this.#openClaim = undefined;
  }

  /** Extends all leases, and aborts the attempts that have lost their job. */
  async renew(): Promise<void> {
    const attempts = [...this.#attempts];
    if (attempts.length === 0) return;
    const parameters = { jobs: fencesOf(attempts), leaseMs: this.#settings.leaseMs };
    const rows = await this.#client.query<{ id: string; lease: string }>(WORKER_SQL.renew, parameters);
    const kept = new Map(rows.map(({ id, lease }) => [id, lease]));
    for (const attempt of attempts) {
      const isRunning = this.#attempts.has(attempt) && !this.#outcomes.has(attempt);
      if (isRunning && !attempt.hasCalledComplete && kept.get(attempt.row.id) !== attempt.lease)
        attempt.controller.abort(attempt.lostError());
    }
  }

  /** Records the outcome of an attempt for the next `store`. Without `rescheduling`, it has succeeded. */
  settle(attempt: Attempt, rescheduling?: Rescheduling): void {
    this.#outcomes.set(attempt, rescheduling);
  }

  /** Stores the recorded outcomes, and resolves with whether there were any. */
  async store(): Promise<boolean> {
    const outcomes = [...this.#outcomes];
    const succeeded = outcomes.flatMap(([attempt, rescheduling]) => (rescheduling === undefined ? [attempt] : []));
    const updates = outcomes.flatMap(([{ row, lease }, rescheduling]) =>
      rescheduling === undefined ? [] : [[WORKER_SQL.reschedule, { id: row.id, lease, ...rescheduling }] as const],
    );
    const { name, keepFailedMs: keepMs } = this.#settings;
    // Delete separately, because that succeeds even in a database that is too full for the updates.
    if (succeeded.length > 0) await this.#client.query(WORKER_SQL.finish, { jobs: fencesOf(succeeded) });
    this.#forget(succeeded);
    if (updates.length > 0) {
      await this.#client.batch([...updates, [WORKER_SQL.purge, { name, keepMs }]]).catch((failure: unknown) => {
        if (!(failure instanceof DqliteError) || failure.sqliteName?.startsWith('SQLITE_FULL') !== true) throw failure;
        // The text of an error can need a new page.
        return this.#client.batch(updates.map(([sql, parameters]) => [sql, { ...parameters, error: null }]));
      });
    }
    this.#forget(outcomes.map(([attempt]) => attempt));
    return outcomes.length > 0;
  }

  #forget(attempts: readonly Attempt[]): void {
    for (const attempt of attempts) {
      this.#attempts.delete(attempt);
      this.#outcomes.delete(attempt);
    }
  }
}
