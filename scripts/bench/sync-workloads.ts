/** What the benchmark `sync` and its load process share. */

import type { Limit } from './plan.ts';

export type SyncWorkload = 'read' | 'range' | 'scan' | 'insert' | 'transaction' | 'bulk' | 'json';

/** `rows`: how many a call inserts. `weight`: how many warm-up calls it counts as, because its code runs in a loop. */
export const SYNC_WORKLOADS: Readonly<Record<SyncWorkload, { label: string; rows: number; weight: number }>> = {
  read: { label: 'one row by primary key', rows: 0, weight: 1 },
  range: { label: '100 rows', rows: 0, weight: 1 },
  scan: { label: 'scan of 10,000 rows', rows: 0, weight: 500 },
  insert: { label: 'autocommit `INSERT`', rows: 1, weight: 1 },
  transaction: { label: 'BEGIN, SELECT, INSERT, COMMIT', rows: 1, weight: 4 },
  bulk: { label: 'each of 500 `INSERT`s in a transaction', rows: 500, weight: 500 },
  json: { label: 'per row of a 500-row `INSERT` with `json_each`', rows: 500, weight: 500 },
};

export interface SyncRequest extends Limit {
  readonly workload: SyncWorkload;
  /** Afterwards, checks that the database holds what all calls so far have written. */
  readonly verify?: boolean;
}

/** Microseconds per call, or per row if a call inserts several. */
export interface SyncTurn {
  /** CPU time of all threads of the application, including its node. */
  readonly cpuUs: number;
  readonly us: number;
}
