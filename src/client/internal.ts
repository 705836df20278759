/**
 * Exports for the command line and the tools of this project: single sessions, and rows as they arrive. Not published:
 * users import `index.ts`.
 */

export { absentDatabase } from './absent-database.ts';
export { Cancellation } from './cancellation.ts';
export { ServerConnection } from './connection.ts';
export { CopyStream, type CopiedPages, type CopyReceiver } from './copy-stream.ts';
export { Dump } from './dump.ts';
export { withEffect } from './failure.ts';
export { allServersAt, sleep, type ClientHost } from './host.ts';
export { clusterOf, leads } from './leader.ts';
export { askReport } from './report.ts';
export { LeaderAccess } from './leader-access.ts';
export { Plan, Plans } from './plan.ts';
export { openBatches } from './row-batches.ts';
export { STORED_ROWS } from './row-decoder.ts';
export {
  askOutcome,
  hasReceipts,
  resumeSession,
  setTag,
  type Counters,
  type Progress,
  type Receipt,
  type Tag,
} from './receipts.ts';
export { real } from './real.ts';
export { BEGIN, STORED, type Session } from './session.ts';
export type { Parameter } from './types.ts';
export { acceptsFiles, sendPiece } from './upload.ts';
export { holdLock, type HeldLock } from './held-lock.ts';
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
  type BroughtPages,
  type OwnTransaction,
} from './own-transactions.ts';
export type { Reserved } from './reserved.ts';
