/** Bugs that let a slow or half-broken machine stop the cluster. Random schedules of the liveness simulation must find each one. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findFailingSeed } from '../support/builds/failing-seed.ts';
import { assertPatchesApply, type Patch } from '../support/builds/patched-build.ts';

const SEEDS = 1000;

const STEP_DOWN = 'core/replica/step-down-policy';
const DISK_MONITOR = 'core/replica/disk-monitor';
const NO_WRITES = /writes resume/;
const UNFIT_MACHINE = /after a minute/;

/** Each search starts at a seed that is known to find the bug. */
const MUTANTS: Readonly<Record<string, readonly [seed: number, violation: RegExp, ...patches: Patch[]]>> = {
  'a leader whose disk hangs keeps leading': [
    1,
    /writes resume|after a minute/,
    { file: STEP_DOWN, find: 'isOverdue || match >= index', replace: 'false' },
  ],
  'a hung snapshot goes unnoticed': [
    2,
    UNFIT_MACHINE,
    { file: DISK_MONITOR, find: 'BULK_FACTOR = 4', replace: 'BULK_FACTOR = Infinity' },
    { file: 'core/log/timed-files', find: "'open', path, false", replace: "'open', path, true" },
  ],
  'failing snapshots go unnoticed': [
    34,
    UNFIT_MACHINE,
    { file: DISK_MONITOR, find: 'this.#errors.snapshots()', replace: 'undefined' },
  ],
  'a leader that cannot read its pages keeps leading': [
    213,
    /writes resume|after a minute/,
    { file: 'core/replica/step-down', find: ' ?? pageDamage', replace: '' },
  ],
  'a slow leader keeps leading': [
    10,
    UNFIT_MACHINE,
    { file: STEP_DOWN, find: 'faster === undefined ||', replace: 'true ||' },
  ],
  'a slow leader hands over to an equally slow follower': [
    11,
    /equally slow disks/,
    { file: STEP_DOWN, find: 'SLOW_FACTOR * (voter.disk', replace: '0 * (voter.disk' },
  ],
  'the application stays on a machine with a faulty disk': [
    34,
    UNFIT_MACHINE,
    { file: 'protocol/lease/arbiter', find: 'diskStateOf(current.address)', replace: "'healthy'" },
  ],
  'a node that cannot write campaigns like any other': [
    12,
    /won an election/,
    { file: 'core/raft/election', find: 'leadershipRank(core)', replace: '0' },
  ],
  'a node that cannot write claims the witness': [
    49,
    /writes resume|after a minute/,
    { file: 'core/replica/witness/peer-monitor', find: 'node.disk.canWrite()', replace: 'Promise.resolve(true)' },
  ],
  'a planned stop during a slow store request strands the survivor': [
    6,
    NO_WRITES,
    { file: 'core/raft/witness', find: '(!this.isBound || this.isClosed)', replace: '!this.isBound' },
  ],
  'a stopping node claims the witness': [
    8,
    NO_WRITES,
    { file: 'core/replica/witness/driver', find: 'if (this.isStopping)', replace: 'if (false)' },
  ],
};

assertPatchesApply(Object.values(MUTANTS).flatMap(([, , ...patches]) => patches));

for (const [what, [seed, violation, ...patches]] of Object.entries(MUTANTS)) {
  test(`detects the injected bug: ${what}`, async t => {
    const failure = await findFailingSeed(t, patches, {
      simulation: ['liveness', 'simulateLiveness'],
      firstSeed: seed,
      seeds: SEEDS,
    });
    assert.match(failure, violation);
  });
}
