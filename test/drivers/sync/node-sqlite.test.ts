/**
 * `DatabaseSync` of `dqlite-node/sync` behaves like that of node:sqlite. The expected values come from Node 26. To record them
 * again, run this file with that version: `RECORD=node:sqlite node dist/test/drivers/sync/node-sqlite.test.js`.
 */

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import * as sync from '../../../src/drivers/sync/index.ts';
import { ROOT } from '../../support/paths.ts';
import { CASES, type Library } from './node-sqlite-cases.ts';
import { outcomeOf, type Outcome } from './outcome.ts';

const FILE = path.join(ROOT, 'test/fixtures/sync/node-sqlite.json');
const original = process.env['RECORD'];

async function record(name: string): Promise<void> {
  const library = (await import(name)) as Library;
  const outcomes: Record<string, Outcome> = {};
  for (const { name, run } of CASES) {
    outcomes[name] = await outcomeOf(note => run(new library.DatabaseSync(':memory:'), note, library));
  }
  writeFileSync(FILE, `${JSON.stringify(outcomes, undefined, 2)}\n`);
}

if (original !== undefined) await record(original);
const EXPECTED = JSON.parse(readFileSync(FILE, 'utf8')) as Record<string, Outcome>;

for (const { name, run } of CASES) {
  test(`matches node:sqlite in memory: ${name}`, async () => {
    const db = new sync.DatabaseSync(':memory:');
    assert.deepEqual(await outcomeOf(note => run(db, note, sync)), EXPECTED[name]);
  });
}

test('a parameter above the length limit fails instead of being stored as NULL', () => {
  const db = new sync.DatabaseSync(':memory:', { limits: { length: 1000 } });
  db.exec('CREATE TABLE t (v)');
  const insert = db.prepare('INSERT INTO t VALUES (?)');
  assert.throws(() => insert.run('x'.repeat(2000)), { errcode: 18, message: 'string or blob too big' });
  assert.deepEqual(db.prepare('SELECT * FROM t').all(), []);
});
