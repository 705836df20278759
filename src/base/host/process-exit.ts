/** Stops a node while its process exits. The event loop no longer runs then, so the exiting thread must block. */

/** How long an exiting process waits for its node to stop. After that, the other members continue without it. */
const STOP_TIMEOUT_MS = 10_000;

/** The callback that `Rpc.callSync` needs. */
export type WaitCheck = (waitedMs: number, hasExited: boolean) => void;

const checkStopTimeout: WaitCheck = (waitedMs, hasExited) => {
  if (hasExited || waitedMs >= STOP_TIMEOUT_MS) throw new Error('the node did not stop');
};

/**
 * Calls `stop` after all 'exit' handlers, even those added later, because they may still write. Node.js has no event for this.
 * `stop` must pass `check` to its blocking call.
 */
export function stopNodeAtExit(stop: (check: WaitCheck) => void): void {
  const emit = process.emit.bind(process) as (...event: unknown[]) => boolean;
  let isExiting = false;
  const emitAndStop = (...event: unknown[]): boolean => {
    if (event[0] === 'exit') isExiting = true;
    try {
      return emit(...event);
    } finally {
      if (event[0] === 'exit') tryStop(stop);
    }
  };
  Object.assign(process, { emit: emitAndStop });
  // A library can restore an earlier `process.emit`, as signal-exit does.
  addLastExitListener(() => {
    if (!isExiting) tryStop(stop);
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
