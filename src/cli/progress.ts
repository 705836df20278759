/** Draws a progress bar on stderr if stderr is a terminal. */

import { formatBytes } from '../base/lib/bytes-text.ts';
import type { IndexBuildActivity } from '../base/lib/statement-statistics.ts';
import { onOneLine } from '../base/lib/terminal-text.ts';

const REDRAW_INTERVAL_MS = 100;
const BAR_WIDTH = 24;
/** How often to print a progress line if stderr is not a terminal. */
export const PROGRESS_LINE_INTERVAL_MS = 5000;

/** Updates the progress bar. `detail` is shown after the bar. Without it, `done` and `total` must be bytes. */
type ProgressCallback = (done: number, total: number, detail?: string) => void;

export function describeIndexBuild({ phase, runsForMs, stagedBytes, totalBytes }: IndexBuildActivity): string {
  const work = {
    waiting: 'waiting for another index build',
    building: 'building',
    staging: `replicating, ${formatBytes(stagedBytes)} of ${formatBytes(totalBytes)}`,
    checking: 'checking and catching up',
  }[phase];
  return `${work} (${Math.round(runsForMs / 1000)} s)`;
}

/** Shows a progress bar while `work` runs, and erases it afterwards. */
export async function withProgress<T>(title: string, work: (update: ProgressCallback) => Promise<T>): Promise<T> {
  let lastMs = performance.now();
  let isDrawn = false;
  const update: ProgressCallback = (done, total, detail) => {
    if (!process.stderr.isTTY) return;
    const nowMs = performance.now();
    if (nowMs - lastMs < REDRAW_INTERVAL_MS) return;
    lastMs = nowMs;
    isDrawn = true;
    const part = total > 0 ? Math.min(1, done / total) : 1;
    const filled = Math.round(part * BAR_WIDTH);
    const bar = '#'.repeat(filled) + '.'.repeat(BAR_WIDTH - filled);
    const percent = String(Math.floor(part * 100)).padStart(3);
    const line = `${title} [${bar}] ${percent}% ${detail ?? formatBytes(done)}`;
    process.stderr.write(`\r${onOneLine(line).slice(0, (process.stderr.columns ?? 80) - 1)}\u001B[K`);
  };
  try {
    return await work(update);
  } finally {
    if (isDrawn) process.stderr.write('\r\u001B[K');
  }
}
