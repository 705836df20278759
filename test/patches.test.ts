/** Slow tests patch the compiled code. This finds the patches that a refactoring has outdated, without running those tests. */

import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { ROUTES } from './differential/routes.ts';
import { assertPatchesApply, patched } from './support/builds/patched-build.ts';
import { run } from './support/child.ts';
import { ROOT } from './support/paths.ts';

const STRESS = path.join(ROOT, 'dist/test/stress');

test('the patches of all mutation tests apply', async t => {
  const files = readdirSync(STRESS).filter(file => /mutants.*\.test\.js$/.test(file));
  assert.ok(files.length > 10);
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined };
  for (const file of files) {
    // This pattern matches no test.
    const args = ['--test-name-pattern=(?!)', path.join(STRESS, file)];
    const { code, stdout, stderr } = await run(t, process.execPath, args, { env });
    assert.equal(code, 0, `${file}: ${stderr || stdout}`);
  }
});

test('the patches of the differential test apply', () => {
  assertPatchesApply(Object.values(ROUTES).flatMap(({ patches = [] }) => patches));
});

test('a patch that matches only part of a name is rejected', () => {
  const patch = { file: 'core/pages/slots', find: 'class SlotAlloc', replace: '' };
  assert.throws(() => patched(patch), /inside a word/);
});
