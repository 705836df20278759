/** Bugs in the freezing of databases, which the simulation or the engine's tests must find. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { assertPatchesApply, patchedBuild } from '../support/builds/patched-build.ts';
import { run } from '../support/child.ts';

const MUTANTS = [
  {
    what: 'a session keeps its write permission',
    patch: {
      file: 'core/engine/settings/permissions',
      find: 'this.isFrozen(key) && client !== NODE_IDENTITY',
      replace: 'false',
    },
    file: 'simulation/freeze',
    failure: /the frozen database has changed/,
  },
  {
    what: 'a freeze does not wait for executed writes',
    patch: {
      file: 'core/engine/admin/freeze',
      find: 'function drainWrites(engine, key, finished) {',
      replace: 'function drainWrites(engine, key, finished) { return finished();',
    },
    file: 'core/engine/freeze',
    failure: /one answer/,
  },
];

assertPatchesApply(MUTANTS.map(({ patch }) => patch));

for (const { what, patch, file, failure } of MUTANTS) {
  test(`detects the injected bug: ${what}`, async t => {
    const { NODE_TEST_CONTEXT: _, ...inherited } = process.env;
    const env = { ...inherited, SEED: '1', SEEDS: '1' };
    const args = [path.join(patchedBuild(t, [patch]), `dist/test/${file}.test.js`)];
    const { code, stdout } = await run(t, process.execPath, args, { env, deadlineMs: 120_000 });
    assert.notEqual(code, 0);
    assert.match(stdout, failure);
  });
}
