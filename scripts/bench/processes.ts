/** Runs and stops processes, and reads their CPU time, memory and disk writes from Linux. */

import { execFile, execFileSync, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

/** Returns the path of a compiled script in this directory. */
export const scriptPath = (name: string): string => fileURLToPath(new URL(`${name}.js`, import.meta.url));

/** Throws if the program fails. */
export async function output(program: string, args: readonly string[], env?: NodeJS.ProcessEnv): Promise<string> {
  return (await promisify(execFile)(program, args, { env: { ...process.env, ...env } })).stdout;
}

/** Runs a script that prints its result as JSON. */
export async function runScript<T>(name: string, args: readonly string[], env?: NodeJS.ProcessEnv): Promise<T> {
  return JSON.parse(await output(process.execPath, [scriptPath(name), ...args], env)) as T;
}

export async function stopProcess(child: ChildProcess | undefined, signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
  if (child === undefined || child.exitCode !== null || child.signalCode !== null) return;
  child.kill(signal);
  await once(child, 'exit');
}

interface Running {
  readonly child: { readonly pid?: number | undefined } | undefined;
}

/** Returns the peak (`VmHWM`) or current (`VmRSS`) resident memory. */
export function residentMib({ child }: Running, field: 'VmHWM' | 'VmRSS' = 'VmHWM'): number {
  const status = readFileSync(`/proc/${child!.pid}/status`, 'utf8');
  return Math.round(Number(new RegExp(`${field}:\\s*(\\d+)`).exec(status)![1]) / 1024);
}

/**
 * Returns the private memory of the processes, plus their shared memory once. Reading the exact proportional set size
 * would stall them.
 */
export function anonymousMib(pids: readonly number[]): number {
  const statuses = pids.map(pid => unlessExited(() => readFileSync(`/proc/${pid}/status`, 'utf8'), ''));
  const kib = (field: RegExp): number[] => statuses.map(status => Number(field.exec(status)?.[1] ?? 0));
  const privateKib = kib(/RssAnon:\s*(\d+)/).reduce((sum, size) => sum + size, 0);
  return (privateKib + Math.max(...kib(/RssShmem:\s*(\d+)/))) / 1024;
}

export function mainThreadUs({ child }: Running): number {
  return Number.parseInt(readFileSync(`/proc/${child!.pid}/schedstat`, 'utf8')) / 1000;
}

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

/** Returns the voluntary and involuntary context switches of all running threads. */
export function contextSwitches(pid: number): number {
  return readdirSync(`/proc/${pid}/task`)
    .map(thread => unlessExited(() => readFileSync(`/proc/${pid}/task/${thread}/status`, 'utf8'), ''))
    .flatMap(status => [...status.matchAll(/ctxt_switches:\s*(\d+)/g)])
    .reduce((sum, [, count]) => sum + Number(count), 0);
}

const SECTOR_BYTES = 512;

/** Returns the bytes that all processes have written to the block device of `directory`, or NaN if it has none. */
export function deviceWrittenBytes(directory: string): number {
  const device = execFileSync('findmnt', ['-fno', 'MAJ:MIN', '--target', directory], { encoding: 'utf8' }).trim();
  const file = `/sys/dev/block/${device}/stat`;
  return existsSync(file) ? SECTOR_BYTES * Number(readFileSync(file, 'utf8').trim().split(/\s+/)[6]) : NaN;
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
