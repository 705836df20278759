/** The tags with which a client finds out whether a write was committed after its response was lost (design rules, "Receipts"). */

import type { ClientHost } from '../host.ts';

/** Identifies a request in its receipt. */
export interface Tag {
  readonly writer: bigint;
  readonly sequence: number;
}

/** A tag that the leader has acknowledged. `since` is a log entry that was committed before the tagged request was sent. */
export interface AcknowledgedTag extends Tag {
  readonly since: number;
}

/** Returns the tag that follows `previous`, or the first tag of a new writer. */
export function nextTag(previous: Tag | undefined, { random }: Pick<ClientHost, 'random'>): Tag {
  const { writer = (BigInt(random.uint32()) << 32n) | BigInt(random.uint32()), sequence = 0 } = previous ?? {};
  return { writer, sequence: sequence + 1 };
}
