/** The timeouts of a lease. They affect only how fast an application moves: fencing does not depend on time. */

export interface LeaseTimeouts {
  /** How often each supervisor reports to the leader. */
  readonly renewMs: number;
  /** If the holder is silent for this long, the leader checks whether its address still accepts connections. */
  readonly suspectMs: number;
  /** The timeout for the leader's connection attempt to a silent holder. */
  readonly probeMs: number;
  /** How long a new leader waits for a holder whose node has not acknowledged that leader. */
  readonly graceMs: number;
  /** If the holder is silent for this long, the leader grants the lease to another machine. */
  readonly expireMs: number;
  /** A holder that cannot renew for this long kills its application. It exceeds the slowest normal election. */
  readonly giveUpMs: number;
}

export const leaseTimeouts = (electionTimeoutMs: number): LeaseTimeouts => ({
  renewMs: 100,
  suspectMs: 300,
  probeMs: Math.max(400, electionTimeoutMs / 6),
  graceMs: Math.max(500, electionTimeoutMs / 6),
  expireMs: Math.max(1000, electionTimeoutMs),
  giveUpMs: 2 * electionTimeoutMs + 1000,
});
