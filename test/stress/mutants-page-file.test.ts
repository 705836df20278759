/** Removes the safeguards of the page file from a copy of the compiled package, one at a time. */

import assert from 'node:assert/strict';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { assertPatchesApply, patched, patchedBuild } from '../support/builds/patched-build.ts';
import { run } from '../support/child.ts';
import { ROOT } from '../support/paths.ts';
import { PAGE_FILE_MUTANTS, SLOW_MUTANTS } from './mutants-page-file.ts';

/** The test files, each with the parts of names that it builds at run time. */
const TESTS: Readonly<Record<string, readonly string[]>> = {
  'core/page-file/model': [],
  'core/page-file/slots': [],
  'core/page-file/scans': [],
  'core/page-file/damage': [],
  'core/page-file/disk': ['after a VACUUM on a runner', 'after a VACUUM on the main', 'of 400 pages on the main'],
  'core/page-file/dormant': ['installed as a root file'],
  'core/engine/maintenance-statements': [],
};
/** The model stops at the first seed that fails. Any code change alters the schedule of a seed. */
const MAX_RUNS = 300;
const MUTANTS = [...PAGE_FILE_MUTANTS, ...(process.env['ALL_MUTANTS'] === undefined ? [] : SLOW_MUTANTS)];

const testFile = (root: string, tested: string): string => path.join(root, `dist/test/${tested}.test.js`);

function fileWith(name: string): string {
  const has = (tested: string): boolean => readFileSync(testFile(ROOT, tested), 'utf8').includes(name);
  return Object.keys(TESTS).find(tested => TESTS[tested]!.includes(name) || has(tested))!;
}

assertPatchesApply([...PAGE_FILE_MUTANTS, ...SLOW_MUTANTS].map(([, file, find, replace]) => ({ file, find, replace })));

test('removing any page file safeguard makes a test fail', async t => {
  // One copy serves all mutants, because copying takes longer than most of the tests.
  const root = patchedBuild(t, [
    { file: 'core/pages/slots', find: 'class SlotAllocator', replace: 'class SlotAllocator' },
  ]);
  const { NODE_TEST_CONTEXT: _, ...env } = process.env;
  for (const [what, file, find, replace, name] of MUTANTS) {
    await t.test(`detects the injected bug: ${what}`, async t => {
      const compiled = `dist/src/${file}.js`;
      writeFileSync(path.join(root, compiled), patched({ file, find, replace }));
      t.after(() => cpSync(path.join(ROOT, compiled), path.join(root, compiled)));
      const words = ['--test-reporter=tap', `--test-name-pattern=${name}`, testFile(root, fileWith(name))];
      const { stdout } = await run(t, process.execPath, words, {
        env: { ...env, SEED: '1', RUNS: String(MAX_RUNS) },
        deadlineMs: 600_000,
      });
      t.diagnostic(/^ *error: (?:\|-\n)?\s*(.*)/m.exec(stdout)?.[1] ?? 'no error');
      assert.match(stdout, new RegExp(`^\\s*not ok \\d+ - .*${name}`, 'm'));
    });
  }
});
