/** Tests the threads of the real host, and those of the simulated host where they behave the same. */

import assert from 'node:assert/strict';
import { setImmediate } from 'node:timers/promises';
import { test } from 'node:test';
import { simulatedHost } from '../simulation/index.ts';
import { nodejsHost } from './node.ts';
import { PROGRAM, type Order } from './threads.test.helpers.ts';
import type { Thread, Threads } from './types.ts';

/** A thread whose messages a test can await. */
class TestThread {
  readonly thread: Thread;
  readonly #messages: unknown[] = [];
  #wake: () => void = () => {};
  readonly ended: Promise<Error | undefined>;

  constructor(threads: Threads, program = PROGRAM) {
    let end: (error: Error | undefined) => void;
    this.ended = new Promise(resolve => (end = resolve));
    this.thread = threads.start(program, {
      received: message => {
        this.#messages.push(message);
        this.#wake();
      },
      ended: error => end(error),
    });
  }

  post(order: Order, transferred?: readonly ArrayBuffer[]): void {
    this.thread.post(order, transferred);
  }

  async message(): Promise<unknown> {
    while (this.#messages.length === 0) await new Promise<void>(resolve => (this.#wake = resolve));
    return this.#messages.shift();
  }
}

/** Threads do not keep the process alive, but a test that waits for them must. */
function stayAlive(t: { after(callback: () => void): void }): void {
  const timer = setInterval(() => {}, 1000);
  t.after(() => clearInterval(timer));
}

const simulated = simulatedHost({ seed: 1 });
const HOSTS: readonly (readonly [name: string, threads: Threads, run: <T>(work: Promise<T>) => Promise<T>])[] = [
  ['node', nodejsHost().threads, work => work],
  ['simulation', simulated.threads, work => simulated.scheduler.run(work)],
];

for (const [name, threads, run] of HOSTS) {
  test(`${name}: a thread replies in order, shares memory and exits on request`, async t => {
    stayAlive(t);
    const thread = new TestThread(threads);
    const buffer = new Uint8Array([1, 2, 3]);
    thread.post({ kind: 'echo', what: { number: 5n, buffer } }, [buffer.buffer]);
    assert.equal(buffer.length, 0, 'the buffer was transferred');
    const word = new Int32Array(new SharedArrayBuffer(4));
    thread.post({ kind: 'add', word });
    assert.deepEqual(await run(thread.message()), {
      what: { number: 5n, buffer: new Uint8Array([1, 2, 3]) },
      hasTime: true,
    });
    assert.equal(await run(thread.message()), 'added');
    assert.equal(word[0], 1);
    thread.thread.stop();
    thread.thread.stop();
    assert.equal(await run(thread.ended), undefined);
  });
}

test('a stuck thread can be terminated and does not block the main thread', async t => {
  stayAlive(t);
  const thread = new TestThread(nodejsHost().threads);
  const begun = new Int32Array(new SharedArrayBuffer(4));
  thread.post({ kind: 'loop', begun });
  while (Atomics.load(begun, 0) === 0) await setImmediate();
  thread.thread.stop();
  assert.equal(await thread.ended, undefined);
});

test('an uncaught error ends the thread and is reported', async t => {
  stayAlive(t);
  const thread = new TestThread(nodejsHost().threads);
  thread.post({ kind: 'fail' });
  assert.match((await thread.ended)?.message ?? '', /a planted error/);
  const absent = new TestThread(nodejsHost().threads, {
    ...PROGRAM,
    module: new URL('absent.js', import.meta.url).href,
  });
  assert.match((await absent.ended)?.message ?? '', /absent\.js/);
});

test('all threads of a process share the permits for background reads', async t => {
  stayAlive(t);
  const { threads, readPermits } = nodejsHost();
  const other = new TestThread(threads);
  t.after(() => other.thread.stop());
  other.post({ kind: 'takePermits' });
  assert.notEqual(await other.message(), 0);
  assert.equal(readPermits.tryTake(), false);
  readPermits.release();
  other.post({ kind: 'takePermits' });
  assert.equal(await other.message(), 1);
});

test("a thread's last messages arrive before its end, and messages on its default port do not", async t => {
  stayAlive(t);
  // More than Node.js delivers in one turn of the event loop.
  const count = 20_000;
  const events: unknown[] = [];
  await new Promise<void>(resolve => {
    const handlers = { received: (message: unknown) => void events.push(message), ended: () => resolve() };
    nodejsHost().threads.start(PROGRAM, handlers).post({ kind: 'finish', count });
  });
  assert.deepEqual(
    events,
    Array.from({ length: count }, (_, i) => i),
  );
});
