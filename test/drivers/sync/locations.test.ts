/** `file:` URIs, options and environment variables open the database that was meant, and never an empty one next to it. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { withEnvironmentDefaults, readModeOf } from '../../../src/drivers/sync/replicated/options.ts';
import Database, { DatabaseSync } from '../../../src/drivers/sync/index.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const directory = temporaryDirectory({ after: work => process.once('exit', () => void work()) });
const options = { address: `127.0.0.1:${await freePort()}`, directory: path.join(directory, 'node') };
process.chdir(directory);

const tablesOf = (db: Database | DatabaseSync): unknown =>
  (db.prepare('SELECT group_concat(name) AS names FROM sqlite_schema').get() as { names: unknown }).names;

test('in-memory URIs need no node, and are private unless they request a shared cache', () => {
  for (const name of ['file::memory:', 'file:a?mode=memory', 'file:', 'file:b?vfs=memdb']) {
    const db = new Database(name).exec('CREATE TABLE t (a)');
    assert.deepEqual([tablesOf(db), tablesOf(new DatabaseSync(name))], ['t', null], name);
  }
  for (const name of ['file::memory:?cache=shared', 'file:a?mode=memory&cache=shared']) {
    const dbs = [new Database(name).exec('CREATE TABLE t (a)'), new DatabaseSync(name)];
    assert.deepEqual(dbs.map(tablesOf), ['t', 't'], name);
    for (const db of dbs) db.close();
    assert.equal(tablesOf(new Database(name)), null, name);
  }
});

test('a file URI opens the matching database in the requested mode', () => {
  new Database('my app.db', options).exec('CREATE TABLE t (a)');
  const url = pathToFileURL('my app.db');
  const local = `file://localhost${url.pathname}`;
  for (const name of ['file:my app.db', 'file:./my%20app.db?mode=rw&cache=shared#x', url.href, local]) {
    assert.equal(tablesOf(new Database(name, options).exec('INSERT INTO t VALUES (1)')), 't', name);
  }
  for (const name of ['file:my app.db?mode=ro', 'file:my app.db?immutable=1', new URL('?mode=ro', url)]) {
    assert.throws(() => new DatabaseSync(name, options).exec('DELETE FROM t'), /readonly/);
  }
  for (const mode of ['ro', 'rw']) assert.throws(() => new Database(`file:no.db?mode=${mode}`), /no database no\.db/);
  assert.throws(() => new Database('file:a.db?mode=wr'), /no such access mode: wr/);
  assert.throws(() => new Database('file://data/a.db'), /invalid uri authority: data/);
});

test('an existing file with data cannot be opened until it is imported, even through a URI or read-only', () => {
  const content = new Database(':memory:').exec('CREATE TABLE t (a)').serialize();
  for (const file of ['full.db', 'file:literal.db']) writeFileSync(file, content);
  for (const name of ['file:full.db?mode=rwc', 'file:full.db?mode=ro', 'file:literal.db']) {
    assert.throws(() => new Database(name, options), /has data.*dqlite-node import/, name);
  }
});

test('unknown options are ignored, and misspelled ones rejected', () => {
  const foreign = { dbName: 'x', pool: { afterCreate: () => {} }, name: 'y', port: 1, logging: true, readOnly: false };
  assert.equal(tablesOf(new DatabaseSync('options.db', { ...options, ...foreign })), null);
  for (const [name, meant] of Object.entries({
    directroy: 'directory',
    adress: 'address',
    secret_file: 'secretFile',
  })) {
    assert.throws(() => new Database('options.db', { [name]: 'x' }), new RegExp(`did you mean ${meant}`));
  }
});

test('the node:sqlite limits option applies in memory and is rejected for a cluster', () => {
  const limits = { length: 100 };
  assert.throws(() => new DatabaseSync(':memory:', { limits }).exec('SELECT zeroblob(1000)'), /too big/);
  assert.throws(() => new DatabaseSync('limits.db', { ...options, limits }), /the "limits" option is not supported/);
});

test('environment variables are stripped of quotes and whitespace, and the error for an invalid variable names it', () => {
  const env = {
    DQLITE_ADDRESS: '"a:1"\r',
    DQLITE_JOIN: `'a:1', "b:1"`,
    DQLITE_DIRECTORY: " 'my data' ",
    DQLITE_SECRET: '',
    DQLITE_SECRET_FILE: '"key" ',
  };
  assert.deepEqual(withEnvironmentDefaults({}, env), {
    address: 'a:1',
    join: ['a:1', 'b:1'],
    directory: 'my data',
    secretFile: 'key',
  });
  assert.deepEqual(withEnvironmentDefaults({}, { ...env, DQLITE_JOIN: '"a:1,b:1"' }).join, ['a:1', 'b:1']);
  assert.equal(readModeOf({}, {}), 'confirmed');
  assert.equal(readModeOf({ reads: 'confirmed' }, { DQLITE_READS: 'local' }), 'confirmed');
  assert.equal(readModeOf({}, { DQLITE_READS: '"leader" ' }), 'leader');
  assert.throws(() => withEnvironmentDefaults({}, { ...env, DQLITE_JOIN: 'a:1,' }), /DQLITE_JOIN has an empty entry/);
  for (const name of ['DQLITE_ADDRESS', 'DQLITE_JOIN', 'DQLITE_DIRECTORY']) {
    for (const value of ['', '""', '"a', 'a # the node', '~/a', '${HOME}/a']) {
      assert.throws(() => withEnvironmentDefaults({}, { ...env, [name]: value }), new RegExp(name), value);
    }
  }
});
