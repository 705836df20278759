/** Tells the node's thread which handles are busy in a local transaction, so that it sends keepalives for them. */

import { FINISHED_HANDLE_SLOT, RUNNING_HANDLE_SLOT } from './messages.ts';

/** Runs a statement in the application's thread. Calls can nest, because a user function can run statements too. */
export function runAsActive<T>(threadStatus: Int32Array, handleId: number, statement: () => T): T {
  const outerId = Atomics.exchange(threadStatus, RUNNING_HANDLE_SLOT, handleId);
  try {
    return statement();
  } finally {
    Atomics.store(threadStatus, FINISHED_HANDLE_SLOT, handleId);
    Atomics.store(threadStatus, RUNNING_HANDLE_SLOT, outerId);
  }
}

/** Returns the handle that is running a statement, and the last one that has finished a statement since the previous call. */
export function takeActiveHandles(threadStatus: Int32Array): number[] {
  const runningId = Atomics.load(threadStatus, RUNNING_HANDLE_SLOT);
  const finishedId = Atomics.exchange(threadStatus, FINISHED_HANDLE_SLOT, 0);
  return [runningId, finishedId].filter(id => id !== 0);
}
