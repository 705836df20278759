/**
 * Short forms of every kind of `npm run chaos`: real nodes on separate machines, with concurrent faults. One run also
 * replaces the directories of all nodes with older copies (`--lose-writes`), and the checker must detect the lost
 * writes.
 */

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { namespacesMissing } from '../chaos/namespaces.ts';
import { run, type Finished } from '../support/child.ts';
import { fullTest } from '../support/gate.ts';
import { ROOT } from '../support/paths.ts';
import type { Scope } from '../support/temporary.ts';
import { FIRST_SEED } from '../support/seeds.ts';

/** The mixed run takes almost four minutes on two cores that other test files share. */
const RUN_MS = 600_000;
const EACH_FAULT_ONCE = ['--seconds', '1', '--seed', '0'];
const skip = namespacesMissing() ?? false;

function chaos(scope: Scope, ...args: string[]): Promise<Finished> {
  const script = path.join(ROOT, 'dist/scripts/chaos.js');
  return run(scope, process.execPath, [script, ...args], {
    env: { ...process.env, SEED: String(FIRST_SEED) },
    deadlineMs: RUN_MS,
  });
}

test(
  'a cluster with a member of the last release survives random faults and keeps all acknowledged writes',
  { skip },
  async t => {
    const { code, stdout, stderr } = await chaos(t, '--seconds', '25', '--mixed');
    t.diagnostic(stdout);
    assert.equal(code, 0, `${stdout}${stderr}`);
    assert.match(stdout, /^ *\d+ channels$/m);
    assert.match(stdout, /^ *\d+ transactions local$/m);
    assert.match(stdout, /^ *[1-9]\d* jobs acknowledged$/m);
  },
);

fullTest('multiplexing and page deltas work with members that run the last release and C dqlite', { skip }, async t => {
  const { code, stdout, stderr } = await chaos(t, '--seconds', '8', '--mixed', '--c-member');
  t.diagnostic(stdout);
  assert.equal(code, 0, `${stdout}${stderr}`);
  assert.match(stdout, /^ *\d+ channels$/m);
  assert.match(stdout, /^ *\d+ members seen with page deltas$/m);
  assert.match(stdout, /^ *\d+ comparisons with the C member$/m);
});

fullTest('a supervised application fails over, and its old instances are fenced', { skip }, async t => {
  const { code, stdout, stderr } = await chaos(t, '--seconds', '8', '--supervisor');
  t.diagnostic(stdout);
  assert.equal(code, 0, `${stdout}${stderr}`);
});

fullTest(
  'two machines with a shared witness directory fail over, and wait when failover is unsafe',
  { skip },
  async t => {
    const faults = '^(leader killed|follower loses power|both down|share unmounted on one side)';
    const { code, stdout, stderr } = await chaos(t, ...EACH_FAULT_ONCE, '--witness', 'directory', '--fault', faults);
    t.diagnostic(stdout);
    assert.equal(code, 0, `${stdout}${stderr}`);
  },
);

fullTest(
  'an application on two machines with SeaweedFS restarts only if its own machine is lost',
  { skip },
  async t => {
    const faults = ['--fault', '^(active machine|standby) killed'];
    const { code, stdout, stderr } = await chaos(t, ...EACH_FAULT_ONCE, '--witness', 's3', '--supervisor', ...faults);
    t.diagnostic(stdout);
    assert.equal(code, 0, `${stdout}${stderr}`);
  },
);

fullTest('a supervised application moves away from a hung disk', { skip }, async t => {
  const { code, stdout, stderr } = await chaos(t, '--seconds', '45', '--supervisor', '--fault', '^disk hangs');
  t.diagnostic(stdout);
  assert.equal(code, 0, `${stdout}${stderr}`);
});

for (const [cluster, args] of Object.entries({
  'three voters': ['--nodes', '3'],
  'five voters': ['--nodes', '5'],
  'two voters and a witness': ['--witness', 'directory'],
})) {
  fullTest(`${cluster} resume writes while a minority stays faulty`, { skip }, async t => {
    const { code, stdout, stderr } = await chaos(t, '--seconds', '60', '--liveness', ...args);
    t.diagnostic(stdout);
    assert.equal(code, 0, `${stdout}${stderr}`);
  });
}

fullTest('the chaos test detects lost writes', { skip }, async t => {
  const { code, stdout, stderr } = await chaos(t, '--seconds', '1', '--nodes', '3', '--lose-writes');
  assert.equal(code, 1, `${stdout}${stderr}`);
  // A read misses a row, or a new write takes the position of a lost one, whichever comes first.
  assert.match(stderr, /Violation: round-1\.db: (?:.* was seen|\d+ is at \d+, where \d+ was)/);
  rmSync(/^logs and directories: (.+)$/m.exec(stderr)![1]!, { recursive: true });
});
