/** Finds and kills the processes of an instance, including daemons that left its process group. Also used by the guard. */

import { processesWithVariable } from '../../base/host/processes.ts';

/** Returns the process ids of an instance. All its processes inherit its `directory` in DQLITE_INSTANCE. */
export const processesOf = (directory: string): number[] => processesWithVariable(`DQLITE_INSTANCE=${directory}`);

/** Sends a signal. Returns whether the process, or the group if `pid` is negative, exists. */
export function sendSignal(pid: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(pid, signal);
  } catch {
    return false;
  }
}

/** Kills an instance. `group` is undefined if its id may have been reused. Returns whether it found any process. */
export function killInstance(directory: string, group: number | undefined): boolean {
  // Scan before killing: a child that has cleared its environment can be found only while its parent is alive.
  const pids = processesOf(directory);
  if (group !== undefined) pids.unshift(-group);
  return pids.filter(pid => sendSignal(pid, 'SIGKILL')).length > 0;
}
