/** The first import, and the real file at a replicated path (docs/guides/register.md). */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { test } from 'node:test';
import { exportDatabase } from '../../src/recovery/index.ts';
import { CopyRecord, type PublishRecord } from '../../src/supervisor/copies/copy-record.ts';
import { ReplicatedFiles } from '../../src/supervisor/patterns.ts';
import { FilePublisher } from '../../src/supervisor/copies/publisher.ts';
import { connect } from '../../src/client/index.ts';
import { nodejsHost } from '../../src/base/host/index.ts';
import { serve } from '../support/cluster/serve.ts';
import { freePort, freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';
import { fileWith, Machine, outputOf, valuesIn } from './machine.ts';

const freeAddress = async (): Promise<string> => `127.0.0.1:${await freePort()}`;
const SHOW = `console.log('rows', new Database('data/app.db').prepare('SELECT a FROM t').pluck().all().join());`;
const STAY = 'process.stdin.resume();';

test('the first start waits for every machine, rejects database files that differ, and imports once', async t => {
  const firstPort = await freePorts(3);
  const addresses = [0, 1, 2].map(i => `127.0.0.1:${firstPort + i}`);
  const machines = addresses.map(address => new Machine(t, address, { DQLITE_JOIN: addresses.join() }));
  const [, second, third] = machines as [Machine, Machine, Machine];
  fs.writeFileSync(second.file, fileWith('old'));
  fs.writeFileSync(third.file, fileWith('new'), { mode: 0o600 });
  for (const output of await Promise.all(machines.map(machine => outputOf(machine.start(SHOW), 1)))) {
    assert.match(output, /have different contents, so nothing was imported: keep the file/);
  }
  // All nodes run, but the machines without data must not start with an empty database.
  fs.rmSync(second.file);
  const early = machines.slice(0, 2).map(machine => machine.start(SHOW + STAY));
  const late = third.start(`
    assert.throws(() => new (require('dqlite-node/sync'))('other.db', { fileMustExist: true }), /has no database/);
    await require('events').once(process.stdin, 'data');
    ${SHOW}`);
  await early[0]!.line(/is waiting for .* to report/, 120_000);
  late.process.stdin.write('go');
  for (const child of [...early, late]) assert.equal(await child.line(/^rows/, 60_000), 'rows new');
  for (const machine of machines) assert.deepEqual(valuesIn(machine.file), ['new']);
  const original = fs.readdirSync(third.at('data')).find(name => name.includes('.imported-'))!;
  assert.deepEqual(fs.readFileSync(third.at(`data/${original}`)), Buffer.from(fileWith('new')));
  assert.equal(fs.statSync(third.file).mode & 0o777, 0o600);
});

test('run imports a template database, keeps the local file up to date, and stops if another program changes it', async t => {
  const machine = new Machine(t, await freeAddress());
  fs.writeFileSync(machine.at('template.db'), fileWith('template'));
  const source = `
    assert.ok(!fs.existsSync('data/app.db'));
    fs.copyFileSync('template.db', 'data/app.db');
    const db = new Database('data/app.db');
    const add = value => db.prepare('INSERT INTO t VALUES (?)').run(value);
    const held = fs.openSync('data/app.db');
    add('one');
    fs.copyFileSync('data/app.db', 'one.db');
    fs.writeFileSync('held.db', fs.readFileSync(held));
    add('two');
    await require('stream/promises').pipeline(fs.createReadStream('data/app.db'), fs.createWriteStream('two.db'));
    add('three');
    await fs.promises.cp('data', 'three', { recursive: true });
    assert.equal(fs.statSync('data/app.db').ino, fs.statSync('data/app.db').ino);
    assert.throws(() => fs.unlinkSync('data/app.db'), { code: 'EROFS' });
    fs.utimesSync('data/app.db', 5, 5);
    assert.throws(() => fs.unlinkSync('data/app.db'), { code: 'EROFS' });
    await fs.promises.utimes('data/app.db', 6, 6);
    assert.throws(() => fs.writeFileSync('data/app.db', ''), { code: 'EROFS' });
    fs.lutimesSync('data/app.db', 7, 7);
    assert.throws(() => fs.renameSync('data', 'old'), { code: 'EROFS' });
    fs.futimesSync(fs.openSync('data/app.db', 'r'), 8, 8);
    assert.throws(() => fs.rmSync('data', { recursive: true }), { code: 'EROFS' });
    fs.mkdirSync('data/uploads');
    fs.rmSync('data/uploads', { recursive: true });
    await assert.rejects(fs.promises.copyFile('template.db', 'data/app.db'), { code: 'EROFS' });
    assert.equal((await new Promise(resolve => fs.writeFile('data/app.db', '', resolve))).code, 'EROFS');
    fs.mkdirSync('seed');
    for (const name of ['app.db', 'theme.css']) fs.writeFileSync('seed/' + name, 'seed');
    const recursive = true;
    fs.cpSync('seed', 'data', { recursive, force: false });
    fs.cpSync('seed', 'data', { recursive, filter: file => !file.endsWith('.db') });
    assert.equal(fs.readFileSync('data/theme.css', 'utf8'), 'seed');
    assert.throws(() => fs.cpSync('seed', 'data', { recursive }), { code: 'EROFS' });
    assert.throws(() => fs.cpSync('seed', 'data', { recursive, filter: () => true }), { code: 'EROFS' });
    await assert.rejects(fs.promises.cp('seed', 'data', { recursive, filter: async () => true }), { code: 'EROFS' });
    add('last');`;
  await outputOf(machine.start(source));
  const rows = ['template', 'one', 'two', 'three', 'last'];
  for (const [i, file] of ['held.db', 'one.db', 'two.db', 'three/app.db', 'data/app.db'].entries()) {
    assert.deepEqual(valuesIn(machine.at(file)), rows.slice(0, i + 1), file);
  }

  fs.utimesSync(machine.file, 1, 1);
  const running = machine.start(SHOW + STAY);
  await running.line(/^rows template,one/, 60_000);
  fs.copyFileSync(machine.at('one.db'), machine.file);
  const refusal =
    /was written or replaced outside the cluster[^]* DISCARDS every commit.*: dqlite-node (import .* --replace)$/m;
  const output = await outputOf(running, 1);
  assert.match(output, refusal);
  assert.match(output, /If several machines share this directory.* do not import it/);
  const [, command] = refusal.exec(await outputOf(machine.start(SHOW), 1))!;
  assert.deepEqual(valuesIn(machine.file), ['template', 'one']);
  await outputOf(machine.command(command!.split(' ')));
  assert.match(await outputOf(machine.start(SHOW)), /^rows template,one$/m);

  assert.match(await outputOf(machine.start(SHOW, { DQLITE_FILE_AGE: 'off' })), /^rows template,one$/m);
  assert.ok(!fs.existsSync(machine.file));
});

test('cp -r under load yields an intact database that includes the commits of a blocked application', async t => {
  const address = await freeAddress();
  const machine = new Machine(t, address, { DQLITE_FILE_AGE: '1' });
  const application = machine.start(`
    const db = new Database('data/app.db').exec('CREATE TABLE t (a INTEGER PRIMARY KEY, b); CREATE INDEX i ON t (b)');
    fs.statSync('data/app.db');
    fs.writeSync(1, 'writing\\n');
    for (const pause = new Int32Array(new SharedArrayBuffer(4)); ; Atomics.wait(pause, 0, 0, 5)) {
      db.exec('INSERT INTO t (b) VALUES (randomblob(500)), (randomblob(500))');
    }`);
  await application.line(/^writing/, 60_000);
  const client = await connect({ servers: [address], database: 'app.db' });
  t.after(() => client.close({ timeoutMs: 0 }));
  const copiedRows = (): number => {
    fs.rmSync(machine.at('backup'), { recursive: true, force: true });
    const { status, stderr } = spawnSync('cp', ['-r', machine.at('data'), machine.at('backup')], { encoding: 'utf8' });
    // GNU cp reports a file that is renamed between its stat and its open.
    if (stderr.includes('replaced while being copied')) return 0;
    assert.equal(status, 0, stderr);
    assert.deepEqual(fs.readdirSync(machine.at('backup')), ['app.db']);
    assert.deepEqual(valuesIn(machine.at('backup/app.db'), 'PRAGMA integrity_check'), ['ok']);
    const [count] = valuesIn(machine.at('backup/app.db'), 'SELECT count(*) FROM t') as [number];
    assert.equal(count % 2, 0);
    return count;
  };
  for (let round = 0; round < 4; round++) {
    const { count } = (await client.query<{ count: number }>('SELECT count(*) AS count FROM t').first())!;
    await until(() => copiedRows() > count, 'a copy has the rows that were committed before', 60_000);
  }
});

test('copying a replicated database file fails instead of hanging when the leader is unresponsive', async t => {
  const [address, directory] = [await freeAddress(), temporaryDirectory(t)];
  const { child } = await serve(t, { address, directory: `${directory}/node` });
  await using client = await connect({ servers: [address], database: 'app.db' });
  await client.exec('CREATE TABLE t AS SELECT zeroblob(4e7)');
  const target = {
    host: nodejsHost(),
    servers: [address],
    database: 'app.db',
    path: `${directory}/copy`,
    force: false,
  };
  const copy = exportDatabase({ ...target, stallMs: 1000, onProgress: () => child.signal('SIGSTOP') });
  await assert.rejects(copy, /stopped sending the database "app\.db"/).finally(() => child.signal('SIGCONT'));
  assert.deepEqual(fs.readdirSync(directory), ['node']);
});

test('replacing or verifying the local file tolerates a concurrent touch and preserves a concurrent write', async t => {
  const [address, directory] = [await freeAddress(), fs.realpathSync(temporaryDirectory(t))];
  const [node, file] = [{ address, directory: `${directory}/node` }, `${directory}/app.db`];
  await serve(t, node);
  await using client = await connect({ servers: [address], database: 'app.db' });
  await client.exec('CREATE TABLE t (a)');
  const publisher = await FilePublisher.open({
    ...{ node, files: new ReplicatedFiles([file]), maxAgeMs: 1000, report: () => {}, onChanged: () => {} },
    connect: database => connect({ servers: [address], database }),
  });
  const refreshDuring = async (interfere: () => void): Promise<void> => {
    await client.exec('INSERT INTO t VALUES (1)');
    const write = t.mock.method(CopyRecord.prototype, 'write', function (this: CopyRecord, published: PublishRecord) {
      write.mock.restore();
      this.write(published);
      interfere();
    });
    await publisher.refresh();
  };
  try {
    await publisher.refreshFile({ database: 'app.db', file });
    await refreshDuring(() => fs.utimesSync(file, 1, 1));
    assert.deepEqual(valuesIn(file), [1]);
    fs.utimesSync(file, 2, 2);
    const locked = t.mock.method(CopyRecord.prototype, 'withLock', function (this: CopyRecord, work: () => unknown) {
      locked.mock.restore();
      fs.utimesSync(file, 3, 3);
      return this.withLock(work);
    } as never);
    await publisher.refresh();
    assert.equal(fs.statSync(file).mtimeMs, 3000, 'the file was touched while it was verified');
    const overwrite = (): void => fs.writeFileSync(file, fileWith('stray'));
    await assert.rejects(refreshDuring(overwrite), { name: 'FileChanged' });
    assert.deepEqual(valuesIn(file), ['stray']);
  } finally {
    await publisher.close();
  }
});
