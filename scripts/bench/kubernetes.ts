/** Runs `kubernetes-load.go` against three nodes of dqlite-node and of C dqlite. */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { administer } from '../../src/client/index.ts';
import { buildGo } from '../../test/support/builds/go.ts';
import { C_NODE_PROGRAM, compileCNode } from '../../test/support/cluster/peers.ts';
import { freePort } from '../../test/support/ports.ts';
import { LoadProcess } from './load-process.ts';
import { interleave, selected, warmUpInTurns, type Benchmark, type Plan } from './plan.ts';
import { deviceWrittenBytes, startCpuClocks } from './processes.ts';
import { newFolder, startOurCluster, stop, type Server } from './servers.ts';
import { medianCell, number, ratioCell } from './tables.ts';

const SIDES = ['ours', 'baseline', 'C'] as const;
/** C dqlite's default. */
const C_SNAPSHOT_THRESHOLD = 1024;

interface Timing {
  readonly rate: number;
  readonly p99Ms: number;
}

/** The costs are per write. */
interface Turn extends Timing {
  readonly leaderUs: number;
  readonly clusterUs: number;
  readonly deviceKib: number;
}

interface Side {
  readonly directory: string;
  readonly server: Server;
  readonly generator: LoadProcess<{ readonly writers: number; readonly writes: number }, Timing>;
}

/** Starts three voters without go-dqlite's application layer, whose CPU time would count against C. */
async function startCCluster(directory: string): Promise<Server> {
  const program = await compileCNode({ after() {} }, directory);
  const addresses: string[] = [];
  const children = [];
  for (const id of ['1', '2', '3']) {
    const address = `127.0.0.1:${await freePort()}`;
    const args = [newFolder(directory, id), id, address, String(C_SNAPSHOT_THRESHOLD)];
    const child = spawn(program, args, { stdio: ['pipe', 'pipe', 'inherit'] });
    await once(child.stdout, 'readable');
    if (id !== '1') await administer({ servers: addresses }).add({ id: BigInt(id), address, role: 'voter' });
    addresses.push(address);
    children.push(child);
  }
  return { address: addresses[0]!, children, hasOneWriter: true };
}

async function startSide(name: (typeof SIDES)[number], directory: string, program: string, plan: Plan): Promise<Side> {
  const root = name === 'baseline' ? plan.baseline : undefined;
  const server = name === 'C' ? await startCCluster(directory) : await startOurCluster(directory, [], root);
  const args = [server.address, server.hasOneWriter ? 'one-writer' : 'concurrent'];
  return { directory, server, generator: new LoadProcess(name, args, {}, program) };
}

async function runTurn({ directory, server, generator }: Side, writers: number, writes: number): Promise<Turn> {
  const readCpu = startCpuClocks(server.children.map(({ pid }) => pid!));
  const bytesBefore = deviceWrittenBytes(directory);
  const timing = await generator.ask({ writers, writes });
  const cpuUs = readCpu();
  return {
    ...timing,
    leaderUs: cpuUs[0]! / writes,
    clusterUs: cpuUs.reduce((sum, us) => sum + us) / writes,
    deviceKib: (deviceWrittenBytes(directory) - bytesBefore) / 1024 / writes,
  };
}

const HEADINGS = [
  'system',
  'writers',
  'writes/s',
  'throughput : C',
  'p99 ms',
  'leader CPU µs',
  'cluster CPU µs',
  'cluster CPU : C',
  'disk KiB',
];

function cellsOf(turns: readonly Turn[], cTurns: readonly Turn[] | undefined): string[] {
  const median = (field: keyof Turn): string => medianCell(turns, turn => turn[field]);
  const ratio = (field: keyof Turn): string => {
    const valueOf = (turn: Turn): number => turn[field];
    return turns === cTurns ? '' : ratioCell(turns.map(valueOf), cTurns?.map(valueOf));
  };
  return [
    median('rate'),
    ratio('rate'),
    median('p99Ms'),
    median('leaderUs'),
    median('clusterUs'),
    ratio('clusterUs'),
    median('deviceKib'),
  ];
}

export const kubernetes: Benchmark = {
  summary: "a load like Kubernetes' storage through go-dqlite, in turns of --size writes; requires Go and libdqlite",
  defaults: { rounds: 5, size: 2000, 'warm-up': 10_000, callers: [16, 1], sides: ['C'], baseline: '' },
  sides: ['baseline', 'C'],
  async measure(directory, plan) {
    const program = path.join(directory, 'kubernetes-load');
    await buildGo('scripts/bench/kubernetes-load.go', program);
    const names = selected(SIDES, ['ours', ...plan.sides]);
    const sides: Side[] = [];
    for (const name of names) sides.push(await startSide(name, newFolder(directory, name), program, plan));
    await warmUpInTurns(sides, plan['warm-up'], (side, writes) => runTurn(side, plan.callers[0]!, writes));
    const table = [HEADINGS];
    for (const writers of plan.callers) {
      const turns = await interleave(sides, plan.rounds, side => runTurn(side, writers, plan.size));
      const cTurns = turns[names.indexOf('C')];
      table.push(...names.map((name, index) => [name, String(writers), ...cellsOf(turns[index]!, cTurns)]));
    }
    for (const { server, generator } of sides) {
      await generator.end();
      await stop(server);
    }
    const rounds = `${plan.rounds} rounds of ${number(plan.size)} writes, after ${number(plan['warm-up'])} to warm up`;
    const c = C_NODE_PROGRAM === undefined ? "the system's libdqlite" : path.basename(C_NODE_PROGRAM);
    return { tables: [[`${rounds}. C is ${c}. CPU time and the three nodes' disk writes are per write.`, table]] };
  },
};
