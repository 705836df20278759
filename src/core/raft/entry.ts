/** Log entries, and the types of their index and term. */

/** Starts at 1; 0 means "before the first entry". */
export type Index = number;
export type Term = number;
/** Never 0. */
export type ServerId = bigint;

export type RaftEntryType = 'command' | 'barrier' | 'change';

export interface RaftEntry {
  readonly term: Term;
  readonly type: RaftEntryType;
  /**
   * A database command, an encoded configuration, or in a barrier 8 zero bytes. Some barriers carry a note instead, for
   * instance the identity of the cluster (raft and disk spec section 4.1). The length is a multiple of 8.
   */
  readonly data: Uint8Array;
}
