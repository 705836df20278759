/** A node with more data than memory. The kernel enforces the limit: a process that needs more is terminated. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test, type TestContext } from 'node:test';
import { connect, type Client } from '../../../src/client/index.ts';
import { Child } from '../../support/child.ts';
import { MAIN } from '../../support/paths.ts';
import { serveArguments } from '../../support/cluster/serve.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';

const MIB = 1024 * 1024;
const MAX_MEMORY_BYTES = 200 * MIB;
const DATA_BYTES = 3 * MAX_MEMORY_BYTES;
/** The caches shrink with the limit, but a busy node needs up to this much with the smallest ones. */
const PEAK_BYTES = 400 * MIB;
/** The memory that the kernel may charge to a node beyond what an idle process reserves. */
const DATA_KIB = 450 * 1024;
const GROUP_BYTES = 400 * MIB;
const DEADLINE_MS = 20_000;
const ROW_BYTES = 4 * MIB;
const ROWS = DATA_BYTES / ROW_BYTES;

const isLinux = process.platform === 'linux';
/** Creates a cgroup for a command. systemd allows that for root, and for users with a login session. */
const IN_GROUP = [
  'systemd-run',
  ...(process.getuid?.() === 0 ? [] : ['--user']),
  ...['--scope', '--quiet', '--property', `MemoryMax=${GROUP_BYTES}`, '--property', 'MemorySwapMax=0'],
];
const SHOW_LIMIT = 'cat "/sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)/memory.max"';

/** Whether the kernel enforces the limit of such a group. */
function hasGroups(): boolean {
  const [program, ...args] = IN_GROUP;
  const { stdout } = spawnSync(program!, [...args, 'sh', '-c', SHOW_LIMIT], { encoding: 'utf8', timeout: DEADLINE_MS });
  return stdout?.trim() === String(GROUP_BYTES);
}

/**
 * Returns the memory that the kernel charges to a process with idle threads: stacks, heaps, and the code space that newer
 * Node.js releases reserve. On a busy machine, a node starts up to three threads for slow work.
 */
function idleDataKib(): number {
  const program = `
    const thread = () => new worker_threads.Worker('setInterval(() => {}, 1000)', {
      eval: true,
      resourceLimits: { codeRangeSizeMb: 64 },
    });
    const threads = [thread(), thread(), thread()];
    Promise.all(threads.map(thread => events.once(thread, 'online'))).then(() => {
      console.log(/VmData:\\s+(\\d+)/.exec(fs.readFileSync('/proc/self/status', 'utf8'))[1]);
      process.exit();
    });`;
  const { stdout, stderr } = spawnSync(process.execPath, ['-e', program], { encoding: 'utf8' });
  assert.match(stdout, /^\d+\n$/, stderr);
  return Number(stdout);
}

/** Starts `serve` through a wrapper command. */
async function start(
  t: Scope,
  [program, ...before]: readonly string[],
  directory: string,
  args: readonly string[] = [],
): Promise<{ readonly child: Child; readonly db: Client }> {
  const child = new Child(t, program!, [...before, process.execPath, MAIN, ...serveArguments({ directory, args })]);
  const address = (await child.line(/^ready /, DEADLINE_MS)).slice('ready '.length);
  const db = await connect({ servers: [address], database: 'x' });
  t.after(() => db.close());
  return { child, db };
}

async function stop(child: Child): Promise<void> {
  child.signal('SIGTERM');
  assert.deepEqual(await child.end(DEADLINE_MS), { code: 0, signal: null });
}

/** Inserts more data than the node has memory. */
async function fill(db: Client): Promise<void> {
  await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, a)');
  for (let rows = 0; rows < ROWS; rows++) await db.exec('INSERT INTO t (a) VALUES (zeroblob(?))', [ROW_BYTES]);
}

/** Reads every page. `length` alone would not read the content of a blob. */
async function checkRows(db: Client): Promise<void> {
  const rows = await db.query('SELECT count(*) AS n FROM t WHERE a = zeroblob(?)', [ROW_BYTES]);
  assert.deepEqual(rows, [{ n: ROWS }]);
}

function checkPeak(t: TestContext, child: Child): void {
  const { peak } = child.memory();
  t.diagnostic(`peak ${Math.round(peak / MIB)} MiB`);
  assert.ok(peak <= PEAK_BYTES, `${peak} bytes of memory for ${DATA_BYTES} bytes of data`);
}

test(
  'a node stores three times --max-memory-bytes of data and restarts with the same limit',
  { skip: !isLinux },
  async t => {
    // RLIMIT_DATA needs neither a cgroup nor privileges.
    const limited = ['/bin/sh', '-c', `ulimit -d ${idleDataKib() + DATA_KIB} && exec "$@"`, 'sh'];
    const directory = temporaryDirectory(t);
    const args = ['--max-memory-bytes', String(MAX_MEMORY_BYTES)];
    const first = await start(t, limited, directory, args);
    await fill(first.db);
    checkPeak(t, first.child);
    await stop(first.child);

    const { child, db } = await start(t, limited, directory, args);
    await checkRows(db);
    await db.exec('UPDATE t SET id = -id WHERE id = 1; DELETE FROM t WHERE id > 5');
    checkPeak(t, child);
    await stop(child);
  },
);

test('a node derives its memory limit from its cgroup', async t => {
  if (!isLinux || !hasGroups()) return t.skip('systemd cannot create a cgroup with a limit here');
  const { child, db } = await start(t, IN_GROUP, temporaryDirectory(t));
  await fill(db);
  await checkRows(db);
  await stop(child);
});
