/**
 * Read tokens. A token names the last entry that was committed when a program asked for it, so a copy that has applied
 * this entry has all writes from before. A token can travel through browsers, so its text may be anything.
 */

export interface ReadToken {
  /** Empty if the cluster had no identity yet. */
  readonly clusterId: string;
  readonly index: number;
}

const TOKEN = /^([0-9a-f]{32})?-([0-9]{1,15})$/;

/** Returns undefined for text that is no token. */
export function parseToken(text: string): ReadToken | undefined {
  const match = TOKEN.exec(text);
  return match === null ? undefined : { clusterId: match[1] ?? '', index: Number(match[2]) };
}

export const formatToken = (clusterId: string | undefined, index: number): string => `${clusterId ?? ''}-${index}`;

/** Whether a token is of another cluster than the one with this identity. Then it stands for no write. */
export const isForeign = (token: ReadToken, clusterId: string | undefined): boolean =>
  token.clusterId !== '' && clusterId !== undefined && token.clusterId !== clusterId;

/** How far a node has applied the log. */
export interface ReplicaPosition {
  /** Undefined if the node does not know its cluster yet. */
  readonly clusterId: string | undefined;
  readonly index: number;
}
