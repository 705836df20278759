/** What a node reports about its cluster's witness. It is plain JSON. */

import type { Raft } from '../../raft/index.ts';
import type { WitnessKey } from './key.ts';

export interface WitnessState {
  /** A directory, or `s3://bucket/path`. */
  readonly location: string;
  /**
   * - `protected`: there are two voters, and either continues alone if the other is lost.
   * - `no-failover`: there are two voters, but the loss of either stops the cluster. `problem` has the reason.
   * - `one-copy`: there is one voter, so a commit is on one disk only.
   * - `majority`: there are three or more voters, which need no witness.
   * - `waiting`: this node cannot serve until another machine is back. `waiting` has the details.
   */
  readonly protection: 'protected' | 'no-failover' | 'one-copy' | 'majority' | 'waiting';
  /** Why the cluster is not protected, if this node knows. */
  readonly problem?: string | undefined;
  readonly waiting?: WitnessWait | undefined;
  /** The number of times that this node has taken over since it started. */
  readonly takeovers: number;
}

export interface WitnessWait {
  /** The machine that this node waits for. */
  readonly address: string;
  readonly reason: string;
  /** A description of the writes that running `recover` on this node would lose. */
  readonly loses: string;
}

/** Returns why a node without a leader waits for the voter at `address`; undefined if it is about to lead or follow. */
export function describeWait(address: string, raft: Raft, key: WitnessKey | undefined): WitnessWait | undefined {
  const { peer, decision, hasCaughtUp } = raft.witness;
  const wait = (reason: string, loses: string): WitnessWait => ({ address, reason, loses });
  if (peer === undefined || key?.lastStatus === 'superseded' || (key !== undefined && decision === peer.id)) {
    return wait('that machine has continued without this one', `every write that ${address} has committed alone`);
  }
  const possibleLoss = `any writes that ${address} has committed alone, if it has continued without this node`;
  if (key === undefined || decision === 'closed')
    return wait('the witness is not armed for the current membership', possibleLoss);
  if (decision !== undefined) return undefined;
  if (key.problem !== undefined) return wait(key.problem, possibleLoss);
  if (hasCaughtUp) return undefined;
  const reason = 'this node has not heard from it since its own start, so it cannot tell whether its data is current';
  return wait(reason, key.lastStatus === undefined ? possibleLoss : 'nothing, unless this directory is an old copy');
}
