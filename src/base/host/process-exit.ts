/** Stops a node while its process exits. The event loop no longer runs then, so the exiting thread must block. */

import { isMainThread } from 'node:worker_threads';
import { terminate } from './terminate.ts';

/** How long an exiting process waits for its node to stop. After that, the other members continue without it. */
const STOP_TIMEOUT_MS = 10_000;

/** The callback that `Rpc.callSync` needs. */
export type WaitCheck = (waitedMs: number, hasExited: boolean) => void;

const checkStopTimeout: WaitCheck = (waitedMs, hasExited) => {
  if (!hasExited && waitedMs < STOP_TIMEOUT_MS) return;
  // Node.js joins its threads at exit, so it would wait forever for one that hangs in a system call.
  if (!hasExited && isMainThread) {
    terminate(
      `dqlite-node: killing the process, because its node did not close within ${STOP_TIMEOUT_MS / 1000} s: check the disk`,
    );
  }
  throw new Error('the node did not stop');
};

/**
 * Calls `stop` once, after all 'exit' handlers, even those added later, because they may still write. Node.js has no event for
 * this. `stop` must pass `check` to its blocking call.
 */
export function stopNodeAtExit(stop: (check: WaitCheck) => void): void {
  const original = process as NodeJS.Process & { reallyExit(code: number): never };
  const emit = original.emit.bind(process) as (...event: unknown[]) => boolean;
  const reallyExit = original.reallyExit.bind(process);
  let isExiting = false;
  let hasStopped = false;
  const stopOnce = (): void => {
    if (hasStopped) return;
    hasStopped = true;
    tryStop(stop);
  };
  const emitAndStop = (...event: unknown[]): boolean => {
    if (event[0] === 'exit') isExiting = true;
    try {
      return emit(...event);
    } finally {
      if (event[0] === 'exit') stopOnce();
    }
  };
  // If an 'exit' handler calls `process.exit`, `emit` never returns.
  const stopAndExit = (code: number): never => {
    stopOnce();
    return reallyExit(code);
  };
  Object.assign(process, { emit: emitAndStop, reallyExit: stopAndExit });
  // A library can restore an earlier `process.emit`, as signal-exit does.
  addLastExitListener(() => {
    if (!isExiting) stopOnce();
  });
}

/** Marks the listeners that stay last, also in other copies of this package. They would otherwise move each other forever. */
const STAYS_LAST = Symbol.for('dqlite-node.last-exit-listener');

function addLastExitListener(listener: () => void): void {
  process.on('exit', Object.assign(listener, { [STAYS_LAST]: true }));
  process.on('newListener', (event: string | symbol, added: object) => {
    if (event === 'exit' && !(STAYS_LAST in added))
      void Promise.resolve().then(() => process.off('exit', listener).on('exit', listener));
  });
}

function tryStop(stop: (check: WaitCheck) => void): void {
  try {
    stop(checkStopTimeout);
  } catch {
    // The process exits anyway, and the other members continue without this node.
  }
}
