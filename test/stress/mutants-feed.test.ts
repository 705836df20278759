/** Bugs in the change feed, each in a copy of the compiled package, where the named test must fail. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { assertPatchesApply, patchedBuild } from '../support/builds/patched-build.ts';
import { run } from '../support/child.ts';

const MUTANTS = [
  {
    what: 'the other members do not retain versions',
    patch: { file: 'client/cluster/retain-notifier', find: 'JSON.stringify(keys)', replace: "'[]'" },
    foundBy: ['simulation/feed', 'leaves a node that is cut off'],
  },
  {
    what: 'a position that a snapshot has skipped counts as retained',
    patch: { file: 'core/feed/history', find: ' && index < version.endIndex', replace: '' },
    foundBy: ['simulation/feed', 'installs a snapshot'],
  },
  {
    what: 'a key that moves to another part is deleted after its insertion',
    patch: { file: 'core/feed/parts', find: 'movable.add(name);', replace: ';' },
    foundBy: ['core/feed/events', 'in parts'],
  },
  {
    what: 'a subscriber to many databases resumes too late',
    patch: {
      file: 'core/feed/database-watch',
      find: 'changedDatabases.changedSince(after.index)',
      replace: 'changedDatabases.changedSince(after.index + 2)',
    },
    foundBy: ['client/databases', 'resumes at a position'],
  },
  {
    what: 'a waiting write creates a deleted database again',
    patch: { file: 'core/engine/database/database', find: 'session.databaseDeleted();', replace: ';' },
    foundBy: ['client/databases', 'deleted while a write waits'],
  },
] as const;

assertPatchesApply(MUTANTS.map(({ patch }) => patch));

for (const { what, patch, foundBy } of MUTANTS) {
  test(`detects the injected bug: ${what}`, async t => {
    const file = path.join(patchedBuild(t, [patch]), 'dist/test', `${foundBy[0]}.test.js`);
    const args = ['--test-reporter=tap', `--test-name-pattern=${foundBy[1]}`, file];
    const env = { ...process.env, NODE_TEST_CONTEXT: undefined };
    const { stdout } = await run(t, process.execPath, args, { env });
    assert.match(stdout, /^not ok .*\n[^]*ERR_ASSERTION/m);
  });
}
