/** Finds the processes of an instance that have left its process group, such as daemons. The guard loads this too. */

import { processesWith } from '../../base/host/processes.ts';

/** `directory` is the instance's directory, which all its processes inherit in DQLITE_INSTANCE. */
export const processesOf = (directory: string): number[] => processesWith(`DQLITE_INSTANCE=${directory}`);

/** Returns whether the process, or the group if `pid` is negative, exists. */
export function send(pid: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(pid, signal);
  } catch {
    return false;
  }
}

/** Kills an instance. `group` is undefined if its id may have been reused. Returns whether it found any process. */
export function killInstance(directory: string, group: number | undefined): boolean {
  // Scan first: a child that has cleared its environment is found only while its parent lives.
  const pids = processesOf(directory);
  if (group !== undefined) pids.unshift(-group);
  return pids.filter(pid => send(pid, 'SIGKILL')).length > 0;
}
