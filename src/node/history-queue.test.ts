import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { HistoryQueue } from './history-queue.ts';

/** A request's name is its client's letter and a number. */
class Requests {
  readonly running = new Map<string, (outcome: string) => void>();
  readonly outcomes: string[] = [];
  readonly #queue = new HistoryQueue(() => void this.end('aborted'));

  add(name: string, { isWrite = false, canShare = false } = {}): AbortController {
    const caller = new AbortController();
    const run = (): Promise<string> => new Promise(resolve => this.running.set(name, resolve));
    void this.#queue
      .add({ user: name[0]!, signal: caller.signal, isWrite, canShare: () => canShare, run })
      .catch((error: Error) => error.message)
      .then(outcome => this.outcomes.push(`${name} ${outcome}`));
    return caller;
  }

  /** Ends the running requests, and resolves with their names. */
  end(outcome = 'done'): Promise<string> {
    const names = [...this.running.keys()].join();
    for (const resolve of this.running.values()) resolve(outcome);
    this.running.clear();
    return setImmediate(names);
  }
}

test('clients take turns, and no request overtakes one that needs another restore point', async () => {
  const requests = new Requests();
  for (let i = 1; i <= 7; i++) requests.add(`a${i}`, { canShare: true });
  requests.add('b1');
  for (const names of ['a1,a2,a3,a4', 'a5', 'b1,a6,a7']) assert.equal(await requests.end(), names);
});

test('a caller that leaves cancels its request, but not a running write or the request of another', async () => {
  const requests = new Requests();
  requests.add('a1', { isWrite: true }).abort();
  requests.add('b1').abort();
  const [first, second] = [requests.add('c1'), requests.add('d1', { canShare: true })];
  requests.add('e1');
  assert.equal(await requests.end(), 'a1');
  first.abort();
  assert.equal(requests.running.size, 2);
  second.abort();
  await setImmediate();
  assert.deepEqual(requests.outcomes, ['b1 the request was canceled', 'a1 done', 'c1 aborted', 'd1 aborted']);
  assert.equal(await requests.end(), 'e1');
});

test('a client that has filled its queue leaves room for others', async () => {
  const requests = new Requests();
  for (let i = 0; i <= 101; i++) requests.add(`a${i}`);
  requests.add('b1');
  await setImmediate();
  assert.deepEqual(requests.outcomes, ['a101 100 historical queries are waiting: try again later']);
});
