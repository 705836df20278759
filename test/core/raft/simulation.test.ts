/**
 * Seeded clusters of cores under faults. A failure prints its seed; `npm run stress` and
 * `node dist/test/core/raft/run-seeds.js <first> <count>` run more of them.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { chaos, handingOverVotes, meeting } from './chaos.ts';
import { SafetyError } from './checker.ts';
import type { Mutation } from './cluster.ts';
import { losingDisks } from './lost-disks.ts';
import { seeds, USES_DEFAULT_SEEDS } from '../../support/seeds.ts';
import { repetitions } from '../../support/gate.ts';

const SEEDS = repetitions(200, { gate: 50 });
/** The number of seeds for slower runs. */
const LONG_SEEDS = repetitions(40, { gate: 12 });
/** A broken rule must be detected within this many seeds. */
const MUTATION_SEEDS = 400;

test('the Raft safety properties hold under faults, and the cluster recovers afterwards', () => {
  let committed = 0;
  let reads = 0;
  let changes = 0;
  for (const seed of seeds(SEEDS)) {
    const result = chaos({ seed });
    committed += result.committed;
    reads += result.reads;
    changes += result.finished;
  }
  if (!USES_DEFAULT_SEEDS) return;
  // Checks that the runs made progress.
  assert.ok(committed > SEEDS * 50 && reads > SEEDS * 20 && changes > SEEDS, `${committed} ${reads} ${changes}`);
});

test("a member stays in its cluster when it receives another cluster's messages at a reused address", () => {
  let committed = 0;
  for (const seed of seeds(SEEDS)) committed += meeting({ seed }).committed;
  if (USES_DEFAULT_SEEDS) assert.ok(committed > SEEDS * 50, `${committed}`);
});

test('voters that lose their disks or are restored from older copies rejoin without data loss', () => {
  let wiped = 0;
  let restored = 0;
  for (const seed of seeds(LONG_SEEDS)) {
    const result = losingDisks({ seed, hasIdentity: seed % 2 === 0 });
    wiped += result.wiped;
    restored += result.restored;
  }
  if (USES_DEFAULT_SEEDS) assert.ok(wiped > LONG_SEEDS / 2 && restored > LONG_SEEDS / 4, `${wiped} ${restored}`);
});

test('the Raft safety properties hold while the only voter hands over its vote under faults', () => {
  let handovers = 0;
  for (const seed of seeds(SEEDS)) handovers += handingOverVotes({ seed }).handovers;
  if (USES_DEFAULT_SEEDS) assert.ok(handovers > SEEDS * 5, `${handovers}`);
});

test('the Raft simulation is deterministic for a given seed', () => {
  for (const seed of [3, 4, 5]) assert.deepEqual(chaos({ seed }), chaos({ seed }));
  assert.notEqual(chaos({ seed: 8 }).digest, chaos({ seed: 13 }).digest);
});

const mutations: readonly [Mutation, string, typeof chaos][] = [
  ['storedTooEarly', 'entries are acknowledged before they are durable', chaos],
  ['readUnconfirmed', 'reads are answered without a barrier', chaos],
  ['allCanShrink', 'every probed C member is reported as able to shrink databases', chaos],
  ['wipedVoterAnswers', 'a voter that has lost its disk answers', losingDisks],
  ['strangersAreMembers', 'members of another cluster are taken for its own', meeting],
];

for (const [mutation, what, play] of mutations) {
  test(`the Raft simulation detects a host that violates its contract with the Raft core: ${what}`, () => {
    for (let seed = 1; seed <= MUTATION_SEEDS; seed++) {
      try {
        play({ seed, mutation });
      } catch (error) {
        if (error instanceof SafetyError) return;
      }
    }
    assert.fail(`${MUTATION_SEEDS} seeds did not show it`);
  });
}
