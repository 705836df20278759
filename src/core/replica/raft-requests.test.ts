/** Which round of probes to the other members confirms which read. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { RaftInput } from '../raft/index.ts';
import type { RaftLoop } from './raft-loop.ts';
import { RaftRequests } from './raft-requests.ts';

/** A loop whose core responds only when the test triggers it. */
function setUp() {
  const events: string[] = [];
  const asked: number[] = [];
  let deferred: (() => void)[] = [];
  const loop = {
    raft: { hasLease: () => false },
    clock: {
      monotonicMs: () => 0,
      defer: (work: () => void) => deferred.push(work),
      setTimer: () => ({ cancel() {} }),
    },
    isStopped: false,
    guard: (work: () => void) => work(),
    step(input: RaftInput) {
      if (input.kind !== 'read') return;
      asked.push(input.request);
      events.push('asks');
    },
  };
  const requests = new RaftRequests(loop as unknown as RaftLoop, 1000);
  const read = (name: string): void => {
    requests.confirmDuring(() => {
      events.push(`${name} runs`);
      requests.confirmLeadership(leads => events.push(`${name} ${leads ? 'proven' : 'refused'}`));
    });
  };
  const turn = (): void => {
    const works = deferred;
    deferred = [];
    for (const work of works) work();
  };
  const answer = (): void => requests.finish(asked.shift()!, undefined);
  return { requests, events, read, turn, answer };
}

test('the leader requests leadership confirmation before running a lone read, but after running a batch of reads', () => {
  const { events, read, turn, answer } = setUp();
  read('a');
  read('b');
  read('c');
  assert.deepEqual(events.splice(0), ['asks', 'a runs', 'b runs', 'c runs']);
  answer();
  assert.deepEqual(events.splice(0), ['a proven'], 'b and c may have been sent after the question');
  turn();
  answer();
  assert.deepEqual(events.splice(0), ['asks', 'b proven', 'c proven']);
  read('d');
  assert.deepEqual(events.splice(0), ['d runs'], 'there were two callers');
  turn();
  answer();
  read('e');
  assert.deepEqual(events, ['asks', 'd proven', 'asks', 'e runs']);
});

test('an early leadership confirmation is valid only for the read that requested it', () => {
  const { requests, events, turn, answer } = setUp();
  const confirm = (name: string): void => requests.confirmLeadership(() => events.push(`${name} proven`));
  requests.confirmDuring(() => {
    confirm('first');
    confirm('second');
  });
  requests.confirmDuring(() => {});
  confirm('later');
  answer();
  assert.deepEqual(events.splice(0), ['asks', 'first proven']);
  turn();
  answer();
  assert.deepEqual(events.splice(0), ['asks', 'second proven', 'later proven']);
  turn();
  confirm('alone');
  turn();
  answer();
  requests.confirmDuring(() => {});
  answer();
  confirm('after it');
  assert.deepEqual(events, ['asks', 'alone proven', 'asks'], 'a read that asked for nothing leaves nothing');
});
