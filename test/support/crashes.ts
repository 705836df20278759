/**
 * Fails the test whose node crashes. Importing this module covers all nodes of this process that have no `onFailure`, and `Child`
 * covers child processes. A test that expects a crash passes `onFailure` to the node, or `mayCrash` to the child.
 */

import { subscribe } from 'node:diagnostics_channel';
import path from 'node:path';
import { inspect } from 'node:util';
import { UNHANDLED_FAILURE_CHANNEL } from '../../src/base/host/diagnostics.ts';

const CRASH_RECORD = /^.* level=fatal .*msg="the node (?:stops|has stopped)".*(?=\n)/m;
/** Removing a node's directory stops it as deliberately as a kill does. */
const REMOVED_DIRECTORY = 'was deleted or replaced while the node was using it';

const removedNames: string[] = [];

/** Excuses errors about the files in a directory, because cleanup can remove it before it stops the node. */
export function ignoreCrashesIn(directory: string): void {
  removedNames.push(path.basename(directory));
}

/** Returns the first complete record of a crash in a node's log. */
export const crashRecordIn = (log: string): string | undefined => CRASH_RECORD.exec(log)?.[0];

/** Throws an uncaught exception. It ends a script, and node:test attributes it to the test that started the node. */
export function reportCrash(what: string, cause: string): void {
  if (cause.includes(REMOVED_DIRECTORY) || removedNames.some(name => cause.includes(name))) return;
  process.nextTick(() => {
    throw new Error(`${what} crashed: ${cause}`);
  });
}

subscribe(UNHANDLED_FAILURE_CHANNEL, error => reportCrash('a node', inspect(error)));
