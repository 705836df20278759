/**
 * Injects bugs into read evidence: a term that was read before the call, a dead thread's term, the leader's own
 * evidence, and that of a demoted voter. The simulation must find a stale read for each.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findFailingSeed } from '../support/builds/failing-seed.ts';
import { assertPatchesApply, type Patch } from '../support/builds/patched-build.ts';

const SAMPLER = 'client/evidence';
const RULE = 'core/raft/evidence';

const MUTANTS: Record<string, readonly Patch[]> = {
  'a read gets a term that was read before the call': [
    {
      file: SAMPLER,
      find: 'resolve(evidence);',
      replace: 'resolve(this.previous); this.previous = evidence ?? this.previous;',
    },
  ],
  "a read gets a dead thread's last term": [
    {
      file: SAMPLER,
      find: 'this.#ask().catch(() => undefined)',
      replace: 'this.#ask().then(answer => (this.last = answer), () => this.last)',
    },
  ],
  'a leader accepts its own evidence': [
    { file: RULE, find: "core.role !== 'follower' || ", replace: '' },
    { file: RULE, find: 'progress.get(voter)?.countsForQuorum === true', replace: 'true' },
    { file: 'client/transport/session', find: 'sampler?.address === this.connection.memberAddress', replace: 'false' },
  ],
  'a leader accepts the evidence of a demoted voter': [
    { file: RULE, find: 'configurations.isVoter && ', replace: '' },
    { file: RULE, find: 'return isVoter && ', replace: 'return ' },
  ],
};

assertPatchesApply(Object.values(MUTANTS).flat());

for (const [what, patches] of Object.entries(MUTANTS)) {
  test(`detects the injected bug: ${what}`, async t => {
    const search = { simulation: ['evidence', 'simulateEvidence'], firstSeed: 1, seeds: 12 } as const;
    assert.match(await findFailingSeed(t, patches, search), /^seed \d+: .*was seen before/);
  });
}
