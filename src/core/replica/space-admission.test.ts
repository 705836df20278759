import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MIB } from '../../base/lib/bytes.ts';
import { blockingVoters, type VoterSpace } from './space-admission.ts';

/** Parses a voter such as `3 exhausted`, whose number is the MiB that a transaction would leave. */
const voter = (address: string): VoterSpace => ({
  address,
  remainingBytes: Number.parseFloat(address) * MIB,
  isWritable: !/hung|exhausted/.test(address),
  isExhausted: address.includes('exhausted'),
});

const CASES = [
  ['admits what fits everywhere', ['4', '4', '4'], []],
  ['waits for a voter that can still make room', ['12', '12', '3'], ['3']],
  ['does not wait for an exhausted minority', ['12', '12', '3 exhausted'], []],
  ['protects an exhausted voter that the majority needs', ['12', '3 exhausted'], ['3 exhausted']],
  ['does not wait beside a healthy majority', ['16', '16', '-100'], []],
  ['counts no voter as healthy that the transaction fills', ['100', '15', '3'], ['3']],
  ['counts no voter as healthy whose disk hangs', ['100', '100 hung', '3'], ['3']],
  ['does not count on a silent voter', ['3', '100'], ['3']],
  ["spends the leader's reserve until it has handed over", ['3', '100', '100'], []],
  ['rejects what the leader cannot store', ['0.5', '100', '100'], ['0.5']],
  ['admits anything on members that report nothing', ['Infinity', 'Infinity', 'Infinity'], []],
  ['does not wait for the peer of a healthy voter with a witness', ['100', '3'], []],
  ['leaves room for deletes on the voter that would claim the witness', ['17', '3 exhausted'], ['3 exhausted']],
  ['protects both voters if neither could claim the witness', ['15', '3'], ['3']],
] as const;

for (const [name, [leader, ...followers], expected] of CASES) {
  test(name, () => {
    const rule = { keptBytes: 4 * MIB, majority: 2, hasWitness: name.includes('witness') };
    const blocking = blockingVoters(voter(leader), followers.map(voter), rule);
    assert.deepEqual(
      blocking.map(({ address }) => address),
      expected,
    );
  });
}
