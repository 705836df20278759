/** Random SQL on our node and in Debian's `sqlite3` program: `../support/engine/differential.ts`. */

import assert from 'node:assert/strict';
import { before, test } from 'node:test';
import { runBatch } from '../support/engine/differential.ts';
import { FIRST_SEED, seedCount, USES_DEFAULT_SEEDS } from '../support/seeds.ts';
import { needPrograms } from '../support/cluster/peers.ts';
import { serve } from '../support/cluster/serve.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { repetitions } from '../support/gate.ts';

before(() => needPrograms('sqlite3'));

/** DIFFERENTIAL_SECONDS extends the run. */
const SECONDS = Number(process.env['DIFFERENTIAL_SECONDS'] ?? 0);
/** The share of failed statements varies too much between single batches. */
const MIN_BATCHES = seedCount(repetitions(50, { gate: 12 }));

test('random statements have the same outcome as in stock SQLite', { timeout: (SECONDS + 300) * 1000 }, async t => {
  const folder = temporaryDirectory(t);
  const node = await serve(t, { directory: temporaryDirectory(t) });
  const endMs = performance.now() + SECONDS * 1000;
  const counts = { batches: 0, statements: 0, failed: 0, rows: 0 };
  const excused = new Map<string, number>();
  for (let seed = FIRST_SEED; counts.batches < MIN_BATCHES || performance.now() < endMs; seed++) {
    const batch = await runBatch(t, node.address, folder, seed);
    const { difference } = batch;
    if (difference !== undefined) {
      const { position, statement, ours, theirs } = difference;
      assert.equal(ours, theirs, `SEED=${seed}, statement ${position}: ${statement}\n(ours is the actual output)`);
    }
    counts.batches++;
    counts.statements += batch.statements;
    counts.failed += batch.failed;
    counts.rows += batch.rows;
    for (const why of batch.excused) excused.set(why, (excused.get(why) ?? 0) + 1);
  }
  t.diagnostic(
    `${counts.batches} batches, ${counts.statements} statements, ${counts.failed} of them failed, ${counts.rows} rows`,
  );
  for (const [why, count] of excused) t.diagnostic(`${count} times excused: ${why}`);
  if (USES_DEFAULT_SEEDS) assert.ok(counts.failed < counts.statements / 3, 'most statements succeed');
  await node.stop();
});
