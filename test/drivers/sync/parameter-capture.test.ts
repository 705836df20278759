/** The drop-in drivers use the values at the call, also where the statement runs later. */

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { randomStreamFor } from '../../../src/base/simulation/index.ts';
import SyncDatabase, { DatabaseSync } from '../../../src/drivers/sync/index.ts';
import { Database } from '../../../src/drivers/sync/sqlite3/index.ts';
import { Arguments } from '../../support/client/mutable-values.ts';
import { freePort } from '../../support/ports.ts';
import { seeds } from '../../support/seeds.ts';

const directory = mkdtempSync(path.join(os.tmpdir(), 'dqlite-node-test-'));
process.env['DQLITE_ADDRESS'] = `127.0.0.1:${await freePort()}`;
process.env['DQLITE_DIRECTORY'] = path.join(directory, 'node');
process.on('exit', () => rmSync(directory, { recursive: true, force: true }));

const SELECT = 'SELECT quote(?) AS a, quote(?) AS b';
const NAMED = 'SELECT quote($a) AS a, quote($b) AS b';
const INSERT = 'INSERT INTO pair VALUES (?, ?)';

type Callback = (error: Error | null, rows?: unknown) => void;
const inserted = (db: Database, done: Callback) => (error: Error | null) =>
  error ? done(error) : db.get('DELETE FROM pair RETURNING quote(a) AS a, quote(b) AS b', done);

const CALLBACK_WAYS: Record<string, (db: Database, values: Arguments, done: Callback) => unknown> = {
  run: (db, { array }, done) => db.run(INSERT, array, inserted(db, done)),
  get: (db, { array }, done) => db.get(SELECT, ...array, done),
  all: (db, { array }, done) => db.all(SELECT, array, done),
  each: (db, { array }, done) => db.each(SELECT, array, done),
  names(db, { named }, done) {
    const values = { $a: named.a, $b: named.b };
    db.all(NAMED, values, done);
    values.$a = 'changed';
  },
  prepare: (db, { array }, done) => db.prepare(SELECT, array).all(done).finalize(),
  bind: (db, { array }, done) => db.prepare(SELECT).bind(array).all(done).finalize(),
  'statement run': (db, { array }, done) => db.prepare(INSERT).run(array, inserted(db, done)).finalize(),
};

for (const place of ['in memory', 'replicated']) {
  const file = (name: string): string => (place === 'replicated' ? path.join(directory, name) : ':memory:');

  test(`the sqlite3 API copies parameters at the call (${place})`, async () => {
    const db = new Database(file('callbacks.db')).exec('CREATE TABLE pair (a, b)');
    for (const seed of seeds(10)) {
      const random = randomStreamFor(seed, 'values');
      for (const [how, way] of Object.entries(CALLBACK_WAYS)) {
        const values = new Arguments(random, date => `${date.getTime()}.0`);
        const rows = new Promise((resolve, reject) => {
          way(db, values, (error, result) => (error ? reject(error) : resolve([result].flat())));
        });
        values.change();
        assert.deepEqual(await rows, [{ a: values.quoted[0], b: values.quoted[1] }], `${how}, seed ${seed}`);
      }
    }
    await new Promise(resolve => db.close(resolve));
  });

  test(`bound statements and iterators copy parameters at the call (${place})`, () => {
    const [better, builtIn] = [new SyncDatabase(file('better.db')), new DatabaseSync(file('built-in.db'))];
    const ways: Record<string, (values: Arguments) => Iterable<unknown>> = {
      iterate: ({ array }) => better.prepare(SELECT).iterate(array),
      bind: ({ named }) => better.prepare(NAMED).bind(named).iterate(),
      'node:sqlite': ({ named }) => builtIn.prepare(NAMED).iterate(named),
    };
    for (const seed of seeds(10)) {
      const random = randomStreamFor(seed, 'values');
      for (const [how, way] of Object.entries(ways)) {
        const values = new Arguments(random);
        const rows = way(values);
        values.change();
        assert.deepEqual(
          [...rows].map(row => Object.values(row as object)),
          [values.quoted],
          `${how}, seed ${seed}`,
        );
      }
    }
    better.close();
    builtIn.close();
  });
}
