/** Internal exports for the layers above the client. Users import `index.ts`. */

export { DumpReader } from './admin/dump.ts';
export { isDqliteNode } from './transport/connection.ts';
export { requestReport, requestFork, requestUploadBase, uploadChunk } from './admin/requests.ts';
export { checkDatabaseExists } from './admin/cluster.ts';
export { abortableGenerator } from './changes/feed.ts';
export { eachDatabase, listMatching } from './databases/each.ts';
export type { ClientHost } from './host.ts';
export { TRANSACTION_OPTIONS, unknownOptionError } from './options.ts';
export { isProblem } from './migrations/plan.ts';
export { HISTORY_TABLE_NAME, UNSUPPORTED_HISTORY_TABLE_NAME } from './migrations/tools.ts';
export { isCompleteWrite } from './parsing/complete-write.ts';
export { NumberedParameters } from './parsing/numbered-parameters.ts';
export { objectUses } from './parsing/object-use.ts';
export { mayTakeLock, ParsedSql, ParsedSqlCache } from './parsing/parsed-sql.ts';
export { openBatches } from './query/row-batches.ts';
export type { RowIterator } from './query/row-iterator.ts';
export { holdLock, type HeldLock } from './held-lock.ts';
export { CollectingCall } from './transport/call.ts';
export { Cancellation } from './transport/cancellation.ts';
export { expectKind, WireConnection } from './transport/connection.ts';
export { EvidenceSampler, type AskForEvidence } from './evidence.ts';
export { isBusy, withOutcome } from './transport/failure.ts';
export { fencingOptions, instanceEpochOf, requireFencing, sendEpoch } from './transport/fencing.ts';
export { nextTag, type AcknowledgedTag } from './transport/receipts.ts';
export { ROLES } from './transport/leader.ts';
export { LeaderAccess } from './admin/leader-access.ts';
export { plainSql, BEGIN_IMMEDIATE, COMMIT, ROLLBACK, STORED_FORMAT, type LeaderSession } from './transport/session.ts';
export {
  AS_STORED,
  BOOLEAN_FILTER,
  LARGE_AS_BIGINT,
  STORED_ROW_OPTIONS,
  type BooleanFilter,
} from './values/row-decoder.ts';
export { copyParameter } from './values/parameters.ts';
export { setBuilderCheck } from './transactions/returned-queries.ts';
export { RetryPlan } from './transactions/retry-plan.ts';
export type { AttemptOptions } from './transactions/transaction-runner.ts';
