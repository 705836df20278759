/** Measures a leader with many small databases and three application instances. */

import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { connectMany, type Client, type Databases } from '../../src/client/index.ts';
import { MAIN } from '../../test/support/paths.ts';
import { startCluster } from './cluster.ts';
import { measureNoisyTenant } from './noisy-tenant.ts';
import { repeat, timed, type Benchmark } from './plan.ts';
import { output, residentMib, startCpuClocks } from './processes.ts';
import { number, type CaptionedTable } from './tables.ts';

const CALLERS = 16;
const IDLE_MS = 15_000;
const SETUPS: Readonly<Record<string, string>> = {
  single: 'one node',
  cluster: 'three nodes',
  archive: 'three nodes with an archive',
};
/** The number of nodes for each workload with a noisy tenant. */
const NOISY_SETUPS: Readonly<Record<string, number>> = { noisy: 1, 'noisy-cluster': 3 };

const tableSql = (n: number): string =>
  `CREATE TABLE t${n} (id INTEGER PRIMARY KEY, owner INTEGER, body TEXT); CREATE INDEX t${n}_owner ON t${n} (owner);`;

async function request(db: Client): Promise<void> {
  await db.sql`SELECT * FROM t0 WHERE owner = ${1}`;
  await db.sql`INSERT INTO t0 (owner, body) VALUES (${1}, ${'x'.repeat(200)})`;
  await db.transaction(async tx => void (await tx.sql`INSERT INTO t1 (owner, body) VALUES (${2}, ${'y'})`));
}

async function measureSetup(directory: string, setup: string, count: number): Promise<CaptionedTable> {
  const archive = setup === 'archive' ? ['--archive', path.join(directory, 'archive')] : [];
  const nodes = await startCluster(directory, setup === 'single' ? 1 : 3, archive);
  const leader = nodes[0]!;
  const { address } = leader;
  const table = [['phase', 'time (s)', 'CPU time (s)', 'memory (MiB)', 'peak (MiB)', 'sockets']];
  const measure = async (phase: string, work: () => Promise<unknown>): Promise<void> => {
    const cpuUs = startCpuClocks([leader.child!.pid!]);
    const seconds = (await timed(work)) / 1000;
    const sockets = await output('ss', ['-Htn', 'state', 'established', `sport = :${address.split(':')[1]}`]);
    const memory = [residentMib(leader, 'VmRSS'), residentMib(leader)];
    table.push([phase, ...[seconds, cpuUs()[0]! / 1e6, ...memory, sockets.split('\n').length - 1].map(number)]);
  };
  const command = (name: string, ...args: string[]): Promise<string> =>
    output(process.execPath, [MAIN, name, '-s', address, '--match', 'tenant-*', ...args]);
  const visitAll = (tenants: Databases, first: number, work: (db: Client) => Promise<unknown>): Promise<unknown> =>
    repeat(CALLERS, { calls: count }, (_, next) => work(tenants.get(`tenant-${(first + next) % count}`)));

  const migrations = path.join(directory, 'migrations');
  mkdirSync(migrations);
  writeFileSync(path.join(migrations, '1_tables.sql'), [0, 1, 2, 3, 4].map(tableSql).join('\n'));
  const instances = await Promise.all(
    [0, 1, 2].map(() => connectMany({ servers: [address], acquireTimeoutMs: 120_000 })),
  );
  for (const tenants of instances) {
    void (async () => {
      for await (const _event of tenants.changes({ match: 'tenant-*' }));
    })();
  }
  await measure('create and migrate', () => visitAll(instances[0]!, 0, db => db.migrate(migrations)));
  await measure('three instances use each', () =>
    Promise.all(instances.map((tenants, i) => visitAll(tenants, Math.floor((i * count) / 3), request))),
  );
  await measure('`migrate` with nothing to do', () => command('migrate', migrations));
  writeFileSync(path.join(migrations, '2_column.sql'), 'ALTER TABLE t0 ADD COLUMN due TEXT;');
  await measure('`migrate` that adds a column', () => command('migrate', migrations));
  await measure('`export`', () => command('export', path.join(directory, 'export')));
  if (archive.length > 0) await measure('`history`', () => command('history'));
  await measure('idle', () => sleep(IDLE_MS));
  if ((await instances[0]!.cluster.leader()).address !== address) throw new Error('the leader has changed');
  for (const tenants of instances) await tenants.close();
  if (setup === 'single') await measure('restart', () => leader.restart());
  for (const node of nodes) await node.stop();
  return [`${number(count)} databases on ${SETUPS[setup]}, measured once on the leader.`, table];
}

export const tenants: Benchmark = {
  summary: '--size small databases, used by three application instances',
  defaults: { size: 1000, workloads: ['single', 'noisy', 'noisy-cluster'] },
  workloads: Object.keys({ ...SETUPS, ...NOISY_SETUPS }),
  async measure(directory, { size, workloads }) {
    const tables = [];
    for (const setup of workloads) {
      const [subdirectory, nodeCount] = [path.join(directory, setup), NOISY_SETUPS[setup]];
      tables.push(
        await (nodeCount === undefined
          ? measureSetup(subdirectory, setup, size)
          : measureNoisyTenant(subdirectory, size, nodeCount)),
      );
    }
    return { tables };
  },
};
