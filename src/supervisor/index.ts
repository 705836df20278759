export { addressText, parseEndpoint, type Endpoint } from './endpoint.ts';
export { askLease } from './lease-link.ts';
export { Machine, type MachineOptions } from './machine.ts';
