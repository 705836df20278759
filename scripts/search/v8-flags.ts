/** V8 settings that raise a simulation's seeds per CPU minute. They do not change its schedules. */

import { execFileSync } from 'node:child_process';

const FLAGS = [
  // Each simulated start allocates a WebAssembly memory, which would trigger a full collection.
  '--external-memory-accounted-in-global-limit',
  '--heap-growing-percent=300',
  // The other cores are busy with other seeds.
  '--single-threaded-gc',
  // Faults keep invalidating optimized code, so use the cheap optimizer sooner and the expensive one later.
  '--minimum-invocations-after-ic-update=50',
  '--invocation-count-for-turbofan=30000',
  // Faults cause thousands of expected errors. The command that reproduces a failure prints its stack.
  '--stack-trace-limit=0',
];

/** Returns the flags that this version of Node.js accepts. */
export function simulationFlags(): string[] {
  const help = execFileSync(process.execPath, ['--v8-options'], { encoding: 'utf8' });
  return FLAGS.filter(flag => help.includes(`\n  ${flag.split('=')[0]} `));
}
