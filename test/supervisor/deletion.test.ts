/** Deleting the file of a replicated database, and an application's own restore (docs/reference/run.md). */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { freePort } from '../support/ports.ts';
import { fileWith, Machine, outputOf, valuesIn } from './machine.ts';

const HELPERS = `
  const using = (file, work) => { const db = new Database(file); try { return work(db); } finally { db.close(); } };
  const create = file => using(file, db => db.exec("CREATE TABLE t AS SELECT 'private' AS a"));
  const tablesOf = file => using(file, db => db.prepare('SELECT name FROM sqlite_schema').pluck().all());
  const promisify = require('util').promisify;
  fs.mkdirSync('data/ada', { recursive: true });`;

for (const age of ['60', 'off']) {
  test(`deleting a replicated database file fails, unless the option to delete the database is set (DQLITE_FILE_AGE=${age})`, async t => {
    const env = { DQLITE_REPLICATE: 'data/*/own.db,plain/app.db', DQLITE_FILE_AGE: age };
    const machine = new Machine(t, `127.0.0.1:${await freePort()}`, env);
    const ways = `${HELPERS}
      const file = 'data/ada/own.db';
      const ways = [
        async () => fs.unlinkSync(file),
        () => promisify(fs.rm)(file, { force: true }),
        () => fs.promises.rm('data/ada', { recursive: true, force: true }),
      ];`;
    const refused = `${ways}
      create(file);
      create('plain/app.db');
      fs.rmSync('', { recursive: true, force: true });
      assert.deepEqual(fs.readdirSync('data/ada'), ['own.db']);
      for (const way of ways) await assert.rejects(way, { code: 'EROFS', message: /--allow-delete/ });
      assert.throws(() => fs.rmSync('plain', { recursive: true, force: true }), { code: 'EROFS' });
      for (const flags of ['r+', 'a']) assert.throws(() => fs.writeSync(fs.openSync(file, flags), 'x'), { code: 'EBADF' });
      // After a failover, the file is empty until its copy is ready.
      require('child_process').execSync(': > ' + file);
      assert.throws(() => fs.rmSync('data/ada', { recursive: true }), { code: 'EROFS' });`;
    await outputOf(machine.start(refused));
    const allowed = `${ways}
      fs.symlinkSync('ada/own.db', 'data/own.db');
      assert.throws(() => fs.unlinkSync('data/own.db'), { code: 'EROFS' });
      assert.throws(() => fs.rmSync('data/ada'), { code: 'EROFS' });
      assert.throws(() => fs.renameSync(file, 'old.db'), { code: 'EROFS' });
      const tree = { recursive: true, force: true };
      fs.mkdirSync('other/inner', { recursive: true });
      fs.symlinkSync('../../other/inner', 'data/ada/link');
      for (const harmless of [
        () => fs.rmSync('', tree),
        () => fs.rmSync('data/missing/..', tree),
        () => fs.rmSync('data/ada/.', tree),
        () => fs.rmSync('data/ada', { ...tree, force: 'yes' }),
        () => fs.unlinkSync(file + '/'),
        () => fs.unlinkSync('plain/app.db/'),
        () => fs.unlinkSync('data/missing/../ada/own.db'),
        () => fs.unlinkSync('data/ada/link/../own.db'),
        () => fs.unlink(file),
      ]) {
        try { harmless(); } catch {}
        assert.deepEqual([tablesOf(file), tablesOf('plain/app.db')], [['t'], ['t']], String(harmless));
      }
      for (const way of ways) {
        assert.deepEqual(tablesOf(file), ['t']);
        await way();
        assert.ok(!fs.existsSync(file));
        assert.throws(() => new Database(file, { fileMustExist: true }), { code: 'SQLITE_CANTOPEN' });
        assert.throws(() => fs.unlinkSync(file), { code: 'ENOENT' });
        assert.deepEqual(tablesOf(file), []);
        create(file);
      }
      fs.rmSync('plain', { recursive: true });
      assert.deepEqual(tablesOf('plain/app.db'), []);`;
    await outputOf(machine.start(allowed, { DQLITE_ALLOW_DELETE: '1' }));
  });
}

test('a file that replaces a deleted database is in the cluster when the call returns', async t => {
  const machine = new Machine(t, `127.0.0.1:${await freePort()}`, { DQLITE_ALLOW_DELETE: '1' });
  fs.mkdirSync(machine.at('saved'));
  fs.writeFileSync(machine.at('saved/app.db'), fileWith('saved'));
  const source = `${HELPERS}
    const [saved, file] = ['saved/app.db', 'data/app.db'];
    const content = fs.readFileSync(saved);
    // This client does not go through the hook, which imports a file when the application opens it.
    const { connect } = await import('dqlite-node/client');
    create(file);
    const client = await connect({ servers: [process.env.DQLITE_ADDRESS], database: 'app.db' });
    for (const restore of [
      () => fs.copyFileSync(saved, file),
      () => promisify(fs.writeFile)(file, content),
      () => fs.promises.cp('saved', 'data', { recursive: true }),
      () => require('stream/promises').pipeline(fs.createReadStream(saved), fs.createWriteStream(file)),
      async () => { const handle = await fs.promises.open(file, 'w'); await handle.write(content); await handle.close(); },
      () => require('child_process').execFileSync('cp', [saved, file]),
    ]) {
      fs.unlinkSync(file);
      await restore();
      assert.deepEqual([...(await client.query('SELECT a FROM t'))], [{ a: 'saved' }], String(restore));
    }
    await client.close();
    fs.unlinkSync(file);
    assert.throws(() => fs.writeFileSync(file, 'x'.repeat(5000)), { code: 'EIO' });
    fs.copyFileSync(saved, file);`;
  await outputOf(machine.start(source));
  assert.deepEqual(valuesIn(machine.file), ['saved']);
});
