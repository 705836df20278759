/**
 * Keeps the cores busy with test files. Some files use several cores, and others mostly wait for timeouts, so any fixed
 * concurrency either leaves cores idle or starves tests that depend on timing.
 */

import os from 'node:os';

const CORES = os.availableParallelism();
const MIN_RUNNING = CORES + 1;
const MAX_RUNNING = 3 * CORES;
const SAMPLE_MS = 500;
/** An additional file starts if the idle time of the last sample amounts to this much of one core. */
const MIN_IDLE_CORES = 0.3;

const totalIdleMs = (): number => os.cpus().reduce((sum, { times }) => sum + times.idle, 0);

/** Starts the items in order, and resolves when all have finished. */
export async function runQueue<T>(items: readonly T[], run: (item: T) => Promise<void>): Promise<void> {
  const waiting = [...items];
  const running = new Set<Promise<void>>();
  const startNext = (): void => {
    const finished: Promise<void> = run(waiting.shift()!).then(() => {
      running.delete(finished);
      fill();
    });
    running.add(finished);
  };
  const fill = (): void => {
    while (waiting.length > 0 && running.size < MIN_RUNNING) startNext();
  };
  let lastIdleMs = totalIdleMs();
  const sampler = setInterval(() => {
    const idleMs = totalIdleMs();
    const hasIdleCore = idleMs - lastIdleMs >= MIN_IDLE_CORES * SAMPLE_MS;
    lastIdleMs = idleMs;
    if (hasIdleCore && waiting.length > 0 && running.size < MAX_RUNNING) startNext();
  }, SAMPLE_MS);
  try {
    fill();
    while (running.size > 0) await Promise.all(running);
  } finally {
    clearInterval(sampler);
  }
}
