/** The production `Host`, which uses Node.js and the operating system. */

import { randomFillSync } from 'node:crypto';
import { totalmem } from 'node:os';
import { assert } from '../lib/assert.ts';
import { accepts } from './acceptance.ts';
import { serversAt, NodejsNet } from './nodejs-net.ts';
import { NodejsFiles } from './nodejs-files.ts';
import { currentCpuTimeMs } from './cpu-time.ts';
import { objectsAt } from './objects.ts';
import { NodejsBlockingFile } from './blocking-file.ts';
import { realClock } from './real-clock.ts';
import { NodejsTemporaryFile } from './temporary-file.ts';
import { processReadPermits } from './thread-pool.ts';
import { NodejsThreads } from './threads.ts';
import { TlsNet } from './tls/tls-net.ts';
import type { Host, Random, SameBytes } from './types.ts';
import { memoryLimit } from './process-limits.ts';

class NodejsRandom implements Random {
  fill(bytes: Uint8Array): void {
    randomFillSync(bytes);
  }

  uint32(): number {
    const word = new Uint32Array(1);
    randomFillSync(word);
    return word[0]!;
  }
}

export const sameBytes: SameBytes = (a, aOffset, b, bOffset, size) =>
  Buffer.prototype.compare.call(a, b, bOffset, bOffset + size, aOffset, aOffset + size) === 0;

export const copyBytes: Host['copyBytes'] = (source, start, end, target, at) => {
  // `copy` silently stops at the end of either array.
  const copied: unknown = Buffer.prototype.copy.call(source, target, at, start, end);
  assert(copied === end - start, 'a copy lies within its source and its target');
};

export function nodejsHost(): Host {
  const own = { clock: realClock, random: new NodejsRandom(), files: new NodejsFiles() };
  return {
    ...own,
    encrypted: options => new TlsNet(options),
    accepts,
    serversAt,
    sameBytes,
    copyBytes,
    objectsAt: location => objectsAt(own.clock, location),
    temporaryFile: directory => new NodejsTemporaryFile(directory),
    blockingFile: handle => new NodejsBlockingFile(handle),
    readPermits: processReadPermits(),
    net: new NodejsNet(),
    threads: new NodejsThreads(directory => objectsAt(own.clock, directory)),
    memory: { residentBytes, usableBytes: usableMemory },
    computedMs: currentCpuTimeMs,
  };
}

let lastResidentBytes = 0;

function residentBytes(): number {
  try {
    lastResidentBytes = process.memoryUsage.rss();
  } catch {
    // On Linux, the call opens a file, so it fails while the process has no free descriptor.
  }
  return lastResidentBytes;
}

/** The lower bound for `usableMemory`. A smaller value would mean that the process is already at its limit. */
const MIN_USABLE_BYTES = 64 * 2 ** 20;

/** Returns the machine's memory in bytes, or the limit of the container, service or process if that is lower. */
function usableMemory(): number {
  // Node returns 0 or a huge number if there is no limit.
  return Math.max(MIN_USABLE_BYTES, Math.min(totalmem(), process.constrainedMemory() || Infinity, memoryLimit()));
}
