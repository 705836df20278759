/** Which voters the leader probes before it serves a read, and which responses confirm it. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PROBE_ALL_AFTER_MS } from './confirmation.ts';
import { sent, Single } from './raft.test.helpers.ts';
import type { RaftOutput } from './types.ts';

interface Probe {
  readonly to: number;
  readonly number: number;
}

function probes(outputs: readonly RaftOutput[]): Probe[] {
  return sent(outputs).flatMap(({ to, message }) =>
    message.kind === 'readProbe' && message.number > 0 ? [{ to, number: message.number }] : [],
  );
}

const asked = (list: readonly Probe[]): number[] => list.map(({ to }) => to);

/** A leader whose barrier is committed. Each call of `read` uses a new number. */
class Leader {
  readonly single: Single;
  #last = 0;

  constructor(voters: number) {
    this.single = new Single({ voters, settings: { leases: false } });
    this.single.lead();
    const { lastIndex } = this.single.raft.log;
    this.single.step({ kind: 'stored', index: lastIndex });
    for (let from = 2; from <= voters; from++) this.single.acknowledge(from, lastIndex);
  }

  read(): Probe[] {
    return probes(this.single.step({ kind: 'read', request: ++this.#last }));
  }

  /** Returns the reads that the response confirms. */
  answer({ to, number }: Probe, afterMs: number): number[] {
    this.single.nowMs += afterMs;
    const { term } = this.single.raft;
    const message = { kind: 'readProbeResult', term, number, lastIndex: 2, features: undefined } as const;
    return this.single
      .receive(to, message)
      .flatMap(output => (output.kind === 'readFinished' && output.confirmed ? [output.request] : []));
  }

  /** Returns the probes of a heartbeat, which node 2 keeps from ending the leadership. */
  tick(): Probe[] {
    this.single.acknowledge(2, this.single.raft.log.lastIndex);
    return probes(this.single.tick());
  }

  hurry(afterMs: number): Probe[] {
    this.single.nowMs += afterMs;
    return probes(this.single.step({ kind: 'hurry' }));
  }
}

test('to confirm leadership, the leader first probes all voters, then only the fastest quorum', () => {
  const leader = new Leader(5);
  const all = leader.read();
  assert.deepEqual(asked(all), [2, 3, 4, 5]);
  const [second, third, fourth, fifth] = all as [Probe, Probe, Probe, Probe];
  assert.deepEqual(leader.answer(fifth, 1), []);
  assert.deepEqual(leader.answer(third, 1), [1]);
  leader.answer(second, 1);
  leader.answer(fourth, 1);
  const few = leader.read();
  assert.deepEqual(asked(few), [5, 3]);
  assert.deepEqual(leader.answer(few[0]!, 1), []);
  assert.deepEqual(leader.answer(few[1]!, 1), [2]);
});

test('after a heartbeat, the leader probes all voters once to find a faster one', () => {
  const leader = new Leader(3);
  const [two, three] = leader.read() as [Probe, Probe];
  leader.answer(two, 1);
  leader.answer(three, 1);
  const [only] = leader.read();
  assert.equal(only!.to, 2);
  leader.answer(only!, 1);
  leader.single.tick();
  const all = leader.read();
  assert.deepEqual(asked(all), [2, 3]);
  leader.answer(all[1]!, 1);
  leader.answer(all[0]!, 1);
  assert.deepEqual(asked(leader.read()), [3]);
});

test('the leader probes another voter if one does not respond in time', () => {
  const leader = new Leader(3);
  const [two, three] = leader.read() as [Probe, Probe];
  leader.answer(two, 1);
  leader.answer(three, 1);
  assert.deepEqual(asked(leader.read()), [2]);
  assert.deepEqual(leader.hurry(PROBE_ALL_AFTER_MS - 1), []);
  const all = leader.hurry(1);
  assert.deepEqual(asked(all), [2, 3]);
  assert.deepEqual(leader.hurry(PROBE_ALL_AFTER_MS), [], 'all are asked already');
  assert.deepEqual(leader.answer(all[1]!, 1), [2]);
  assert.deepEqual(asked(leader.read()), [3]);
});

test('the leader keeps probing the same voter until another one is twice as fast', () => {
  const leader = new Leader(3);
  const [two, three] = leader.read() as [Probe, Probe];
  leader.answer(two, 2);
  leader.answer(three, 1);
  leader.answer(leader.read()[0]!, 5);
  const kept = leader.read();
  assert.deepEqual(asked(kept), [2]);
  leader.answer(kept[0]!, 6);
  assert.deepEqual(asked(leader.read()), [3]);
});

for (const heartbeats of [3, 20, 50]) {
  test(`reads are confirmed if a round trip takes ${heartbeats} heartbeats`, () => {
    const leader = new Leader(3);
    const inFlight: Probe[][] = [];
    const confirmed: number[] = [];
    for (let beat = 0; beat < 5 * heartbeats; beat++) {
      inFlight.push([...leader.tick(), ...(beat < heartbeats ? leader.read() : [])]);
      for (const probe of inFlight[beat - heartbeats] ?? []) confirmed.push(...leader.answer(probe, 0));
    }
    assert.deepEqual(
      confirmed,
      Array.from({ length: heartbeats }, (_, i) => i + 1),
    );
    assert.equal(leader.single.raft.unconfirmedSinceMs, undefined);
  });
}

test('a read that arrives behind repeated probes gets a probe of its own', () => {
  const leader = new Leader(3);
  const late = [leader.read(), ...Array.from({ length: 5 }, () => leader.tick())].map(([probe]) => probe!);
  leader.read();
  assert.deepEqual(
    late.flatMap(probe => leader.answer(probe, 0)),
    [1],
  );
  assert.deepEqual(leader.answer({ to: 2, number: late.at(-1)!.number + 1 }, 0), [2]);
});

test('a response to a probe that was never sent confirms nothing', () => {
  const leader = new Leader(3);
  const [probe] = leader.read();
  assert.deepEqual(leader.answer({ to: 2, number: probe!.number + 1 }, 0), []);
  assert.deepEqual(leader.answer(probe!, 0), [1]);
});
