/** The node of this thread's program. It starts with the first database that is opened. */

import { existsSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import { NodeThread } from './node-thread.ts';
import { completed, directoryOf, importCommandOf, type ThreadNodeOptions } from './options.ts';

let running: { readonly options: ThreadNodeOptions; readonly thread: NodeThread } | undefined;

/**
 * Runs work after all handlers of 'exit', also those that the program adds later: they may still write. Node has no event
 * for that.
 */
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

/** Returns the options of the node, which must run. */
export const ownNode = (): ThreadNodeOptions => running!.options;

/** Whether a node runs, or has run, with these options. Starts none. */
export const mayHaveData = (given: Partial<ThreadNodeOptions>): boolean =>
  running !== undefined ||
  (Boolean(given.address ?? process.env['DQLITE_ADDRESS']) && existsSync(directoryOf(given, process.env)));

/** Returns the command that loads a file into a database of the node, whether the program runs or not. */
export const importCommand = (database: string, file: string): string =>
  importCommandOf(running!.options, database, file);

/** Throws SqlFailure if the node does not start, TypeError for options that contradict those it runs with. */
export function nodeThread(given: Partial<ThreadNodeOptions>): NodeThread {
  if (running === undefined) {
    const options = completed(given, process.env);
    const thread = new NodeThread(options);
    running = { options, thread };
    // Until a program first returns to its event loop, nobody waits for it. The first turn may already bring a request.
    process.nextTick(() => thread.started());
    // So that another node takes over before this one stops, and clients see no error.
    afterExitHandlers(() => thread.end());
    return thread;
  }
  for (const [name, value] of Object.entries(given)) {
    if (value === undefined || isDeepStrictEqual(running.options[name as keyof ThreadNodeOptions], value)) continue;
    throw new TypeError(
      `the node in this process is already running with a different ${name}: use the same options for all databases`,
    );
  }
  return running.thread;
}
