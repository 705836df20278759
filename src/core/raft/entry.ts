/** Log entries, and the types of their index and term. */

/** A log index. The first entry has index 1; 0 means "before the first entry". */
export type LogIndex = number;
export type Term = number;
/** The id of a cluster member, which is never 0. */
export type ServerId = bigint;

export type RaftEntryType = 'command' | 'barrier' | 'change';

export interface RaftEntry {
  readonly term: Term;
  readonly type: RaftEntryType;
  /**
   * A database command, an encoded configuration, or 8 zero bytes for a barrier. Some barriers carry metadata instead, such as
   * the cluster identity (raft and disk spec section 4.1). The length is a multiple of 8.
   */
  readonly data: Uint8Array;
}
