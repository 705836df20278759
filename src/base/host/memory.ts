/** The memory use and the memory limit of this process. */

import { totalmem } from 'node:os';
import { memoryLimit } from './memory-limit.ts';
import type { Memory } from './types.ts';

/** The lower bound for `usableMemory`. A smaller value would mean that the process is already at its limit. */
const MIN_USABLE_BYTES = 64 * 2 ** 20;

/** Returns the bytes that the machine has, or that the container, the service or the process may use. */
function usableMemory(): number {
  // Node returns 0 or a huge number if there is no limit.
  return Math.max(MIN_USABLE_BYTES, Math.min(totalmem(), process.constrainedMemory() || Infinity, memoryLimit()));
}

export class NodeMemory implements Memory {
  residentBytes(): number {
    return process.memoryUsage.rss();
  }

  usableBytes(): number {
    return usableMemory();
  }
}
