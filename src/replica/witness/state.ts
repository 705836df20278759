/** What a node reports about its cluster's witness. It is plain JSON. */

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
  /** How often this node has taken over since its start. */
  readonly takeovers: number;
}

export interface WitnessWait {
  /** The machine that this node waits for. */
  readonly address: string;
  readonly reason: string;
  /** What `recover` on this node would lose. */
  readonly loses: string;
}
