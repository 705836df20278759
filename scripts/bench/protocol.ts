/** Benchmarks whose load generator speaks the wire protocol directly, so that they measure only the server. */

import { execFileSync } from 'node:child_process';
import path from 'node:path';
import type { LoadResult } from './load.ts';
import { medianCell, ratioCell, type Table, type Tables } from './tables.ts';
import { describeRounds, inTurnOrder, type Benchmark, type Plan } from './plan.ts';
import { output } from './processes.ts';
import {
  hasCNode,
  load,
  newFolder,
  startEncrypted,
  startOurCluster,
  startOurs,
  startPeer,
  startPeerCluster,
  stop,
  type Server,
} from './servers.ts';
import type { WorkloadName } from './workloads.ts';

type Cases = Partial<Record<WorkloadName, readonly [label: string, ...connections: number[]]>>;
type Start = (directory: string) => Promise<Server>;

const CASES: Cases = {
  write: ['1 kB write', 1, 16, 64],
  read: ['point read', 1, 16],
  small: ['16-byte INSERT', 1, 64],
  scan: ['scan of 10,000 rows', 4],
  mix: ['90% reads, 10% writes', 16],
  transaction: ['transaction with two writes', 16],
};
const DQBENCH_KNOWS: readonly WorkloadName[] = ['write', 'small', 'read', 'scan'];
/** The number of warm-up turns for new servers. C nodes have no JIT compiler, and get only one. */
const WARM_UP_TURNS = 12;

async function loadWithC(program: string, ...args: string[]): Promise<LoadResult> {
  const line = await output(program, args);
  const field = (name: string): number => Number(new RegExp(`${name}=([0-9.]+)`).exec(line)?.[1] ?? NaN);
  const firstError = /p99us=\S+ (.*)/.exec(line)?.[1] ?? '';
  return {
    rate: field('ok/s'),
    errorRate: field('err/s'),
    p50: field('p50us'),
    p99: field('p99us'),
    p999: NaN,
    firstError,
  };
}

/** `sides` has `ours`, and can have `leases` and the side that `other` names. */
async function compare(directory: string, plan: Plan, sides: Record<string, Start>, other: string): Promise<Tables> {
  const dqbench = plan.dqbench && path.join(directory, 'dqbench');
  if (dqbench !== '') execFileSync('gcc', ['-O2', '-o', dqbench, plan.dqbench], { stdio: 'inherit' });
  const run = async (server: Server, workload: WorkloadName, wanted: number, seconds: number): Promise<LoadResult> => {
    // A C node rejects concurrent writers. In `mix`, the load generator sends it one write at a time.
    const connections = server.hasOneWriter && ['write', 'small', 'transaction'].includes(workload) ? 1 : wanted;
    const result = await (dqbench !== '' && DQBENCH_KNOWS.includes(workload)
      ? loadWithC(dqbench, server.address, workload, String(connections), String(seconds))
      : load(server, workload, connections, seconds));
    if (result.errorRate > 0 && !server.hasOneWriter) throw new Error(`${workload} failed: ${result.firstError}`);
    return result;
  };
  const cases = (plan.workloads as WorkloadName[]).flatMap(workload => {
    const [label, ...counts] = CASES[workload]!;
    return counts.map(connections => ({ workload, label, connections, turns: {} as Record<string, LoadResult[]> }));
  });
  const casesOf = (side: string): typeof cases =>
    cases.filter(({ workload }) => side !== 'leases' || workload === 'read');
  for (let round = 0; round < plan.rounds; round++) {
    console.error(`round ${round + 1}/${plan.rounds}`);
    // Each round has new servers. Otherwise the faster side would work on an ever larger database.
    const servers: (readonly [string, Server])[] = [];
    for (const [side, start] of Object.entries(sides)) {
      const server = await start(newFolder(directory, `${servers.length}-${round}`));
      servers.push([side, server]);
      const lastOfEach = new Map(casesOf(side).map(({ workload, connections }) => [workload, connections]));
      const turns = server.hasOneWriter ? 1 : side === 'leases' ? WARM_UP_TURNS / 2 : WARM_UP_TURNS;
      for (const last of lastOfEach) await run(server, ...last, (turns * plan.seconds) / lastOfEach.size);
    }
    for (const one of cases) {
      for (const [side, server] of inTurnOrder(servers, round).filter(([side]) => casesOf(side).includes(one))) {
        (one.turns[side] ??= []).push(await run(server, one.workload, one.connections, plan.seconds));
      }
    }
    for (const [, server] of servers) await stop(server);
  }
  const table = (
    headings: string[],
    cells: (ours: LoadResult[], theirs: LoadResult[] | undefined) => string[],
  ): Table => [
    ['workload', 'connections', ...headings],
    ...Object.entries({ ours: '', leases: ' with `--leases`' }).flatMap(([side, suffix]) =>
      cases.flatMap(({ label, connections, turns }) =>
        turns[side] ? [[label + suffix, String(connections), ...cells(turns[side], turns[other])]] : [],
      ),
    ),
  ];
  const throughput = table(['ours/s', `${other}/s`, `ours : ${other}`], (...both) => [
    ...both.map(turns => medianCell(turns, ({ rate }) => rate)),
    ratioCell(
      both[0].map(({ rate }) => rate),
      both[1]?.map(({ rate }) => rate),
    ),
  ]);
  const latency = table(['ours', other], (...both) =>
    both.map(turns =>
      medianCell(
        turns,
        ({ p50 }) => p50,
        ({ p99 }) => p99,
      ),
    ),
  );
  const inNode = cases.filter(({ workload }) => !DQBENCH_KNOWS.includes(workload)).length;
  const generator = dqbench === '' ? 'Node.js' : `C${inNode === 0 ? '' : `, except for the last ${inNode} rows`}`;
  return {
    tables: [
      [`Requests per second, in ${describeRounds(plan)}. The load generator is written in ${generator}.`, throughput],
    ],
    details: [['Latency in µs: median / 99th percentile.', latency]],
  };
}

const withC = ({ sides }: Plan, start: Start): Record<string, Start> =>
  sides.includes('c') && hasCNode() ? { C: start } : {};

export const single: Benchmark = {
  summary: 'One node, compared with C dqlite',
  defaults: { rounds: 3, seconds: 0.75, sides: ['c'], workloads: Object.keys(CASES), dqbench: '' },
  sides: ['ours', 'c'],
  workloads: Object.keys(CASES),
  measure: (directory, plan) => compare(directory, plan, { ours: startOurs, ...withC(plan, startPeer) }, 'C'),
};

export const cluster: Benchmark = {
  summary: 'Three nodes, compared with C dqlite',
  defaults: { ...single.defaults, seconds: 2, sides: ['c', 'leases'], workloads: ['write', 'read'] },
  sides: ['ours', 'c', 'leases'],
  workloads: Object.keys(CASES),
  limitSeconds: 300,
  measure(directory, plan) {
    const sides: Record<string, Start> = { ours: own => startOurCluster(own, []), ...withC(plan, startPeerCluster) };
    if (plan.sides.includes('leases')) sides['leases'] = own => startOurCluster(own, ['--leases']);
    return compare(directory, plan, sides, 'C');
  },
};

export const tls: Benchmark = {
  summary: 'One node over TLS, compared with one in plain text',
  defaults: { rounds: 3, seconds: 1, workloads: ['write', 'read'] },
  workloads: Object.keys(CASES),
  measure: (directory, plan) => compare(directory, plan, { ours: startEncrypted, plain: startOurs }, 'plain'),
};
