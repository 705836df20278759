/** CPU time of processes, from Linux's /proc. Other systems have no processes here. */

import { existsSync, readdirSync, readFileSync } from 'node:fs';

export interface ProcessTime {
  readonly pid: number;
  readonly parent: number;
  readonly name: string;
  readonly isKernelThread: boolean;
  /** Includes the children that have exited. */
  readonly cpuMs: number;
}

/** The unit of times in /proc, USER_HZ. */
export const TICK_MS = 10;
const PF_KTHREAD = 0x200000;

/** Returns `otherwise` if the process or thread has exited. */
function unlessExited<T>(read: () => T, otherwise: T): T {
  try {
    return read();
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === 'ENOENT' || code === 'ESRCH') return otherwise;
    throw error;
  }
}

/** Parses /proc/PID/stat. The name may contain spaces and parentheses. */
export function parseProcess(stat: string): ProcessTime {
  const nameEnd = stat.lastIndexOf(')');
  const rest = stat.slice(nameEnd + 2).split(' ');
  // Numbered as in proc(5).
  const field = (number: number): number => Number(rest[number - 3]);
  return {
    pid: Number.parseInt(stat),
    parent: field(4),
    name: stat.slice(stat.indexOf('(') + 1, nameEnd),
    isKernelThread: (field(9) & PF_KTHREAD) !== 0,
    cpuMs: (field(14) + field(15) + field(16) + field(17)) * TICK_MS,
  };
}

export function listProcesses(): ProcessTime[] {
  if (!existsSync('/proc/self/stat')) return [];
  return readdirSync('/proc')
    .filter(name => /^\d+$/.test(name))
    .flatMap(pid => unlessExited(() => [parseProcess(readFileSync(`/proc/${pid}/stat`, 'utf8'))], []));
}

/** Returns `root` and its descendants. */
export function processTree(processes: readonly ProcessTime[], root: number): Set<number> {
  const tree = new Set([root]);
  for (const member of tree) for (const { pid, parent } of processes) if (parent === member) tree.add(pid);
  return tree;
}

/** Nanoseconds by thread. Ticks would be too coarse for the dozens of processes that PostgreSQL has. */
function threadTimes(pids: Iterable<number>): Map<string, number> {
  const times = new Map<string, number>();
  for (const pid of pids) {
    for (const thread of unlessExited(() => readdirSync(`/proc/${pid}/task`), [])) {
      const text = unlessExited(() => readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8'), '');
      if (text !== '') times.set(thread, Number.parseInt(text));
    }
  }
  return times;
}

/**
 * Returns a function that returns the microseconds of CPU time that each of `roots` and its descendants have used since
 * this call, or NaN where the system does not report it.
 */
export function startCpuClocks(roots: readonly number[]): () => number[] {
  const read = (): Map<string, number>[] => {
    const processes = listProcesses();
    return roots.map(root => threadTimes(processTree(processes, root)));
  };
  const before = read();
  return () =>
    read().map((times, index) => {
      if (times.size === 0) return NaN;
      return [...times].reduce((sum, [thread, ns]) => sum + ns - (before[index]!.get(thread) ?? 0), 0) / 1000;
    });
}
