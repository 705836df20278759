/**
 * Finds the memory and CPU limits that Linux sets for this process. `process.constrainedMemory` reads only the process's own
 * cgroup, so it misses the limit of a systemd slice or a Kubernetes pod.
 */

import { readFileSync } from 'node:fs';
import path from 'node:path';

/** Returns the lowest limit in bytes, or Infinity. `root` is the directory that contains `proc` and `sys`. */
export function memoryLimit(root = '/'): number {
  const read = readerOf(root);
  const limits = cgroupsOf(read, 'memory').flatMap(directory => [
    ...['memory.max', 'memory.high', 'memory.limit_in_bytes'].map(file => parseLimit(read(directory, file))),
    // hierarchical_memory_limit also covers ancestors that a container cannot see. cgroup v2 has no such value.
    parseLimit(read(directory, 'memory.stat'), /^hierarchical_memory_limit (\d+)$/m),
  ]);
  return Math.min(...limits, ...resourceLimits(read));
}

/** Returns the lowest CPU quota, rounded up to whole cores, or Infinity. */
export function cpuLimit(root = '/'): number {
  const read = readerOf(root);
  const limits = cgroupsOf(read, 'cpu').map(directory => {
    const text =
      read(directory, 'cpu.max') || read(directory, 'cpu.cfs_quota_us') + read(directory, 'cpu.cfs_period_us');
    const [, quota, period] = /^(\d+)\s(\d+)/.exec(text) ?? [];
    return quota === undefined ? Infinity : Math.ceil(Number(quota) / Number(period));
  });
  return Math.min(...limits);
}

type ReadFile = (...parts: string[]) => string;

function readerOf(root: string): ReadFile {
  return (...parts) => {
    try {
      return readFileSync(path.join(root, ...parts), 'utf8');
    } catch {
      // Not Linux, the other cgroup version, or the controller is not enabled at this level.
      return '';
    }
  };
}

/** Returns the number that a pattern captures, or Infinity for "max", "unlimited" and missing files. */
const parseLimit = (text: string, pattern = /^(\d+)$/m): number => Number(pattern.exec(text)?.[1] ?? Infinity);

/** Returns the directories of the cgroups that can limit this process, in both cgroup versions. */
function cgroupsOf(read: ReadFile, controller: 'memory' | 'cpu'): string[] {
  const groups = read('proc/self/cgroup');
  const v1Group = new RegExp(`^\\d+:(?:[^:\\n]*,)?${controller}(?:,[^:\\n]*)?:(.*)$`, 'm');
  const directories: string[] = [];
  for (const mount of read('proc/self/mountinfo').split('\n')) {
    const [, top, point, type, options = ''] = /^\S+ \S+ \S+ (\S+) (\S+) .* - (cgroup2?) \S+ (\S+)$/.exec(mount) ?? [];
    const isV2 = type === 'cgroup2';
    if (!isV2 && !options.split(',').includes(controller)) continue;
    const group = (isV2 ? /^0::(.*)$/m : v1Group).exec(groups)?.[1];
    if (group === undefined) continue;
    directories.push(...cgroupDirectories(unescapeMountPath(point!), unescapeMountPath(top!), group));
  }
  return directories;
}

/** Returns the directories of a group and its visible ancestors. The group `top` is mounted at `point`. */
function cgroupDirectories(point: string, top: string, group: string): string[] {
  const [above, names] = [top, group].map(text => text.split('/').filter(Boolean)) as [string[], string[]];
  const below = names.slice(above.length);
  if (above.some((name, i) => name !== names[i]) || below.includes('..')) return [];
  return [point, ...below.map((_, i) => path.join(point, ...below.slice(0, i + 1)))];
}

/** Decodes the octal escapes that mountinfo uses for whitespace and backslashes. */
const unescapeMountPath = (text: string): string =>
  text.replace(/\\([0-7]{3})/g, (_, code: string) => String.fromCharCode(parseInt(code, 8)));

/** Returns the soft limits of `ulimit -d` and `ulimit -v`. */
function resourceLimits(read: ReadFile): number[] {
  const [limits, status] = [read('proc/self/limits'), read('proc/self/status')];
  // Subtract unused address space from the `-v` limit, because V8 reserves gigabytes that it never touches.
  const reserved = 1024 * (parseLimit(status, /^VmSize:\s+(\d+)/m) - parseLimit(status, /^VmRSS:\s+(\d+)/m));
  const addressSpace = parseLimit(limits, /^Max address space +(\d+)/m) - (Number.isFinite(reserved) ? reserved : 0);
  return [parseLimit(limits, /^Max data size +(\d+)/m), addressSpace];
}
