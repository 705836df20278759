/** Workers that record what happens to them, and faults of their calls. */

import type { TestContext } from 'node:test';
import { DqliteError, type Client } from '../../../src/client/index.ts';
import type { FailedAttempt, Handler, Job, JobQueue, Worker, WorkOptions } from '../../../src/drivers/jobs/index.ts';
import { until } from '../../support/wait.ts';

export const LEASE_MS = 1000;
export const never = (): Promise<never> => new Promise(() => {});

export interface Observed<T> {
  readonly worker: Worker;
  readonly runs: { readonly payload: T; readonly job: Job }[];
  readonly errors: { readonly error: DqliteError; readonly job: FailedAttempt | undefined }[];
  started(count: number): Promise<void>;
}

export function observe<T>(
  t: TestContext,
  queue: JobQueue<T>,
  db: Client,
  handler: Handler<T> = () => {},
  options: WorkOptions = {},
): Observed<T> {
  const runs: Observed<T>['runs'] = [];
  const errors: Observed<T>['errors'] = [];
  const worker = queue.work(db, (payload, job) => (runs.push({ payload: payload as T, job }), handler(payload, job)), {
    onError: (error, job) => errors.push({ error: error as DqliteError, job }),
    ...options,
  });
  t.after(() => worker.stop({ timeoutMs: 0 }).catch(() => {}));
  return { worker, runs, errors, started: count => until(() => runs.length >= count, `${count} starts`) };
}

export function untilCounts<T>(queue: JobQueue<T>, db: Client, expected: Record<string, number> = {}): Promise<void> {
  const isReached = async (): Promise<boolean> =>
    Object.entries(await queue.counts(db)).every(([state, count]) => count === (expected[state] ?? 0));
  return until(isReached, `the counts ${JSON.stringify(expected)}`);
}

/** Waits until a worker has stored the origin of its queue. */
export function untilWorking<T>(queue: JobQueue<T>, db: Client): Promise<void> {
  const hasOrigin = async (): Promise<boolean> =>
    (await db.sql`SELECT 1 FROM dqlite_job WHERE state = 'origin' AND name = ${queue.name}`.catch(() => [])).length > 0;
  return until(hasOrigin, 'the worker has started');
}

/** Passes each statement and batch of a client through `around`. Live queries and transactions are left alone. */
export function intercept(
  t: TestContext,
  db: Client,
  around: (sql: string, send: () => Promise<unknown>) => Promise<unknown>,
): void {
  const [collect, batch] = [db.collect.bind(db), db.batch.bind(db)];
  t.mock.method(db, 'collect', (...call: Parameters<Client['collect']>) =>
    around(call[0].plan.sql, () => collect(...call)),
  );
  t.mock.method(db, 'batch', (...call: Parameters<Client['batch']>) =>
    around((call[0][0] as { sql: string }).sql, () => batch(...call)),
  );
}

export const lostResponse = (): DqliteError =>
  new DqliteError('CONNECTION', 'the response was lost', { committed: 'unknown' });

/** Loses the first response to a statement. The result has the number of its executions. */
export function loseResponse(t: TestContext, db: Client, sql: string): { count: number } {
  const executions = { count: 0 };
  intercept(t, db, async (sent, send) => {
    const result = await send();
    if (sent === sql && ++executions.count === 1) throw lostResponse();
    return result;
  });
  return executions;
}

/** Returns the statements that a client has sent so far. */
export function recordStatements(t: TestContext, db: Client): string[] {
  const sent: string[] = [];
  intercept(t, db, (sql, send) => (sent.push(sql), send()));
  return sent;
}

/** Returns a function that holds back a client's statements, until its own result is called. */
export function pausable(t: TestContext, db: Client): () => () => void {
  let pause = Promise.withResolvers<void>();
  pause.resolve();
  intercept(t, db, (_, send) => pause.promise.then(send));
  t.after(() => pause.resolve());
  return () => (pause = Promise.withResolvers()).resolve;
}
