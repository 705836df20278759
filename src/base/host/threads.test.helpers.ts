/** A test thread that responds, or fails to respond, as each message instructs. */

import { parentPort } from 'node:worker_threads';
import { processReadPermits } from './thread-pool.ts';
import type { ThreadMain, ThreadProgram } from './types.ts';

export type Order =
  | { readonly kind: 'echo'; readonly what: unknown }
  /** Adds 1 to a shared word and answers. */
  | { readonly kind: 'add'; readonly word: Int32Array }
  /** Never returns. */
  | { readonly kind: 'loop'; readonly begun: Int32Array }
  | { readonly kind: 'takePermits' }
  /** Posts on the default port, as Node.js does in watch mode, then posts the numbers below `count`, and exits. */
  | { readonly kind: 'finish'; readonly count: number }
  | { readonly kind: 'fail' };

export const main: ThreadMain = (port, host) => message => {
  const order = message as Order;
  switch (order.kind) {
    case 'echo':
      port.post({ what: order.what, hasTime: host.computedMs() >= 0 && host.clock.monotonicMs() >= 0 });
      return;
    case 'add':
      Atomics.add(order.word, 0, 1);
      port.post('added');
      return;
    case 'loop':
      Atomics.store(order.begun, 0, 1);
      for (;;);
    case 'takePermits': {
      let count = 0;
      while (processReadPermits().tryTake()) count++;
      port.post(count);
      return;
    }
    case 'finish':
      parentPort!.postMessage({ 'watch:import': [] });
      for (let i = 0; i < order.count; i++) port.post(i);
      return process.exit();
    case 'fail':
      throw new Error('a planted error');
  }
};

export const PROGRAM: ThreadProgram = { module: import.meta.url, main, isBackground: true };
