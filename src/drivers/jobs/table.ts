/**
 * The table of all queues, and its statements (design rules, "Jobs"). Besides jobs, it has one `origin` row for each queue that has
 * had a worker, and one `schedule` row for each queue with a cron pattern. `run_at` is when a job is due, its lease ends, or it failed.
 *
 * The statements name their index, because statistics of an empty queue would make the planner scan a full one.
 */

import { JOB_TABLE as TABLE } from '../../base/lib/helper-tables.ts';
import { NOW_MS_SQL as NOW } from '../../client/coordination/index.ts';

export const SCHEMA: readonly string[] = [
  `CREATE TABLE IF NOT EXISTS ${TABLE} (id TEXT PRIMARY KEY, name TEXT NOT NULL, state TEXT NOT NULL DEFAULT 'waiting',
  priority INTEGER NOT NULL DEFAULT 3 CHECK (priority BETWEEN 1 AND 5), run_at INTEGER NOT NULL,
  attempts INTEGER NOT NULL DEFAULT 0, key TEXT, lease TEXT, error TEXT, payload TEXT NOT NULL) STRICT, WITHOUT ROWID`,
  `CREATE INDEX IF NOT EXISTS ${TABLE}_next ON ${TABLE} (name, state, priority, run_at)`,
  `CREATE UNIQUE INDEX IF NOT EXISTS ${TABLE}_key ON ${TABLE} (name, key) WHERE key IS NOT NULL`,
];

/** A job whose lease has expired still belongs to its worker for one or two grace periods. */
export const LEASED_STATES: readonly string[] = ['running', 'overdue', 'overdue-again'];

export const RETRY_BACKOFF = { firstMs: 1000, maxMs: 3_600_000 } as const;

const BY_ID = `${TABLE} INDEXED BY sqlite_autoindex_${TABLE}_1`;
const BY_STATE = `${TABLE} INDEXED BY ${TABLE}_next`;
/** Listing the priorities lets the index skip the jobs that are not due. */
const ANY_PRIORITY = 'priority IN (1, 2, 3, 4, 5)';
const IS_LEASED = `state IN (${LEASED_STATES.map(state => `'${state}'`).join(', ')})`;
const HAS_GIVEN_LEASE = '(id, lease) IN (SELECT value ->> 0, value ->> 1 FROM json_each(:jobs))';
const ORIGIN = `(SELECT payload FROM ${BY_ID} WHERE id = 'origin:' || :name)`;
const IS_SCHEDULE = "id = 'schedule:' || :name";
const RUNNING_COUNT = `(SELECT count(*) FROM ${BY_STATE} WHERE name = :name AND ${IS_LEASED})`;
const UNLESS_DUPLICATE = 'ON CONFLICT (name, key) WHERE key IS NOT NULL DO NOTHING';
const INSERT = `INSERT INTO ${TABLE} (name, id, priority, run_at, key, payload)`;
const START = `UPDATE ${BY_ID} SET state = 'running', lease = :lease, run_at = ${NOW} + :leaseMs, attempts = attempts + 1, key = NULL`;

const earliest = (condition: string): string =>
  `(SELECT min(run_at) FROM ${BY_STATE} WHERE name = :name AND ${condition} AND ${ANY_PRIORITY})`;

/** What a worker must know about its queue. The times are those of the leader's clock. */
export interface QueueState {
  /** When the next job is due. Null if none waits, or `globalConcurrency` is reached. */
  readonly due: number | null;
  /** When the next lease ends. */
  readonly expiry: number | null;
  readonly origin: string | null;
  readonly schedule: string | null;
  readonly tick: number | null;
}

const STATE = `SELECT CASE WHEN :limit IS NULL OR ${RUNNING_COUNT} < :limit THEN ${earliest("state = 'waiting'")} END AS due,
  ${earliest(IS_LEASED)} AS expiry, ${ORIGIN} AS origin,
  (SELECT payload FROM ${BY_ID} WHERE ${IS_SCHEDULE}) AS schedule, (SELECT run_at FROM ${BY_ID} WHERE ${IS_SCHEDULE}) AS tick`;

/** The statements of an application. ORMs may run them, so their parameters are positional, and begin with the queue's name. */
export const APPLICATION_SQL: Readonly<
  Record<
    'add' | 'addMany' | 'complete' | 'list' | 'counts' | `retry ${'id' | 'state'}` | `remove ${'id' | 'key' | 'state'}`,
    string
  >
> = {
  add: `${INSERT} VALUES (?, ?, ?, coalesce(?, ${NOW} + ?), ?, ?) ${UNLESS_DUPLICATE}`,
  addMany: `${INSERT} SELECT ?, value ->> 0, value ->> 1, coalesce(value ->> 2, ${NOW} + (value ->> 3)), value ->> 4, value ->> 5
  FROM json_each(?) WHERE true ${UNLESS_DUPLICATE}`,
  complete: `DELETE FROM ${BY_ID} WHERE name = ? AND id = ? AND lease = ?`,
  list: `SELECT id, state, payload, priority, run_at, attempts, key, error FROM ${BY_STATE}
  WHERE name = ? AND state IN (SELECT value FROM json_each(?)) ORDER BY state, priority, run_at, id LIMIT ?`,
  counts: `SELECT state, count(*) AS count FROM ${BY_STATE} WHERE name = ? GROUP BY state`,
  'retry id': retrySql(BY_ID, 'id'),
  'retry state': retrySql(BY_STATE, 'state'),
  'remove id': `DELETE FROM ${BY_ID} WHERE name = ? AND id = ? AND state IN ('waiting', 'failed', 'held')`,
  'remove key': `DELETE FROM ${TABLE} INDEXED BY ${TABLE}_key WHERE name = ? AND key = ?`,
  'remove state': `DELETE FROM ${BY_STATE} WHERE name = ? AND state = ?`,
};

function retrySql(source: string, column: string): string {
  return `UPDATE ${source} SET state = 'waiting', attempts = 0, run_at = iif(state = 'held', run_at, ${NOW})
  WHERE name = ? AND ${column} = ? AND +state IN ('failed', 'held')`;
}

type WorkerStatement =
  | ('watch' | 'inspect' | 'claim' | 'payloads' | 'unclaim' | 'renew' | 'finish' | 'reschedule' | 'purge' | 'rescue')
  | (
      | 'addOrigin'
      | 'hold'
      | 'dropSchedule'
      | 'replaceOrigin'
      | 'countHeld'
      | 'setSchedule'
      | 'advance'
      | 'addTick'
      | 'due'
      | 'start'
    );

/** The statements of a worker. A `run_at` of 0 puts a job ahead of the others of its priority. */
export const WORKER_SQL: Readonly<Record<WorkerStatement, string>> = {
  watch: STATE,
  inspect: `${STATE}, ${NOW} AS now`,
  // A negative LIMIT would mean no limit.
  claim: `${START} WHERE id IN (SELECT id FROM ${BY_STATE}
  WHERE name = :name AND state = 'waiting' AND ${ANY_PRIORITY} AND run_at <= ${NOW} AND ${ORIGIN} = :origin ORDER BY priority, run_at
  LIMIT CASE WHEN :limit IS NULL THEN :count ELSE max(0, min(:count, :limit - ${RUNNING_COUNT})) END)
  RETURNING id, priority, attempts, iif(length(CAST(payload AS BLOB)) <= :payloadBytes, payload, NULL) AS payload`,
  payloads: `SELECT id, priority, attempts, payload FROM ${BY_ID} WHERE ${HAS_GIVEN_LEASE}`,
  unclaim: `UPDATE ${BY_STATE} SET state = 'waiting', lease = NULL, run_at = 0, attempts = attempts - 1
  WHERE name = :name AND ${IS_LEASED} AND lease = :lease`,
  renew: `UPDATE ${BY_ID} SET state = 'running', run_at = ${NOW} + :leaseMs WHERE ${HAS_GIVEN_LEASE} RETURNING id, lease`,
  finish: `DELETE FROM ${BY_ID} WHERE ${HAS_GIVEN_LEASE}`,
  // Without a delay, the job is released, and its attempt does not count.
  reschedule: `UPDATE ${BY_ID} SET state = :state, lease = NULL, error = coalesce(:error, error),
  run_at = coalesce(${NOW} + :delayMs, 0), attempts = attempts - (:delayMs IS NULL) WHERE id = :id AND lease = :lease`,
  purge: `DELETE FROM ${BY_ID} WHERE id IN (SELECT id FROM ${BY_STATE}
  WHERE name = :name AND state = 'failed' AND ${ANY_PRIORITY} AND run_at < ${NOW} - :keepMs LIMIT 100)`,
  // An expired lease first gets a grace period. It gets a second if this statement is late, because the renewal may have been blocked too.
  rescue: `UPDATE ${BY_STATE} SET (state, lease, error, run_at) = (
  SELECT iif(state = 'running', 'overdue', 'overdue-again'), lease, error, ${NOW} + :graceMs
  WHERE state = 'running' OR state = 'overdue' AND run_at < ${NOW} - :lateMs
  UNION ALL SELECT 'failed', NULL, :error, ${NOW} WHERE attempts >= :attempts
  UNION ALL SELECT 'waiting', NULL, :error,
  iif(attempts = 1, 0, ${NOW} + min(${RETRY_BACKOFF.firstMs} << min(attempts - 1, 22), ${RETRY_BACKOFF.maxMs})))
  WHERE name = :name AND ${IS_LEASED} AND ${ANY_PRIORITY} AND run_at <= ${NOW} RETURNING id, state, attempts`,
  addOrigin: `INSERT INTO ${TABLE} (id, name, state, run_at, payload) VALUES ('origin:' || :name, :name, 'origin', 0, :origin)
  ON CONFLICT (id) DO NOTHING`,
  hold: `UPDATE ${BY_STATE} SET state = 'held', key = NULL, lease = NULL, run_at = iif(state = 'waiting', run_at, ${NOW})
  WHERE name = :name AND (state = 'waiting' OR ${IS_LEASED}) AND ${ORIGIN} = :stored`,
  dropSchedule: `DELETE FROM ${BY_ID} WHERE ${IS_SCHEDULE} AND ${ORIGIN} = :stored`,
  replaceOrigin: `UPDATE ${BY_ID} SET payload = :origin WHERE id = 'origin:' || :name AND payload = :stored`,
  countHeld: `SELECT count(*) AS count FROM ${BY_STATE} WHERE name = :name AND state = 'held'`,
  // A tick that is already due survives a change of the pattern.
  setSchedule: `INSERT INTO ${TABLE} (id, name, state, run_at, payload) VALUES ('schedule:' || :name, :name, 'schedule', :next, :schedule)
  ON CONFLICT (id) DO UPDATE SET payload = :schedule, run_at = iif(run_at <= ${NOW}, run_at, :next) WHERE payload <> :schedule`,
  advance: `UPDATE ${BY_ID} SET run_at = :next
  WHERE ${IS_SCHEDULE} AND run_at = :tick AND run_at <= ${NOW} AND payload = :schedule AND ${ORIGIN} = :origin`,
  addTick: `${INSERT} SELECT :name, :id, 3, :tick, 'dqlite:cron', 'null' WHERE changes() = 1 ${UNLESS_DUPLICATE}`,
  due: `SELECT id FROM ${BY_STATE} WHERE name = :name AND state = 'waiting' AND ${ANY_PRIORITY} AND run_at <= ${NOW} + :aheadMs
  ORDER BY priority, run_at, id`,
  start: `${START} WHERE id = :id AND state = 'waiting' RETURNING id, priority, attempts, payload`,
};
