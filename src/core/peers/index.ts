export { PeerWarnings } from './peer-warnings.ts';
export { Peers } from './peers.ts';
export type { PeerInbound, SnapshotReceiver } from './peer-inbound.ts';
export { SLOWEST_BYTES_PER_MS } from './peer-link.ts';
