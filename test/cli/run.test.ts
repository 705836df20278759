/** `dqlite-node run` with real processes: failover, forwarding, fencing, signals and exit codes. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdirSync, renameSync, chownSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import net from 'node:net';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { importDatabase, SourceDatabase } from '../../src/recovery/index.ts';
import { openSource } from '../../src/recovery/source/index.ts';
import { upload } from '../../src/recovery/transfer/upload.ts';
import { connect } from '../../src/client/index.ts';
import { createSecret, nodejsHost } from '../../src/base/host/index.ts';
import type { ClusterStatus } from '../../src/node/index.ts';
import Database from '../../src/drivers/sync/index.ts';
import { fileWith, valuesIn } from '../supervisor/machine.ts';
import { Child, run } from '../support/child.ts';
import { serve } from '../support/cluster/serve.ts';
import { MAIN } from '../support/paths.ts';
import { freePort, freePorts } from '../support/ports.ts';
import { checkCounts, isAlive, SupervisedMachine, type CounterAnswer } from '../support/supervision/machine.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until, within } from '../support/wait.ts';

const STATUS_MS = 250;
/** Three nodes and the application start at the same time. */
const START_MS = 180_000;
const TOKEN = 'the-token-of-the-operator';
const AUTHORIZED = { authorization: `Bearer ${TOKEN}` };

/** Opens a WebSocket by hand, sends "hi", and resolves with the socket and the reply. */
async function webSocket(address: string): Promise<{ socket: net.Socket; reply: string }> {
  const socket = net.connect(Number(address.split(':')[1]), '127.0.0.1').on('error', () => {});
  const headers = ['Host: app', 'Connection: Upgrade', 'Upgrade: websocket', 'Sec-WebSocket-Version: 13'];
  socket.write(['GET / HTTP/1.1', ...headers, `Sec-WebSocket-Key: ${'A'.repeat(22)}==`, '', ''].join('\r\n'));
  assert.match(String(await within(once(socket, 'data'), 'the upgrade')), /^HTTP\/1.1 101/);
  socket.write(Buffer.from([0x81, 0x82, 0, 0, 0, 0, ...Buffer.from('hi')]));
  const [frame] = (await within(once(socket, 'data'), 'the reply')) as [Buffer];
  return { socket, reply: frame.subarray(2).toString() };
}

test('three machines run exactly one instance of an application across moves, kills, a pause and a restart', async t => {
  const root = temporaryDirectory(t);
  const secretFile = path.join(root, 'cluster.secret');
  writeFileSync(secretFile, createSecret(), { mode: 0o600 });
  writeFileSync(path.join(root, 'http.token'), TOKEN, { mode: 0o600 });
  const args = ['--secret-file', '../cluster.secret', '--http-token-file', '../http.token'];
  const machines: SupervisedMachine[] = [];
  for (const name of ['a', 'b', 'c']) {
    const setting = { name, directory: path.join(root, name), host: '127.0.0.1', port: await freePorts(5) };
    machines.push(new SupervisedMachine(t, { ...setting, args }));
  }
  const servers = machines.map(({ address }) => address);
  const command = (...words: string[]): ReturnType<typeof run> =>
    run(t, process.execPath, [MAIN, ...words, '-s', servers.join(), '--secret-file', secretFile]);
  const acknowledged: number[] = [];
  const add = async (machine: SupervisedMachine): Promise<CounterAnswer> => {
    const answer = await machine.ask('/add');
    if (answer.n !== undefined) acknowledged.push(answer.n);
    return answer;
  };
  const healthOf = ({ health }: SupervisedMachine, route: string): Promise<number> =>
    fetch(`http://${health}${route}`).then(
      ({ status }) => status,
      () => 0,
    );
  /** Waits until all machines are voters and have reported. Returns the active one first. */
  const settled = async (): Promise<[SupervisedMachine, SupervisedMachine, SupervisedMachine]> => {
    let active: string | undefined;
    const isSettled = async (): Promise<boolean> => {
      // Each request makes the node query all members.
      await sleep(STATUS_MS);
      const response = await fetch(`http://${machines[0]!.http}/status`, { headers: AUTHORIZED }).catch(
        () => undefined,
      );
      const status = (await response?.json()) as ClusterStatus | undefined;
      const [application] = status?.applications ?? [];
      active = application?.active;
      const states = application?.machines.map(({ state }) => state).toSorted();
      return status?.mayFail === 1 && states?.join() === 'running,standby,standby';
    };
    await until(isSettled, 'one machine runs the application and two stand by', START_MS);
    return machines.toSorted((x, y) => Number(y.address === active) - Number(x.address === active)) as never;
  };
  const existing = new Database(':memory:').exec('CREATE TABLE counts (n, epoch); INSERT INTO counts VALUES (100, 0)');
  writeFileSync(path.join(machines[2]!.directory, 'app.db'), existing.serialize());
  for (const machine of machines) machine.start(machines);

  await t.test('every machine forwards HTTP and WebSocket connections to the active machine', async () => {
    const [active, ...others] = await settled();
    for (const machine of machines) assert.equal((await add(machine)).machine, active.name);
    assert.equal(acknowledged[0], 101, 'the existing file was imported');
    const { socket, reply } = await webSocket(others[0].listen);
    socket.destroy();
    assert.equal(reply, `${active.name}: hi`);
    assert.deepEqual(await Promise.all([active, ...others].map(one => healthOf(one, '/active'))), [200, 503, 503]);
    assert.deepEqual([await healthOf(others[0], '/live'), await healthOf(active, '/')], [200, 404]);
    assert.match((await command('status')).stdout, new RegExp(`^application app: active on ${active.address}, `, 'm'));
  });

  await t.test('status warns while the machines have different versions of the application', async () => {
    const [, second, third] = await settled();
    const install = ({ directory }: SupervisedMachine, version: string): void =>
      writeFileSync(path.join(directory, 'package.json'), JSON.stringify({ name: 'counter', version }));
    install(second, '1.0.0');
    install(third, '2.0.0');
    const warning = /^warning: .*different versions.*(?=.*counter@1\.0\.0)(?=.*counter@2\.0\.0)/m;
    await until(async () => warning.test((await command('status')).stdout), 'the warning', START_MS);
  });

  await t.test('both the CLI and the HTTP API can move the application to another machine', async () => {
    const [first, second, third] = await settled();
    const { stdout, stderr } = await command('move', second.address);
    assert.equal(stdout, `app is running on ${second.address}\n`, stderr);
    assert.equal((await add(first)).machine, second.name);
    const post = (move: string): Promise<Response> =>
      fetch(`http://${first.http}/applications`, {
        method: 'POST',
        headers: { ...AUTHORIZED, 'content-type': 'application/json' },
        body: JSON.stringify({ move }),
      });
    await settled();
    assert.match(await (await post('nowhere:1')).text(), /nowhere:1 does not supervise/);
    const before = third.starts.length;
    assert.equal((await post(third.address)).status, 202);
    await until(() => third.starts.length > before, 'the second move');
    assert.equal((await settled())[0], third);
    const listed = (await (await fetch(`http://${first.http}/applications`, { headers: AUTHORIZED })).json()) as {
      active: string;
    }[];
    assert.equal(listed[0]!.active, third.address);
  });

  await t.test('the guard process kills the application if its supervisor dies, and new connections wait', async () => {
    const [active, other] = await settled();
    const { pid } = await add(other);
    active.supervisor.signal('SIGKILL');
    await active.supervisor.end();
    assert.equal(isAlive(pid), false);
    assert.notEqual((await add(other)).machine, active.name);
    active.start(machines);
  });

  await t.test('the leader fences an application that has outlived its supervisor and its guard process', async () => {
    const [active, other] = await settled();
    const { pid } = await active.ask('/');
    t.after(() => void (isAlive(pid) && process.kill(pid, 'SIGKILL')));
    const to = Number(active.listen.split(':')[1]) + 1;
    const { guard } = active;
    process.kill(guard, 'SIGSTOP');
    active.supervisor.signal('SIGKILL');
    process.kill(guard, 'SIGKILL');
    await once(active.supervisor.process, 'exit');
    assert.notEqual((await add(other)).machine, active.name);
    assert.equal(isAlive(pid), true);
    await assert.rejects(fetch(`http://127.0.0.1:${to}/add`));
    await active.supervisor.end();
    assert.match(active.supervisor.stderr, /this instance of the application is fenced: its epoch is app:\d+/);
    active.start(machines);
  });

  await t.test("a paused supervisor's application, open transaction and connections are terminated", async () => {
    const [active, other] = await settled();
    const { socket } = await webSocket(other.listen);
    const { pid } = await other.ask('/lock');
    active.supervisor.signal('SIGSTOP');
    await until(() => socket.destroyed, 'the forwarded connection is closed');
    assert.notEqual((await add(other)).n, undefined);
    await until(() => !isAlive(pid), 'the guard kills the application');
    active.supervisor.signal('SIGCONT');
  });

  await t.test('a planned stop moves the application, and a restart of all machines keeps every write', async () => {
    const [active, ...others] = await settled();
    active.supervisor.signal('SIGTERM');
    assert.deepEqual(await active.supervisor.end(), { code: 0, signal: null });
    assert.notEqual((await add(others[0])).n, undefined);
    for (const { supervisor } of others) supervisor.signal('SIGINT');
    for (const { supervisor } of others) assert.equal((await supervisor.end()).code, 0, supervisor.stderr);
    for (const machine of machines) machine.start(machines);
    await add((await settled())[1]);
    await using db = await connect({ servers, database: 'app.db', secretFile });
    checkCounts(await db.query('SELECT n, epoch FROM counts ORDER BY rowid'), acknowledged);
    assert.ok(acknowledged.length >= 7, acknowledged.join());
  });

  await t.test(
    'an externally changed database file disqualifies a standby or suspends the application, but every node keeps running',
    async () => {
      const [active, other, third] = await settled();
      const replace = ({ directory }: SupervisedMachine): void => {
        writeFileSync(path.join(directory, 'backup'), existing.exec('DELETE FROM counts').serialize());
        renameSync(path.join(directory, 'backup'), path.join(directory, 'app.db'));
      };
      const logged = ({ supervisor }: SupervisedMachine, pattern: RegExp): Promise<unknown> =>
        until(() => pattern.test(supervisor.stderr), String(pattern), START_MS);
      replace(other);
      await logged(other, /withdrawn: .*app\.db differs/);
      const { pid, machine } = await add(other);
      assert.equal(machine, active.name);
      const starts = third.starts.length;
      replace(active);
      await logged(third, /suspended by .*app\.db differs/);
      await until(() => !isAlive(pid), 'the application is killed');
      const { code, stdout } = await command('status');
      assert.equal(code, 1);
      assert.match(stdout, /suspended on all machines/);
      assert.doesNotMatch(stdout, /--replace/, 'the file has no rows');
      assert.equal(third.starts.length, starts);
      for (const { directory } of [active, other]) rmSync(path.join(directory, 'app.db'));
      assert.notEqual((await add((await settled())[1])).n, undefined);
    },
  );
});

/** Starts a cluster of one machine. */
async function single(t: TestContext, ...args: string[]): Promise<Child> {
  const address = `127.0.0.1:${await freePort()}`;
  return new Child(t, process.execPath, [MAIN, 'run', '--address', address, ...args], { cwd: temporaryDirectory(t) });
}

test('run forwards signals, output and the exit code', async t => {
  const script =
    'trap "echo reloaded" HUP; trap "echo bye >&2; exit 7" TERM; echo "$DQLITE_EPOCH"; while :; do sleep 0.05; done';
  const child = await single(t, '--', 'sh', '-c', script);
  await child.line(/^app:1$/);
  child.signal('SIGHUP');
  await child.line(/^reloaded$/);
  child.signal('SIGTERM');
  assert.equal((await child.end()).code, 7);
  assert.equal(child.stdout, 'app:1\nreloaded\n');
  assert.match(child.stderr, /^bye$/m);
});

test('run restarts the application after its working directory has been removed', async t => {
  const script = 'rmdir "$PWD" && exit; echo restarted; exec sleep 1000';
  const child = await single(t, '--dir', temporaryDirectory(t), '--', 'sh', '-c', script);
  await child.line(/^restarted$/, START_MS);
});

test('run updates the original database file after the application stops', async t => {
  const file = path.join(temporaryDirectory(t), 'app.db');
  const program = `new (require('better-sqlite3'))(process.argv[1]).exec('CREATE TABLE t AS SELECT 1 AS a');
    console.log('written');
    setInterval(() => {}, 1000);`;
  const options = ['--replicate', file, '--file-age-seconds', '3600', '--stop-timeout-seconds', '60'];
  options.push('--dir', temporaryDirectory(t));
  const child = await single(t, ...options, '--', process.execPath, '--eval', program, file);
  await child.line(/^written$/, START_MS);
  child.signal('SIGTERM');
  assert.equal((await child.end()).code, 0, child.stderr);
  assert.deepEqual(valuesIn(file), [1], child.stderr);
});

test('run keeps its driver hook through a start script, and does not forward to a Node.js server that lacks the hook', async t => {
  const port = await freePort();
  const program = `require('net').createServer().listen(${port}, '127.0.0.1')`;
  const start = (node: string): Promise<Child> =>
    single(
      t,
      '--replicate',
      'app.db',
      '--to',
      `127.0.0.1:${port}`,
      '--',
      'sh',
      '-c',
      `NODE_OPTIONS= ${node} -e "${program}"`,
    );
  for (const [node, expected] of [
    ['node', /the application is running/],
    [process.execPath, /without dqlite-node's hook.*NODE_OPTIONS/],
  ] as const) {
    const child = await start(node);
    await until(() => expected.test(child.stderr), String(expected), START_MS);
    child.signal('SIGTERM');
    await child.end();
    assert.equal(child.stderr.includes('the application is running'), node === 'node');
  }
});

test('run forwards connections to a process that inherits its listening socket', async t => {
  const port = await freePort();
  const child = `require('net').createServer().listen({ fd: 3 })`;
  const parent = `const server = require('net').createServer().listen(${port}, '127.0.0.1', () => {
    require('child_process').spawn(process.execPath, ['-e', ${JSON.stringify(child)}], { stdio: [0, 1, 2, server._handle.fd] });
    server.close();
  });`;
  const options = ['--replicate', 'app.db', '--to', `127.0.0.1:${port}`];
  const supervisor = await single(t, ...options, '--', process.execPath, '-e', parent);
  await until(() => /is running|ended unexpectedly/.test(supervisor.stderr), 'the start ends', START_MS);
  supervisor.signal('SIGTERM');
  await supervisor.end();
  assert.doesNotMatch(supervisor.stderr, /ended unexpectedly/);
});

test('run supports an application that drops its privileges', { skip: process.getuid?.() !== 0 }, async t => {
  const [directory, port, nobody] = [temporaryDirectory(t), await freePort(), 65_534];
  const data = path.join(directory, 'dqlite-data');
  mkdirSync(data);
  for (const one of [directory, data]) chownSync(one, nobody, nobody);
  // The other user must be able to leave evidence, and cannot list the other processes.
  const program = `const db = new (require('better-sqlite3'))('app.db').exec('CREATE TABLE t (a)');
    require('fs').chmodSync('dqlite-data/processes', 0o700);
    process.setuid(${nobody});
    require('fs').writeFileSync(process.env.DQLITE_INSTANCE + '/evidence', '');
    setTimeout(() => {
      console.log('rows', db.exec('INSERT INTO t VALUES (1)').prepare('SELECT count(*) FROM t').pluck().get());
      require('net').createServer().listen(${port}, '127.0.0.1');
    }, 50);`;
  const options = ['--address', `127.0.0.1:${await freePort()}`, '--replicate', 'app.db', '--to', `127.0.0.1:${port}`];
  const args = [MAIN, 'run', ...options, '--', process.execPath, '-e', program];
  const child = new Child(t, process.execPath, args, { cwd: directory });
  await until(() => /is running|ended unexpectedly/.test(child.stderr), 'the start ends', START_MS);
  child.signal('SIGTERM');
  await child.end();
  assert.equal(child.stdout, 'rows 1\n', child.stderr);
});

test('status reports a working directory that was replaced under the application, until the application restarts', async t => {
  const [address, parent] = [`127.0.0.1:${await freePort()}`, temporaryDirectory(t)];
  const directory = path.join(parent, 'app');
  mkdirSync(directory);
  const program = `new (require('better-sqlite3'))('app.db').exec('CREATE TABLE IF NOT EXISTS t (v)');
    console.log('pid', process.pid); setInterval(() => {}, 1000);`;
  const flags = ['--address', address, '--dir', path.join(parent, 'node'), '--replicate', 'app.db'];
  const child = new Child(t, process.execPath, [MAIN, 'run', ...flags, '--', process.execPath, '-e', program], {
    cwd: directory,
  });
  const shows = (pattern: RegExp): Promise<void> =>
    until(
      async () => pattern.test((await run(t, process.execPath, [MAIN, 'status', '-s', address])).stdout),
      `status shows ${pattern}`,
      START_MS,
    );
  await child.line(/^pid /, START_MS);
  await shows(/^healthy/m);
  renameSync(directory, path.join(parent, 'old'));
  mkdirSync(directory);
  await shows(/^not healthy:[^]*app has been replaced since the application started/m);
  process.kill(Number(/^pid (\d+)$/m.exec(child.stdout)![1]));
  await shows(/^healthy/m);
});

test('status reports that the application uses a database other than the replicated one', async t => {
  const [address, directory] = [`127.0.0.1:${await freePort()}`, temporaryDirectory(t)];
  writeFileSync(path.join(directory, 'real.db'), fileWith('row'));
  // The hook does not know this driver.
  const program = `require('fs').openSync('real.db', 'r+'); setInterval(() => {}, 1000);`;
  const args = [MAIN, 'run', '--address', address, '--replicate', '~/real.db', '--', process.execPath, '-e', program];
  const child = new Child(t, process.execPath, args, { cwd: directory });
  await until(() => child.stderr.includes('which is not replicated'), 'the file is found', START_MS);
  const isNamed = async (): Promise<boolean> => {
    const { code, stdout } = await run(t, process.execPath, [MAIN, 'status', '-s', address]);
    return code === 1 && /uses \S+real\.db, which is not replicated/.test(stdout);
  };
  await until(isNamed, 'status names the file', START_MS);
});

test('status reports a database that the application saves through node:fs', async t => {
  const [address, directory] = [`127.0.0.1:${await freePort()}`, temporaryDirectory(t)];
  const program = `require('fs').writeFileSync('app.db', Buffer.from(process.argv[1], 'hex')); setInterval(() => {}, 1000);`;
  const command = [process.execPath, '-e', program, Buffer.from(fileWith('row')).toString('hex')];
  const args = [MAIN, 'run', '--address', address, '--replicate', 'app.db', '--', ...command];
  const child = new Child(t, process.execPath, args, { cwd: directory });
  await until(() => child.stderr.includes('but is not replicated'), 'the file is found', START_MS);
  const isReported = async (): Promise<boolean> => {
    const { code, stdout } = await run(t, process.execPath, [MAIN, 'status', '-s', address]);
    return code === 1 && /app\.db matches --replicate, but is not replicated/.test(stdout);
  };
  await until(isReported, 'status reports the file', START_MS);
});

test("exec runs a command against the supervisor's replicated databases", async t => {
  const [address, cwd] = [`127.0.0.1:${await freePort()}`, temporaryDirectory(t)];
  const secret = createSecret();
  const env = { ...process.env, DQLITE_SECRET: secret };
  const exec = (options: object, ...command: string[]): ReturnType<typeof run> =>
    run(t, process.execPath, [MAIN, 'exec', '--', ...command], { cwd, ...options });
  assert.match((await exec({ env }, 'true')).stderr, /no supervisor is ready there/);
  const open = `const db = new (require('better-sqlite3'))('app.db');`;
  const program = `${open} db.exec('CREATE TABLE t (a)'); console.log('open');
    setInterval(() => db.prepare('SELECT a FROM t').pluck().all().forEach(a => console.log(a)), 50);`;
  const args = [MAIN, 'run', '--address', address, '--replicate', 'app.db', '--', process.execPath, '-e', program];
  const child = new Child(t, process.execPath, args, { cwd, env });
  await child.line(/^open$/, START_MS);
  writeFileSync(path.join(cwd, 'tool.cjs'), `${open} db.exec("INSERT INTO t VALUES ('reset')"); process.exitCode = 5;`);
  const tool = await exec({ env }, 'sh', '-c', 'NODE_OPTIONS= node tool.cjs');
  assert.equal(tool.code, 5, tool.stderr);
  await child.line(/^reset$/);
  assert.equal((await exec({ env }, 'no-such-program')).code, 127);
  assert.match((await exec({}, 'true')).stderr, /DQLITE_SECRET is not set/);
  assert.ok(!readFileSync(path.join(cwd, 'dqlite-data/exec.json'), 'utf8').includes(secret.trim()));
  child.signal('SIGKILL');
  await child.end();
  assert.match((await exec({ env }, 'true')).stderr, /is down/);
});

test("run kills a process that has left the application's process group", async t => {
  const child = await single(t, '--', 'sh', '-c', `setsid sh -c 'echo $$; exec sleep 100' & wait`);
  const pid = Number(await child.line(/^\d+$/));
  child.signal('SIGKILL');
  await until(() => !isAlive(pid), 'the guard kills the daemon');
});

test("run kills the application's child processes if they ignore the stop signal", async t => {
  const script = `sh -c 'trap "" TERM; echo $$; while :; do sleep 0.05; done' & wait`;
  const child = await single(t, '--stop-timeout-seconds', '1', '--', 'sh', '-c', script);
  const pid = Number(await child.line(/^\d+$/));
  child.signal('SIGTERM');
  await child.end();
  assert.match(child.stderr, /has not exited within --stop-timeout-seconds/);
  assert.equal(isAlive(pid), false);
});

test('run exits with the exit code of an application that keeps failing or cannot start', async t => {
  const port = await freePort();
  const stranger = net.createServer().listen(port, '127.0.0.1');
  t.after(() => void stranger.close());
  const cases = [
    [3, /exited with code 3/, '--max-restarts', '0', '--', 'sh', '-c', 'exit 3'],
    [127, /no-such-program was not found/, '--', 'no-such-program'],
    [1, /another process listens on 127/, '--max-restarts', '0', '--to', `127.0.0.1:${port}`, '--', 'true'],
    [1, /cannot listen on .* \(--listen\): EADDRINUSE/, '--listen', `127.0.0.1:${port}`, '--to', ':1', '--', 'true'],
  ] as const;
  for (const [code, message, ...args] of cases) {
    const child = await single(t, ...args);
    assert.equal((await child.end()).code, code, child.stderr);
    assert.match(child.stderr, message);
  }
});

test('an import with an outdated epoch is rejected', async t => {
  const { address } = await serve(t, { directory: temporaryDirectory(t) });
  const file = path.join(temporaryDirectory(t), 'template.db');
  writeFileSync(file, new Database(':memory:').exec('CREATE TABLE t (a)').serialize());
  const files = openSource(file);
  const source = await SourceDatabase.open(files);
  t.after(() => (source.close(), files.close()));
  const target = { host: nodejsHost(), servers: [address], database: 'app.db', epoch: 'app:1' };
  const options = { source, target, sourceName: 'template.db', add: false, restart: false, replace: false };
  await assert.rejects(importDatabase(options), /is fenced/);
  await assert.rejects(upload(target, { source, replacesDatabase: true }), /is fenced/);
});
