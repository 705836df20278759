/** `dqlite-node run` when the operator changes its globs or other flags, or gives the machines different ones. */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { clusterStatus } from '../../src/client/cluster/index.ts';
import { nodejsHost } from '../../src/base/host/index.ts';
import { DELETED_HASH, ImportManifests } from '../../src/supervisor/files/import-manifests.ts';
import { Child, completeLines, run } from '../support/child.ts';
import { MAIN } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { isAlive } from '../support/supervision/machine.ts';
import { until } from '../support/wait.ts';
import { IDLE, Machine } from './files-machine.ts';
import { fileWith, valuesIn } from './machine.ts';
import { fullTest } from '../support/gate.ts';

const ALL = ['--replicate-files', 'data/**'];
/** Each request queries all members. */
const STATUS_MS = 250;
const START_MS = 180_000;

const contentsOf = (machine: Machine, directory = 'data'): Record<string, string> =>
  Object.fromEntries(fs.readdirSync(machine.at(directory)).map(name => [name, machine.read(`${directory}/${name}`)]));

test('file replication options can be changed on a single machine without losing files', async t => {
  const machine = await Machine.create(t);
  const runOnce = async (options: readonly string[], script = ''): Promise<void> => {
    await machine.run(script, options);
    await machine.kill();
  };
  for (const name of ['a', 'b', 'c', 'd']) machine.write(`data/${name}`, name);
  await runOnce(ALL);

  await t.test('a file that was deleted while excluded from replication stays deleted', async () => {
    await runOnce([...ALL, '--local', 'data/a'], "fs.unlinkSync('data/a')");
    await runOnce(ALL);
    assert.deepEqual(contentsOf(machine), { b: 'b', c: 'c', d: 'd' });
  });

  await t.test('file changes made while replication was disabled are imported when it is enabled again', async () => {
    await runOnce([], "fs.renameSync('data/b', 'data/e'); fs.writeFileSync('data/c', 'changed')");
    await runOnce(ALL);
    assert.deepEqual(contentsOf(machine), { c: 'changed', d: 'd', e: 'b' });
    assert.deepEqual(machine.aside, []);
  });

  await t.test(
    "losing a local directory deletes no replicated file, and a regenerated file requires an operator's decision",
    async () => {
      fs.rmSync(machine.at('data/d'));
      await runOnce([], "fs.renameSync('data', 'lost'); fs.mkdirSync('data'); fs.writeFileSync('data/d', 'generated')");
      machine.start(['-e', `console.log('ready'); ${IDLE}`], ALL);
      await machine.supervisor.line(/data\/d differs between the cluster and/, START_MS);
      fs.rmSync(machine.at('data/d'));
      await machine.supervisor.line(/^ready$/);
      assert.deepEqual(contentsOf(machine), { c: 'changed', d: 'd', e: 'b' });
    },
  );
});

test('removing one of two overlapping globs keeps the files', async t => {
  const machine = await Machine.create(t);
  const runOnce = async (globs: readonly string[], script = ''): Promise<void> => {
    await machine.run(
      script,
      globs.flatMap(glob => ['--replicate-files', glob]),
    );
    await machine.kill();
  };
  for (const name of ['a', 'b']) machine.write(`data/keys/${name}`, name);
  await runOnce(['data/**']);
  // The first glob in sort order names a file.
  await runOnce(['data/**', 'auth=data/keys/**'], "fs.renameSync('data/keys/a', 'data/keys/c')");
  await runOnce(['data/**']);
  assert.deepEqual(contentsOf(machine, 'data/keys'), { b: 'b', c: 'a' });
  await runOnce(['data/**', 'keys=data/keys/**'], "fs.writeFileSync('data/keys/b', 'changed')");
  await runOnce(['keys=data/keys/**']);
  assert.deepEqual(contentsOf(machine, 'data/keys'), { b: 'changed', c: 'a' });
});

test('the application starts once an unreadable path is excluded from replication', async t => {
  const machine = await Machine.create(t);
  machine.write('data/uploads/a', 'a');
  await machine.run('', ALL);
  await machine.kill();
  fs.writeFileSync(Buffer.concat([Buffer.from(machine.at('data/uploads/caf')), Buffer.of(0xe9)]), 'not UTF-8');
  await machine.run("fs.writeFileSync('started', 'yes')", [...ALL, '--local', 'data/uploads/**']);
  assert.equal(machine.read('started'), 'yes');
});

test("a file changed on one machine and deleted on another requires an operator's decision", () => {
  const offers = new ImportManifests();
  offers.add('a', [['key', 'hash', 'changed']]);
  offers.add('b', [['key', DELETED_HASH, 'changed']]);
  assert.match(offers.conflict ?? '', /key exists on a, but may have been deleted on b/);
});

fullTest('an import waits for a node that runs `serve`, unless that node was in the minority at bootstrap', async t => {
  const machines = [await Machine.create(t), await Machine.create(t), await Machine.create(t)] as const;
  const [a, b, c] = machines;
  const join = ['--join', machines.map(({ address }) => address).join()];
  const serve = (machine: Machine): void => {
    const args = [MAIN, 'serve', '--address', machine.address, ...join, '--dir', 'dqlite-data'];
    machine.supervisor = new Child(t, process.execPath, args, { cwd: machine.directory });
  };
  const start = (machine: Machine): Child =>
    machine.start(['-e', `console.log('ready'); ${IDLE}`], [...join, ...ALL, '--replicate', 'app.db']);
  for (const machine of [b, c]) serve(machine);
  await start(a).line(/to report their database files/, START_MS);
  await b.kill();
  await start(b).line(new RegExp(`waiting for ${c.address} to report`), START_MS);

  await Promise.all(machines.map(machine => machine.kill()));
  for (const machine of machines) fs.rmSync(machine.at('dqlite-data'), { recursive: true });
  serve(c);
  for (const machine of [a, b]) start(machine);
  await until(() => `${a.supervisor.stdout}${b.supervisor.stdout}` !== '', 'the start', START_MS);
});

fullTest('file replication options can be changed on three machines without losing files', async t => {
  const machines = [await Machine.create(t), await Machine.create(t), await Machine.create(t)] as const;
  const servers = machines.map(({ address }) => address);
  const join = ['--join', servers.join()];
  const opening = "if (process.env.DQLITE_REPLICATE) new (require('better-sqlite3'))(process.env.DQLITE_REPLICATE)";
  const script = `${opening}; console.log('ready', process.pid); ${IDLE}`;
  const start = (options: readonly string[]): void => {
    for (const machine of machines) machine.start(['-e', script], [...join, ...options]);
  };
  const restart = async (options: readonly string[]): Promise<void> => {
    await Promise.all(machines.map(machine => machine.kill()));
    start(options);
  };
  /** Waits until `status` is healthy, and returns the active machine. */
  const healthy = async (): Promise<Machine> => {
    let active: Machine | undefined;
    const isHealthy = async (): Promise<boolean> => {
      await sleep(STATUS_MS);
      const { problems, mayFail, applications: [application] = [] } = await clusterStatus(nodejsHost(), servers);
      active = machines.find(({ address, supervisor }) => address === application?.active && supervisor.stdout !== '');
      return problems.length === 0 && mayFail === 1 && application?.machines.length === 3 && active !== undefined;
    };
    await until(isHealthy, 'status is healthy', START_MS);
    return active!;
  };
  const change = async (code: string): Promise<void> => assert.equal((await (await healthy()).exec(code)).stderr, '');
  for (const machine of machines) for (const name of ['a', 'b', 'c', 'd']) machine.write(`data/${name}`, name);
  start(ALL);

  await t.test('renaming a glob or the application and then renaming it back imports no outdated file', async () => {
    await change("fs.unlinkSync('data/a'); fs.writeFileSync('data/d', 'second')");
    await restart(['--replicate-files', 'state=data/**', '--name', 'other']);
    assert.deepEqual(contentsOf(await healthy()), { b: 'b', c: 'c', d: 'second' });
    await change("fs.unlinkSync('data/b'); fs.writeFileSync('data/d', 'third')");
    await restart(ALL);
    assert.deepEqual(contentsOf(await healthy()), { c: 'c', d: 'third' });
  });

  await t.test(
    "after the database is deleted, a file that only some machines have requires an operator's decision",
    async () => {
      const last = await healthy();
      const others = machines.filter(machine => machine !== last);
      for (const other of others) {
        fs.rmSync(other.at('data'), { recursive: true });
        for (const [name, content] of Object.entries(contentsOf(last))) other.write(`data/${name}`, content);
      }
      await change("fs.unlinkSync('data/c')");
      const args = [MAIN, 'delete', '-s', last.address, 'dqlite-node-files-app', '--yes'];
      assert.equal((await run(t, process.execPath, args)).code, 0);
      await last.shows(/data\/c exists on .*, but may have been deleted on/);
      for (const other of others) fs.rmSync(other.at('data'), { recursive: true });
      await until(async () => (await last.stored('data/d').catch(() => {})) === 'third', 'the import', START_MS);
      assert.equal(await last.stored('data/c'), undefined);
    },
  );

  await t.test(
    'status reports a standby with different options as ready only after the application has run with them',
    async () => {
      const options = [...ALL, '--replicate', 'app.db'];
      await restart(options);
      const first = await healthy();
      const standby = machines.find(machine => machine !== first)!;
      const restartStandby = async (flags: readonly string[], code = script): Promise<Child> => {
        await standby.kill();
        return standby.start(['-e', code], [...join, ...flags]);
      };
      await restartStandby(ALL);
      await first.shows(/different --replicate or exceptions/);
      await restartStandby(options, `${script};`);
      await first.shows(new RegExp(`another command on ${standby.address}`));
      const moved = [...ALL, '--replicate', 'moved/app.db'];
      fs.mkdirSync(standby.at('moved'));
      await restartStandby(moved);
      await first.shows(new RegExp(`^[^\\n]*other replicated paths on ${standby.address}[^\\n]*$`));
      const isVerified = (): boolean => fs.existsSync(standby.at('dqlite-data/verified-setup'));
      const move = [MAIN, 'move', '-s', first.address, standby.address];
      // An earlier subtest has verified other flags.
      fs.rmSync(standby.at('dqlite-data/verified-setup'), { force: true });
      await until(
        async () => isVerified() || run(t, process.execPath, move).then(isVerified),
        'the verification',
        START_MS,
      );
      await restartStandby(moved);
      await healthy();
    },
  );

  await t.test('an instance that waits for a hung supervisor exits when it is replaced', async () => {
    const writing = `console.log('ready', process.pid); for (;;) fs.writeFileSync('data/d', 'again')`;
    await Promise.all(machines.map(machine => machine.kill()));
    for (const machine of machines) machine.start(['-e', writing], [...join, ...ALL]);
    const { supervisor } = await healthy();
    const pid = Number(completeLines(supervisor.stdout).at(-1)!.split(' ')[1]);
    const children = fs.readFileSync(`/proc/${supervisor.pid}/task/${supervisor.pid}/children`, 'utf8');
    const paused = [supervisor.pid, ...children.trim().split(' ').map(Number)].filter(one => one !== pid);
    for (const one of paused) process.kill(one, 'SIGSTOP');
    try {
      await until(() => !isAlive(pid), 'the application exits', START_MS);
    } finally {
      for (const one of paused) process.kill(one, 'SIGCONT');
    }
  });
});

test('status exits with 1 while a standby has another database path in its environment', async t => {
  const machines = [await Machine.create(t), await Machine.create(t)] as const;
  const options = ['--join', machines.map(({ address }) => address).join(), '--replicate', 'app.db'];
  const script = `new (require('node:sqlite').DatabaseSync)('app.db'); console.log('ready'); ${IDLE}`;
  for (const machine of machines) {
    machine.env = { DATABASE_PATH: 'app.db' };
    machine.start(['-e', script], options);
  }
  await until(() => machines.some(({ supervisor }) => supervisor.stdout !== ''), 'the start', START_MS);
  const [active, standby] = machines[0].supervisor.stdout === '' ? [machines[1], machines[0]] : machines;
  await standby.kill();
  standby.env = { DATABASE_PATH: 'other.db' };
  standby.start(['-e', script], options);
  const command = (...args: string[]): ReturnType<typeof run> =>
    run(t, process.execPath, [MAIN, ...args, '-s', active.address]);
  await active.shows(new RegExp(`${standby.address}: these variables point to replicated data.*: DATABASE_PATH`));
  assert.equal((await command('status')).code, 1);
  // The application ignores the variable, which only a start can show.
  await until(async () => (await command('move', standby.address)).code === 0, 'the move', START_MS);
  await active.shows(/^(?![^]*DATABASE_PATH)/);
});

test('the advice for different copies of a file resolves the conflict', () => {
  const conflictOf = (...hashes: string[]): string | undefined => {
    const offers = new ImportManifests();
    for (const [i, hash] of hashes.entries()) offers.add(`m${i}`, [['key', hash, 'copy']]);
    return offers.conflict;
  };
  assert.match(conflictOf('right', 'wrong')!, /Copy the correct file to all other machines/);
  assert.equal(conflictOf('right', 'right'), undefined);
});

fullTest('two machines with diverged local files', async t => {
  const machines = [await Machine.create(t), await Machine.create(t)] as const;
  const options = ['--join', machines.map(({ address }) => address).join(), ...ALL, '--replicate'];
  const start = (databases: string): void => {
    for (const machine of machines) machine.start(['-e', `console.log('ready'); ${IDLE}`], [...options, databases]);
  };
  const started = (): Promise<unknown> =>
    until(() => machines.some(({ supervisor }) => supervisor.stdout !== ''), 'the start', START_MS);
  for (const machine of machines) for (const name of ['same', 'key', 'old']) machine.write(`data/${name}`, name);
  start('data/*.db');
  await started();
  const [active, standby] = machines[0].supervisor.stdout === '' ? [machines[1], machines[0]] : machines;

  await t.test('exec on a standby rejects reads of stale files, and allows current files and databases', async () => {
    const open = "new (require('better-sqlite3'))('data/a.db')";
    const rotate = `fs.writeFileSync('data/key', 'rotated'); fs.renameSync('data/old', 'data/new');
      fs.readFileSync('data/key'); ${open}.exec('CREATE TABLE t (a)')`;
    assert.equal((await active.exec(rotate)).code, 0);
    const { code, stderr } = await standby.exec(`(async () => {
      ${open}.exec('INSERT INTO t VALUES (1)');
      assert.equal(fs.readFileSync('data/same', 'utf8'), 'same');
      assert.deepEqual(['data', 'data/key', 'data/none'].map(fs.existsSync), [true, true, false]);
      console.error('current');
      const stale = { code: 'ESTALE' };
      for (const file of ['data/key', 'data/old', 'data/new']) {
        assert.throws(() => fs.readFileSync(file, 'utf8'), stale);
        assert.throws(() => fs.copyFileSync(file, 'copy'), stale);
        await assert.rejects(fs.promises.readFile(file), stale);
        await assert.rejects(fs.createReadStream(file).toArray(), stale);
      }
      assert.throws(() => fs.existsSync('data/new'), stale);
      assert.throws(() => fs.readdirSync('data'), stale);
    })()`);
    assert.equal(code, 0, stderr);
    assert.match(stderr, /^current\n.*data\/key.*active machine/);
  });

  await t.test('a corrected --replicate keeps the nodes running until one database is chosen', async () => {
    await Promise.all(machines.map(machine => machine.kill()));
    for (const machine of machines) machine.write('real.db', Buffer.from(fileWith(machine.address)));
    start('real.db');
    for (const { supervisor } of machines) await supervisor.line(/a choice: .* different contents/, START_MS);
    await active.shows(/have different contents.*move it elsewhere/);
    fs.rmSync(standby.at('real.db'));
    await started();
    await until(() => fs.existsSync(standby.at('real.db')), 'the copy', START_MS);
    assert.deepEqual(valuesIn(standby.at('real.db')), [active.address]);
  });
});

test('without --to, /active returns 503 until the application has loaded the hook', async t => {
  const [machine, health] = [await Machine.create(t), `127.0.0.1:${await freePort()}`];
  const script = `until [ -e go ]; do sleep 0.05; done; exec node -e '${IDLE}'`;
  const args = [MAIN, 'run', '--address', machine.address, ...ALL, '--health', health, '--', 'sh', '-c', script];
  const supervisor = new Child(t, process.execPath, args, { cwd: machine.directory });
  await supervisor.line(/has loaded dqlite-node's hook yet/, START_MS);
  assert.equal((await fetch(`http://${health}/active`)).status, 503);
  machine.write('go', '');
  await supervisor.line(/the application is running/, START_MS);
  assert.equal((await fetch(`http://${health}/active`)).status, 200);
});
