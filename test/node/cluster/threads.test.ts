/** Nodes in worker threads: how they are isolated from the application, and what they report to it. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, writeFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import path from 'node:path';
import { PassThrough } from 'node:stream';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import workerThreads, { Worker } from 'node:worker_threads';
import { DqliteError } from '../../../src/client/index.ts';
import { createSecret } from '../../../src/base/host/index.ts';
import { silentLogger, type Logger } from '../../../src/base/host/types.ts';
import { Node, type NodeOptions } from '../../../src/node/index.ts';
import { runningNodeOf } from '../../../src/node/node.ts';
import { Child, type Exit } from '../../support/child.ts';
import { MAIN, ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';
import { until, within } from '../../support/wait.ts';

/** For a machine that is busy with other tests. */
const LONG_MS = 60_000;

async function start(scope: Scope, options: Partial<NodeOptions> = {}): Promise<Node> {
  const started: Node[] = [];
  // Close the node before its directory is removed.
  scope.after(() => started[0]?.close().catch(() => {}));
  const address = `127.0.0.1:${await freePort()}`;
  const node = await Node.start({ address, directory: temporaryDirectory(scope), ...options });
  started.push(node);
  return node;
}

test("the cluster keeps working while the application's main thread is blocked", async t => {
  const first = await start(t, { id: 1n, latencyMs: 1000 });
  const join = [first.address];
  const nodes = [first, await start(t, { latencyMs: 1000, join }), await start(t, { latencyMs: 1000, join })];
  await until(() => nodes.every(({ role }) => role === 'voter'), 'three voters', LONG_MS);
  const { term } = await first.status();
  const rows = Array.from({ length: 50 }, (_, i) => `INSERT INTO t VALUES (${i});`);
  const sql = `CREATE TABLE t (a); ${rows.join(' ')} SELECT 'rows: ' || count(*) FROM t`;
  // This blocks the thread until the other process has ended.
  const printed = execFileSync(process.execPath, [MAIN, 'sql', '-s', first.address, 'app.db', sql], {
    encoding: 'utf8',
    timeout: LONG_MS,
  });
  assert.match(printed, /rows: 50/);
  assert.equal((await first.status()).term, term, 'no election');
});

test('relative paths stay valid when the application changes its working directory', async t => {
  const [home, elsewhere, before] = [temporaryDirectory(t), temporaryDirectory(t), process.cwd()];
  t.after(() => process.chdir(before));
  process.chdir(home);
  writeFileSync('cluster.secret', createSecret());
  for (const thread of [true, false]) {
    const address = `127.0.0.1:${await freePort()}`;
    process.chdir(home);
    const starting = Node.start({ address, directory: `data-${thread}`, secretFile: 'cluster.secret', thread });
    process.chdir(elsewhere);
    const node = await starting;
    const db = await node.connect('app.db');
    await db.exec('CREATE TABLE t (a)');
    await node.close();
    assert.deepEqual(readdirSync(elsewhere), []);
    const names = readdirSync(path.join(home, `data-${thread}`));
    assert.ok(names.includes('dqlite-node-id') && !names.includes('dqlite-node-lock'), names.join(' '));
  }
});

test('a node in a worker thread has the same API behavior as one in the main thread', async t => {
  const lines: string[] = [];
  const at = () => (fields: object, message: string) => void lines.push(`${message} ${Object.keys(fields).join()}`);
  const logger: Logger = { debug: at(), info: at(), warn: at(), error: at(), fatal: at() };
  const directory = temporaryDirectory(t);
  const node = await start(t, { directory, logger, http: { address: '127.0.0.1:0' } });
  const self = { id: node.id, address: node.address, role: 'voter' };
  assert.deepEqual([node.isLeader, node.role, node.configuration], [true, 'voter', { servers: [self] }]);
  assert.deepEqual(node.leader, { id: node.id, address: node.address });
  assert.ok(node.clusterId !== undefined && node.metrics().term === 1 && node.boundAddress === node.address);
  assert.ok(lines.includes('role changed role,term'), lines.join('\n'));
  assert.equal((await fetch(`http://${node.httpAddress}/health`)).status, 200);
  assert.equal(await node.handover(), false);
  assert.equal((await node.status()).isHealthy, true);

  const refused = (code: string) => (error: unknown) => error instanceof DqliteError && error.code === code;
  await assert.rejects(start(t, { directory }), refused('LOCKED'));
  const tls = { key: '', cert: '', ca: '', more: () => {} };
  await assert.rejects(start(t, { tls }), refused('USAGE'));
  assert.throws(() => node.renew({ secret: 'x' }), refused('CONFIGURATION'));
  assert.throws(() => node.accept(new PassThrough(), new Uint8Array(), 'client'), refused('USAGE'));

  const events = node.events();
  await node.close();
  assert.equal((await events.next()).done, true);
  await assert.rejects(node.status(), refused('CLOSED'));
  await (await start(t, { directory, address: node.address })).close();
});

/** Without the program \`flock\`, a directory belongs to its process until its owner unlocks it. */
for (const [system, PATH] of Object.entries({ flock: process.env['PATH'], 'no flock': '/nowhere' })) {
  test(`the application is notified when its node's thread exits, on a system with ${system}`, async t => {
    const before = process.env['PATH'];
    t.after(() => void (process.env['PATH'] = before));
    process.env['PATH'] = PATH;
    const workers = watchWorkers(t);
    const directory = temporaryDirectory(t);
    let onFailure: ((error: unknown) => void) | undefined;
    const failed = new Promise<unknown>(resolve => (onFailure = resolve));
    const node = await start(t, { directory, onFailure });
    const events = node.events();
    void workers[0]!.terminate();
    const failure = await within(failed, 'the error');
    assert.match(String(failure), /the node's thread was terminated/);
    assert.equal((await events.next()).done, true);
    await assert.rejects(node.status(), /the node has stopped/);
    await assert.rejects(node.close(), error => error === failure);
    await start(t, { directory, address: node.address });
  });
}

test("a node's thread gives read evidence until it is killed, even before the application learns of that", async t => {
  const leader = await start(t, { id: 1n, latencyMs: 1000, roles: false });
  const workers = watchWorkers(t);
  const follower = await start(t, { id: 2n, new: true, latencyMs: 1000, roles: false, onFailure: () => {} });
  const db = await leader.connect('app.db');
  await db.cluster.add({ id: follower.id, address: follower.address, role: 'voter' });
  const node = runningNodeOf(follower);
  await until(async () => (await node.readEvidence())?.leader === leader.id, 'the follower gives evidence', LONG_MS);
  void workers[0]!.terminate();
  await assert.rejects(node.readEvidence(), /the node's thread was terminated/);
});

/** Collects the threads that this process starts from now on. */
function watchWorkers(scope: Scope): Worker[] {
  const workers: Worker[] = [];
  const watched = class extends Worker {
    constructor(...list: ConstructorParameters<typeof Worker>) {
      super(...list);
      workers.push(this);
    }
  };
  const use = (type: typeof Worker): void => {
    workerThreads.Worker = type;
    syncBuiltinESMExports();
  };
  use(watched);
  scope.after(() => use(Worker));
  return workers;
}

const PROGRAM = `
  import { Node } from ${JSON.stringify(pathToFileURL(path.join(ROOT, 'dist/lib/node/index.js')).href)};
  const node = await Node.start({ address: '127.0.0.1:1', bind: '127.0.0.1:0', directory: process.argv[1] });
  console.log('started');
  process.stdin.once('data', async text => {
    process.stdin.destroy();
    if (String(text) === 'close') await node.close();
    else process.exit(3);
  });`;

test('a process with an embedded node exits normally, and not prematurely', async t => {
  const directory = temporaryDirectory(t);
  const ends: [string, (child: Child) => void, Exit][] = [
    ['close', child => child.input('close'), { code: 0, signal: null }],
    ['process.exit', child => child.input('exit'), { code: 3, signal: null }],
    ['a signal', child => child.signal('SIGTERM'), { code: null, signal: 'SIGTERM' }],
  ];
  for (const [name, end, exit] of ends) {
    const child = new Child(t, process.execPath, ['--input-type=module', '--eval', PROGRAM, directory]);
    await child.line(/started/, LONG_MS);
    end(child);
    assert.deepEqual(await within(child.exited, name, LONG_MS), exit, child.stderr);
  }
});

test('an embedded node refuses to start on Bun and Deno', async t => {
  for (const [key, name] of Object.entries({ bun: 'Bun', deno: 'Deno' })) {
    Object.defineProperty(process.versions, key, { value: '9.9', configurable: true });
    t.after(() => Reflect.deleteProperty(process.versions, key));
    await assert.rejects(start(t), error => {
      assert.ok(error instanceof DqliteError && error.code === 'UNSUPPORTED');
      assert.equal(error.message, `a node requires Node.js, but this runtime is ${name} 9.9`);
      return true;
    });
    Reflect.deleteProperty(process.versions, key);
  }
});

test('an embedded node refuses to start on an old Node.js', async t => {
  for (const version of ['24.24.0', '26.4.0']) {
    const { mock } = t.mock.property(process, 'versions', { ...process.versions, node: version });
    const message = `a node requires Node.js 26.5 or newer, but this is ${version}`;
    await assert.rejects(start(t), { code: 'UNSUPPORTED', message });
    mock.restore();
  }
});

test('a call that times out while the event loop is blocked names that cause', async t => {
  const node = await start(t);
  const db = await node.connect('app.db', { acquireTimeoutMs: 1000 });
  const call = db.exec('CREATE TABLE t (a)');
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2000);
  await assert.rejects(call, { message: /event loop of this process was blocked/, committed: false });
});

test('a removed node has no role', async t => {
  const first = await start(t, { id: 1n });
  const second = await start(t, { join: [first.address], stderrLevel: 'silent' });
  await until(() => second.role !== undefined, 'it has joined', LONG_MS);
  await (await first.connect('app.db')).cluster.remove(second.id);
  await until(() => second.role === undefined, 'it has noticed its removal', LONG_MS);
});

test("the application's logger gets a fatal error in the field that pino serializes", async t => {
  const records: { error?: Error; err?: Error }[] = [];
  const logger: Logger = { ...silentLogger, fatal: fields => void records.push(fields) };
  const created = once(process, 'worker');
  await start(t, { logger, onFailure() {} });
  await ((await created) as [Worker])[0].terminate();
  await until(() => records.length > 0, 'the fatal record');
  assert.match(records[0]!.err!.message, /thread/);
  assert.equal(records[0]!.error, records[0]!.err);
});
