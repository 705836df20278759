/** A bug in the synchronous driver's reads that needs a paused leader, which the test with real processes must find. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { assertPatchesApply, patchedBuild } from '../support/builds/patched-build.ts';
import { run } from '../support/child.ts';

const PATCH = { file: 'drivers/sync/thread/sole-voter', find: 'isLeader && ', replace: 'isLeader || false && ' };

assertPatchesApply([PATCH]);

test('detects the injected bug: a leader with other voters reads without a confirmation', async t => {
  const { NODE_TEST_CONTEXT: _, ...env } = process.env;
  const file = path.join(patchedBuild(t, [PATCH]), 'dist/test/node/cluster/confirmed-reads.test.js');
  const args = ['--test-name-pattern', 'deposed while it was paused', file];
  const { code, stdout } = await run(t, process.execPath, args, { env, deadlineMs: 180_000 });
  assert.notEqual(code, 0);
  assert.match(stdout, /a stale read of/);
});
