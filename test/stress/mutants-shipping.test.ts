/** Each bug of `mutants-shipping.ts` in a copy of the compiled package, where the cluster simulation must fail. */

import assert from 'node:assert/strict';
import { cpSync, symlinkSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { run } from '../support/child.ts';
import { ROOT } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { SHIPPING_MUTANTS } from './mutants-shipping.ts';
import { plant } from './plant.ts';

const COPIED = ['dist/src', 'dist/scripts', 'dist/test/simulation', 'dist/test/support', 'package.json'];
const STEPS = 10;
/** Any change of the code gives a seed another schedule. */
const MAX_RUNS = 100;
const RUN_MS = 3_600_000;

for (const { what, edits, seed, failure, isDefault, onRunners } of SHIPPING_MUTANTS) {
  const skip = isDefault !== true && process.env['ALL_MUTANTS'] === undefined;
  test(what, { skip }, async t => {
    const folder = temporaryDirectory(t);
    for (const name of COPIED) cpSync(path.join(ROOT, name), path.join(folder, name), { recursive: true });
    symlinkSync(path.join(ROOT, 'node_modules'), path.join(folder, 'node_modules'), 'junction');
    for (const edit of edits) plant(path.join(folder, 'dist/src'), edit);
    const args = ['--kind', 'cluster', '--seed', seed, '--runs', MAX_RUNS, '--steps', STEPS, '--bail'].map(String);
    if (onRunners) args.push('--on-runners');
    const { stderr } = await run(t, process.execPath, [path.join(folder, 'dist/scripts/sim.js'), ...args], {
      deadlineMs: RUN_MS,
    });
    t.diagnostic(stderr.split('\n')[0]!);
    assert.match(stderr, failure);
  });
}
