/** The cost of the synchronous driver's read modes, for one and ten reads per callback, on the leader and on a follower. */

import { administer } from '../../src/client/index.ts';
import { freePort } from '../../test/support/ports.ts';
import { until } from '../../test/support/wait.ts';
import { LoadProcess } from './load-process.ts';
import type { Benchmark, Plan } from './plan.ts';
import { scriptPath } from './processes.ts';
import { newFolder } from './servers.ts';
import type { ReadsRequest } from './sync-reads-load.ts';
import { medianCell, type Tables } from './tables.ts';

type Instance = LoadProcess<ReadsRequest, number>;

const MODES = ['confirmed', 'leader', 'local'] as const;
const WARM_UP_SECONDS = 0.3;

/** Throws if a read fails, or if the leader changes. */
async function measureOn(instances: readonly Instance[], addresses: string[], plan: Plan): Promise<Tables> {
  await Promise.all(instances.map(instance => instance.ask({ mode: 'confirmed', readsPerCallback: 1, seconds: 0 })));
  const cluster = administer({ servers: addresses });
  await until(async () => (await cluster.servers()).every(({ role }) => role === 'voter'), 'all nodes are voters');
  const { address } = await cluster.leader();
  const leader = addresses.indexOf(address);
  const places = { leader: instances[leader]!, follower: instances[(leader + 1) % instances.length]! };
  const cases = Object.entries(places).flatMap(([place, instance]) =>
    [1, 10].map(readsPerCallback => ({ place, instance, readsPerCallback, times: MODES.map((): number[] => []) })),
  );
  // Round 0 is the warm-up.
  for (let round = 0; round <= plan.rounds; round++) {
    if (round > 0) console.error(`round ${round}/${plan.rounds}: sync-reads`);
    const seconds = round === 0 ? WARM_UP_SECONDS : plan.seconds;
    for (const { instance, readsPerCallback, times } of cases) {
      for (const [i, mode] of MODES.entries()) {
        const us = await instance.ask({ mode, readsPerCallback, seconds });
        if (round > 0) times[i]!.push(us);
      }
    }
  }
  if ((await cluster.leader()).address !== address) throw new Error('the leader changed: run the benchmark again');
  const rows = cases.map(({ place, readsPerCallback, times }) => [
    place,
    String(readsPerCallback),
    ...times.map(us => medianCell(us, Number)),
  ]);
  const header = ['instance', 'reads per callback', ...MODES.map(mode => `\`${mode}\``)];
  const title = `Elapsed time per callback in µs (lower is better), on three nodes, in ${plan.rounds} rounds of ${plan.seconds} s.`;
  return { tables: [[title, [header, ...rows]]] };
}

async function measure(directory: string, plan: Plan): Promise<Tables> {
  const addresses: string[] = [];
  for (let i = 0; i < 3; i++) addresses.push(`127.0.0.1:${await freePort()}`);
  const instances = addresses.map((address, i): Instance => {
    const env = { ...process.env, DQLITE_ADDRESS: address, DQLITE_JOIN: addresses.join() };
    return new LoadProcess(address, [scriptPath('sync-reads-load')], { cwd: newFolder(directory, `reads-${i}`), env });
  });
  try {
    return await measureOn(instances, addresses, plan);
  } finally {
    await Promise.all(instances.map(instance => instance.end()));
  }
}

export const syncReads: Benchmark = {
  summary: "The synchronous driver's read modes, with one and ten reads per callback",
  defaults: { rounds: 2, seconds: 2 },
  limitSeconds: 75,
  measure,
};
