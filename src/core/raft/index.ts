export * from './configuration.ts';
export { PROBE_ALL_AFTER_MS } from './confirmation.ts';
export { acceptsDeltas, withDeltas } from './features.ts';
export type * from './messages.ts';
export { RaftLog } from './raft-log.ts';
export type { LoadedState } from './options.ts';
export { Raft } from './raft.ts';
export { decodeDemotion } from './restoration.ts';
export type * from './types.ts';
