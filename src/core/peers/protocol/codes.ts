/** Numbers of the protocol between members (raft and disk spec sections 2 and 4.1), and limits for messages. */

import type { RaftEntryType } from '../../raft/index.ts';

export const messageType = {
  appendEntries: 1,
  appendEntriesResult: 2,
  requestVote: 3,
  requestVoteResult: 4,
  installSnapshot: 5,
  timeoutNow: 6,
  /** AppendEntries with page deltas. Sent only to dqlite-node members that announce support for it. */
  appendDeltas: 0xd701,
} as const;

/** The size of the two fields that precede each header: the message type and the header size. */
export const PREAMBLE_SIZE = 16;

export const ENTRY_TYPES: readonly (RaftEntryType | undefined)[] = [undefined, 'command', 'barrier', 'change'];

export const FLAG_DISRUPT_LEADER = 1;
export const FLAG_PRE_VOTE = 2;
export const FLAG_RESULT_OF_PRE_VOTE = 1;

export const APPEND_ENTRIES_SIZE = 40;
export const ENTRY_HEADER_SIZE = 16;

/** The upper 32 bits of 2^62. No log reaches that index, so a previous index of 2^62 or more marks a read probe. */
export const READ_PROBE_INDEX_HIGH_BITS = 0x40000000;

/** The maximum size of a message header, enough for about 262,000 entries. Newer C nodes have the same limit. */
export const HEADER_SIZE_MAX: number = 4 * 1024 * 1024;
/** Maximum entry data, after decoding, in a message with page deltas. It ensures that the encoded form fits in a header. */
export const DELTA_DATA_MAX: number = 2 * 1024 * 1024;
/** The maximum size of an entry's data. Newer C nodes have the same limit. */
export const ENTRY_SIZE_MAX: number = 500 * 1024 * 1024;
