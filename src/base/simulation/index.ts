/** The exports of the simulated host. */

export { SimulatedObjectStore, type ObjectFaults } from './objects.ts';
export { SimulatedClock } from './clock.ts';
export type { SimulatedConnection } from './connection.ts';
export type { Disk } from './disk.ts';
export { needsSpace, type DiskFault, type OperationKind } from './faults.ts';
export { SimulatedFiles, type SimulatedFilesOptions } from './files.ts';
export { simulatedHost, type SimulatedHost, type SimulatedHostOptions } from './host.ts';
export { SimulatedNetwork, type NetworkOptions } from './network.ts';
export type { SimulatedNet } from './net.ts';
export { randomStreamFor } from './random.ts';
export { Scheduler } from './scheduler.ts';
export { SimulatedThreads } from './threads.ts';
