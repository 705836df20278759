/** The thread of `rpc.test.ts`. */

import { DqliteError } from '../lib/errors.ts';
import { Rpc } from './rpc.ts';
import type { ThreadMain } from './types.ts';

export interface TestMethods {
  add(a: number, b: number): number;
  fail(): Promise<never>;
  /** Calls `note` before it replies. */
  announce(text: string): void;
  exit(): void;
}

export interface TestCallbacks {
  note(text: string): void;
}

export const main: ThreadMain = port => {
  const parent = new Rpc<TestCallbacks>(port);
  return parent.serve<TestMethods>({
    add: (a, b) => a + b,
    fail: () => Promise.reject(new DqliteError('DAMAGED', 'broken', { hint: 'restore it' })),
    announce: text => parent.sendToBlocked('note', text),
    exit: () => process.exit(0),
  });
};
