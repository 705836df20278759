#!/usr/bin/env node
/**
 * The executable. It gives a serving command threads for background reads (`base/host/thread-pool.ts`). It is CommonJS, because
 * loading an ES module already starts libuv's thread pool. Old versions of Node must be able to parse it.
 */

const POOL_SIZE = 20;

function sizeThreadPool(): void {
  const fs = process.getBuiltinModule('node:fs');
  // The additional stacks would take 128 MiB of `ulimit -d` or `ulimit -v`, although they are hardly used.
  if (/^Max (?:data size|address space) +\d/m.test(fs.readFileSync('/proc/self/limits', 'latin1'))) return;
  const countThreads = (): number => fs.readdirSync('/proc/self/task').length;
  const threadsBefore = countThreads();
  process.env['UV_THREADPOOL_SIZE'] = String(POOL_SIZE);
  try {
    // The first asynchronous call starts the pool.
    fs.access(__filename, () => {});
  } finally {
    // Child processes must not inherit the size.
    delete process.env['UV_THREADPOOL_SIZE'];
  }
  // A preloaded module may have started the pool with its default size.
  if (countThreads() - threadsBefore < POOL_SIZE) return;
  process.getBuiltinModule('node:worker_threads').setEnvironmentData('dqlite-node:thread-pool-size', POOL_SIZE);
}

try {
  const isServing = process.argv[2] === 'serve' || process.argv[2] === 'run';
  if (isServing && process.env['UV_THREADPOOL_SIZE'] === undefined) sizeThreadPool();
} catch {
  // The system has no /proc, or Node is too old, which `main.ts` reports.
}
void import('./main.ts');
