/**
 * One application on three of our nodes, on PostgreSQL with two synchronous standbys, and on three C nodes. The sides
 * take short turns, so that a drift in the machine's speed affects all of them. A second cluster of the same build shows
 * how much of a ratio is noise.
 */

import { ROOT } from '../../test/support/paths.ts';
import type { ApplicationRequest, Turn } from './application-load.ts';
import { APPLICATION_WORKLOADS, type ApplicationWorkload } from './applications.ts';
import type { Route } from './cluster.ts';
import { LoadProcess } from './load-process.ts';
import { describeRounds, inTurnOrder, selected, warmUpInTurns, type Benchmark, type Limit, type Plan } from './plan.ts';
import { postgresPrograms, startPostgres } from './postgres.ts';
import { scriptPath, startCpuClocks } from './processes.ts';
import { ROUND_TRIP_MS, startRelay } from './relay.ts';
import { hasCNode, newFolder, portOf, startOurCluster, startPeerCluster, stop, type Server } from './servers.ts';
import { baselineSummary, medianCell, ratioCell, ratioDigits, type Table, type Tables } from './tables.ts';

const SIDE_NAMES = {
  ours: 'ours',
  twin: 'same build',
  leases: 'leases',
  baseline: 'baseline',
  postgres: 'PostgreSQL',
  c: 'C',
};
type PeerSide = keyof typeof SIDE_NAMES;
const PEER_SIDES = Object.keys(SIDE_NAMES) as PeerSide[];

/** Which links are delayed, and the workloads that run over them. */
const DELAYS = {
  'delay-members': ['default', 'lazy'],
  'delay-all': ['transaction', 'default', 'lazy'],
} as const;
type Delay = keyof typeof DELAYS;
const DELAY_NAMES: Record<Delay, string> = {
  'delay-members': `${ROUND_TRIP_MS} ms between members`,
  'delay-all': `${ROUND_TRIP_MS} ms on every link`,
};
/** Without `--callers`, these workloads run with 1, 16 and 64 callers, and the others with `USUAL_CALLERS`. */
const MAIN_WORKLOADS: readonly ApplicationWorkload[] = ['insert', 'read', 'transaction', 'default'];
const USUAL_CALLERS = 16;
const COLD_SECONDS = 3;

export interface PeerTurn extends Turn {
  /** CPU time per call in microseconds. `follower` is the mean of the two. */
  readonly cpuUs: { readonly leader: number; readonly follower: number; readonly client: number };
}

export interface PeerCase {
  /** `cold` is one caller's INSERTs on new servers, and has a single round. */
  readonly workload: ApplicationWorkload | 'cold';
  readonly callers: number;
  readonly delay?: Delay | undefined;
  /** By side and round. */
  readonly turns: Partial<Record<PeerSide, PeerTurn[]>>;
}

interface Setup {
  readonly name: PeerSide;
  /** The build whose client the application uses; undefined for `pg`. */
  readonly root: string | undefined;
  readonly start: (directory: string, route: Route | undefined) => Promise<Server>;
}

/** Workloads that share a set of servers. */
interface Stage {
  readonly name: string;
  readonly workloads: readonly ApplicationWorkload[];
  readonly hasCold?: boolean;
  readonly delay?: Delay;
}

const WORKLOADS = Object.keys(APPLICATION_WORKLOADS) as ApplicationWorkload[];

function setups({ sides, baseline }: Plan): Setup[] {
  const ours = (name: PeerSide, root: string, args: readonly string[] = []): Setup => ({
    ...{ name, root },
    start: (directory, route) => startOurCluster(directory, args, root, route),
  });
  const all = [ours('twin', ROOT), ours('leases', ROOT, ['--leases'])];
  if (baseline !== '') all.push(ours('baseline', baseline));
  const programs = sides.includes('postgres') ? postgresPrograms() : undefined;
  if (programs !== undefined) {
    all.push({
      name: 'postgres',
      root: undefined,
      start: (directory, route) => startPostgres(programs, directory, { route }),
    });
  }
  if (sides.includes('c') && hasCNode()) all.push({ name: 'c', root: ROOT, start: startPeerCluster });
  return [ours('ours', ROOT), ...all.filter(({ name }) => sides.includes(name))];
}

function callerCounts(workload: ApplicationWorkload, { delay }: Stage, { callers }: Plan): readonly number[] {
  if (callers.length > 0) return callers;
  return delay === undefined && MAIN_WORKLOADS.includes(workload) ? [1, USUAL_CALLERS, 64] : [USUAL_CALLERS];
}

function runs(side: PeerSide, workload: PeerCase['workload'], { delay }: Stage): boolean {
  // Leases change only reads.
  if (side === 'leases') return workload === 'read';
  if (side === 'c' && (delay !== undefined || workload === 'beside')) return false;
  // C nodes and older builds have no lazy BEGIN, and Kysely uses the driver of this build.
  return (side !== 'c' && side !== 'baseline') || !/lazy|kysely/.test(workload);
}

/** Throws if a call fails, or if a database does not end up with what was acknowledged. */
async function measurePeers(directory: string, plan: Plan): Promise<Tables> {
  const workloads = selected(WORKLOADS, plan.workloads);
  const isTpcb = (workload: string): boolean => workload.startsWith('tpcb');
  const hasCold = plan.workloads.includes('cold');
  const stages: Stage[] = [
    { name: 'peers', workloads: workloads.filter(workload => !isTpcb(workload)), hasCold },
    // Its tables would make the snapshots of the other workloads larger.
    { name: 'tpcb', workloads: workloads.filter(isTpcb) },
    ...selected(Object.keys(DELAYS) as Delay[], plan.workloads).map(delay => ({
      name: delay,
      delay,
      workloads: DELAYS[delay],
    })),
  ];
  const cases: PeerCase[] = [];
  for (const stage of stages) {
    if (stage.workloads.length === 0 && stage.hasCold !== true) continue;
    cases.push(...(await measureStage(newFolder(directory, stage.name), stage, plan)));
  }
  return peerTables(cases, plan);
}

async function measureStage(directory: string, stage: Stage, plan: Plan): Promise<PeerCase[]> {
  const { workloads, delay } = stage;
  const cold: PeerCase[] = stage.hasCold === true ? [{ workload: 'cold', callers: 1, turns: {} }] : [];
  const warm = workloads.flatMap(workload =>
    callerCounts(workload, stage, plan).map(callers => ({ workload, callers, delay, turns: {} as PeerCase['turns'] })),
  );
  const relay = delay && startRelay(directory);
  const route = relay && ((target: number) => relay.ask({ target }));
  const sides: Side[] = [];
  try {
    for (const setup of setups(plan)) {
      const own = workloads.filter(workload => runs(setup.name, workload, stage));
      const isMeasuredCold = cold.length > 0 && runs(setup.name, 'cold', stage);
      if (own.length === 0 && !isMeasuredCold) continue;
      console.error(`${stage.name}: starting ${setup.name}`);
      const server = await setup.start(newFolder(directory, setup.name), route);
      const port = portOf(server);
      const side = new Side(setup, server, `127.0.0.1:${delay === 'delay-all' ? await route!(port) : port}`);
      sides.push(side);
      await side.run('read', 1, { calls: 0 }); // waits until the tables exist
      if (isMeasuredCold) cold[0]!.turns[side.name] = [await side.measure('insert', 1, COLD_SECONDS)];
    }
    await warmUpInTurns(sides, plan['warm-up'], (side, calls) => warmUp(side, stage, plan, calls));
    await relay?.ask({ roundTripMs: ROUND_TRIP_MS });
    for (let round = 0; round < plan.rounds; round++) {
      console.error(`round ${round + 1}/${plan.rounds}: ${stage.name}`);
      for (const { workload, callers, turns } of warm) {
        for (const side of inTurnOrder(sides, round).filter(({ name }) => runs(name, workload, stage))) {
          // The side has been idle, and its first calls would find cold CPU caches.
          await side.run(workload, callers, { calls: Math.max(callers, 10) });
          (turns[side.name] ??= []).push(await side.measure(workload, callers, plan.seconds));
        }
      }
    }
    for (const side of sides) await side.verify();
  } finally {
    for (const side of sides) await side.stop();
    await relay?.end();
  }
  return [...warm, ...cold];
}

/**
 * V8 optimizes a function after it has run often enough. Raft and the log run once per commit, and concurrent callers
 * share commits, so a cluster first gets the calls as one caller's INSERTs. Each workload then gets as many calls,
 * from the most callers. That also opens and prepares every connection.
 */
async function warmUp(side: Side, stage: Stage, plan: Plan, warmUpCalls: number): Promise<void> {
  const workloads = stage.workloads.filter(workload => runs(side.name, workload, stage));
  if (workloads.some(workload => workload !== 'read')) await side.run('insert', 1, { calls: warmUpCalls });
  // The same holds for the round trips that confirm leadership.
  if (workloads.includes('read') || workloads.includes('beside')) await side.run('read', 1, { calls: warmUpCalls });
  for (const workload of workloads) {
    const callers = Math.max(...callerCounts(workload, stage, plan));
    // These calls have just been made above.
    if (side.callersOf(workload, callers) === 1 && ['insert', 'read'].includes(workload)) continue;
    // A single reader among the writers is slow, and runs only code that is already warm.
    const calls = workload === 'beside' ? warmUpCalls / 10 : warmUpCalls;
    await side.run(workload, callers, { calls });
  }
}

/** Three servers and their application. */
class Side {
  readonly name: PeerSide;
  readonly #server: Server;
  readonly #application: LoadProcess<ApplicationRequest, Turn>;

  constructor({ name, root }: Setup, server: Server, address: string) {
    this.name = name;
    this.#server = server;
    const args = [scriptPath('application-load'), address, ...(root === undefined ? [] : [root])];
    this.#application = new LoadProcess(name, args, { env: { ...process.env, PGPASSWORD: server.secret ?? '' } });
  }

  /** C nodes reject concurrent writers, so their best rate is that of one caller. */
  callersOf(workload: ApplicationWorkload, callers: number): number {
    return this.name === 'c' && workload !== 'read' ? 1 : callers;
  }

  run(workload: ApplicationWorkload, callers: number, limit: Limit): Promise<Turn> {
    return this.#application.ask({ workload, callers: this.callersOf(workload, callers), ...limit });
  }

  async measure(workload: ApplicationWorkload, callers: number, seconds: number): Promise<PeerTurn> {
    const cpuUs = startCpuClocks([this.#application.child, ...this.#server.children].map(({ pid }) => pid!));
    const turn = await this.run(workload, callers, { seconds });
    const [client, leader, second, third] = cpuUs().map(us => us / turn.calls) as [number, number, number, number];
    return { ...turn, cpuUs: { leader, follower: (second + third) / 2, client } };
  }

  async verify(): Promise<void> {
    await this.#application.ask({ workload: 'read', callers: 1, calls: 0, verify: true });
  }

  async stop(): Promise<void> {
    await this.#application.end();
    await stop(this.#server);
  }
}

/** The reads with leases get separate rows, in which that cluster is `ours`. */
function rowsOf(cases: readonly PeerCase[]): (PeerCase & { readonly label: string })[] {
  const rows = cases.map(one => {
    const name = one.workload === 'cold' ? `cold INSERT, first ${COLD_SECONDS} s` : APPLICATION_WORKLOADS[one.workload];
    return { ...one, label: one.delay === undefined ? name : `${name}, ${DELAY_NAMES[one.delay]}` };
  });
  const withLeases = rows.flatMap(({ turns: { leases, postgres, c }, ...rest }) => {
    if (leases === undefined) return [];
    const turns = { ours: leases, ...(postgres && { postgres }), ...(c && { c }) };
    return { ...rest, turns, label: `${rest.label} with \`--leases\`` };
  });
  return rows.toSpliced(rows.findLastIndex(({ workload }) => workload === 'read') + 1, 0, ...withLeases);
}

export function peerTables(cases: readonly PeerCase[], plan: Plan): Tables {
  const rows = rowsOf(cases);
  const table = (headings: readonly string[], cells: (turns: PeerCase['turns']) => string[]): Table => [
    ['workload', 'callers', ...headings],
    ...rows.map(({ label, callers, turns }) => [label, String(callers), ...cells(turns)]),
  ];
  const rates = (turns: readonly PeerTurn[] | undefined): number[] | undefined => turns?.map(({ rate }) => rate);
  const others = ['postgres', 'c', 'baseline', 'twin'] as const;
  const throughput = table(
    ['ours/s', ...others.flatMap(side => [`${SIDE_NAMES[side]}/s`, `ours : ${SIDE_NAMES[side]}`])],
    turns => [
      medianCell(rates(turns.ours), Number),
      ...others.flatMap(side => [
        medianCell(rates(turns[side]), Number),
        ratioCell(rates(turns.ours), rates(turns[side]), ratioDigits(side)),
      ]),
    ],
  );
  const detailed = PEER_SIDES.filter(side => side !== 'leases');
  const details = (...fields: ((turn: PeerTurn) => number)[]): Table =>
    table(
      detailed.map(side => SIDE_NAMES[side]),
      turns => detailed.map(side => medianCell(turns[side], ...fields)),
    );
  const roles = ['leader', 'follower', 'client'] as const;
  // The reader's row would include the CPU time of the writers.
  const cpu = details(...roles.map(role => (turn: PeerTurn) => turn.cpuUs[role])).filter(
    ([label]) => label !== APPLICATION_WORKLOADS.beside,
  );
  const summary = baselineSummary(rows.map(({ turns }) => [rates(turns.ours), rates(turns.baseline)]));
  return {
    tables: [
      [`Calls per second on Node.js ${process.versions.node}, in ${describeRounds(plan)}.${summary}`, throughput],
    ],
    details: [
      ['CPU time per call in µs: leader / each follower / client.', cpu],
      [
        'Latency in µs: median / 99th percentile.',
        details(...(['p50', 'p99'] as const).map(part => (turn: PeerTurn) => turn[part])),
      ],
    ],
  };
}

const comparison: Benchmark = {
  summary: 'An application on three nodes, compared with PostgreSQL with two standbys',
  defaults: {
    rounds: 5,
    seconds: 2,
    'warm-up': 5000,
    callers: [],
    sides: ['postgres', 'leases'],
    workloads: [...MAIN_WORKLOADS, 'cold'],
    baseline: '',
  },
  sides: PEER_SIDES,
  workloads: ['cold', ...WORKLOADS, ...Object.keys(DELAYS)],
  measure: measurePeers,
};

export const peers: Benchmark = { ...comparison, limitSeconds: 420 };

export const peersOnSecondNode: Benchmark = {
  ...comparison,
  summary: 'The same as peers, with nodes and clients on the Node.js that --node names',
  usesSecondNode: true,
};
