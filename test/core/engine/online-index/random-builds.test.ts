/** Online builds with random writes between their steps must equal blocking builds. `SEED` and `SEEDS` select other runs. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { SeededRandom } from '../../../../src/base/lib/random.ts';
import { SQLITE_CONSTRAINT_UNIQUE } from '../../../../src/base/lib/sqlite-codes.ts';
import { catchSqlError, SqlError } from '../../../../src/core/sqlite/index.ts';
import { seeds, USES_DEFAULT_SEEDS } from '../../../support/seeds.ts';
import { temporaryDirectory } from '../../../support/temporary.ts';
import { attempt, contentOf, fileOf, StepWorld } from './step-world.ts';
import { IndexWorkload } from './workload.ts';

/** Returns what the system's `sqlite3` finds. An older version can object to a blocking build too. */
function checkWithSqlite3(t: TestContext, content: Buffer): string {
  const file = path.join(temporaryDirectory(t), 'check.db');
  writeFileSync(file, content);
  return execFileSync('sqlite3', [file, 'PRAGMA integrity_check'], { encoding: 'utf8' });
}

function runBuild(t: TestContext, world: StepWorld, random: SeededRandom): 'built' | 'duplicate' {
  const workload = new IndexWorkload(random);
  world.exec(workload.setup());
  // A REAL column now has integers that an INSERT would round.
  world.connection.withWritableSchema(() => world.exec("UPDATE sqlite_schema SET sql = replace(sql, 'INT4', 'REAL')"));
  world.connection.invalidateSchema();
  world.exec(`PRAGMA cache_size = ${random.pick([10, 2000])}; PRAGMA secure_delete = ${random.below(2)}`);
  const [indexes, record] = [workload.indexes(), workload.record()];
  const writeSome = (): void => {
    for (let count = random.pick([0, 1, 3, 8]); count > 0; count--) world.attempt(workload.write());
  };
  const laterWrites = Array.from({ length: 10 }, () => workload.write());
  const blocking = (sql: string) =>
    world.privately(db => {
      db.execute(sql);
      const built = { content: contentOf(db), file: fileOf(db) };
      for (const write of laterWrites) attempt(db.connection, write);
      return { ...built, laterContent: contentOf(db), laterFindings: db.query('PRAGMA integrity_check').flat() };
    });
  let expected;
  try {
    world.build(indexes, record);
    for (let steps = random.below(16); steps > 0; steps--) {
      writeSome();
      const limits = { stagingPages: random.pick([1, 5, 40, 254]), lastPages: random.pick([10, Infinity, Infinity]) };
      if (random.chance(0.4)) world.step('finish', false, limits);
      else world.step('stage', random.chance(0.9), limits);
      if (random.chance(0.2)) assert.deepEqual(world.integrity(), ['ok']);
    }
    writeSome();
    expected = catchSqlError(() => blocking(record + indexes));
    world.step('finish', true, { lastPages: Infinity });
  } catch (error) {
    if (!(error instanceof SqlError) || error.code !== SQLITE_CONSTRAINT_UNIQUE) throw error;
    assert.doesNotMatch(error.message, /dqlite/);
    const attempts = [indexes, record + indexes].map(sql => catchSqlError(() => blocking(sql)));
    assert.ok(
      attempts.some(result => result instanceof SqlError),
      'a blocking build has no duplicate',
    );
    assert.deepEqual(world.integrity(), ['ok']);
    return 'duplicate';
  }
  if (expected instanceof SqlError) throw expected;
  assert.deepEqual(world.privately(contentOf), expected.content);
  assert.deepEqual(world.integrity(), ['ok']);
  if (random.chance(0.3))
    assert.equal(checkWithSqlite3(t, world.privately(fileOf)), checkWithSqlite3(t, expected.file));
  for (const write of laterWrites) world.attempt(write);
  assert.deepEqual(world.privately(contentOf), expected.laterContent);
  // SQLite's own UPDATE can leave an entry behind if it rounds an integer in a REAL column.
  assert.deepEqual(world.integrity(), expected.laterFindings);
  return 'built';
}

const outcomes = { built: 0, duplicate: 0 };

for (const seed of seeds(40)) {
  test(`an online build equals a blocking one (seed ${seed})`, t => {
    const world = new StepWorld();
    t.after(() => world.close());
    outcomes[runBuild(t, world, new SeededRandom(seed))]++;
  });
}

if (USES_DEFAULT_SEEDS) {
  test('the default seeds have both outcomes', () => {
    assert.ok(outcomes.built >= 25 && outcomes.duplicate >= 1, JSON.stringify(outcomes));
  });
}
