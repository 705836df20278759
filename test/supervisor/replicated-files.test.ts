/**
 * `dqlite-node run --replicate-files` with real processes.
 *
 * Random calls of `node:fs` run with and without the option, and must have the same results. After each call, the
 * cluster must have exactly the local files. `SEED=1 STEPS=5000 npm run system -- replicated-files` runs more.
 */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { clusterStatus } from '../../src/client/cluster/index.ts';
import { nodejsHost } from '../../src/base/host/index.ts';
import { completeLines, type Child, run } from '../support/child.ts';
import { FIRST_SEED } from '../support/seeds.ts';
import { ROOT } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';
import { repetitions } from '../support/gate.ts';
import { GLOBS, localFiles, storedFiles } from './file-trees.ts';
import { IDLE, Machine } from './files-machine.ts';

const LIMIT = 16 * 2 ** 20;

const OVERSIZED_WRITES = `(async () => {
  const assert = require('node:assert');
  const large = Buffer.alloc(${LIMIT + 1});
  const at = name => 'data/size/' + name;
  const tooLarge = { code: 'EFBIG', message: /16 MiB.*--local/ };
  fs.mkdirSync(at(''));
  for (const name of ['kept', 'descriptor', 'handle', 'stream', 'iterable']) fs.writeFileSync(at(name), 'old');
  fs.mkdirSync('large');
  fs.writeFileSync('large/kept', large);
  for (const [name, ...values] of [
    ['writeFile', at('kept'), large],
    ['writeFile', at('kept'), large.subarray(3), { flag: 'a' }],
    ['appendFile', at('kept'), 'é'.repeat(${LIMIT / 2 - 1})],
    ['truncate', at('kept'), large.length],
    ['copyFile', 'large/kept', at('kept')],
    ['link', 'large/kept', at('new')],
    ['rename', 'large/kept', at('kept')],
    ['rename', 'large', at('new')],
    ['cp', 'large', at(''), { recursive: true }],
  ]) {
    assert.throws(() => fs[name + 'Sync'](...values), tooLarge, name);
    await assert.rejects(fs.promises[name](...values), tooLarge, name);
    assert.deepEqual([fs.readFileSync(at('kept'), 'utf8'), fs.existsSync(at('new'))], ['old', false], name);
  }
  fs.rmSync('large', { recursive: true });

  const descriptor = fs.openSync(at('descriptor'), 'w');
  assert.throws(() => fs.writeFileSync(descriptor, large), tooLarge);
  assert.throws(() => fs.closeSync(descriptor), tooLarge);
  assert.throws(() => fs.fstatSync(descriptor), { code: 'EBADF' });
  const handle = await fs.promises.open(at('handle'), 'w');
  await handle.write(large);
  await assert.rejects(handle.sync(), tooLarge);
  await assert.rejects(handle.close(), tooLarge);
  const chunks = ['beginning', large];
  await assert.rejects(require('node:stream/promises').pipeline(chunks, fs.createWriteStream(at('stream'))), tooLarge);
  await assert.rejects(fs.promises.writeFile(at('iterable'), chunks), tooLarge);
  assert.throws(() => fs.renameSync(at('stream'), at('new')), tooLarge);
})()`;

test('random file operations behave as in plain node:fs, and each is committed before it returns', async t => {
  const seed = FIRST_SEED;
  t.diagnostic(`SEED=${seed}`);
  const program = [
    path.join(ROOT, 'dist/test/supervisor/random-files-process.js'),
    String(seed),
    process.env['STEPS'] ?? String(repetitions(200, { gate: 80 })),
  ];
  const [machine, plain] = [await Machine.create(t), temporaryDirectory(t)];
  const expected = await run(t, process.execPath, program, { cwd: plain });
  assert.equal(expected.code, 0, expected.stderr);
  await machine.start(program).line(/^finished$|Error/, 300_000);
  assert.doesNotMatch(machine.supervisor.stderr, /Error/);
  const lines = completeLines(machine.supervisor.stdout);
  for (const [i, line] of completeLines(expected.stdout).entries()) assert.equal(lines[i], line);

  const files = localFiles(machine.directory);
  await machine.kill();
  for (const name of ['data', 'conf']) fs.rmSync(machine.at(name), { recursive: true });
  await machine.run();
  assert.deepEqual(localFiles(machine.directory), files);
  await using client = await machine.connect();
  assert.deepEqual(await client.query('SELECT hash FROM content EXCEPT SELECT hash FROM file'), []);
});

test('file replication works on one machine', async t => {
  const machine = await Machine.create(t);
  machine.write('data/keys/first', 'imported', 0o600);
  fs.chmodSync(machine.at('data/keys'), 0o700);
  await machine.run(`
    fs.mkdirSync('data/sub');
    for (const name of ['a', 'b', 'sub/c']) fs.writeFileSync('data/' + name, name);
    new worker_threads.Worker("require('fs').writeFileSync('data/thread', 'from a thread')", { eval: true });
    child_process.execSync("NODE_OPTIONS= node -e \\"fs.writeSync(fs.openSync('data/child', 'w'), 'never closed')\\"")`);

  await t.test('existing files and files written by child processes, threads and exec are replicated', async () => {
    assert.equal(await machine.stored('data/child'), 'never closed');
    assert.equal(await machine.stored('data/keys/first'), 'imported');
    assert.equal((await machine.exec("fs.writeFileSync('data/tool', 'from a tool')")).code, 0);
    assert.equal(await machine.stored('data/tool'), 'from a tool');
    await until(async () => (await machine.stored('data/thread')) === 'from a thread', 'the write of the thread');
  });

  await t.test('a scan replicates changes that other programs have made to files', async () => {
    machine.write('data/native', 'native');
    fs.rmSync(machine.at('data/tool'));
    await until(async () => (await machine.stored('data/native')) === 'native', 'the scan finds the new file');
    await until(async () => (await machine.stored('data/tool')) === undefined, 'the scan finds the deletion');
  });

  await t.test('an oversized write fails, and the cluster keeps the previous version', async () => {
    const { code, stderr } = await machine.exec(OVERSIZED_WRITES);
    assert.equal(code, 0, stderr);
    for (const name of ['kept', 'descriptor', 'handle', 'stream', 'iterable'])
      assert.equal(await machine.stored(`data/size/${name}`), 'old', name);
    assert.equal((await machine.exec("fs.rmSync('data/size', { recursive: true })")).code, 0);
    await machine.shows(/^$/);
  });

  await t.test('an oversized file and a symbolic link are reported until they are removed', async () => {
    assert.equal((await machine.exec(`fs.writeFileSync('data/fits', Buffer.alloc(${LIMIT}, 'x'))`)).code, 0);
    machine.write('data/big', Buffer.alloc(LIMIT + 1));
    assert.equal((await machine.stored('data/fits'))?.length, LIMIT);
    await machine.shows(/files over 16 MiB are not replicated.*data\/big/);
    fs.symlinkSync('a', machine.at('data/link'));
    await machine.shows(/symbolic links are not replicated.*data\/link/);
    await machine.exec("for (const name of ['fits', 'big', 'link']) fs.unlinkSync('data/' + name)");
    await machine.shows(/^$/);
  });

  await t.test(
    "startup restores the cluster's files, keeps local files that differ, and touches nothing outside the globs",
    async () => {
      const files = localFiles(machine.directory);
      await using client = await machine.connect();
      for (const name of ['data/../escaped', '../escaped', machine.at('escaped'), 'conf/escaped.txt'])
        await client.exec("INSERT INTO file SELECT ?, mode, 0, size, hash FROM file WHERE name = 'data/a'", [name]);
      await machine.kill();
      machine.write('data/a', 'edited');
      machine.write('data/extra', 'extra');
      machine.write('data/cache/local', 'local');
      fs.chmodSync(machine.at('data/keys/first'), 0o666);
      for (const name of ['data/b', 'data/sub']) fs.rmSync(machine.at(name), { recursive: true });
      machine.write('data/b/inner', 'in the way');
      machine.write('outside/c', 'outside');
      fs.symlinkSync('../outside', machine.at('data/sub'));
      await machine.run();
      assert.deepEqual(localFiles(machine.directory), files);
      assert.deepEqual(machine.aside, ['edited', 'extra', 'in the way']);
      assert.deepEqual([machine.read('outside/c'), machine.read('data/cache/local')], ['outside', 'local']);
      for (const name of ['escaped', '../escaped', 'conf']) assert.ok(!fs.existsSync(machine.at(name)), name);
    },
  );

  await t.test('the application is restarted when the database is restored', async () => {
    await using client = await machine.connect();
    await client.batch(["DELETE FROM file WHERE name = 'data/native'", 'UPDATE writer SET version = 1']);
    await until(() => machine.supervisor.stdout === 'ready\nready\n', 'the restart');
    assert.ok(!fs.existsSync(machine.at('data/native')));
  });

  await t.test('the application restarts with restored files if another program removes their directory', async () => {
    const files = localFiles(machine.directory);
    fs.renameSync(machine.at('data'), machine.at('gone'));
    await until(() => machine.supervisor.stdout === 'ready\n'.repeat(3), 'the restart');
    assert.deepEqual(localFiles(machine.directory), files);
  });

  await t.test('the last complete version of a file is kept if the application dies while overwriting it', async () => {
    await machine.kill();
    const exit = `if (!fs.existsSync('exited')) {
      fs.writeFileSync('exited', '');
      child_process.execSync('echo last > data/last');
      fs.createWriteStream('data/a').on('open', () => process.exit());
    } else console.log('found', fs.readFileSync('data/a', 'utf8'), fs.readFileSync('data/last', 'utf8'))`;
    assert.equal(await machine.start(['-e', `${exit}; ${IDLE}`]).line(/^found/), 'found a last');
  });

  await t.test(
    'an outdated local file is replaced without a backup, even if its content was committed just before a crash',
    async () => {
      await machine.kill();
      const script = "fs.writeFileSync('data/a', 'outdated'); process.kill(process.ppid, 'SIGKILL')";
      await machine.start(['-e', script]).end();
      machine.write('data/b', 'outdated');
      await machine.run();
      assert.deepEqual([machine.read('data/a'), machine.read('data/b')], ['outdated', 'b']);
      assert.ok(!machine.aside.includes('outdated'));
    },
  );

  await t.test(
    'files that changed while excluded are imported, and a symbolic link that a glob names is followed',
    async () => {
      await machine.kill();
      await machine.run("fs.writeFileSync('data/keys/first', 'changed')", [...GLOBS, '--local', 'data/keys/**']);
      await machine.kill();
      machine.write('data/stale', 'stale');
      fs.symlinkSync('../outside', machine.at('data/volume'));
      await machine.run('', [...GLOBS, '--replicate-files', 'data/volume/**']);
      const stored = await Promise.all(['keys/first', 'stale', 'volume/c'].map(name => machine.stored(`data/${name}`)));
      assert.deepEqual(stored, ['changed', undefined, 'outside']);
      assert.deepEqual(
        [machine.read('outside/c'), fs.readlinkSync(machine.at('data/volume'))],
        ['outside', '../outside'],
      );
      await machine.shows(/^$/);
    },
  );
});

test('file replication works across three machines', async t => {
  const machines = [await Machine.create(t), await Machine.create(t), await Machine.create(t)] as const;
  const [a, b, c] = machines;
  const join = ['--join', machines.map(({ address }) => address).join()];
  const start = (machine: Machine, options = GLOBS): Child =>
    machine.start(['-e', `console.log(fs.readdirSync('data').join()); ${IDLE}`], [...join, ...options]);
  const starts = (): string[] => machines.flatMap(({ supervisor }) => completeLines(supervisor.stdout));
  b.write('data/key', 'wrong');
  c.write('data/key', 'right', 0o600);
  b.write('data/other', 'other');
  for (const machine of machines) machine.write('conf/big.json', Buffer.alloc(LIMIT + 1));
  for (const machine of machines) start(machine);

  await t.test('the first start collects the files of all machines, and waits while they differ', async () => {
    await a.supervisor.line(/data\/key differs between/, 180_000);
    await a.shows(/data\/key differs between/);
    assert.deepEqual(starts(), []);
    fs.rmSync(b.at('data/key'));
    await until(() => starts().length > 0, 'the start');
    assert.equal(starts()[0], 'key,other');
    for (const machine of machines) await a.shows(new RegExp(`${machine.address}: files over 16 MiB`));
    for (const machine of machines) fs.rmSync(machine.at('conf/big.json'));
    await a.shows(/^$/);
  });

  await t.test('a standby uploads nothing, and gets the files when it takes over', async () => {
    const { applications } = await clusterStatus(nodejsHost(), [a.address]);
    const active = machines.find(({ address }) => address === applications![0]!.active)!;
    const standbys = machines.filter(machine => machine !== active);
    for (const standby of standbys) standby.write('data/stray', 'stray');
    const { stderr } = await standbys[0]!.exec("fs.writeFileSync('data/refused', '')");
    assert.match(stderr, /EROFS: writeFile cannot replicate .*refused: the application is not running on this machine/);
    assert.ok(!fs.existsSync(standbys[0]!.at('data/refused')));
    assert.equal((await active.exec("fs.renameSync('data/other', 'data/renamed')")).code, 0);
    await active.kill();
    const successor = (): Machine | undefined => standbys.find(one => one.supervisor.stdout.endsWith('key,renamed\n'));
    await until(() => successor() !== undefined, 'the failover');
    await using client = await successor()!.connect();
    assert.deepEqual(localFiles(successor()!.directory), await storedFiles(client));
    assert.deepEqual(
      [successor()!.read('data/key'), fs.statSync(successor()!.at('data/key')).mode & 0o777],
      ['right', 0o600],
    );
    assert.ok(successor()!.aside.includes('stray'));

    start(active, []);
    await successor()!.shows(/different --replicate-files/);
  });
});

test('status reports a glob that has become a directory, or whose symbolic link has a new target', async t => {
  const machine = await Machine.create(t);
  for (const release of ['1', '2']) machine.write(`${release}/a`, '');
  fs.symlinkSync('1', machine.at('current'));
  await machine.run("fs.mkdirSync('keys')", ['--replicate-files', 'current/**,keys']);
  await machine.shows(/"keys": it is a directory/);
  fs.rmdirSync(machine.at('keys'));
  await machine.shows(/^$/);
  fs.unlinkSync(machine.at('current'));
  fs.symlinkSync('2', machine.at('current'));
  await machine.shows(/"current\/\*\*" leads to another directory/);
});

test('a replaced working directory is reported, and the next instance starts in the new one', async t => {
  const machine = await Machine.create(t);
  const script = `fs.writeFileSync('data/release', fs.readFileSync('release')); console.log('pid', process.pid)`;
  machine.write('release', 'old');
  machine.write('data/release', '');
  await machine.run(script, ['--dir', temporaryDirectory(t), '--replicate-files', 'data/*']);
  const [old, next] = [path.join(temporaryDirectory(t), 'old'), path.join(temporaryDirectory(t), 'next')];
  fs.cpSync(machine.directory, next, { recursive: true });
  fs.writeFileSync(path.join(next, 'release'), 'new');
  fs.renameSync(machine.directory, old);
  fs.renameSync(next, machine.directory);
  await machine.shows(/"data\/\*" leads to another directory/);
  process.kill(Number(/^pid (\d+)$/m.exec(machine.supervisor.stdout)![1]));
  await until(async () => (await machine.stored('data/release')) === 'new', 'the new release has written its file');
});

test('a replaced working directory is reported for an absolute glob inside it', async t => {
  const machine = await Machine.create(t);
  machine.write('data/key', '');
  const glob = path.join(machine.directory, 'data/*');
  await machine.run('', ['--dir', temporaryDirectory(t), '--replicate-files', glob]);
  const [old, next] = [path.join(temporaryDirectory(t), 'old'), path.join(temporaryDirectory(t), 'next')];
  fs.cpSync(machine.directory, next, { recursive: true });
  fs.renameSync(machine.directory, old);
  fs.renameSync(next, machine.directory);
  await machine.shows(/data\/\*" leads to another directory/);
});

test('rejects invalid globs', async t => {
  const machine = await Machine.create(t);
  machine.write('data/a', '');
  for (const [options, message] of [
    [['data'], /it is a directory. For all files below it, use 'data\/\*\*'/],
    [['~/state/*'], /~ is not expanded/],
    [['*.{json,key}'], /the only wildcards are \* and \*\*/],
    [['dqlite-data/*'], /in the node's data directory/],
    [['data/*', '--all', '--to', ':1'], /cannot be combined with --all/],
  ] as const) {
    const child = machine.start([], ['--replicate-files', ...options]);
    assert.equal((await child.end()).code, 2);
    assert.match(child.stderr, message);
  }
});
