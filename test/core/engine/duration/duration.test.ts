/**
 * A statement's results, errors and effects do not depend on how long it, or another statement, takes. Each random
 * program runs twice on simulated threads, without and with delays. The test compares rows, errors, counters, the
 * transaction status, and the final contents and settings.
 *
 * A delay advances the clock while SQLite steps a statement, on any thread and in every replay. It exceeds the
 * thresholds for moving or `maxStepMs`, or passes without CPU time, as on a busy machine. Each seed enables a few
 * features, such as pragmas, ANALYZE, large results and cancellations. `exemptions.ts` models the documented
 * exceptions, and keeps those statements below `maxStepMs`.
 *
 * The first failure is shrunk to a short program. `npm run stress -- mutants-duration` injects bugs that these programs
 * must find.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seeds, USES_DEFAULT_SEEDS } from '../../../support/seeds.ts';
import { findDifference, formatDifference } from './compare.ts';
import { ProgramGenerator } from './generator.ts';
import { listPragmas, type Path } from './run.ts';
import { shrink } from './shrink.ts';
import { repetitions } from '../../../support/gate.ts';

const pragmaNames = await listPragmas();
const paths = new Set<Path>();
let failures = 0;

for (const seed of seeds(repetitions(60, { gate: 20 }))) {
  test(`slow statements do not change the outcome of a random program, seed ${seed}`, async () => {
    const difference = await findDifference(new ProgramGenerator(seed, pragmaNames).generate(), paths);
    if (difference === undefined) return;
    // Shrinking takes seconds, so later failures show only their last requests.
    const report = failures++ === 0 ? formatDifference(await shrink(difference)) : formatDifference(difference, 6);
    assert.fail(`SEED=${seed} SEEDS=1 npm test -- engine/duration\n${report}`);
  });
}

if (USES_DEFAULT_SEEDS) {
  test('the default seeds move transactions to a runner and back, and run reads on a runner', () => {
    assert.deepEqual(paths, new Set<Path>(['move', 'move back', 'runner read']));
  });
}
