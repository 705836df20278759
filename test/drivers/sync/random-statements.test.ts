/**
 * Random statements, alone and in transactions, on a replicated database and an in-memory SQLite database. Results, counters
 * and errors must match. To repeat a run: `SEED=... npm test -- random-statements`.
 */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import Database from '../../../src/drivers/sync/index.ts';
import { FIRST_SEED } from '../../support/seeds.ts';
import { freePort } from '../../support/ports.ts';
import { nextStatement, SCHEMA } from '../../support/sync/statements.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const DATABASES = 20;
const STEPS = 80;
const directory = temporaryDirectory({ after: work => process.once('exit', () => void work()) });
const options = { address: `127.0.0.1:${await freePort()}`, directory: path.join(directory, 'node') };

/** Runs an SQL string, and returns everything that the application can observe. */
function outcomeOf(db: Database, sql: string, isScript: boolean): unknown {
  try {
    if (isScript) return { ran: db.exec(sql) === db, inTransaction: db.inTransaction };
    const statement = db.prepare(sql);
    return { result: statement.reader ? statement.all() : statement.run(), inTransaction: db.inTransaction };
  } catch (error) {
    const { name, message, code } = error as Error & { readonly code?: string };
    return { name, message, code, inTransaction: db.inTransaction };
  }
}

const seed = FIRST_SEED;

test(`random statements return the same results as SQLite (SEED=${seed})`, () => {
  const random = new SeededRandom(seed);
  for (let i = 0; i < DATABASES; i++) {
    const [own, plain] = [new Database(`random-${i}.db`, options), new Database(':memory:')];
    for (const db of [own, plain]) db.function('twice', (value: number) => 2 * value).exec(SCHEMA);
    const ran: string[] = [];
    for (let step = 0; step < STEPS; step++) {
      const isScript = random.below(8) === 0;
      const length = isScript ? 1 + random.below(4) : 1;
      const sql = Array.from({ length }, () => nextStatement(random, plain.inTransaction)).join('; ');
      ran.push(sql);
      assert.deepEqual(outcomeOf(own, sql, isScript), outcomeOf(plain, sql, isScript), ran.join('\n'));
    }
    if (own.inTransaction) own.exec('ROLLBACK');
    own.close();
    plain.close();
  }
});
