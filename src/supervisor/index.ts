export { addressText, parseEndpoint, type Endpoint } from './endpoint.ts';
export { askLease } from './leader-link.ts';
export { Machine, type MachineOptions } from './machine.ts';
