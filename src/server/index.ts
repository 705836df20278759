export { Acceptor, type AcceptorOptions } from './acceptor.ts';
export { Gateway } from './gateway.ts';
export type { GatewayNode, Requester } from './gateway-node.ts';
export type { ClientHandler, Inbound } from './inbound.ts';
export { membershipFailure } from './membership.ts';
export { RefusingHandler } from './refusing.ts';
export { ALWAYS_FREE, RequestMemory, SMALL_REQUEST_BYTES, type Sender } from './request-memory.ts';
export type { Successor } from './stream.ts';
export { Leases } from './leases.ts';
