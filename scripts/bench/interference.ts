/** Detects whether anything else used the machine during a benchmark. */

import { readFileSync } from 'node:fs';
import os from 'node:os';
import { listProcesses, processTree, TICK_MS, type ProcessTime } from './processes.ts';

export interface MachineSample {
  readonly atMs: number;
  readonly cores: number;
  readonly stealMs: number;
  /** All processes that are not part of the benchmark. */
  readonly others: readonly ProcessTime[];
}

/** Shares of the time of all cores, from 0 to 1. */
export interface Interference {
  readonly others: number;
  /** Time that the hypervisor gave to other virtual machines. */
  readonly steal: number;
  /** The other process that used the most CPU time. */
  readonly busiest: string | undefined;
}

const BUSY_SHARE = 0.05;

/** Returns undefined on systems without /proc. In a container, it sees only the container's processes. */
export function sampleMachine(): MachineSample | undefined {
  const processes = listProcesses();
  if (processes.length === 0) return undefined;
  const benchmark = processTree(processes, process.pid);
  const stealTicks = Number(readFileSync('/proc/stat', 'utf8').split(/\s+/)[8]);
  return {
    atMs: performance.now(),
    cores: os.cpus().length,
    stealMs: stealTicks * TICK_MS,
    // Kernel threads do the benchmark's own disk and network work.
    others: processes.filter(({ pid, isKernelThread }) => !isKernelThread && !benchmark.has(pid)),
  };
}

export function interferenceBetween(before: MachineSample, after: MachineSample): Interference {
  const capacityMs = (after.atMs - before.atMs) * after.cores;
  // A process that exits passes its time to its parent, so the totals include short-lived processes.
  const total = ({ others }: MachineSample): number => others.reduce((sum, { cpuMs }) => sum + cpuMs, 0);
  const earlier = new Map(before.others.map(({ pid, cpuMs }) => [pid, cpuMs]));
  const used = ({ pid, cpuMs }: ProcessTime): number => cpuMs - (earlier.get(pid) ?? 0);
  const [busiest] = after.others.filter(other => used(other) > 0).sort((a, b) => used(b) - used(a));
  return {
    others: Math.max(0, total(after) - total(before)) / capacityMs,
    steal: (after.stealMs - before.stealMs) / capacityMs,
    busiest: busiest && `${busiest.name} (pid ${busiest.pid})`,
  };
}

const percent = (share: number): string => `${(share * 100).toFixed(1)}%`;

export function describeInterference({ others, steal }: Interference): string {
  return `other processes used ${percent(others)} of the CPU time, and steal time was ${percent(steal)}`;
}

/** Returns undefined if the machine was idle. */
export function busyWarning(interference: Interference | undefined): string | undefined {
  if (interference === undefined) return 'cannot check that the machine was idle: this system has no /proc';
  const { others, steal, busiest } = interference;
  if (others <= BUSY_SHARE && steal <= BUSY_SHARE) return undefined;
  const culprit = others > BUSY_SHARE ? `; the busiest was ${busiest} with its children` : '';
  return `the machine was busy: ${describeInterference(interference)} (the limit is ${percent(BUSY_SHARE)} each)${culprit}`;
}
