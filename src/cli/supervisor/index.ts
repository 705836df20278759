export { spawnFailure, type Oversight, type InstanceStart } from './application-process.ts';
export { addressText, parseEndpoint, probe, type Endpoint } from './endpoint.ts';
export { askLease } from './lease-link.ts';
export { Machine, type MachineOptions } from './machine.ts';
