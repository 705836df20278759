/** V8 settings that raise a simulation's seeds per CPU minute. They do not change its schedules. */

export const SIMULATION_FLAGS: readonly string[] = [
  // Each simulated start allocates a WebAssembly memory, which would trigger a full collection.
  '--external-memory-accounted-in-global-limit',
  '--heap-growing-percent=300',
  // The other cores are busy with other tests.
  '--single-threaded-gc',
  // Faults keep invalidating optimized code, so use the cheap optimizer sooner and the expensive one later.
  '--minimum-invocations-after-ic-update=50',
  '--invocation-count-for-turbofan=30000',
];
