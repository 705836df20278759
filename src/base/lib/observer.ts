/** Receives the durations of operations, for metrics. Without an observer, nothing is measured. */
export interface DurationObserver {
  /** An SQL request was answered. `isChange` is true if it changed rows or waited for the write lock. */
  statementEnded(sql: Uint8Array, ms: number, isChange: boolean, database: Uint8Array): void;
  /** A write has waited this long for the write lock. */
  lockWaited(ms: number): void;
  /** An entry that this leader proposed was committed `ms` after the proposal. */
  entryCommitted(ms: number): void;
  /** A durable write of log entries took `ms`. */
  logWritten(ms: number): void;
}
