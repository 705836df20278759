/** How long a new process takes to import the client, or to get its first row. */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import path from 'node:path';
import { ROOT } from '../../test/support/paths.ts';
import { freePort } from '../../test/support/ports.ts';
import { executableOf } from './cluster.ts';
import { interleave, type Benchmark, type Plan } from './plan.ts';
import { stopProcess } from './processes.ts';
import { newFolder } from './servers.ts';
import { medianCell, ratioCell, type Tables } from './tables.ts';

interface Setup {
  /** The build of this package. */
  readonly root: string;
  readonly address: string;
  readonly directory: string;
}

const FIRST_ROW = `await db.exec('CREATE TABLE t (a); INSERT INTO t VALUES (7)');
  if ((await db.query('SELECT a FROM t'))[0].a !== 7) throw new Error('wrong row');`;

const program = (source: string): string[] => ['--input-type=module', '-e', `${source}\nconsole.log('ready');`];

/** The arguments of Node.js for each program. It prints "ready" when it has reached its goal. */
const PROGRAMS: Readonly<Record<string, (setup: Setup) => string[]>> = {
  'Node.js alone': () => program(''),
  'import `pg`': () => program("import 'pg';"),
  'import the client': () => program("import 'dqlite-node/client';"),
  'first row of an embedded node': ({ address, directory }) =>
    program(`import { Node } from 'dqlite-node';
      const node = await Node.start(${JSON.stringify({ address, directory })});
      const db = await node.connect('app');
      ${FIRST_ROW}`),
  'first row of a test database': () =>
    program(`import { createTestDatabase } from 'dqlite-node/testing';
      const db = await createTestDatabase();
      ${FIRST_ROW}`),
  '`serve` is ready': ({ root, address, directory }) => [
    executableOf(root),
    'serve',
    '--address',
    address,
    '--dir',
    directory,
  ],
};

/** Runs a program in a new project that has the build in `root`, and returns the milliseconds until it is ready. */
export async function timeStart(name: string, root: string, parent: string): Promise<number> {
  const project = mkdtempSync(path.join(parent, 'project-'));
  const modules = newFolder(project, 'node_modules');
  symlinkSync(root, path.join(modules, 'dqlite-node'));
  symlinkSync(path.join(ROOT, 'node_modules/pg'), path.join(modules, 'pg'));
  const args = PROGRAMS[name]!({
    root,
    address: `127.0.0.1:${await freePort()}`,
    directory: path.join(project, 'data'),
  });
  // Additional certificates would add the same time to every process.
  const env = { ...process.env, NODE_EXTRA_CA_CERTS: undefined, TMPDIR: project };
  const startMs = performance.now();
  const child = spawn(process.execPath, args, { cwd: project, env, stdio: ['ignore', 'pipe', 'pipe'] });
  let log = '';
  child.stderr.on('data', (text: Buffer) => (log += text.toString()));
  const [printed] = await Promise.race([once(child.stdout, 'data'), once(child, 'close')]);
  const elapsedMs = performance.now() - startMs;
  if (!String(printed).startsWith('ready')) throw new Error(`the program "${name}" has failed: ${log}`);
  await stopProcess(child, 'SIGKILL');
  rmSync(project, { recursive: true, force: true, maxRetries: 10 });
  return elapsedMs;
}

async function measureStartUp(directory: string, plan: Plan): Promise<Tables> {
  const names = Object.keys(PROGRAMS);
  const roots = plan.baseline === '' ? [ROOT] : [ROOT, plan.baseline];
  const cases = names.flatMap(name => roots.map(root => ({ name, root })));
  // The first round fills the compile caches.
  const turns = await interleave(cases, 1 + plan.rounds, ({ name, root }) => timeStart(name, root, directory));
  const timesOf = (name: string, root: string | undefined): number[] | undefined =>
    turns[cases.findIndex(one => one.name === name && one.root === root)]?.slice(1);
  const rows = names.map(name => {
    const [ours, baseline] = [timesOf(name, ROOT), timesOf(name, roots[1])];
    const toBare = name === 'Node.js alone' ? '' : ratioCell(ours, timesOf('Node.js alone', ROOT));
    return [name, medianCell(ours, Number), toBare, medianCell(baseline, Number), ratioCell(ours, baseline)];
  });
  const headings = ['new process', 'ms', 'ms : Node.js alone', 'baseline', 'ours : baseline'];
  return { tables: [[`The time from the start of the process, in ${plan.rounds} rounds.`, [headings, ...rows]]] };
}

export const startUp: Benchmark = {
  summary: 'The time to import the client, and to start a node or a test database',
  defaults: { rounds: 11, baseline: '' },
  limitSeconds: 60,
  measure: measureStartUp,
};
