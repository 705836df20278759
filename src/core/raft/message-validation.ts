/**
 * Rejects messages that no version of dqlite would ever send. Accepting such a message could exhaust the terms or indexes, or
 * leave a log with which no node can win an election.
 */

import { voters } from './configuration.ts';
import type { RaftMessage } from './messages.ts';
import type { LogIndex, RaftPeer, Term } from './types.ts';

/** How far a message's term may be ahead of this node's term. At one election per second, this gap takes half a year. */
const MAX_TERM_GAP = 2 ** 24;
/** The highest term that a node accepts while its own term is still 0. */
const MAX_FIRST_TERM = 2 ** 52;
/** The highest index at which a snapshot may end. At a million entries per second, reaching it takes nine years. */
const MAX_INDEX: LogIndex = 2 ** 48;

/** Returns why the message must be rejected; undefined if it may be handled. `term` is this node's current term. */
export function messageError(from: RaftPeer, message: RaftMessage, term: Term): string | undefined {
  if (message.term > (term === 0 ? MAX_FIRST_TERM : term + MAX_TERM_GAP)) {
    return `its term ${message.term} is too far from this node's term ${term}`;
  }
  switch (message.kind) {
    case 'appendEntries': {
      let newest = message.previousTerm;
      for (const entry of message.entries) newest = Math.max(newest, entry.term);
      return newest > message.term
        ? `it sent an entry from term ${newest}, but its own term is ${message.term}`
        : undefined;
    }
    case 'requestVote':
      if (message.candidate !== from.id) return `it requested votes on behalf of node ${message.candidate}`;
      return message.lastTerm > message.term
        ? `its last entry has term ${message.lastTerm}, but its own term is ${message.term}`
        : undefined;
    case 'installSnapshot':
      if (message.lastIndex > MAX_INDEX) return `its snapshot's last index ${message.lastIndex} is out of range`;
      if (message.lastTerm > message.term) {
        return `its snapshot ends with term ${message.lastTerm}, but its own term is ${message.term}`;
      }
      return voters(message.configuration).length === 0 ? 'its snapshot has a configuration without voters' : undefined;
    default:
      return undefined;
  }
}
