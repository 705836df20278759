/**
 * What must work on every operating system, with real processes: the README's embedded example, the synchronous driver,
 * recovery after kills, a three-node failover with a graceful stop, and renames of files that another handle holds
 * open.
 *
 * These tests need no other program and no POSIX signal. `npm run wine` runs them with the Windows build of Node.js.
 */

import assert from 'node:assert/strict';
import { fork, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import { connect, type Client } from '../../../src/client/index.ts';
import { nodejsHost, realClock, sleep } from '../../../src/base/host/index.ts';
import { Node } from '../../../src/node/index.ts';
import { run } from '../../support/child.ts';
import { blocksOf } from '../../support/docs/readme.ts';
import { MAIN, ROOT } from '../../support/paths.ts';
import { freePort, freePorts } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until, within } from '../../support/wait.ts';

/** Wine needs seconds of CPU time to start a program. */
const DEADLINE_MS = process.platform === 'win32' ? 1_200_000 : 300_000;

const entry = (name: string): string => pathToFileURL(path.join(ROOT, 'dist/lib', name, 'index.js')).href;

async function runProgram(t: TestContext, cwd: string, program: string, log = /^$/): Promise<string> {
  fs.writeFileSync(path.join(cwd, 'program.mjs'), program);
  const { stdout, stderr } = await run(t, process.execPath, ['program.mjs'], { cwd, deadlineMs: DEADLINE_MS });
  assert.match(stderr, log);
  return stdout;
}

/** Starts `dqlite-node serve` with an IPC channel. */
async function serve(t: TestContext, address: string, directory: string, ...args: string[]): Promise<ChildProcess> {
  const child = fork(MAIN, ['serve', '--address', address, '--dir', directory, ...args], {
    silent: true,
    execArgv: [],
  });
  t.after(() => kill(child));
  let output = '';
  for (const stream of [child.stdout!, child.stderr!]) stream.on('data', (text: Buffer) => (output += text.toString()));
  await until(() => /^ready /m.test(output) || child.exitCode !== null, `${address} is ready`, DEADLINE_MS);
  assert.equal(child.exitCode, null, output);
  return child;
}

async function kill(child: ChildProcess): Promise<void> {
  if (child.kill('SIGKILL')) await once(child, 'exit');
}

async function clientOf(t: TestContext, servers: string[]): Promise<Client> {
  const db = await connect({ servers, database: 'app', acquireTimeoutMs: DEADLINE_MS });
  t.after(() => db.close());
  return db;
}

test('the embedded example of the README runs twice on one directory', async t => {
  const directory = temporaryDirectory(t);
  const example = blocksOf('README.md').find(({ text }) => text.includes('embed('))!.text;
  const program = example.replace("'dqlite-node'", `'${entry('node')}'`);
  const log = /^.*level=info .*running a single node for development.*\n.*level=info .*serving the web console.*\n$/;
  for (const _ of ['first', 'second'])
    assert.equal(await runProgram(t, directory, program, log), "{ text: 'hello' }\n");
});

test('the synchronous driver keeps its transactions after an exit and after a kill', async t => {
  const directory = temporaryDirectory(t);
  const program = `
    import { writeSync } from 'node:fs';
    import Database from '${entry('drivers/sync')}';
    const db = new Database('app.db', { address: '127.0.0.1:${await freePort()}', directory: 'data' });
    db.exec('CREATE TABLE IF NOT EXISTS t (a)');
    db.transaction(() => db.prepare('INSERT INTO t VALUES (?)').run('row'))();
    const count = db.prepare('SELECT count(*) FROM t').pluck().get();
    db.exec("VACUUM INTO 'copy" + count + ".db'");
    writeSync(1, String(count));
    if (count === 2) process.kill(process.pid, 'SIGKILL');`;
  for (const count of ['1', '2', '3']) assert.equal(await runProgram(t, directory, program), count);
  assert.ok(fs.statSync(path.join(directory, 'copy3.db')).size > 0);
});

test('a killed node keeps every acknowledged write, with snapshots, the page file and an archive', async t => {
  const directory = temporaryDirectory(t);
  const address = `127.0.0.1:${await freePort()}`;
  const options = { address, directory: path.join(directory, 'data'), archive: path.join(directory, 'archive') };
  const small = { snapshotThreshold: 10, snapshotTrailing: 5, engine: { flushBytes: 65_536 } };
  const program = `
    import { writeSync } from 'node:fs';
    import { Node } from '${entry('node')}';
    const node = await Node.start(${JSON.stringify({ ...options, ...small, stderrLevel: 'error' })});
    const db = await node.connect('app', { acquireTimeoutMs: ${DEADLINE_MS} });
    await db.exec('CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, data)');
    const insert = () => db.exec('INSERT INTO t (data) VALUES (randomblob(50000))');
    for (let i = 0; i < 45; i++) writeSync(1, (await insert()).lastInsertId + ' ');
    insert();
    setTimeout(() => process.kill(process.pid, 'SIGKILL'), 1);`;
  let output = '';
  for (const _ of [1, 2, 3]) output += await runProgram(t, directory, program);
  const acknowledged = output.trim().split(' ').map(Number);
  assert.equal(new Set(acknowledged).size, 3 * 45);

  const node = await Node.start({ ...options, ...small });
  try {
    await assert.rejects(Node.start({ address: '127.0.0.1:0', directory: options.directory }), { code: 'LOCKED' });
    const db = await node.connect('app', { acquireTimeoutMs: DEADLINE_MS });
    const stored = new Set((await db.sql<{ id: number }>`SELECT id FROM t`).map(({ id }) => id));
    assert.deepEqual(
      acknowledged.filter(id => !stored.has(id)),
      [],
    );
    assert.deepEqual(await db.sql`PRAGMA integrity_check`, [{ integrity_check: 'ok' }]);
    assert.equal((await db.cluster.verifyArchive()).defect, undefined);
  } finally {
    await node.close();
  }
});

test('three nodes survive a killed leader, and a node stops gracefully on the message "shutdown"', async t => {
  const port = await freePorts(3);
  const servers = [0, 1, 2].map(i => `127.0.0.1:${port + i}`);
  const directories = servers.map(() => temporaryDirectory(t));
  const start = (i: number): Promise<ChildProcess> =>
    serve(t, servers[i]!, directories[i]!, ...(i === 0 ? ['--id', '1'] : ['--join', servers.join()]));
  const nodes = [await start(0), ...(await Promise.all([start(1), start(2)]))];
  const db = await clientOf(t, servers);
  const voters = async (): Promise<number> =>
    (await db.cluster.servers()).filter(({ role }) => role === 'voter').length;
  await until(async () => (await voters().catch(() => 0)) === 3, 'all nodes are voters', DEADLINE_MS);
  const insert = (key: string): Promise<unknown> =>
    db.once(key, tx => tx.exec('CREATE TABLE IF NOT EXISTS t (a); INSERT INTO t VALUES (1)'));
  const leader = async (): Promise<number> => servers.indexOf((await db.cluster.leader()).address);

  await insert('before the kill');
  const killed = await leader();
  await kill(nodes[killed]!);
  await insert('after the kill');
  nodes[killed] = await start(killed);

  // The restarted node is needed for a majority from here on.
  const stopped = nodes[(killed + 1) % 3]!;
  stopped.send('shutdown');
  assert.deepEqual(await within(once(stopped, 'exit'), 'the node stops', DEADLINE_MS), [0, null]);
  await insert('after the stop');
  assert.deepEqual(await db.sql`SELECT count(*) AS count FROM t`, [{ count: 3 }]);
});

test(
  'renames and deletions wait for another process that has the file open',
  { skip: process.platform !== 'win32' && 'requires Windows' },
  async t => {
    const { files } = nodejsHost();
    const [from, to] = ['from', 'to'].map(name => path.join(temporaryDirectory(t), name)) as [string, string];
    const whileOpen = async (file: string, change: () => Promise<void>): Promise<void> => {
      // UV_FS_O_EXLOCK opens the file exclusively.
      const descriptor = fs.openSync(file, fs.constants.O_RDONLY | 0x1000_0000);
      assert.throws(() => fs.unlinkSync(file), { code: 'EBUSY' });
      await Promise.all([change(), sleep(realClock, 300, true).then(() => fs.closeSync(descriptor))]);
    };
    for (const open of [from, to]) {
      fs.writeFileSync(from, open);
      await whileOpen(open, () => files.rename(from, to));
      assert.equal(fs.readFileSync(to, 'utf8'), open);
    }
    await whileOpen(to, () => files.remove(to));
    assert.equal(fs.existsSync(to), false);
  },
);
