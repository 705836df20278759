import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { PairedConnection } from './connection-pair.ts';
import type { ConnectionHandlers } from './types.ts';

/** Records the calls of the handlers. */
function recorder(events: string[]): ConnectionHandlers {
  return {
    received: bytes => events.push(Buffer.from(bytes).toString()),
    drained: () => events.push('drained'),
    ended: () => events.push('ended'),
    closed: () => events.push('closed'),
  };
}

function open(): { one: PairedConnection; other: PairedConnection; atOne: string[]; atOther: string[] } {
  const [one, other] = PairedConnection.pair('peer', 'member');
  const [atOne, atOther]: [string[], string[]] = [[], []];
  return { one: one.start(recorder(atOne)), other: other.start(recorder(atOther)), atOne, atOther };
}

/** Each delivery can wait for a turn, and can cause another delivery. */
async function settle(): Promise<void> {
  for (let i = 0; i < 4; i++) await turn();
}

test('delivers a copy of the bytes, in order, after send has returned', async () => {
  const { one, atOne, atOther } = open();
  const bytes = Buffer.from('a');
  assert.equal(one.send(bytes), true);
  one.send(bytes.fill('b'));
  assert.deepEqual([atOther, one.pendingBytes], [[], 2]);
  await settle();
  assert.deepEqual([atOne, atOther, one.pendingBytes], [['drained'], ['a', 'b'], 0]);
});

test('holds bytes while the receiver is paused, and reports them to the sender as pending', async () => {
  const { one, other, atOne, atOther } = open();
  other.pause();
  one.send(Buffer.from('abc'));
  one.end();
  await settle();
  assert.deepEqual([atOne, atOther, one.pendingBytes], [[], [], 3]);
  other.resume();
  await settle();
  assert.deepEqual([atOne, atOther], [['drained'], ['abc', 'ended']]);
});

test('a half-closed end still receives, and both ends close after the second end()', async () => {
  const { one, other, atOne, atOther } = open();
  one.end();
  await settle();
  other.send(Buffer.from('a'));
  other.end();
  await settle();
  assert.deepEqual(atOne, ['a', 'ended', 'closed']);
  assert.deepEqual([atOther[0], atOther.at(-1)], ['ended', 'closed']);
});

test('destroy delivers what was sent before, then closes both ends once', async () => {
  const { one, other, atOne, atOther } = open();
  one.send(Buffer.from('a'));
  other.send(Buffer.from('lost'));
  one.destroy();
  one.send(Buffer.from('lost'));
  await settle();
  other.destroy();
  await settle();
  assert.deepEqual([atOne, atOther], [['closed'], ['a', 'closed']]);
});

test('an in-process connection delivers messages without yielding to the event loop until its time slice ends', async t => {
  let nowMs = performance.now() + 1000;
  t.mock.method(performance, 'now', () => nowMs);
  const ends = PairedConnection.pair('peer', 'member');
  let messages = 0;
  for (const end of ends) {
    const received = (bytes: Uint8Array): void => {
      if (++messages % 100 === 0) nowMs += 1000;
      if (messages < 1000) end.send(bytes);
    };
    end.start({ ...recorder([]), received });
  }
  ends[0].send(Buffer.from('a'));
  for (const expected of [100, 200, 300]) {
    await turn();
    assert.equal(messages, expected);
  }
  ends[0].destroy();
});
