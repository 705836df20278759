/** The witness's safeguards are removed in a copy of the compiled package, where the simulation must notice. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findFailingSeed } from '../support/builds/failing-seed.ts';
import { assertPatchesApply, type Patch } from '../support/builds/patched-build.ts';

const SEEDS = 300;
/** A cluster that is only slow or stuck does not count. */
const SAFETY_VIOLATION = /pair\.db|both lead|leads alone/;

const STORE = 'core/replica/witness/store';
const UNCHECKED_STORE: readonly Patch[] = [
  { file: STORE, find: '(await this.id()) !== binding.storeId', replace: 'false' },
  { file: STORE, find: 'if (id !== binding.storeId)', replace: 'if (false)' },
  { file: STORE, find: 'if (!isArmed)', replace: 'if (false)' },
];

/** The seed and the fault that expose each mutant, and its patches. If the seed no longer does, the search continues from it. */
const MUTANTS: Readonly<Record<string, readonly [number, string, ...Patch[]]>> = {
  'a leader changes the configuration without closing it': [
    1,
    'change during a claim',
    { file: 'core/raft/leader', find: 'if (core.witness.mustClose) {', replace: 'if (false) {' },
  ],
  'a leader that has lost its binding changes the configuration': [
    107,
    'old copy that comes to lead',
    { file: 'core/raft/witness', find: 'this.wasConfigured && this.peer !== undefined', replace: 'false' },
    { file: 'core/replica/witness/arming', find: "return typeof answer === 'object' &&", replace: 'return false &&' },
  ],
  'the store overwrites decisions': [
    6,
    'false suspicion',
    { file: 'base/simulation/objects', find: 'this.faults.overwrites !== true', replace: "!name.endsWith('decision')" },
  ],
  'the winner does not wait for the end of a lease': [
    27,
    'false suspicion',
    { file: 'core/raft/election', find: 'core.nowMs < leaseEndMs', replace: 'false' },
  ],
  'a voter claims before it has been in step with its peer': [
    46,
    'old copy',
    { file: 'core/raft/witness', find: 'this.isArmed && this.hasCaughtUp', replace: 'this.isArmed' },
  ],
  'a sole voter leads without checking whether it is an old copy': [
    17,
    'old copy',
    { file: 'core/replica/replica', find: 'this.witness.needsStalenessCheck', replace: 'false' },
  ],
  'an old copy uses the decision that names it': [
    2,
    'old copy',
    { file: STORE, find: 'newest > binding.index', replace: 'false' },
    { file: 'core/replica/witness/key', find: 'reading.committed > node.raft.storedIndex', replace: 'false' },
  ],
  'a decision counts in an emptied store': [6, 'store emptied', ...UNCHECKED_STORE],
  'a decision counts on an unmounted share': [57, 'partition', ...UNCHECKED_STORE],
  'a store passes although two concurrent creates succeed': [
    3,
    'store not atomic',
    { file: 'core/replica/witness/atomicity-test', find: 'results.filter(Boolean).length < 2', replace: 'true' },
  ],
  'the voters do not prove that they share the store': [
    1,
    'store copied',
    { file: 'core/replica/witness/key', find: 'this.proof.tick();', replace: ';' },
  ],
  'recover leaves the old key open': [
    1,
    'recover',
    { file: 'core/replica/witness/retire', find: 'if (location !== undefined) {', replace: 'if (false) {' },
  ],
};

assertPatchesApply(Object.values(MUTANTS).flatMap(([, , ...patches]) => patches));

for (const [what, [seed, fault, ...patches]] of Object.entries(MUTANTS)) {
  test(`detects the injected bug: ${what}`, async t => {
    const failure = await findFailingSeed(t, patches, {
      simulation: ['witness', 'simulateWitness'],
      options: { steps: 4, fault },
      firstSeed: seed,
      seeds: SEEDS,
      matching: SAFETY_VIOLATION,
    });
    assert.match(failure, /^seed \d+: /);
  });
}
