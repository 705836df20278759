/** Receives durations. If there is no observer, they are not measured. */
export interface DurationObserver {
  /** A request with SQL was answered. `isChange`: it has changed rows, or has waited for the write lock. */
  statementEnded(sql: Uint8Array, ms: number, isChange: boolean, database: Uint8Array): void;
  /** A write has waited this long for the write lock. */
  lockWaited(ms: number): void;
  /** An entry of this leader was committed this long after its proposal. */
  entryCommitted(ms: number): void;
  /** Entries were written to the log and are durable. */
  logWritten(ms: number): void;
}
