/** Receives durations. If there is no observer, they are not measured. */
export interface DurationObserver {
  /** An SQL request was answered. `isChange` is true if it changed rows or waited for the write lock. */
  statementEnded(sql: Uint8Array, ms: number, isChange: boolean, database: Uint8Array): void;
  /** A write has waited this long for the write lock. */
  lockWaited(ms: number): void;
  /** An entry of this leader was committed this long after its proposal. */
  entryCommitted(ms: number): void;
  /** Entries were written to the log and are durable. */
  logWritten(ms: number): void;
}
