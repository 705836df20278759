/** Each bug of `mutants.ts` in a copy of the compiled core, where the core's own tests or the simulation must fail. */

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { cpSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { assertPatchesApply, patched } from '../support/builds/patched-build.ts';
import { ROOT } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { MUTANTS, type Mutant } from './mutants.ts';

const SEEDS = 400;
const COPIED = ['src/base/lib', 'src/core/raft', 'src/base/simulation/event-queue.js', 'test/core/raft'];
const UNIT_TESTS = ['lease', 'leadership', 'raft-paper'];

/** Whether a program exits successfully. */
function succeeds(program: readonly string[], folder: string): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const { NODE_TEST_CONTEXT: _, ...env } = process.env;
    const child = spawn(process.execPath, program, { cwd: folder, env, stdio: 'ignore' });
    child.on('error', reject);
    child.on('exit', code => resolve(code === 0));
  });
}

const HARMLESS: Mutant = {
  what: 'the unmodified Raft core passes',
  file: 'raft',
  find: 'export class Raft {',
  replace: 'export class Raft {',
};

assertPatchesApply(MUTANTS.map(mutant => ({ ...mutant, file: `core/raft/${mutant.file}` })));

for (const mutant of [HARMLESS, ...MUTANTS]) {
  test(mutant === HARMLESS ? mutant.what : `detects the injected bug: ${mutant.what}`, async t => {
    const folder = temporaryDirectory(t);
    for (const name of COPIED) cpSync(path.join(ROOT, 'dist', name), path.join(folder, name), { recursive: true });
    writeFileSync(path.join(folder, 'package.json'), '{ "type": "module" }');
    const file = `core/raft/${mutant.file}`;
    writeFileSync(path.join(folder, `src/${file}.js`), patched({ ...mutant, file }));
    const isMissed = await succeeds(['--test', ...UNIT_TESTS.map(name => `src/core/raft/${name}.test.js`)], folder);
    const isMissedByChaos =
      isMissed && (await succeeds(['test/core/raft/run-seeds.js', '1', String(SEEDS), '1'], folder));
    t.diagnostic(`${isMissed ? 'not ' : ''}found by tests, ${isMissedByChaos ? 'not ' : 'perhaps '}by simulation`);
    assert.equal(isMissed && isMissedByChaos, mutant === HARMLESS);
  });
}
