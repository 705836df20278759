export { PeerWarnings } from './peer-warnings.ts';
export { Peers } from './peers.ts';
export type { PeerInbound, SnapshotReceiver } from './peer-inbound.ts';
