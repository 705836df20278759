export { Acceptor } from './acceptor.ts';
export { Gateway } from './gateway.ts';
export type { GatewayNode } from './gateway-node.ts';
export { membershipFailure, setWitness } from './node-requests.ts';
export { RejectingHandler } from './rejecting-handler.ts';
export { GUARANTEED_SHARES, RequestMemory, SMALL_REQUEST_BYTES, type RequestSender } from './request-memory.ts';
export type { ProtocolHandler } from './stream.ts';
export { Leases } from './leases.ts';
