export { spawnFailure, type InstanceMonitor, type StartingInstance } from './application-process.ts';
export { addressText, parseEndpoint, probeEndpoint, type Endpoint } from './endpoint.ts';
export { requestLease } from './lease-client.ts';
export { Machine, type MachineOptions } from './machine.ts';
export { commandTask } from './command-check.ts';
