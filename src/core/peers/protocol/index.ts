/** Encodes and decodes the messages between members (docs/internals/raft-and-disk-format.md, section 2). */

export { ENTRY_SIZE_MAX, HEADER_SIZE_MAX } from './codes.ts';
export { BasePages, DeltaMismatchError, shouldUseDeltas } from './deltas.ts';
export { encodeDeltas, encodeInstallSnapshot, encodeMessage } from './encode.ts';
export { PeerParser, type PeerEvent } from './parser.ts';
