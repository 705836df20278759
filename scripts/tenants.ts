/** Measures a node with many small databases and three application instances. Linux only. */

import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { numberOption } from '../src/cli/usage.ts';
import { connectMany, type Client, type Databases } from '../src/client/index.ts';
import { Child } from '../test/support/child.ts';
import { serve } from '../test/support/cluster/serve.ts';
import { MAIN } from '../test/support/paths.ts';
import { freePort } from '../test/support/ports.ts';
import { temporaryDirectory } from '../test/support/temporary.ts';
import { startCpuClocks } from './bench/processes.ts';
import { orUsage, scriptArguments } from './options.ts';

const USAGE = `npm run tenants -- [--databases N] [--followers] [--archive]

Creates N databases (default: 1000) with five tables each on one node (with --followers, on three), uses all of them from three clients, and prints the
time, the CPU time and the leader's memory and sockets after each phase.`;

const { values } = scriptArguments(
  { databases: { type: 'string' }, followers: { type: 'boolean' }, archive: { type: 'boolean' } },
  USAGE,
);
const count = orUsage(USAGE, () => numberOption('databases', values.databases, [1, 1_000_000])) ?? 1000;
const CALLERS = 16;
const MATCH = ['--match', 'tenant-*'];

const ends: (() => unknown)[] = [];
const scope = { after: (work: () => unknown): void => void ends.unshift(work) };
const folder = temporaryDirectory(scope);
const migrations = path.join(folder, 'migrations');
const port = await freePort();
const address = `127.0.0.1:${port}`;
const archive = values.archive === true ? ['--archive', path.join(folder, 'archive')] : [];
const start = () => serve(scope, { directory: path.join(folder, 'data'), address, args: archive });
let node = await start();

async function measure(phase: string, work: () => Promise<unknown>): Promise<void> {
  const [before, startMs, clocks] = [node, performance.now(), startCpuClocks([node.child.pid])];
  await work();
  const seconds = (performance.now() - startMs) / 1000;
  const status = readFileSync(`/proc/${node.child.pid}/status`, 'utf8');
  const mib = (field: string): string => (Number(new RegExp(`${field}:\\s*(\\d+)`).exec(status)![1]) / 1024).toFixed(0);
  const sockets = execFileSync('ss', ['-Htn', 'state', 'established', `sport = :${port}`], { encoding: 'utf8' });
  const cpu = node === before ? (clocks()[0]! / 1e6).toFixed(2) : '';
  const cells = [phase, seconds.toFixed(2), cpu, mib('VmRSS'), mib('VmHWM'), sockets.split('\n').length - 1];
  console.log(`| ${cells.join(' | ')} |`);
}

async function command(name: string, ...args: string[]): Promise<void> {
  const child = new Child(scope, process.execPath, [MAIN, name, '-s', address, ...MATCH, ...args]);
  if ((await child.exited).code !== 0) throw new Error(child.stderr);
}

async function visitAll(tenants: Databases, first: number, work: (db: Client) => Promise<unknown>): Promise<void> {
  let next = 0;
  const caller = async (): Promise<void> => {
    while (next < count) await work(tenants.get(`tenant-${(first + next++) % count}`));
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
}

async function request(db: Client): Promise<void> {
  await db.sql`SELECT * FROM t0 WHERE owner = ${1}`;
  await db.sql`INSERT INTO t0 (owner, body) VALUES (${1}, ${'x'.repeat(200)})`;
  await db.transaction(async tx => void (await tx.sql`INSERT INTO t1 (owner, body) VALUES (${2}, ${'y'})`));
}

try {
  const table = (n: number): string =>
    `CREATE TABLE t${n} (id INTEGER PRIMARY KEY, owner INTEGER, body TEXT); CREATE INDEX t${n}_owner ON t${n} (owner);`;
  mkdirSync(migrations);
  writeFileSync(path.join(migrations, '1_tables.sql'), [0, 1, 2, 3, 4].map(table).join('\n'));
  const options = { servers: [address], acquireTimeoutMs: 120_000 };
  const instances = await Promise.all([0, 1, 2].map(() => connectMany(options)));
  for (const id of values.followers === true ? [2n, 3n] : []) {
    const own = { id, directory: path.join(folder, `data-${id}`), address: `127.0.0.1:${await freePort()}` };
    await serve(scope, { ...own, args: [...archive, '--join', address] });
  }
  for (const tenants of instances) {
    scope.after(() => tenants.close());
    void (async () => {
      for await (const _event of tenants.changes({ match: 'tenant-*' }));
    })();
  }
  console.log(
    `| ${count} databases | time (s) | leader CPU (s) | memory (MiB) | peak (MiB) | sockets |\n${'| --- '.repeat(6)}|`,
  );
  await measure('create', () => visitAll(instances[0]!, 0, db => db.migrate(migrations)));
  await measure('three instances read and write each', () =>
    Promise.all(instances.map((tenants, i) => visitAll(tenants, Math.floor((i * count) / 3), request))),
  );
  await measure('migrate, nothing to do', () => command('migrate', migrations));
  writeFileSync(path.join(migrations, '2_column.sql'), 'ALTER TABLE t0 ADD COLUMN due TEXT;');
  await measure('migrate, one column', () => command('migrate', migrations));
  await measure('export', () => command('export', path.join(folder, 'export')));
  if (archive.length > 0) await measure('history, 20 commits', () => command('history'));
  await measure('idle', () => sleep(15_000));
  if ((await instances[0]!.cluster.leader()).address !== address) throw new Error('the leader has changed');
  for (const tenants of instances) await tenants.close();
  if (values.followers !== true)
    await measure('restart', async () => {
      node.child.signal('SIGTERM');
      await node.child.end();
      node = await start();
    });
} finally {
  for (const end of ends) await end();
}
