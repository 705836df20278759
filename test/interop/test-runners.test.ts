/**
 * `dqlite-node/testing`, the client and an embedded node in Vitest and Jest, under their fake timers. The testing
 * guide's examples run there too.
 */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { CLIENTS, projectFrom, writeExamples } from '../support/builds/packages.ts';
import { run } from '../support/child.ts';

const GUIDE = 'docs/guides/testing.md';

const RUNNERS = {
  Jest: ['jest/bin/jest.js', '--cacheDirectory=cache', '--testTimeout=120000', 'jest.test.js', 'note.test.js'],
  Vitest: ['vitest/vitest.mjs', 'run', '--testTimeout=120000', '.spec.mjs'],
} as const;

for (const [name, [program, ...args]] of Object.entries(RUNNERS)) {
  for (const early of ['', 'yes']) {
    test(`${name} works with fake timers installed ${early ? 'before' : 'after'} the package loads`, async t => {
      const cwd = projectFrom(t, 'test-runners');
      writeExamples(cwd, GUIDE);
      const options = { cwd, env: { ...process.env, EARLY: early, NO_COLOR: '1' }, deadlineMs: 300_000 };
      const command = [path.join(CLIENTS, 'node_modules', program), ...args];
      const { code, stdout, stderr } = await run(t, process.execPath, command, options);
      assert.equal(code, 0, stdout + stderr);
      assert.match(stdout + stderr, /Tests:? +5 passed/);
    });
  }
}

test('the node:test examples in the testing guide pass', async t => {
  const cwd = projectFrom(t, 'test-runners');
  writeExamples(cwd, GUIDE);
  const args = ['--test', '--test-reporter=tap', 'first.test.mjs', 'seed.test.mjs', 'failover.test.mjs'];
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined };
  const { code, stdout } = await run(t, process.execPath, args, { cwd, env, deadlineMs: 300_000 });
  assert.equal(code, 0, stdout);
  assert.match(stdout, /^# pass 3$/m);
});
