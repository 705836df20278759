/** `dqlite-node/register` redirects the drivers, and no miss is silent (docs/guides/register.md). */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { run } from '../support/child.ts';
import { ROOT } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { freePort } from '../support/ports.ts';
import { fileWith, Machine, outputOf, valuesIn } from './machine.ts';

const freeAddress = async (): Promise<string> => `127.0.0.1:${await freePort()}`;

test('the driver hook opens replicated paths in the cluster and all other paths with the original driver', async t => {
  const machine = new Machine(t, await freeAddress(), { DQLITE_REPLICATE: 'data/app.db,data/users/*/own.db' });
  const writer = (name: string): string =>
    `const db = new (require('better-sqlite3'))(${JSON.stringify(machine.file)}); db.exec("INSERT INTO t VALUES ('${name}')");`;
  fs.writeFileSync(machine.at('worker.cjs'), writer('worker'));
  fs.writeFileSync(machine.at('child.cjs'), writer('child'));
  const application = machine.start(`
    import { DatabaseSync } from 'node:sqlite';
    assert.equal(require('better-sqlite3'), Database);
    assert.equal(process.getBuiltinModule('node:sqlite').DatabaseSync, DatabaseSync);
    assert.throws(() => new Database('data/app.db', { fileMustExist: true }), { code: 'SQLITE_CANTOPEN' });
    class Store extends Database { add(value) { this.prepare('INSERT INTO t VALUES (?)').run(value); } }
    const db = new Store('data/app.db', { database: 'not ours', logger: console });
    db.pragma('auto_vacuum = INCREMENTAL');
    db.exec('CREATE TABLE t (a)').add('subclass');
    assert.equal(db.pragma('auto_vacuum', { simple: true }), 2);
    assert.throws(() => db.exec('wrong'), error => error instanceof Database.SqliteError);
    const local = Database('cache.db', { readonly: true });
    assert.ok(db instanceof Store && db instanceof Database && local instanceof Database);
    assert.deepEqual([local.prepare(), new Database(':memory:').prepare()], ['real', 'real']);
    new DatabaseSync(new URL('data/app.db', import.meta.url)).exec("INSERT INTO t VALUES ('node:sqlite')");
    assert.equal(new DatabaseSync('data/app.db').location(), require('path').resolve('data/app.db'));
    for (const user of ['ada', 'bob']) new Database('data/users/' + user + '/own.db').exec("CREATE TABLE t AS SELECT '" + user + "' AS a");
    await require('events').once(new (require('worker_threads').Worker)('./worker.cjs'), 'exit');
    require('child_process').execFileSync(process.execPath, ['../child.cjs'], { cwd: 'data' });`);
  const lines = (await outputOf(application)).split('\n').filter(line => line.includes('dqlite-node'));
  assert.deepEqual(lines, [
    `dqlite-node: ${machine.at('cache.db')} is not in DQLITE_REPLICATE, so it stays on this machine`,
  ]);
  assert.deepEqual(valuesIn(machine.file), ['subclass', 'node:sqlite', 'worker', 'child']);
  assert.deepEqual(valuesIn(machine.at('data/users/bob/own.db')), ['bob']);
});

test('the driver hook redirects sqlite3 and its forks, and supports auto_vacuum, writable_schema and VACUUM INTO', async t => {
  const env = { DQLITE_SQLITE3_PACKAGES: 'fork', DQLITE_WRITABLE_SCHEMA: '1', DQLITE_LOCAL: 'cache.db' };
  const machine = new Machine(t, await freeAddress(), env);
  const real = `exports.Database = class extends require('events') { run() { return 'real'; } backup() {} };
    exports.Statement = class {}; exports.verbose = () => exports;`;
  machine.install('@louislam/sqlite3', real);
  const application = machine.start(`
    import { Database as NotInstalled, OPEN_READWRITE } from 'sqlite3';
    const sqlite3 = require('@louislam/sqlite3').verbose();
    const call = (object, method, ...values) => require('util').promisify(object[method]).call(object, ...values);
    const missing = await new Promise(resolve => new NotInstalled('data/app.db', OPEN_READWRITE, resolve));
    assert.equal(missing.code, 'SQLITE_CANTOPEN');
    assert.throws(() => new NotInstalled('cache.db'), /not in DQLITE_REPLICATE, and the native driver cannot be loaded/);
    assert.equal(new sqlite3.Database('cache.db').run(), 'real');
    const db = sqlite3.cached.Database('data/app.db');
    await require('events').once(db, 'open');
    assert.ok(db.open && db instanceof sqlite3.Database && db === sqlite3.cached.Database('./data/app.db'));
    assert.throws(() => new sqlite3.Database('cache.db').backup('data/app.db', () => {}), { code: 'EROFS' });
    await call(db, 'exec', 'PRAGMA auto_vacuum = INCREMENTAL; CREATE TABLE t (a CHECK (a < 1))');
    assert.deepEqual(await call(db, 'get', 'PRAGMA auto_vacuum'), { auto_vacuum: 2 });
    await call(db, 'run', 'BEGIN');
    await call(db, 'all', 'PRAGMA writable_schema = ON');
    await call(db.prepare("UPDATE sqlite_master SET sql = replace(sql, '< 1', ?)"), 'run', '< 9');
    await call(db, 'exec', 'PRAGMA writable_schema = OFF; INSERT INTO t VALUES (5); COMMIT');
    await assert.rejects(call(db, 'run', 'UPDATE sqlite_master SET sql = sql'), /may not be modified/);
    await call(new sqlite3.Statement(db, 'VACUUM INTO ?'), 'run', 'copy.db');
    await call(new (require('fork').Database)('data/app.db'), 'run', 'INSERT INTO t VALUES (6)');`);
  assert.doesNotMatch(await outputOf(application), /not the file/);
  assert.deepEqual([valuesIn(machine.at('copy.db')), valuesIn(machine.file)], [[5], [5, 6]]);
});

test('the driver hook recognizes a driver by its package, and stays active in a child process with other NODE_OPTIONS', async t => {
  const machine = new Machine(t, await freeAddress());
  fs.mkdirSync(machine.at('node_modules/alias/lib'), { recursive: true });
  fs.writeFileSync(machine.at('node_modules/alias/package.json'), '{"name":"better-sqlite3","main":"lib/index.js"}');
  fs.writeFileSync(machine.at('node_modules/alias/lib/index.js'), 'module.exports = class {};');
  fs.writeFileSync(machine.at('child.cjs'), `new (require('alias'))('data/app.db').exec('INSERT INTO t VALUES (2)');`);
  const source = `
    import Alias from 'alias';
    new Alias('data/app.db').exec('CREATE TABLE t AS SELECT 1 AS a');
    await assert.rejects(new Database('other.db').backup('data/app.db'), { code: 'EROFS' });
    const options = { env: { ...process.env, NODE_OPTIONS: '' } };
    require('child_process').execFileSync(process.execPath, ['child.cjs'], options);
    await require('util').promisify(require('child_process').execFile)(process.execPath, ['child.cjs'], options);`;
  await outputOf(machine.start(source, { DQLITE_LOCAL: 'other.db' }));
  assert.deepEqual(valuesIn(machine.file), [1, 2, 2]);
});

test('a worker sees every row that its parent has committed', async t => {
  const machine = new Machine(t, await freeAddress());
  const worker = `const { parentPort } = require('worker_threads');
    const find = new (require('better-sqlite3'))('data/app.db').prepare('SELECT count(*) FROM t').pluck();
    parentPort.on('message', () => parentPort.postMessage(find.get()));`;
  fs.writeFileSync(machine.at('worker.cjs'), worker);
  const source = `
    const db = new Database('data/app.db').exec('CREATE TABLE t (a)');
    const worker = new (require('worker_threads').Worker)('./worker.cjs');
    for (let count = 1; count <= 200; count++) {
      db.exec('INSERT INTO t VALUES (1)');
      worker.postMessage(0);
      assert.deepEqual(await require('events').once(worker, 'message'), [count]);
    }
    await worker.terminate();`;
  await outputOf(machine.start(source));
});

test('the driver hook reports once which environment variable enables writable_schema', async t => {
  const application = new Machine(t, await freeAddress()).start(`
    const db = new Database('data/app.db').exec('CREATE TABLE t (a)');
    db.pragma('writable_schema = ON');
    db.pragma('writable_schema = TRUE');
    assert.throws(() => db.exec('UPDATE sqlite_master SET sql = sql'), /may not be modified/);`);
  assert.equal((await outputOf(application)).match(/set DQLITE_WRITABLE_SCHEMA=1/g)?.length, 1);
});

test('the driver hook rejects a replicated path in a bundled native driver, without starting a node', async t => {
  const machine = new Machine(t, await freeAddress());
  const addon = 'process.dlopen = addon => { addon.exports = { Database: class {}, Statement: class {} }; };';
  fs.writeFileSync(machine.at('addon.cjs'), addon);
  const source = `
    const addon = {};
    process.dlopen(addon, 'linux-x64.node');
    new addon.exports.Database('cache.db');
    try { new addon.exports.Database('./data/app.db'); } catch { process.exit(7); }`;
  const output = await outputOf(machine.start(source, { DQLITE_LOCAL: 'cache.db' }, ['--require', './addon.cjs']), 7);
  assert.match(output, /app\.db would not be replicated.*mark it as external/);
  assert.ok(!fs.existsSync(machine.at('dqlite-data')));
});

test("the driver hook rejects a replicated path in Prisma's native engine, unless Prisma uses a driver adapter", async t => {
  const machine = new Machine(t, await freeAddress());
  fs.writeFileSync(
    machine.at('addon.cjs'),
    'process.dlopen = addon => { addon.exports = { QueryEngine: class {} }; };',
  );
  const source = `
    const addon = {};
    process.dlopen(addon, 'libquery_engine.so.node');
    const start = (url, more, adapter) => new addon.exports.QueryEngine(
      { datamodel: 'datasource db {\\n  url = ' + url + '\\n}', configDir: 'prisma', env: { URL: 'file:../data/app.db?a=1' }, ...more }, () => {}, adapter);
    assert.throws(() => start('env("URL")'), /Prisma's native engine/);
    assert.throws(() => start('"file:../data/app.db"'), /Prisma's native engine/);
    assert.throws(() => start('"file:other.db"', { datasourceOverrides: { db: 'file:../data/app.db' } }), /Prisma's native engine/);
    start('"postgresql://localhost/data/app.db"');
    start('env("URL")', {}, {});`;
  await outputOf(machine.start(source, {}, ['--require', './addon.cjs']));
});

test('if a child process replaces the database file, the application is stopped before it can act on that', async t => {
  const machine = new Machine(t, await freeAddress());
  fs.writeFileSync(machine.at('backup.db'), fileWith('backup'));
  for (const exec of ['execSync', "exec[require('util').promisify.custom]"]) {
    fs.rmSync(machine.file, { force: true });
    const source = `new Database('data/app.db'); await require('child_process').${exec}('cp backup.db data/app.db'); console.log('restored');`;
    const output = await outputOf(machine.start(source), 1);
    assert.match(output, /app\.db differs from the database/);
    assert.doesNotMatch(output, /^restored/m);
  }
});

test('the application cannot delete a database file that has grown outside the cluster', async t => {
  const machine = new Machine(t, await freeAddress());
  await outputOf(machine.start(`new Database('data/app.db');`));
  fs.writeFileSync(machine.file, fileWith('x'.repeat(50_000)));
  assert.match(await outputOf(machine.start(`fs.unlinkSync('data/app.db');`), 1), /app\.db differs from the database/);
  assert.deepEqual(valuesIn(machine.file), ['x'.repeat(50_000)]);
});

test('a new release can delete the development database in its directory', async t => {
  const address = await freeAddress();
  const env = { DQLITE_DIRECTORY: temporaryDirectory(t) };
  await outputOf(new Machine(t, address, env).start(`new Database('data/app.db');`));
  const release = new Machine(t, address, env);
  fs.writeFileSync(release.file, fileWith('development'));
  await outputOf(release.start(`fs.rmSync('data/app.db');`));
  assert.equal(fs.existsSync(release.file), false);
});

test('the driver hook rejects the outdated local file that is left behind if the replicated path is mistyped', async t => {
  const machine = new Machine(t, await freeAddress());
  await outputOf(machine.start(`new Database('data/app.db');`));
  const source = `fs.statSync('dat/app.db'); assert.throws(() => new Database('data/app.db'), /outdated copy.*dat.app\\.db/);`;
  await outputOf(machine.start(source, { DQLITE_REPLICATE: 'dat/app.db' }));
  const declared = { DQLITE_REPLICATE: 'dat/app.db', DQLITE_LOCAL: 'data/app.db' };
  assert.equal(await outputOf(machine.start(`new Database('data/app.db');`, declared)), '');
});

test('correcting a mistyped replicated path keeps all writes, and reports no mismatch with the local file', async t => {
  const machine = new Machine(t, await freeAddress());
  const run = (directory: string, sql: string): Promise<string> =>
    outputOf(
      machine.start(`new Database('${directory}/app.db').exec('${sql}');`, { DQLITE_REPLICATE: `${directory}/app.db` }),
    );
  await run('data', 'CREATE TABLE t AS SELECT 1 AS a');
  await run('dat', 'INSERT INTO t VALUES (2)');
  assert.doesNotMatch(await run('data', 'INSERT INTO t VALUES (3)'), /differs from the database/);
  assert.deepEqual(valuesIn(machine.file), [1, 2, 3]);
  await outputOf(machine.start(`assert.throws(() => new Database('dat/app.db'), /outdated copy/);`));
});

test('the driver hook warns if an unsupported driver writes to a replicated path', async t => {
  const machine = new Machine(t, await freeAddress());
  const source = `require('child_process').execSync('echo data > data/app.db', { env: {} });`;
  assert.match(await outputOf(machine.start(source)), /app\.db was written without a supported driver.*NOT replicated/);
});

test('the application is stopped if a process without the driver hook opens the local database file for writing', async t => {
  const machine = new Machine(t, await freeAddress());
  const application = machine.start(`new Database('data/app.db'); console.log('open'); process.stdin.resume();`);
  await application.line(/^open/);
  // This is all that `PRAGMA journal_mode = WAL` changes.
  const descriptor = fs.openSync(machine.file, 'r+');
  fs.writeSync(descriptor, Uint8Array.of(2, 2), 0, 2, 18);
  fs.closeSync(descriptor);
  assert.match(
    await outputOf(application, 1),
    /app\.db differs from the database app\.db\. It was written or replaced outside the cluster/,
  );
});

test('the driver hook fails to start if Node.js may not require ES modules', async t => {
  const application = new Machine(t, await freeAddress()).start('', {}, ['--no-require-module']);
  assert.match(await outputOf(application, 1), /remove --no-require-module/);
});

test('the driver hook and the synchronous driver name the version that an old Node.js must be upgraded to', async t => {
  const pretence = `Object.defineProperty(process.versions, 'node', { value: '24.24.0' });`;
  for (const [entry, use] of [
    ['supervisor/hook', ''],
    ['drivers/sync', `new loaded.default('app.db');`],
  ]) {
    const url = pathToFileURL(path.join(ROOT, `dist/lib/${entry}/index.js`)).href;
    const source = `${pretence} const loaded = await import('${url}'); ${use}`;
    const { code, stderr } = await run(t, process.execPath, ['--input-type=module', '-e', source]);
    assert.equal(code, 1);
    assert.match(stderr, /requires Node\.js 26\.5 or newer, but this is 24\.24\.0/);
  }
});

test('the driver hook fails to start if no file is configured for replication', async t => {
  const machine = new Machine(t, await freeAddress(), { DQLITE_REPLICATE: '' });
  assert.match(await outputOf(machine.start(''), 1), /no file to replicate: set DQLITE_REPLICATE/);
});
