/** Process metrics. */

import { performance } from 'node:perf_hooks';

export interface ProcessMetrics {
  readonly residentBytes: number;
  readonly cpuSeconds: number;
  /** When the process started, in seconds since 1970. */
  readonly startSeconds: number;
}

export function processMetrics(): ProcessMetrics {
  const { user, system } = process.cpuUsage();
  return {
    residentBytes: process.memoryUsage.rss(),
    cpuSeconds: (user + system) / 1e6,
    startSeconds: performance.timeOrigin / 1000,
  };
}
