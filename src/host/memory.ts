/** The memory of this process, and what the system lets it have. */

import { totalmem } from 'node:os';
import type { Memory } from './types.ts';

/** Returns the bytes that the machine has, or that the container or the service may use. */
function usableMemory(): number {
  // Node returns 0 or a number beyond all memory if there is no limit.
  const limit = process.constrainedMemory();
  return limit > 0 ? Math.min(limit, totalmem()) : totalmem();
}

export class NodeMemory implements Memory {
  residentBytes(): number {
    return process.memoryUsage.rss();
  }

  usableBytes(): number {
    return usableMemory();
  }
}
