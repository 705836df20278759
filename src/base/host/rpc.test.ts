import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import type { TestCallbacks, TestMethods } from './rpc.test.helpers.ts';
import { Rpc } from './rpc.ts';
import { NodejsThreads } from './threads.ts';
import type { Thread } from './types.ts';

function start(t: TestContext, notes: string[] = []): Rpc<TestMethods> {
  const rpc = new Rpc<TestMethods>({ post: (...message) => thread.post(...message) });
  const thread: Thread = new NodejsThreads().start(
    { module: new URL('./rpc.test.helpers.js', import.meta.url).href, keepsProcess: true },
    {
      received: rpc.serve<TestCallbacks>({ note: text => void notes.push(text) }),
      ended: () => rpc.rejectAll(new Error('exited')),
    },
  );
  t.after(() => thread.stop());
  return rpc;
}

function untilExit(waitedMs: number, hasExited: boolean): void {
  if (hasExited || waitedMs > 60_000) throw new Error(hasExited ? 'exited' : 'timed out');
}

test('returns results and errors to blocking and asynchronous calls that overlap', async t => {
  const rpc = start(t);
  const pending = rpc.call('add', 1, 2);
  assert.equal(rpc.callSync(untilExit, 'add', 3, 4), 7);
  assert.equal(await pending, 3);
  const error = { name: 'DqliteError', code: 'DAMAGED', message: 'broken', hint: 'restore it' };
  assert.throws(() => rpc.callSync(untilExit, 'fail'), error);
  await assert.rejects(rpc.call('fail'), error);
  assert.equal(rpc.pendingCount, 0);
});

test('drops a reply that arrives after its blocking call has given up', t => {
  const rpc = start(t);
  // The thread is still starting, so it cannot have replied.
  assert.throws(() => rpc.callSync(() => assert.fail('gave up'), 'add', 1, 1), /gave up/);
  assert.equal(rpc.callSync(untilExit, 'add', 2, 2), 4);
});

test('runs callbacks during a blocking call', t => {
  const notes: string[] = [];
  start(t, notes).callSync(untilExit, 'announce', 'waiting');
  assert.deepEqual(notes, ['waiting']);
});

test('ends blocking and asynchronous calls when the thread exits', async t => {
  assert.throws(() => start(t).callSync(untilExit, 'exit'), /exited/);
  await assert.rejects(start(t).call('exit'), /exited/);
});
