/** V8 settings that raise a simulation's seeds per CPU minute. They do not change its schedules. */

import { execFileSync } from 'node:child_process';

const FLAGS = [
  // Each simulated start allocates a WebAssembly memory, which would trigger a full collection.
  '--external-memory-accounted-in-global-limit',
  '--heap-growing-percent=300',
  // The other cores are busy with other tests.
  '--single-threaded-gc',
  // Faults keep invalidating optimized code, so use the cheap optimizer sooner and the expensive one later.
  '--minimum-invocations-after-ic-update=50',
  '--invocation-count-for-turbofan=30000',
];

const help = execFileSync(process.execPath, ['--v8-options'], { encoding: 'utf8' });

/** The flags that this version of Node.js accepts. */
export const SIMULATION_FLAGS: readonly string[] = FLAGS.filter(flag => help.includes(`  ${flag.split('=')[0]} `));
