/**
 * The exhaustive search of the consensus core, which `search/search.ts` describes. The test also injects bugs into
 * elections, leases, read evidence, the witness rules and the store, and must find each.
 *
 * Most bounds are 1 or 2. This command raises them in the scenarios that have larger bounds:
 * `LARGE_SEARCH=1 node --max-old-space-size=8192 --test dist/test/core/raft/search.test.js`
 */

import assert from 'node:assert/strict';
import { after } from 'node:test';
import type { Patch } from '../../support/builds/patched-build.ts';
import { fullTest, gateTestIf } from '../../support/gate.ts';
import { loadSearch } from './search/load.ts';
import { SCENARIOS } from './search/scenarios.ts';

const isLarge = process.env['LARGE_SEARCH'] !== undefined;
const search = await loadSearch({ after });

for (const [name, scenario] of Object.entries(SCENARIOS)) {
  const scenarioTest = gateTestIf(scenario.isInGate === true);
  scenarioTest(`the exhaustive state search finds no safety violation: ${name}`, t => {
    const budget = { ...scenario.budget, ...(isLarge && scenario.large) };
    const { violation, ...counts } = search({ ...scenario, budget });
    t.diagnostic(JSON.stringify({ name, ...counts, budget }));
    assert.ok(violation === undefined, `${violation?.message} after:\n${violation?.trace.join('\n')}`);
    assert.ok(counts.states > 1000, 'the setup leads to a state in which little can happen');
  });
}

interface Mutant extends Patch {
  readonly scenario: string;
  readonly property: RegExp;
}

/** Two nodes that each continue alone violate one of these first. */
const SPLIT_BRAIN = /^(?:election safety|state machine safety|leader completeness|linearizable reads)/;

const MUTANTS: Record<string, Mutant> = {
  'a voter claims the witness for a configuration that is not armed': {
    file: 'core/raft/witness',
    find: 'this.isArmed && this.hasCaughtUp',
    replace: 'this.hasCaughtUp',
    scenario: 'witness: arming races with a change',
    property: SPLIT_BRAIN,
  },
  'a leader changes the configuration without closing it': {
    file: 'core/raft/leader',
    find: 'if (core.witness.mustClose) {',
    replace: 'if (false) {',
    scenario: 'witness: changes to an armed pair',
    property: SPLIT_BRAIN,
  },
  'a voter uses the claim of an earlier configuration': {
    file: 'core/raft/witness',
    find: 'this.decision === this.#core.id && this.isBound',
    replace: 'this.decision === this.#core.id && this.peer !== undefined',
    scenario: 'witness: a renewed configuration',
    property: SPLIT_BRAIN,
  },
  'the store overwrites a decision': {
    file: '../test/core/raft/search/parts',
    find: "existing ?? (call.kind === 'close'",
    replace: "(call.kind === 'close'",
    scenario: 'witness: an armed pair',
    property: SPLIT_BRAIN,
  },
  'the winner does not wait for the lease to end': {
    file: 'core/raft/election',
    find: 'core.nowMs < leaseEndMs',
    replace: 'false',
    scenario: 'witness: leases',
    property: /^linearizable reads/,
  },
  'a node restored from an old directory copy claims the witness': {
    file: 'core/raft/witness',
    find: 'this.isArmed && this.hasCaughtUp',
    replace: 'this.isArmed',
    scenario: 'witness: an old copy of a directory',
    property: SPLIT_BRAIN,
  },
  'a former leader owns a configuration in a later term': {
    file: 'core/raft/witness',
    find: 'owned?.term !== term',
    replace: 'owned === undefined',
    scenario: 'witness: a former leader has closed the key',
    property: SPLIT_BRAIN,
  },
  'an owner takes over before the key is closed': {
    file: 'core/raft/witness',
    find: '(!this.isBound || this.isClosed)',
    replace: 'true',
    scenario: 'witness: timeouts while the key is closed',
    property: SPLIT_BRAIN,
  },
  'a leader owns a renewal although the previous key is open': {
    file: 'core/raft/leader',
    find: 'core.witness.isClosed',
    replace: 'true',
    scenario: 'witness: timeouts while the key is closed',
    property: SPLIT_BRAIN,
  },
  'a leader owns the change from three voters to two': {
    file: 'core/raft/leader',
    find: 'core.configurations.voters.length <= 2',
    replace: 'true',
    scenario: 'witness: timeouts while shrinking to two voters',
    property: SPLIT_BRAIN,
  },
  'a lease outlives a leadership transfer': {
    file: 'core/raft/leader',
    find: 'this.confirmation.endLeases();',
    replace: '',
    scenario: 'leadership transfer with leases',
    property: /^linearizable reads/,
  },
  'the only voter sends its handover before it is durable': {
    file: 'core/raft/leader',
    find: 'this.#replicator.holdUntilStored(log.lastIndex + 1);',
    replace: '',
    scenario: 'the only voter hands over its vote',
    property: SPLIT_BRAIN,
  },
  'a voter gives evidence from a term that it read before the call': {
    file: 'core/raft/raft',
    find: 'return core.endStep();',
    replace: `if (this.evidence !== undefined) Object.defineProperty(this, 'evidence', { value: this.evidence });
      return core.endStep();`,
    scenario: 'reads during a failover',
    property: /^linearizable reads: \d accepts the evidence/,
  },
  'the evidence of a dead thread outlives it': {
    file: '../test/core/raft/search/machine',
    find: 'this.raft = new Raft(options, this.disk.load());',
    replace: `const last = this.raft?.evidence;
      this.raft = new Raft(options, this.disk.load());
      if (last !== undefined) Object.defineProperty(this.raft, 'evidence', { value: last });`,
    scenario: 'reads during a failover',
    property: /^linearizable reads: \d accepts the evidence/,
  },
  'a leader accepts its own evidence': {
    file: 'core/raft/evidence',
    find: 'progress.get(voter)?.countsForQuorum === true',
    replace: 'progress.get(voter)?.countsForQuorum !== false',
    scenario: 'reads during a failover',
    property: /^linearizable reads: 1 accepts the evidence of 1/,
  },
  'a leader accepts the evidence of a demoted voter': {
    file: 'core/raft/evidence',
    find: 'return isVoter && ',
    replace: 'return ',
    scenario: 'witness: a demoted voter still follows the deposed leader',
    property: /^linearizable reads: 1 accepts the evidence of 3/,
  },
  'a voter elects a candidate that is missing entries': {
    file: 'core/raft/election',
    find: 'message.lastIndex < lastIndex',
    replace: 'false',
    scenario: 'fast failover',
    property: /^leader completeness/,
  },
  'a restarted voter skips no terms': {
    file: 'core/raft/election',
    find: ' || core.mayBeOldCopy',
    replace: '',
    scenario: 'members return from snapshots of different times',
    property: /^election safety/,
  },
  'a voter votes twice in a term': {
    file: 'core/raft/election',
    find: 'core.votedFor !== undefined && core.votedFor !== message.candidate',
    replace: 'false',
    scenario: 'competing elections',
    property: /^election safety/,
  },
};

for (const [name, mutant] of Object.entries(MUTANTS)) {
  fullTest(`the state search finds the injected bug: ${name}`, async t => {
    const { violation, states } = (await loadSearch(t, mutant))(SCENARIOS[mutant.scenario]!);
    assert.match(violation?.message ?? 'no violation', mutant.property);
    t.diagnostic(`${name}: ${violation!.message}, after ${violation!.trace.length} steps and ${states} states`);
  });
}
