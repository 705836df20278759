export { PeerWarnings } from './peer-warnings.ts';
export { Peers, type PeerEvents } from './peers.ts';
export type { PeerInbound, SnapshotReceiver } from './peer-inbound.ts';
