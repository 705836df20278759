import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodejsHost, silentLogger } from '../../../base/host/index.ts';
import type { ThreadHandlers, Threads } from '../../../base/host/types.ts';
import { defaultEngineOptions } from '../options.ts';
import type { RunnerTransaction, WriteStart } from './write-messages.ts';
import { WriteRunners } from './write-runners.ts';

test('a long write gets its turn although the transactions of other databases keep their threads busy', t => {
  const started: ThreadHandlers[] = [];
  const threads: Threads = {
    start: (_, handlers) => ({
      id: started.push(handlers),
      post() {},
      stop: () => handlers.ended(undefined),
      lowerPriority: () => false,
      computedMs: () => 0,
    }),
  };
  const pool = new WriteRunners(threads, nodejsHost().clock, defaultEngineOptions, silentLogger);
  t.after(() => pool.close());
  const write = { jobNumber: 1, start: () => ({}) as WriteStart, done() {}, failed() {} };
  const transactions = Array.from({ length: 5 }, (): RunnerTransaction => ({ threadLost() {} }));
  const startStep = (i: number): void => pool.start({ ...write, transaction: transactions[i]! });
  const finishStep = (i: number): void => started[i]!.received({});
  for (const i of transactions.keys()) {
    startStep(i);
    finishStep(i);
  }
  for (const i of transactions.keys()) startStep(i);

  const start = t.mock.fn(write.start);
  pool.start({ ...write, start });
  assert.equal(start.mock.callCount(), 0, 'it waits for earlier writes');
  for (const i of transactions.keys()) {
    finishStep(i);
    startStep(i);
  }
  assert.equal(start.mock.callCount(), 1);
});
