/**
 * One application on three of our nodes, on PostgreSQL with two synchronous standbys, and on three C nodes. The sides
 * take short turns, so that a drift in the machine's speed affects all of them. A second cluster of the same build shows
 * how much of a ratio is noise.
 */

import { fileURLToPath } from 'node:url';
import type { ApplicationRequest, Turn } from './application-load.ts';
import { APPLICATION_WORKLOADS, type ApplicationWorkload } from './applications.ts';
import { ROOT } from './cluster.ts';
import { LoadProcess } from './load-process.ts';
import { inTurnOrder, selected, type Limit, type Plan } from './plan.ts';
import { postgresPrograms, startPostgres } from './postgres.ts';
import { startCpuClocks } from './processes.ts';
import { newFolder, startOurCluster, startPeerCluster, stop, type Server } from './servers.ts';

export type PeerSide = 'ours' | 'twin' | 'leases' | 'baseline' | 'postgres' | 'c';

export const PEER_SIDES: readonly PeerSide[] = ['ours', 'twin', 'leases', 'baseline', 'postgres', 'c'];
export const PEER_WORKLOADS: readonly string[] = ['cold', ...Object.keys(APPLICATION_WORKLOADS)];
export const COLD_SECONDS = 3;

export interface PeerTurn extends Turn {
  /** CPU time per call in microseconds. `follower` is the mean of the two. */
  readonly cpuUs: { readonly leader: number; readonly follower: number; readonly client: number };
}

export interface PeerCase {
  /** `cold` is one caller's INSERTs on new servers, and has a single round. */
  readonly workload: ApplicationWorkload | 'cold';
  readonly callers: number;
  /** By side and round. */
  readonly turns: Partial<Record<PeerSide, PeerTurn[]>>;
}

interface Setup {
  readonly name: PeerSide;
  /** The build whose client the application uses; undefined for `pg`. */
  readonly root: string | undefined;
  readonly start: (directory: string) => Promise<Server>;
}

const LOAD = fileURLToPath(new URL('application-load.js', import.meta.url));
const WORKLOADS = Object.keys(APPLICATION_WORKLOADS) as ApplicationWorkload[];

function setups({ sides, baseline }: Plan, withC: boolean): Setup[] {
  const ours = (name: PeerSide, root: string, args: readonly string[] = []): Setup => ({
    ...{ name, root },
    start: directory => startOurCluster(directory, args, root),
  });
  const all = [ours('twin', ROOT), ours('leases', ROOT, ['--leases'])];
  if (baseline !== undefined) all.push(ours('baseline', baseline));
  const programs = postgresPrograms();
  if (programs !== undefined) {
    all.push({ name: 'postgres', root: undefined, start: directory => startPostgres(programs, directory) });
  } else console.error('PostgreSQL is not installed (Debian: apt-get install postgresql): left out');
  if (withC) all.push({ name: 'c', root: ROOT, start: startPeerCluster });
  return [ours('ours', ROOT), ...all.filter(({ name }) => sides?.includes(name) ?? true)];
}

/** Leases change only reads. */
const runs = (side: PeerSide, workload: PeerCase['workload']): boolean => side !== 'leases' || workload === 'read';

/** Throws if a call fails, or if a database does not end up with what was acknowledged. */
export async function measurePeers(directory: string, plan: Plan, withC: boolean): Promise<PeerCase[]> {
  const workloads = selected(WORKLOADS, plan.workloads);
  const cold: PeerCase[] = selected(['cold'], plan.workloads).map(workload => ({ workload, callers: 1, turns: {} }));
  const warm = workloads.flatMap(workload =>
    plan.callers.map(callers => ({ workload, callers, turns: {} as PeerCase['turns'] })),
  );
  const sides: Side[] = [];
  try {
    for (const setup of setups(plan, withC)) {
      const own = workloads.filter(workload => runs(setup.name, workload));
      const isMeasuredCold = cold.length > 0 && runs(setup.name, 'cold');
      if (own.length === 0 && !isMeasuredCold) continue;
      console.error(`peers: starting and warming up ${setup.name}`);
      const side = new Side(setup, await setup.start(newFolder(directory, setup.name)));
      sides.push(side);
      await side.run('read', 1, { calls: 0 }); // waits until the tables exist
      const first = isMeasuredCold ? await side.measure('insert', 1, COLD_SECONDS) : undefined;
      if (first !== undefined) cold[0]!.turns[side.name] = [first];
      await warmUp(side, own, plan, first?.calls ?? 0);
    }
    for (let round = 0; round < plan.rounds; round++) {
      console.error(`round ${round + 1}/${plan.rounds}: peers`);
      for (const { workload, callers, turns } of warm) {
        for (const side of inTurnOrder(sides, round).filter(({ name }) => runs(name, workload))) {
          // The side has been idle, and its first calls would find cold CPU caches.
          await side.run(workload, callers, { calls: Math.max(callers, 10) });
          (turns[side.name] ??= []).push(await side.measure(workload, callers, plan.seconds));
        }
      }
    }
    for (const side of sides) await side.verify();
  } finally {
    for (const side of sides) await side.stop();
  }
  return [...warm, ...cold];
}

/**
 * V8 optimizes a function after it has run often enough. Raft and the log run once per commit, and concurrent callers
 * share commits, so a cluster first gets the calls as one caller's INSERTs. Each workload then gets as many calls,
 * from the most callers. That also opens and prepares every connection.
 */
async function warmUp(side: Side, workloads: ApplicationWorkload[], plan: Plan, inserted: number): Promise<void> {
  const { warmUpCalls, callers } = plan;
  if (workloads.some(workload => workload !== 'read')) await side.run('insert', 1, { calls: warmUpCalls - inserted });
  // The same holds for the round trips that confirm leadership.
  if (workloads.includes('read')) await side.run('read', 1, { calls: warmUpCalls });
  for (const workload of workloads) {
    // These have just been made.
    if (side.callersOf(workload, Math.max(...callers)) === 1 && ['insert', 'read'].includes(workload)) continue;
    await side.run(workload, Math.max(...callers), { calls: warmUpCalls });
  }
}

/** Three servers and their application. */
class Side {
  readonly name: PeerSide;
  readonly #server: Server;
  readonly #application: LoadProcess<ApplicationRequest, Turn>;

  constructor({ name, root }: Setup, server: Server) {
    this.name = name;
    this.#server = server;
    const args = [LOAD, server.address, ...(root === undefined ? [] : [root])];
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
