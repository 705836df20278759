/**
 * A job queue in each tenant's `job` table. Every instance runs a worker, which wakes up when a database changes or a job
 * becomes due, and never polls. A job runs at least once. All times come from the leader's clock.
 */

import { once } from 'node:events';

const MAX_ATTEMPTS = 5;
/** If a worker has not finished a job after this time, another one takes it over. */
const LEASE_SECONDS = 10;
const FIRST_RETRY_SECONDS = 0.25;
/** Node.js fires a longer timer immediately. */
const MAX_TIMER_MS = 2 ** 31 - 1;

/** The job exists if and only if the transaction commits. */
export const enqueue = (tx, payload) => tx.sql`INSERT INTO job (payload) VALUES (${JSON.stringify(payload)})`;

/**
 * Runs the jobs of all matching databases until the client is closed. `handle` gets `{ db, key, payload, signal }`.
 * `key` is the same for all attempts of a job. Rejects if the cluster was restored: the application must then restart.
 */
export async function work(tenants, match, handle) {
  const timers = new Map();
  /** The databases that are being drained. True means that there was another change meanwhile. */
  const draining = new Map();

  async function wake(name) {
    if (draining.has(name)) return void draining.set(name, true);
    clearTimeout(timers.get(name));
    timers.delete(name);
    let seconds;
    do {
      draining.set(name, false);
      seconds = await drain(tenants, name, handle).catch(error => retryDelay(name, error));
    } while (draining.get(name));
    draining.delete(name);
    if (seconds !== null) timers.set(name, setTimeout(wake, Math.min(seconds * 1000, MAX_TIMER_MS), name).unref());
  }

  // The first event lists all databases, so it also finds the jobs that were left by a restart.
  for await (const { changed } of tenants.changes({ match, resume: true })) for (const name of changed) void wake(name);
}

function retryDelay(name, error) {
  // A new tenant has no job table until it is migrated, and that is a change too.
  if (error.code === 'CLOSED' || error.sqliteName === 'SQLITE_CANTOPEN' || /no such table/.test(error.message))
    return null;
  console.error(`${name}: ${error.message}`);
  return 1;
}

/** Runs the due jobs. Returns the seconds until the next one, or null if there is none. */
async function drain(tenants, name, handle) {
  const db = tenants.get(name);
  for (;;) {
    const { seconds } = await db.sql`
      SELECT min(run_at) - unixepoch('subsec') AS seconds FROM job WHERE run_at IS NOT NULL`.first();
    if (seconds === null || seconds > 0) return seconds;
    // Only one worker can claim a job, because the claim makes it due in the future.
    const job = await db.sql`
      UPDATE job SET attempts = attempts + 1, run_at = unixepoch('subsec') + ${LEASE_SECONDS}
      WHERE id = (SELECT id FROM job WHERE run_at <= unixepoch('subsec') ORDER BY run_at LIMIT 1)
      RETURNING id, payload, attempts`.first();
    if (job !== undefined) await run(db, name, job, handle);
  }
}

async function run(db, name, { id, payload, attempts }, handle) {
  try {
    if (attempts > MAX_ATTEMPTS) throw new Error('the worker did not finish the last attempt');
    const signal = AbortSignal.timeout((LEASE_SECONDS * 1000) / 2);
    // A handler that ignores the signal must not block the tenant's other jobs.
    const running = handle({ db, key: `${name}/${id}`, payload: JSON.parse(payload), signal });
    await Promise.race([running, once(signal, 'abort').then(() => signal.throwIfAborted())]);
  } catch (error) {
    const delay = attempts < MAX_ATTEMPTS ? FIRST_RETRY_SECONDS * 2 ** (attempts - 1) : null;
    // The number of attempts keeps a late worker from rescheduling a job that another one has taken over.
    await db.sql`UPDATE job SET run_at = unixepoch('subsec') + ${delay}, error = ${String(error)}
      WHERE id = ${id} AND attempts = ${attempts}`;
    return;
  }
  await db.sql`DELETE FROM job WHERE id = ${id}`;
}
