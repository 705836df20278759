/**
 * `dqlite-node/sync` behaves like better-sqlite3. The expected values come from better-sqlite3 itself, which is not a
 * dependency. To record them again: `RECORD=folder/node_modules/better-sqlite3/lib/index.js npm test -- sync/better`.
 */

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import Database, { DatabaseSync } from '../../../src/drivers/sync/index.ts';
import { ROOT } from '../../support/paths.ts';
import { CASES } from './better-sqlite3-cases.ts';
import { outcomeOf, type Outcome } from './outcome.ts';

const FILE = path.join(ROOT, 'test/fixtures/sync/better-sqlite3.json');
const original = process.env['RECORD'];

async function record(file: string): Promise<void> {
  const { default: Original } = (await import(pathToFileURL(path.resolve(file)).href)) as { default: typeof Database };
  const outcomes: Record<string, Outcome> = {};
  for (const { name, run } of CASES) {
    outcomes[name] = await outcomeOf(note => run(new Original(':memory:'), note, Original));
  }
  writeFileSync(FILE, `${JSON.stringify(outcomes, undefined, 2)}\n`);
}

if (original !== undefined) await record(original);
const EXPECTED = JSON.parse(readFileSync(FILE, 'utf8')) as Record<string, Outcome>;

for (const { name, run } of CASES) {
  test(`matches better-sqlite3 in memory: ${name}`, async () => {
    const db = new Database(':memory:');
    assert.deepEqual(await outcomeOf(note => run(db, note, Database)), EXPECTED[name]);
  });
}

test('binds -0 as 0, so that an INTEGER column stores an integer', () => {
  for (const db of [new Database(':memory:'), new DatabaseSync(':memory:')]) {
    db.exec('CREATE TABLE t (amount INTEGER) STRICT');
    assert.deepEqual({ ...(db.prepare('INSERT INTO t VALUES (?) RETURNING amount').get(-0) as object) }, { amount: 0 });
  }
});
