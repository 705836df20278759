/** A node at the limit of its memory, which the kernel enforces: a process that needs more ends at once. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { connect, DqliteError, type Client } from '../../src/client/index.ts';
import { Child } from '../support/child.ts';
import { MAIN } from '../support/paths.ts';
import { serveArguments } from '../support/cluster/serve.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';

const MIB = 1024 * 1024;
const MAX_MEMORY_BYTES = 200 * MIB;
/** What the kernel may count of a node beside what an idle process has reserved: its memory, and slabs that are not full. */
const DATA_KIB = 450 * 1024;
/** Four fifths of it are the node's own limit. */
const GROUP_BYTES = 400 * MIB;
const DEADLINE_MS = 20_000;
const ROW_BYTES = 4 * MIB;

const isLinux = process.platform === 'linux';
/** Makes a cgroup for a command. systemd does that for root, and for users in a session of their own. */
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
 * Returns what the kernel counts of a process whose threads do nothing: stacks, heaps, and what newer releases of
 * Node.js reserve for compiled code. A node starts up to three threads for what takes long on a busy machine.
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

/** Starts `serve` behind another command. */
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

const insert = (db: Client): Promise<unknown> => db.exec('INSERT INTO t (a) VALUES (zeroblob(?))', [ROW_BYTES]);

/** Inserts rows until the node refuses one, and sees that it goes on with everything that needs no more memory. */
async function fillUp(db: Client, maxBytes: number): Promise<void> {
  await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, a)');
  let rows = 0;
  let error: unknown;
  for (; error === undefined && rows * ROW_BYTES < maxBytes; rows++) {
    await insert(db).catch((reason: unknown) => (error = reason));
  }
  assert.ok(error instanceof DqliteError, 'a write is refused');
  assert.equal(error.sqliteCode, 13);
  assert.match(error.message, /memory limit of \d+ bytes \(maxMemoryBytes\): delete rows/);
  assert.deepEqual(await db.query('SELECT count(*) AS n, sum(length(a)) AS bytes FROM t'), [
    { n: rows - 1, bytes: (rows - 1) * ROW_BYTES },
  ]);
  await db.exec('UPDATE t SET id = -id WHERE id = 1');
  await db.exec('DELETE FROM t WHERE id > 5');
  await insert(db);
}

test('a full node refuses writes that need more memory, and does everything else', { skip: !isLinux }, async t => {
  // RLIMIT_DATA needs neither a cgroup nor rights.
  const limited = ['/bin/sh', '-c', `ulimit -d ${idleDataKib() + DATA_KIB} && exec "$@"`, 'sh'];
  const args = ['--max-memory-bytes', String(MAX_MEMORY_BYTES)];
  const { child, db } = await start(t, limited, temporaryDirectory(t), args);
  await fillUp(db, MAX_MEMORY_BYTES);
  await stop(child);
});

test('so does one that knows its limit from its cgroup only', async t => {
  if (!isLinux || !hasGroups()) return t.skip('systemd makes no cgroup with a limit here');
  const { child, db } = await start(t, IN_GROUP, temporaryDirectory(t));
  await fillUp(db, GROUP_BYTES);
  await stop(child);
});

test('a node starts with more data than it may have now, warns, and refuses only more', { skip: !isLinux }, async t => {
  const directory = temporaryDirectory(t);
  const before = await start(t, ['/usr/bin/env'], directory);
  await before.db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, a)');
  for (let rows = 0; rows < 10; rows++) await insert(before.db);
  await stop(before.child);
  const { child, db } = await start(t, ['/usr/bin/env'], directory, ['--max-memory-bytes', String(20 * MIB)]);
  await child.line(/the memory is full: writes that need more are refused/, DEADLINE_MS);
  await assert.rejects(insert(db), { sqliteCode: 13 });
  assert.deepEqual(await db.query('SELECT count(*) AS n FROM t'), [{ n: 10 }]);
  await db.exec('DELETE FROM t WHERE id > 5');
  await stop(child);
});
