/** Removes the safeguards of the page file from a copy of the compiled package, one at a time. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { assertPatchesApply, patchedBuild } from '../support/builds/patched-build.ts';
import { run } from '../support/child.ts';
import { ROOT } from '../support/paths.ts';
import { PAGE_FILE_MUTANTS } from './mutants-page-file.ts';

/** The test files, each with the parts of names that it builds at run time. */
const TESTS: Readonly<Record<string, readonly string[]>> = {
  'core/page-file/model': [],
  'core/page-file/slots': [],
  'core/page-file/scans': [],
  'core/page-file/aging': [],
  'core/page-file/defragmentation': [],
  'core/page-file/damage': [],
  'core/page-file/disk': ['after a VACUUM on a runner', 'after a VACUUM on the main', 'of 400 pages on the main'],
  'core/page-file/dormant': ['installed as a root file'],
  'core/engine/maintenance-statements': [],
};
/** The model stops at the first seed that fails. Any code change alters the schedule of a seed. */
const MAX_RUNS = 300;

const testFile = (root: string, tested: string): string => path.join(root, `dist/test/${tested}.test.js`);

function fileWith(name: string): string {
  const has = (tested: string): boolean => readFileSync(testFile(ROOT, tested), 'utf8').includes(name);
  const found = Object.keys(TESTS).find(tested => TESTS[tested]!.includes(name) || has(tested));
  return found ?? assert.fail(`no file in TESTS has a test named "${name}"`);
}

assertPatchesApply(PAGE_FILE_MUTANTS.map(([, file, find, replace]) => ({ file, find, replace })));

for (const [what, file, find, replace, name, seed = 1] of PAGE_FILE_MUTANTS) {
  // Looked up outside the test, so that patches.test.ts notices a missing file.
  const tested = fileWith(name);
  test(`detects the injected bug: ${what}`, async t => {
    const root = patchedBuild(t, [{ file, find, replace }]);
    const { NODE_TEST_CONTEXT: _, ...env } = process.env;
    const words = ['--test-reporter=tap', `--test-name-pattern=${name}`, testFile(root, tested)];
    const { stdout } = await run(t, process.execPath, words, {
      env: { ...env, SEED: String(seed), SEEDS: String(MAX_RUNS) },
      deadlineMs: 600_000,
    });
    t.diagnostic(/^ *error: (?:\|-\n)?\s*(.*)/m.exec(stdout)?.[1] ?? 'no error');
    assert.match(stdout, new RegExp(`^\\s*not ok \\d+ - .*${name}`, 'm'));
  });
}
