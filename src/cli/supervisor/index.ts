export { spawnFailure, type InstanceMonitor, type InstanceStart } from './application-process.ts';
export { addressText, parseEndpoint, probe, type Endpoint } from './endpoint.ts';
export { requestLease } from './lease-client.ts';
export { Machine, type MachineOptions } from './machine.ts';
