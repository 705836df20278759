/** `@libsql/client` on a `file:` URL returns the same results for a replicated file as for a local one. */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Machine, outputOf, valuesIn } from '../supervisor/machine.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';

const PACKAGES = path.join(ROOT, 'test/interop/clients/node_modules/@libsql');
const skip = !fs.existsSync(PACKAGES) && 'the clients in test/interop/clients are not installed';

test('the driver hook redirects @libsql/client for replicated paths', { skip }, async t => {
  const machine = new Machine(t, `127.0.0.1:${await freePort()}`);
  fs.symlinkSync(PACKAGES, machine.at('node_modules/@libsql'));
  fs.symlinkSync(path.join(PACKAGES, '../libsql'), machine.at('node_modules/libsql'));
  const source = `
    import { createClient } from '@libsql/client';
    async function play(url) {
      const db = createClient({ url });
      await db.execute('PRAGMA journal_mode = WAL');
      await db.executeMultiple('CREATE TABLE t (a TEXT UNIQUE, b); CREATE INDEX i ON t (b)');
      const results = await db.batch([
        { sql: 'INSERT INTO t VALUES (?2, ?1)', args: [Uint8Array.of(1, 2), 'one'] },
        { sql: 'INSERT INTO t VALUES (:a, $b) RETURNING *', args: { a: 'two', b: 2n } },
      ], 'write');
      const reading = await db.transaction('read');
      results.push(await reading.execute('SELECT * FROM t'));
      const writing = await db.transaction('write');
      results.push(await writing.execute("INSERT INTO t VALUES ('three', 1.5)"));
      await writing.commit();
      results.push(await reading.execute('SELECT count(*) FROM t'));
      await reading.commit();
      await db.migrate(['ALTER TABLE t ADD c']);
      results.push(await db.execute('SELECT * FROM t'));
      const { code, rawCode } = await db.execute("INSERT INTO t (a) VALUES ('one')").catch(error => error);
      db.close();
      return [results.map(result => result.toJSON()), code, rawCode];
    }
    assert.deepEqual(await play('file:data/app.db'), await play('file:local.db'));
    assert.throws(() => createClient({ url: 'file:data/app.db', encryptionKey: 'k' }), /encryptionKey is not supported/);
    const db = createClient({ url: 'file:data/app.db' });
    for (const sql of ['ALTER TABLE t ALTER COLUMN b TO b TEXT', 'CREATE TABLE r (a) RANDOM ROWID'])
      await assert.rejects(db.execute(sql), /libSQL's .* is not supported/);
    assert.equal((await db.execute("SELECT vector_distance_l2(vector32('[3,4]'), '[0,0]') AS d")).rows[0].d, 5);
    await assert.rejects(db.execute('CREATE INDEX v ON t (libsql_vector_idx(b))'), /ORDER BY vector_distance_cos/);
    assert.throws(() => new (require('libsql/promise'))('data/app.db'), /would not be replicated/);

    const local = new (require('libsql'))('local.db');
    fs.statSync('data/app.db');
    local.exec("SELECT 'attach'; ATTACH DATABASE 'data/app.db' AS literal");
    local.prepare('ATTACH :file AS named').run({ file: 'file:data/app.db?mode=rw' });
    local.prepare('ATTACH :file AS bare').run({ __proto__: null, file: 'data/app.db' });
    class Source { #file = 'data/app.db'; schema = 'instance'; get file() { return this.#file; } }
    local.prepare('ATTACH :file AS :schema').run(new Source());
    local.prepare('ATTACH ? AS other').run(['other.db']);
    local.exec('CREATE TABLE other.t (a)');
    for (const schema of ['literal', 'named', 'bare', 'instance']) {
      assert.deepEqual(local.prepare('SELECT count(*) FROM ' + schema + '.t').raw().get(), [3]);
      assert.throws(() => local.exec('CREATE TABLE ' + schema + '.lost (a)'), { code: 'SQLITE_READONLY' });
    }
    const attach = local.prepare("ATTACH 'data/app.db' AS prepared");
    await db.execute('CREATE TABLE later (a)');
    fs.statSync('data/app.db');
    attach.run();
    local.exec('SELECT * FROM prepared.later');
    assert.throws(() => local.exec("VACUUM INTO 'data/app.db'"), { code: 'EROFS' });`;
  await outputOf(machine.start(source, { DQLITE_LOCAL: 'local.db,other.db' }));
  assert.ok(fs.existsSync(machine.at('dqlite-data')));
  assert.deepEqual(valuesIn(machine.file, 'SELECT a FROM t ORDER BY rowid'), ['one', 'two', 'three']);
});

test('parameter forms and lifetimes match those of libsql and node:sqlite', { skip }, async t => {
  const machine = new Machine(t, `127.0.0.1:${await freePort()}`);
  fs.symlinkSync(path.join(PACKAGES, '../libsql'), machine.at('node_modules/libsql'));
  const source = `
    class Order { a = 1; get b() { return 2; } }
    const foreign = require('vm').runInNewContext;
    const named = [
      new Order(), { a: 1, get b() { return 2; } }, Object.create({ a: 1, b: 2 }), { __proto__: null, a: 1, b: 2 },
      Object.defineProperty({ a: 1 }, 'b', { value: 2 }), new Proxy({}, { get: (_, name) => String(name) }),
      { a: 1 }, { a: 1, b: 2, c: 3 }, { ':a': 1, ':b': 2 }, new Map([['a', 1]]), foreign('({ a: 1, b: Uint8Array.of(1) })'),
      { a: 1, get b() { throw new Error(); } },
    ];
    const positional = [[1], [1n, 'a'], [[1, 2]], [null, Buffer.of(1, 2).subarray(1)], [1, {}], [1, new Date(0)], [1, NaN]];
    const outcome = work => { try { return work(); } catch { return 'error'; } };
    async function play(Driver, file) {
      const db = new Driver(file);
      db.exec('DROP TABLE IF EXISTS t; CREATE TABLE t (a)');
      const bound = (sql, args) => outcome(() => db.prepare(sql).get(...args).v);
      const orphan = new Driver(file).prepare('SELECT count(*) AS n FROM t');
      (() => void new Driver(file).exec('BEGIN IMMEDIATE; INSERT INTO t VALUES (1)'))();
      for (let turn = 0; outcome(() => db.exec('BEGIN IMMEDIATE; COMMIT')) === 'error'; turn++) {
        assert.ok(turn < 100, 'a collected connection still locks ' + file);
        gc();
        await new Promise(setImmediate);
      }
      return {
        named: named.map(values => bound('SELECT quote(:a) || quote(:b) AS v', [values])),
        positional: positional.map(args => bound('SELECT quote(?) || quote(?) AS v', args)),
        rows: orphan.all()[0].n,
      };
    }
    const drivers = [require('libsql'), require('node:sqlite').DatabaseSync];
    for (const [i, Driver] of drivers.entries())
      assert.deepEqual(await play(Driver, 'data/app.db'), await play(Driver, i + '.db'));`;
  await outputOf(machine.start(source, { DQLITE_LOCAL: '0.db,1.db' }, ['--expose-gc']));
});
