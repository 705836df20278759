/**
 * A read token identifies the last log entry that was committed when it was issued, so a replica that has applied this
 * entry has all earlier writes. Tokens can pass through browsers, so they are untrusted input.
 */

export interface ReadToken {
  /** Empty if the cluster had no id yet. */
  readonly clusterId: string;
  readonly index: number;
}

/** Only change feeds need the `_term` suffix (`feed-position.ts`). Tokens in HTTP headers have none, and positions that applications have stored may have none. */
const TOKEN_PATTERN = /^([0-9a-f]{32})?-([0-9]{1,15})(?:_[0-9]{1,16})?$/;

/** Returns undefined for an invalid token. */
export function parseToken(text: string): ReadToken | undefined {
  const match = TOKEN_PATTERN.exec(text);
  return match === null ? undefined : { clusterId: match[1] ?? '', index: Number(match[2]) };
}

/** `term` is that of the entry at `index`. With it, a change feed can tell that the entry was lost in a recovery. */
export const formatToken = (clusterId: string | undefined, index: number, term?: number): string =>
  `${clusterId ?? ''}-${index}${term === undefined ? '' : `_${term}`}`;

/** Whether a token comes from a different cluster, in which case it refers to no write in this one. */
export const isFromOtherCluster = (token: ReadToken, clusterId: string | undefined): boolean =>
  token.clusterId !== '' && clusterId !== undefined && token.clusterId !== clusterId;

/** How far a node has applied the log. */
export interface ReplicaPosition {
  /** Undefined if the node does not know its cluster yet. */
  readonly clusterId: string | undefined;
  readonly index: number;
  /** The term of the entry at `index`, if it is known. */
  readonly term?: number | undefined;
}
