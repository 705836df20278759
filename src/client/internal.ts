/** Internal exports for the CLI and the other modules of this package. Users import `index.ts`. */

export { absentDatabase } from './query/absent-database.ts';
export { Cancellation } from './transport/cancellation.ts';
export { hasFeeds, ServerConnection } from './transport/connection.ts';
export { CopyStream, type CopiedPages, type CopyReceiver, type WantedCopy } from './local/mirror-stream.ts';
export { Dump } from './admin/dump.ts';
export { withEffect } from './transport/failure.ts';
export { fencingOptions, requireFencing, stateEpoch } from './transport/fencing.ts';
export { allServersAt, sleep, within, type ClientHost } from './host.ts';
export { clusterOf, leaderNamedBy, leads, membersOf } from './transport/leader.ts';
export { answersReport, askReport } from './admin/report.ts';
export { LeaderAccess } from './transport/leader-access.ts';
export { Plan, Plans } from './query/plan.ts';
export { openBatches } from './query/row-batches.ts';
export { AS_STORED, STORED_ROWS } from './values/row-decoder.ts';
export type { RowIterator } from './query/row-iterator.ts';
export {
  afterSending,
  askOutcome,
  hasReceipts,
  resumeSession,
  setTag,
  type Counters,
  type Progress,
  type Receipt,
  type Tag,
} from './transport/receipts.ts';
export { isDate } from './values/dates.ts';
export { real } from './values/real.ts';
export { STORED, type LeaderSession } from './transport/session.ts';
export type { Parameter } from './types.ts';
export { acceptsFiles, sendPiece } from './admin/upload.ts';
export { requestFork } from './admin/fork.ts';
export { holdLock, type HeldLock } from './transactions/held-lock.ts';
export {
  abandon,
  beginOwn,
  commitOwn,
  countersOf,
  leaveOwn,
  memberOf,
  probe,
  recommitOwn,
  takesPages,
  type ShippedPages,
  type OwnTransaction,
} from './transactions/shipped-transactions.ts';
export type { Reserved } from './pool/reserved.ts';
export { eachDatabase, listMatching } from './databases/each.ts';
