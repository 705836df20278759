/**
 * One instance of the application that `jobs.ts` measures. Its argument is an `InstanceSetup` in JSON. It embeds a node or
 * connects to PostgreSQL, and then answers each `InstanceRequest`. An error of a queue ends the process.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { defineQueue } from '../../src/drivers/jobs/index.ts';
import { Node } from '../../src/node/index.ts';
import { load } from '../../test/support/builds/packages.ts';
import { median } from '../../test/support/median.ts';
import type { EmbeddedNode } from './embedded-cluster.ts';
import { answerRequests } from './load-process.ts';
import { repeat } from './plan.ts';
import { postgresPool } from './postgres.ts';

/** PostgreSQL's password is in PGPASSWORD. */
export type InstanceSetup = EmbeddedNode | { readonly postgresPort: number };
export type QueueName = 'ours' | 'graphile-worker' | 'pg-boss';
export type Tuning = 'default' | 'tuned' | 'complete' | 'optimistic-complete';

export type InstanceRequest = { readonly queue: QueueName } & (
  | { readonly kind: 'fill'; readonly jobs: number }
  | { readonly kind: 'start'; readonly tuning: Tuning }
  | { readonly kind: 'add'; readonly callers: number; readonly seconds: number }
  | { readonly kind: 'trickle'; readonly jobs: number }
  | { readonly kind: 'write'; readonly seconds: number }
  | { readonly kind: 'open' | 'clear' | 'count' | 'delays' | 'stop' }
);

interface Payload {
  readonly n: number;
  /** When the job was added, on a clock that all processes share. */
  readonly atMs?: number;
}

interface Queue {
  add(payload: Payload): Promise<unknown>;
  /** Adds jobs until this many wait. */
  fill(jobs: number): Promise<void>;
  clear(): Promise<unknown>;
  /** One write of the application, in the queue's database. */
  write(): Promise<unknown>;
  /** Resolves with a function that stops the worker. */
  work(handler: (payload: Payload) => void, tuning: Tuning): Promise<() => Promise<unknown>>;
}

const CONCURRENCY = 10;
/** How many jobs each tuned worker holds. */
const TUNED_JOBS = 500;
const FILL_BATCH = 10_000;
const VISITS = 'CREATE TABLE IF NOT EXISTS visit (path TEXT)';
const VISIT = "INSERT INTO visit VALUES ('/')";

const setup = JSON.parse(process.argv[2]!) as InstanceSetup;
const sharedMs = (): number => Number(process.hrtime.bigint()) / 1e6;

function exit(error: unknown): never {
  console.error(error);
  process.exit(1);
}

async function openOurs(node: Node): Promise<Queue> {
  const db = await node.connect('bench.db', { idleTimeoutMs: 3_600_000 });
  const queue = defineQueue<Payload>('task');
  await db.exec(VISITS);
  return {
    add: payload => queue.add(db, payload),
    async fill(jobs) {
      for (let left = jobs - (await queue.counts(db)).waiting; left > 0; left -= FILL_BATCH)
        await queue.addMany(
          db,
          Array.from({ length: Math.min(left, FILL_BATCH) }, (_, n) => ({ payload: { n } })),
        );
    },
    clear: () => queue.remove(db, { state: 'waiting' }),
    write: () => db.exec(VISIT),
    async work(handler, tuning) {
      const retries = tuning === 'optimistic-complete' ? 10 : 0;
      const worker = queue.work(
        db,
        async (payload, job) => {
          if (tuning.endsWith('complete')) await db.transaction(job.complete, { retries });
          handler(payload);
        },
        { onError: exit, ...(tuning === 'tuned' && { concurrency: TUNED_JOBS }) },
      );
      return () => worker.stop();
    },
  };
}

/** The parts of a queue on PostgreSQL that use SQL. `insert` adds `$1` jobs. */
async function onPostgres(
  port: number,
  table: string,
  isWaiting: string,
  insert: string,
): Promise<Pick<Queue, 'fill' | 'clear' | 'write'>> {
  const pool = postgresPool(port, process.env['PGPASSWORD']!, 1);
  await pool.query(VISITS);
  return {
    async fill(jobs) {
      await pool.query(`DELETE FROM ${table} WHERE NOT (${isWaiting})`);
      const { rows } = await pool.query<{ count: string }>(`SELECT count(*) FROM ${table}`);
      await pool.query(insert, [jobs - Number(rows[0]!.count)]);
      await pool.query(`VACUUM ANALYZE ${table}`);
    },
    clear: () => pool.query(`TRUNCATE ${table} CASCADE`),
    write: () => pool.query(VISIT),
  };
}

const urlOf = (port: number): string => `postgres://postgres:${process.env['PGPASSWORD']}@127.0.0.1:${port}/postgres`;

interface Graphile {
  Logger: new (factory: () => (level: string, message: string) => void) => object;
  makeWorkerUtils(
    options: object,
  ): Promise<{ migrate(): Promise<void>; addJob(name: string, payload: object): Promise<unknown> }>;
  run(options: object): Promise<{ stop(): Promise<void> }>;
}

async function openGraphile(port: number): Promise<Queue> {
  const graphile = await load<Graphile>('graphile-worker');
  const common = { connectionString: urlOf(port), logger: new graphile.Logger(() => () => {}) };
  const utils = await graphile.makeWorkerUtils(common);
  await utils.migrate();
  // The first job creates the row of its task.
  await utils.addJob('task', { n: 0 });
  const insert = `INSERT INTO graphile_worker._private_jobs (task_id, payload)
    SELECT (SELECT min(id) FROM graphile_worker._private_tasks), json_build_object('n', n) FROM generate_series(1, $1) n`;
  return {
    ...(await onPostgres(port, 'graphile_worker._private_jobs', 'locked_at IS NULL', insert)),
    add: payload => utils.addJob('task', payload),
    async work(handler, tuning) {
      const batching = { localQueue: { size: TUNED_JOBS }, completeJobBatchDelay: 0, failJobBatchDelay: 0 };
      const preset = { worker: { concurrentJobs: CONCURRENCY, ...(tuning === 'tuned' && batching) } };
      const runner = await graphile.run({
        ...common,
        noHandleSignals: true,
        parsedCronItems: [],
        taskList: { task: handler },
        preset,
      });
      return () => runner.stop();
    },
  };
}

interface Boss {
  on(event: 'error', listener: (error: unknown) => void): Boss;
  start(): Promise<unknown>;
  createQueue(name: string): Promise<void>;
  send(name: string, payload: object): Promise<unknown>;
  work(name: string, options: object, handler: (jobs: { data: Payload }[]) => Promise<void>): Promise<unknown>;
  offWork(name: string, options: object): Promise<void>;
}

async function openBoss(port: number): Promise<Queue> {
  const { PgBoss } = await load<{ PgBoss: new (options: object) => Boss }>('pg-boss');
  const boss = new PgBoss({ connectionString: urlOf(port) }).on('error', exit);
  await boss.start();
  await boss.createQueue('task');
  const insert = `INSERT INTO pgboss.job (name, data, policy)
    SELECT 'task', jsonb_build_object('n', n), 'standard' FROM generate_series(1, $1) n`;
  return {
    ...(await onPostgres(port, 'pgboss.job', "state = 'created'", insert)),
    add: payload => boss.send('task', payload),
    async work(handler, tuning) {
      const batching = { batchSize: TUNED_JOBS / CONCURRENCY, burstWhenBatchFull: true, pollingIntervalSeconds: 0.5 };
      const options = { localConcurrency: CONCURRENCY, ...(tuning === 'tuned' && batching) };
      await boss.work('task', options, async jobs => jobs.forEach(({ data }) => handler(data)));
      return () => boss.offWork('task', { wait: true });
    },
  };
}

async function startNode({ id, join, ...location }: EmbeddedNode): Promise<Node> {
  return Node.start({ ...location, id: BigInt(id), roles: {}, ...(join.length > 0 && { join }), stderrLevel: 'error' });
}

const server = 'postgresPort' in setup ? setup.postgresPort : await startNode(setup);
const queues = new Map<QueueName, Queue>();
let stop: (() => Promise<unknown>) | undefined;
let count = 0;
const delaysMs: number[] = [];

function handle({ atMs }: Payload): void {
  count++;
  if (atMs !== undefined) delaysMs.push(sharedMs() - atMs);
}

function open(name: QueueName): Promise<Queue> {
  if (typeof server !== 'number') return openOurs(server);
  return name === 'pg-boss' ? openBoss(server) : openGraphile(server);
}

async function answer(request: InstanceRequest): Promise<number[] | void> {
  const queue = queues.get(request.queue)!;
  switch (request.kind) {
    case 'open':
      return void queues.set(request.queue, await open(request.queue));
    case 'fill':
      return queue.fill(request.jobs);
    case 'clear':
      return void (await queue.clear());
    case 'start':
      count = 0;
      return void (stop = await queue.work(handle, request.tuning));
    case 'stop':
      return void (await stop!());
    case 'count':
      return [count, sharedMs()];
    case 'delays':
      return delaysMs.splice(0);
    case 'add':
      return [(await repeat(request.callers, request, (_, n) => queue.add({ n }))).rate];
    case 'trickle':
      for (let n = 0; n < request.jobs; n++)
        await queue.add({ n, atMs: sharedMs() }).then(() => sleep(20 + 20 * Math.random()));
      return;
    case 'write': {
      const timesMs: number[] = [];
      await repeat(1, request, async () => {
        const startMs = performance.now();
        await queue.write();
        timesMs.push(performance.now() - startMs);
      });
      return [median(timesMs)];
    }
  }
}

await answerRequests(async (request: InstanceRequest) => (await answer(request)) ?? []);
process.exit();
