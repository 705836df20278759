/** `dqlite-node/jobs` in three instances that embed a node, compared with graphile-worker and pg-boss on PostgreSQL with two standbys. */

import { setTimeout as sleep } from 'node:timers/promises';
import { median } from '../../test/support/median.ts';
import { HEAP_GROWTH, type Route } from './cluster.ts';
import { startEmbeddedCluster } from './embedded-cluster.ts';
import { sum } from './instances.ts';
import type { InstanceRequest, InstanceSetup, QueueName, Tuning } from './jobs-load.ts';
import { LoadProcess } from './load-process.ts';
import { describeRounds, interleave, selected, type Benchmark, type Plan } from './plan.ts';
import { postgresPrograms, startPostgres } from './postgres.ts';
import { scriptPath } from './processes.ts';
import { ROUND_TRIP_MS, startRelay } from './relay.ts';
import { eventually, newFolder, portOf } from './servers.ts';
import { medianCell, ratioCell, type Tables } from './tables.ts';

const QUEUES: readonly QueueName[] = ['ours', 'graphile-worker', 'pg-boss'];
/** The time that workers get to reach their rate. */
const RAMP_MS = 500;
const TRICKLED_JOBS = 30;
/** By default, pg-boss fetches jobs at this interval, so its turns last a multiple of it. */
const POLL_SECONDS = 2;

type Instance = LoadProcess<InstanceRequest, number[]>;
type Request = InstanceRequest extends infer Each ? (Each extends unknown ? Omit<Each, 'queue'> : never) : never;

/** The instances of one queue. The first is on the machine of the leader or primary. */
class Side {
  readonly queue: QueueName;
  readonly #instances: readonly Instance[];
  /** The highest rate with each tuning so far, which decides how many jobs a turn needs. */
  readonly #rates = new Map<Tuning, number>();

  constructor(queue: QueueName, instances: readonly Instance[]) {
    this.queue = queue;
    this.#instances = instances;
  }

  ask(position: number, request: Request): Promise<number[]> {
    return this.#instances[position]!.ask({ ...request, queue: this.queue });
  }

  askAll(request: Request): Promise<number[][]> {
    return Promise.all(this.#instances.map((_, position) => this.ask(position, request)));
  }

  /** Runs `measure` while all workers are busy. A turn whose queue runs empty is repeated with more jobs. */
  async whileBusy(tuning: Tuning, seconds: number, backlog: number, measure?: () => Promise<number>): Promise<number> {
    const isPolling = this.queue === 'pg-boss' && tuning === 'default';
    for (;;) {
      const jobs = backlog + Math.ceil(1.5 * (this.#rates.get(tuning) ?? 2000) * (seconds + RAMP_MS / 1000)) + 3000;
      await this.ask(0, { kind: 'fill', jobs });
      await this.askAll({ kind: 'start', tuning });
      await sleep(RAMP_MS);
      const before = await this.askAll({ kind: 'count' });
      const result = await (measure?.() ??
        sleep(1000 * (isPolling ? POLL_SECONDS * Math.ceil(seconds / POLL_SECONDS) : seconds)));
      const after = await this.askAll({ kind: 'count' });
      await this.askAll({ kind: 'stop' });
      const rate = sum(after.map(([count, atMs], i) => (1000 * (count! - before[i]![0]!)) / (atMs! - before[i]![1]!)));
      const hasRunEmpty = sum(after.map(([count]) => count!)) > jobs - 1500;
      this.#rates.set(tuning, Math.max(this.#rates.get(tuning) ?? 0, hasRunEmpty ? jobs : rate));
      if (!hasRunEmpty) return result ?? rate;
    }
  }

  /** The median time from the call of `add` on a follower to the start of the handler on any instance. */
  async startDelayMs(): Promise<number> {
    await this.askAll({ kind: 'start', tuning: 'default' });
    await sleep(RAMP_MS);
    await this.ask(1, { kind: 'trickle', jobs: TRICKLED_JOBS });
    const delaysMs: number[] = [];
    await eventually(async () => {
      delaysMs.push(...(await this.askAll({ kind: 'delays' })).flat());
      if (delaysMs.length < TRICKLED_JOBS) throw new Error(`${this.queue} has run ${delaysMs.length} jobs`);
    });
    await this.askAll({ kind: 'stop' });
    return median(delaysMs);
  }

  async writeMs(seconds: number): Promise<number> {
    return (await this.ask(1, { kind: 'write', seconds }))[0]!;
  }
}

interface Workload {
  readonly label: string;
  readonly unit: 'jobs/s' | 'adds/s' | 'ms';
  readonly roundTripMs?: number;
  /** The others have no such feature, or their result would say nothing new. */
  readonly queues?: readonly QueueName[];
  measure(side: Side, plan: Plan): Promise<number>;
}

const rate = (label: string, tuning: Tuning): Workload => ({
  label,
  unit: 'jobs/s',
  measure: (side, { seconds }) => side.whileBusy(tuning, seconds, 0),
});
const adds = (label: string, callers: readonly number[]): Workload => ({
  label,
  unit: 'adds/s',
  measure: async (side, { seconds }) =>
    sum(
      (
        await Promise.all(
          callers.map((count, position) => side.ask(position, { kind: 'add', callers: count, seconds })),
        )
      ).flat(),
    ),
});
const DEFAULT_RATE = rate('run, default settings', 'default');
const MANY_ADDS = adds('add, 16 callers', [6, 5, 5]);
const DELAY: Workload = { label: 'from add to start, idle workers', unit: 'ms', measure: side => side.startDelayMs() };
const WITHOUT_BOSS = QUEUES.slice(0, 2);
const FAR = { roundTripMs: ROUND_TRIP_MS };

const WORKLOADS: Readonly<Record<string, Workload>> = {
  rate: DEFAULT_RATE,
  tuned: rate('run, 500 jobs per instance', 'tuned'),
  complete: { ...rate('run with `complete`', 'complete'), queues: ['ours'] },
  optimistic: { ...rate('run with `complete`, optimistic', 'optimistic-complete'), queues: ['ours'] },
  'add-one': adds('add, one caller', [0, 1, 0]),
  add: MANY_ADDS,
  delay: DELAY,
  write: {
    label: "application's write, idle queue",
    unit: 'ms',
    queues: WITHOUT_BOSS,
    measure: (side, { seconds }) => side.writeMs(seconds),
  },
  'write-busy': {
    label: "application's write, busy queue",
    unit: 'ms',
    queues: WITHOUT_BOSS,
    measure: (side, { seconds }) => side.whileBusy('default', seconds, 0, () => side.writeMs(seconds)),
  },
  'rate-far': { ...DEFAULT_RATE, ...FAR },
  'add-far': { ...MANY_ADDS, ...FAR },
  'delay-far': { ...DELAY, ...FAR },
  backlog: {
    label: 'run, default settings, large backlog',
    unit: 'jobs/s',
    queues: WITHOUT_BOSS,
    measure: (side, { seconds, size }) => side.whileBusy('default', seconds, size),
  },
};

function startInstance(position: number, setup: InstanceSetup, password = ''): Instance {
  const args = [HEAP_GROWTH, scriptPath('jobs-load'), JSON.stringify(setup)];
  return new LoadProcess(`instance ${position + 1}`, args, { env: { ...process.env, PGPASSWORD: password } });
}

async function startTheirs(programs: string, directory: string, route: Route): Promise<Side[]> {
  const server = await startPostgres(programs, directory, {
    route,
    settings: ['shared_buffers=256MB', 'max_connections=200'],
  });
  const [localPort, delayedPort] = [portOf(server), await route(portOf(server))];
  const instances = [localPort, delayedPort, delayedPort].map((postgresPort, position) =>
    startInstance(position, { postgresPort }, server.secret),
  );
  return QUEUES.slice(1).map(queue => new Side(queue, instances));
}

async function measure(directory: string, plan: Plan): Promise<Tables> {
  const relay = startRelay(directory);
  const route: Route = (target, isFar) => relay.ask({ target, isFar });
  const { instances, checkLeader } = await startEmbeddedCluster(newFolder(directory, 'ours'), route, startInstance);
  const programs = plan.sides.includes('postgres') ? postgresPrograms() : undefined;
  const sides = [
    new Side('ours', instances),
    ...(programs === undefined ? [] : await startTheirs(programs, newFolder(directory, 'postgres'), route)),
  ];
  for (const side of sides) for (const position of instances.keys()) await side.ask(position, { kind: 'open' });
  const rows = [['workload', 'round trip ms', 'unit', ...QUEUES, 'ours : the better one']];
  for (const name of selected(Object.keys(WORKLOADS), plan.workloads)) {
    console.error(`measuring: ${name}`);
    const workload = WORKLOADS[name]!;
    const { label, unit, roundTripMs = 0, queues = QUEUES } = workload;
    const running = sides.filter(({ queue }) => queues.includes(queue));
    await relay.ask({ roundTripMs });
    for (const side of sides) await side.ask(0, { kind: 'clear' });
    // The first workload also warms up the JIT compilers of the nodes.
    for (const side of running)
      await workload.measure(side, { ...plan, seconds: rows.length === 1 ? plan['warm-up-seconds'] : plan.seconds });
    const [ours, ...theirs] = await interleave(running, plan.rounds, side => workload.measure(side, plan));
    await checkLeader();
    const better = theirs.toSorted((a, b) => median(a) - median(b)).at(unit === 'ms' ? 0 : -1);
    rows.push([
      label,
      String(roundTripMs),
      unit,
      ...QUEUES.map((_, i) => medianCell([ours, ...theirs][i], Number)),
      ratioCell(ours, better),
    ]);
  }
  const caption = `Three instances with empty handlers. The large backlog has ${plan.size.toLocaleString('en-US')} jobs. Measured in ${describeRounds(plan)}.`;
  return { tables: [[caption, rows]] };
}

export const jobs: Benchmark = {
  summary: 'The job queue in three instances, compared with graphile-worker and pg-boss',
  defaults: {
    rounds: 3,
    seconds: 2,
    'warm-up-seconds': 6,
    size: 1_000_000,
    sides: ['postgres'],
    workloads: Object.keys(WORKLOADS),
  },
  sides: ['postgres'],
  workloads: Object.keys(WORKLOADS),
  limitSeconds: 600,
  measure,
};
