/**
 * Finds the memory limits that Linux sets for this process. `process.constrainedMemory` reads only the process's own
 * cgroup, so it misses the limit of a systemd slice or a Kubernetes pod.
 */

import { readFileSync } from 'node:fs';
import path from 'node:path';

/** Returns the lowest limit in bytes, or Infinity. `root` is the directory that contains `proc` and `sys`. */
export function memoryLimit(root = '/'): number {
  const read = (...parts: string[]): string => {
    try {
      return readFileSync(path.join(root, ...parts), 'utf8');
    } catch {
      // Not Linux, or the controller is not enabled at this level.
      return '';
    }
  };
  return Math.min(...cgroupLimits(read), ...resourceLimits(read));
}

type ReadFile = (...parts: string[]) => string;

/** Returns the number that a pattern captures, or Infinity for "max", "unlimited" and missing files. */
const parseLimit = (text: string, pattern = /^(\d+)$/m): number => Number(pattern.exec(text)?.[1] ?? Infinity);

function cgroupLimits(read: ReadFile): number[] {
  const groups = read('proc/self/cgroup');
  const limits: number[] = [];
  for (const mount of read('proc/self/mountinfo').split('\n')) {
    const [, top, point, type, options = ''] = /^\S+ \S+ \S+ (\S+) (\S+) .* - (cgroup2?) \S+ (\S+)$/.exec(mount) ?? [];
    const isV2 = type === 'cgroup2';
    if (!isV2 && !options.split(',').includes('memory')) continue;
    const group = (isV2 ? /^0::(.*)$/m : /^\d+:(?:[^:\n]*,)?memory(?:,[^:\n]*)?:(.*)$/m).exec(groups)?.[1];
    if (group === undefined) continue;
    for (const directory of cgroupDirectories(unescapeMountPath(point!), unescapeMountPath(top!), group)) {
      const files = isV2 ? ['memory.max', 'memory.high'] : ['memory.limit_in_bytes'];
      limits.push(...files.map(file => parseLimit(read(directory, file))));
      // hierarchical_memory_limit also covers ancestors that a container cannot see. cgroup v2 has no such value.
      if (!isV2) limits.push(parseLimit(read(directory, 'memory.stat'), /^hierarchical_memory_limit (\d+)$/m));
    }
  }
  return limits;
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
