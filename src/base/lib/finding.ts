/** The warnings and problems that a node reports. They determine the health of the cluster. */

export interface Finding {
  /** A stable name in kebab case, for alerts. The troubleshooting guide lists all kinds. */
  readonly kind: string;
  /**
   * A `warning` endangers no data, and the cluster stays healthy. A `problem` makes it unhealthy. `unsafe-restart` is a
   * problem that a rolling restart must also wait for.
   */
  readonly severity: 'warning' | 'problem' | 'unsafe-restart';
  /** What is wrong and what to do, starting in lower case. `status` puts the node's address in front of it. */
  readonly message: string;
  /** The address of the member that this node cannot reach. `status` omits the finding while that member is down. */
  readonly peer?: string | undefined;
}
