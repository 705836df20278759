/** The node that this thread embeds. It starts when the first database is opened. */

import { existsSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import { nextTick } from '../../../base/host/index.ts';
import { NodeThread } from './node-thread.ts';
import { withEnvironmentDefaults, directoryOf, type ThreadNodeOptions } from './options.ts';

let runningNode: { readonly options: ThreadNodeOptions; readonly thread: NodeThread } | undefined;

/** Runs `work` after all 'exit' handlers, even those added later, because they may still write. Node.js has no event for this. */
function afterExitHandlers(work: () => void): void {
  const emit = process.emit.bind(process) as (...event: unknown[]) => boolean;
  const emitAndEnd = (...event: unknown[]): boolean => {
    try {
      return emit(...event);
    } finally {
      if (event[0] === 'exit') work();
    }
  };
  Object.assign(process, { emit: emitAndEnd });
}

export const runningNodeOptions = (): ThreadNodeOptions => runningNode!.options;

/** Whether a node is running, or these options name an existing data directory. Does not start a node. */
export const mayHaveData = (explicit: Partial<ThreadNodeOptions>): boolean =>
  runningNode !== undefined ||
  (Boolean(explicit.address ?? process.env['DQLITE_ADDRESS']) && existsSync(directoryOf(explicit, process.env)));

/**
 * Returns the node's thread, which starts on the first call. Throws SqlFailure if the node does not start, and TypeError if the
 * options conflict with those of the running node.
 */
export function ensureNodeThread(explicit: Partial<ThreadNodeOptions>): NodeThread {
  if (runningNode === undefined) {
    const options = withEnvironmentDefaults(explicit, process.env);
    const thread = new NodeThread(options);
    runningNode = { options, thread };
    // Long waits are acceptable during startup, because the application is not serving requests yet. Startup ends with
    // the first turn of the event loop.
    nextTick(() => thread.rpc.send('started'));
    // Transfer leadership before exiting, so that clients see no error.
    afterExitHandlers(() => thread.end());
    return thread;
  }
  for (const [name, value] of Object.entries(explicit)) {
    if (value === undefined || isDeepStrictEqual(runningNode.options[name as keyof ThreadNodeOptions], value)) continue;
    throw new TypeError(
      `the node in this process is already running with a different ${name}: use the same options for all databases`,
    );
  }
  return runningNode.thread;
}
