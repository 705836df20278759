/** A worker's duties besides running jobs: it holds the jobs of a copied database, fires the schedule, and rescues expired leases. */

import { Cron } from 'croner';
import { realClock } from '../../base/host/index.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import type { Client } from '../../client/index.ts';
import { report } from './attempt.ts';
import { jobIdAt, type WorkSettings } from './options.ts';
import { LEASED_STATES, WORKER_SQL, type QueueState } from './table.ts';
import { usageError, type WorkerClient } from './target.ts';

const LOST_LEASE = 'the worker stopped renewing its lease';
const NEVER = Number.MAX_SAFE_INTEGER;

type Origin = [clusterId: string | null, database: string];
type Inspection = QueueState & { readonly now: number };

/** Returns whether the queue was stored by another database or cluster. A cluster of C dqlite gets its id only with its upgrade. */
export function isCopy(db: Client, stored: string): boolean {
  const [clusterId, database] = JSON.parse(stored) as Origin;
  return database !== db.databaseName || (clusterId !== null && clusterId !== (db.clusterId ?? clusterId));
}

/** Returns the first tick of a stored schedule after a time. */
export function nextTick(schedule: string, afterMs: number): number {
  const [pattern, timezone] = JSON.parse(schedule) as [string, string];
  return new Cron(pattern, { timezone }).nextRun(new Date(afterMs))?.getTime() ?? NEVER;
}

function describeSchedule(schedule: string): string {
  const [pattern, timeZone] = JSON.parse(schedule) as [string, string];
  return `"${pattern}" (${timeZone})`;
}

/** Returns the schedule as it is stored. Throws DqliteError USAGE. */
function scheduleOf(pattern: string, timeZone = 'UTC'): string {
  const schedule = JSON.stringify([pattern, timeZone]);
  try {
    if (nextTick(schedule, realClock.wallMs()) !== NEVER) return schedule;
    throw new Error('it never fires');
  } catch (error) {
    const hint = "pass a pattern such as '30 2 * * *' (minute, hour, day, month, weekday)";
    throw usageError(`the cron pattern "${pattern}" is invalid: ${messageOf(error)}`, hint);
  }
}

export class Upkeep {
  readonly #client: WorkerClient;
  readonly #settings: WorkSettings;
  /** Undefined without `cron`. */
  readonly #schedule: string | undefined;
  /** Once it has stored its pattern, a worker follows the stored one, so that two versions in a rollout do not alternate. */
  #hasStoredSchedule = false;
  #reportedSchedule: string | undefined = undefined;
  #hasReportedHeld = false;
  #clockOffsetMs = 0;

  /** Throws DqliteError USAGE for an invalid schedule. */
  constructor(client: WorkerClient, settings: WorkSettings) {
    this.#client = client;
    this.#settings = settings;
    this.#schedule = settings.cron === undefined ? undefined : scheduleOf(settings.cron, settings.timeZone);
  }

  /** An estimate of the leader's clock. It runs slightly ahead, which costs at most a claim that finds nothing. */
  get leaderNowMs(): number {
    return realClock.monotonicMs() + this.#clockOffsetMs;
  }

  /** When `run` has work next, by the leader's clock. */
  nextDutyMs({ expiry, tick }: QueueState): number {
    return Math.min(expiry ?? Infinity, this.#schedule === undefined ? Infinity : (tick ?? 0));
  }

  /** Performs the duties that are due, and resolves with the queue's state after them. Its origin is then this database. */
  async run(): Promise<QueueState> {
    const { name, globalConcurrency: limit = null } = this.#settings;
    for (;;) {
      const sentMs = realClock.monotonicMs();
      const { now, ...state } = (await this.#client.query<Inspection>(WORKER_SQL.inspect, { name, limit }))[0]!;
      this.#clockOffsetMs = now + 1 - sentMs;
      const duty =
        this.#storeOrigin(state) ?? this.#reportHeld() ?? this.#keepSchedule(state, now) ?? this.#rescue(state, now);
      if (duty === undefined) return state;
      await duty;
    }
  }

  #storeOrigin({ origin: stored }: QueueState): Promise<unknown> | undefined {
    const client = this.#client;
    const { name, inherited } = this.#settings;
    const { clusterId = null, databaseName } = client.db;
    const origin = JSON.stringify([clusterId, databaseName] satisfies Origin);
    if (stored === null) return client.query(WORKER_SQL.addOrigin, { name, origin });
    const isInherited = isCopy(client.db, stored);
    if (stored === origin || (!isInherited && clusterId === null)) return undefined;
    const holding = isInherited && inherited !== 'run' ? [WORKER_SQL.hold, WORKER_SQL.dropSchedule] : [];
    this.#hasReportedHeld = false;
    return client.batch([
      ...holding.map(sql => [sql, { name, stored }] as const),
      [WORKER_SQL.replaceOrigin, { name, stored, origin }],
    ]);
  }

  #reportHeld(): Promise<void> | undefined {
    if (this.#hasReportedHeld) return undefined;
    return this.#client.query<{ count: number }>(WORKER_SQL.countHeld, { name: this.#settings.name }).then(([row]) => {
      this.#hasReportedHeld = true;
      if (row!.count === 0) return;
      const message = `${row!.count === 1 ? '1 job is' : `${row!.count} jobs are`} held, because this database is a fork or was restored`;
      const hint =
        "run them with queue.retry(db, { state: 'held' }), or delete them with queue.remove(db, { state: 'held' })";
      report(this.#settings, new DqliteError('CONFIGURATION', message, { hint }));
    });
  }

  #keepSchedule({ schedule, tick, origin }: QueueState, now: number): Promise<unknown> | undefined {
    const own = this.#schedule;
    if (own === undefined) return undefined;
    const { name } = this.#settings;
    this.#hasStoredSchedule ||= schedule === own;
    if (schedule === null || !this.#hasStoredSchedule) {
      const storing = this.#client.query(WORKER_SQL.setSchedule, { name, schedule: own, next: nextTick(own, now) });
      return storing.then(() => (this.#hasStoredSchedule = true));
    }
    if (schedule !== own && schedule !== this.#reportedSchedule) this.#reportSchedule(schedule);
    if (tick! > now) return undefined;
    return this.#client.batch([
      [WORKER_SQL.advance, { name, tick, schedule, origin, next: nextTick(schedule, now) }],
      [WORKER_SQL.addTick, { name, tick, id: jobIdAt(tick!) }],
    ]);
  }

  /** The other worker may be gone, as after a canceled rollout. */
  #reportSchedule(schedule: string): void {
    this.#reportedSchedule = schedule;
    const message = `another worker has changed the schedule from ${describeSchedule(this.#schedule!)} to ${describeSchedule(schedule)}, which now applies`;
    report(
      this.#settings,
      new DqliteError('CONFIGURATION', message, {
        hint: 'unless this is a deployment, restart a worker that has the right pattern',
      }),
    );
  }

  #rescue({ expiry }: QueueState, now: number): Promise<void> | undefined {
    if (expiry === null || expiry > now) return undefined;
    const { name, attempts, leaseMs } = this.#settings;
    const parameters = { name, attempts, error: LOST_LEASE, graceMs: Math.ceil(leaseMs / 2), lateMs: leaseMs / 5 };
    return this.#client
      .query<{ id: string; state: string; attempts: number }>(WORKER_SQL.rescue, parameters)
      .then(rows => {
        for (const { id, state, attempts: attempt } of rows) {
          if (LEASED_STATES.includes(state)) continue;
          report(this.#settings, new DqliteError('TIMEOUT', LOST_LEASE), {
            id,
            attempt,
            willRetry: state === 'waiting',
          });
        }
      });
  }
}
