/** Bugs that make a statement's outcome depend on its duration. The random programs must find each one without a directed test. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { assertPatchesApply, patchedBuild, type Patch } from '../support/builds/patched-build.ts';
import { run } from '../support/child.ts';

const MUTANTS: Readonly<Record<string, readonly Patch[]>> = {
  'a replay with other statistics changes other rows': [
    {
      file: 'core/sqlite/connection',
      find: 'this.statistics.isUnchanged()',
      replace: "this.role === 'session' || this.statistics.isUnchanged()",
    },
    { file: 'core/engine/runners/replay', find: 'check.changesDigest === changesDigest', replace: 'true' },
  ],
  'a slow VACUUM ignores auto_vacuum': [
    { file: 'core/engine/runners/write-program', find: 'start.autoVacuumMode', replace: 'undefined' },
  ],
  'a setting keeps later reads on the main thread': [
    {
      file: 'core/engine/session/slow-path',
      find: 'isReading && !hasPrivatePages(client)',
      replace: 'isReading && !hasPrivatePages(client) && (client.inTransaction || !client.hasConnectionState)',
    },
  ],
  'a query whose first MiB comes quickly never moves': [
    {
      file: 'core/engine/session/dedicated-read',
      find: "slowPath === 'none'",
      replace: "slowPath === 'none' || (slowPath === 'movedTransaction' && !client.engine.sqlite.timedOut)",
    },
  ],
  'the move back is limited by elapsed time': [
    {
      file: 'core/engine/runners/replay',
      find: 'countsCpuTime = limits.countsWaits !== true',
      replace: 'countsCpuTime = false',
    },
  ],
};

assertPatchesApply(Object.values(MUTANTS).flat());

for (const [what, patches] of Object.entries(MUTANTS)) {
  test(`detects the injected bug: ${what}`, async t => {
    const file = path.join(patchedBuild(t, patches), 'dist/test/core/engine/duration/duration.test.js');
    const env = { ...process.env, NODE_TEST_CONTEXT: undefined, SEED: undefined, SEEDS: undefined };
    const { stdout } = await run(t, process.execPath, [file], { env, deadlineMs: 300_000 });
    assert.match(stdout, /(?:error|response|counters) with delays:/);
    t.diagnostic(/SEED=\d+/.exec(stdout)![0]);
  });
}
