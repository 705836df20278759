/**
 * Every way in which the product executes a statement. The differential test uses code coverage to check that the route
 * of each path really takes it, and fails if a source file runs statements or publishes pages without being listed here.
 */

export interface ExecutionPath {
  readonly route: string;
  /** Relative to `src`, without the extension. */
  readonly file: string;
  /** A function in that file that runs only on this path. */
  readonly witness: string;
  /** The name of another path. The function must run in a thread that also takes that one. */
  readonly threadOf?: string | undefined;
}

const path = (route: string, file: string, witness: string, threadOf?: string): ExecutionPath => ({
  route,
  file,
  witness,
  threadOf,
});
const coldRead = (route: string, threadOf?: string): ExecutionPath =>
  path(route, 'core/pages/page-pool', 'copyCold', threadOf);
const spill = (route: string, threadOf?: string): ExecutionPath =>
  path(route, 'core/pages/write-set', '#spill', threadOf);

export const PATHS: Readonly<Record<string, ExecutionPath>> = {
  'read on a shared connection': path('inline', 'core/engine/session/shared-read', 'streamRead'),
  'read on a dedicated connection': path('inline', 'core/engine/session/dedicated-read', 'tryToBuffer'),
  'read on a connection that cannot move': path('inline', 'core/engine/session/dedicated-read', 'streamToClient'),
  'read in an optimistic transaction': path('optimistic', 'core/engine/runners/replay', 'read'),
  'read on a runner': path('runners', 'core/engine/runners/read-program', '#startJob'),
  'batch of chunks on a runner': path('runners', 'core/engine/runners/runner-read', 'receivedBatch'),
  'read on a reused connection': path('runners', 'core/sqlite/connection', 'refreshStatistics', 'read on a runner'),
  'read in a transaction, on a runner': path('runners', 'core/engine/session/dedicated-read', 'readOnRunner'),
  'read in the thread of a client': path('local-reads', 'core/engine/runners/in-process-reader', '#run'),
  'read in the thread of the synchronous driver': path('sync', 'drivers/sync/replicated/local-connection', 'rows'),
  'confirmation of a read': path('sync-mirror', 'drivers/sync/thread/read-confirmer', '#readIndex'),
  'read on a mirror': path('sync-mirror', 'drivers/sync/thread/mirror', '#applyUpdate'),
  'read on a partial mirror': path('sync-partial-mirror', 'drivers/sync/thread/mirror-pages', '#fetch'),
  'read that is stopped and moves to a runner': path('handover', 'core/engine/runners/read-program', '#startJob'),
  'live query': path('live', 'core/engine/live/run', 'runOnMainThread'),
  'live query on a runner': path('live', 'core/engine/live/run', 'runOnRunner'),
  'read over HTTP, on a runner': path('http-runners', 'core/engine/runners/read-program', '#startJob'),

  'write in a group': path('inline', 'core/engine/database/group-statements', 'run'),
  'write on a dedicated connection': path('inline', 'core/engine/session/dedicated-statements', '#runAfterGrant'),
  'write on a runner': path('runners', 'core/engine/runners/write-program', '#runWrite'),
  'write that is stopped and moves to a runner': path('handover', 'core/engine/session/long-write', 'done'),
  'write in the thread of the synchronous driver': path(
    'sync',
    'drivers/sync/replicated/local-transaction',
    'autocommit',
  ),
  'write whose journal is on disk': path('runners', 'base/host/blocking-file', 'read'),
  'online index': path('online-index', 'core/engine/online-index/checker', 'checkLast'),
  'file upload': path('inline', 'core/engine/database/upload', '#publishFinalTransaction'),

  'locked transaction': path('inline', 'core/engine/rows/run-statement', 'inSavepoint'),
  'transaction with a separate entry': path('separate-entries', 'core/pages/page-store', 'sealAtMark'),
  'lazy transaction': path('lazy', 'core/server/dispatcher', '#beginAndExecute'),
  'early response': path('early-responses', 'core/engine/session/response', 'respondEarly'),
  'read of a lock holder on an uncommitted version': path(
    'early-responses',
    'core/engine/session/early-responses',
    'allowsRead',
  ),
  'write on a shadow connection': path('early-responses', 'core/engine/database/shadow', 'write'),
  'read at the lock barrier': path('early-responses', 'core/engine/session/shared-read', 'readBeforeBarrier'),
  'transaction in one text, on a runner': path('one-text-runners', 'core/engine/statistics/meter', 'recordScript'),
  'transaction in one text that is stopped and moves': path(
    'one-text-handover',
    'core/engine/session/moved-transaction',
    'begin',
  ),
  'transaction on a runner': path('runners', 'core/engine/runners/hosted-transaction', '#execute'),
  'transaction over HTTP, on a runner': path('http-runners', 'core/engine/runners/hosted-transaction', '#execute'),
  'transaction that may move': path('inline', 'core/engine/session/statement-step', 'runRecorded'),
  'read in a transaction on a runner': path('runners', 'core/engine/runners/hosted-transaction', '#beginQuery'),
  'transaction that is stopped, and replayed on a runner': path(
    'handover',
    'core/engine/runners/replay',
    'replay',
    'transaction on a runner',
  ),
  'optimistic transaction that is replayed on a runner': path(
    'optimistic-moved',
    'core/engine/runners/replay',
    'replay',
    'transaction on a runner',
  ),
  'failed write that a replay skips': path('moved-transactions', 'core/engine/runners/replay', 'openJournal'),
  'record in a temporary file': path('moved-transactions', 'core/engine/session/transaction-record', '#writePending'),
  'transaction that returns from a runner': path(
    'moved-transactions',
    'core/engine/session/moved-transaction',
    '#moveBack',
  ),
  'optimistic transaction, replayed in a group': path(
    'optimistic',
    'core/engine/session/optimistic-transaction',
    'runInGroup',
  ),
  'optimistic transaction, replayed alone': path(
    'optimistic',
    'core/engine/session/optimistic-transaction',
    'convertToLocked',
  ),
  'transaction that ships pages': path('sync', 'core/engine/session/shipped-pages', 'shipPages'),
  'transaction in the thread of a client': path('granted', 'core/engine/granted/transaction', '#changesOf'),
  'granted transaction on an uncommitted version': path('granted', 'core/engine/granted/transaction', '#isEarly'),
  'granted transaction that waits for a commit': path('granted', 'core/engine/granted/transaction', 'versionCommitted'),
  'granted transaction that moves to the leader': path(
    'granted',
    'core/engine/session/moved-transaction',
    'replayGranted',
  ),
  'synchronous transaction at the leader': path('sync-fallback', 'drivers/sync/replicated/cursors', 'toSafeNumbers'),
  'statement of the sqlite3 API': path('sqlite3', 'drivers/sync/sqlite3/replicated', '#call'),
  'statement of the libsql API': path('libsql', 'drivers/sync/libsql/index', '#execute'),
  "read after a sibling's commit": path('libsql', 'drivers/sync/thread/databases', '#refreshReplica'),
  'request on a channel': path('cluster', 'protocol/multiplex/channel', 'receive'),
  'read with evidence': path('read-evidence', 'core/raft/evidence', 'provesLeadership'),
  'page delta': path('cluster', 'core/peers/protocol/deltas', 'applyPageDelta'),

  'cold read': coldRead('paged-inline', 'write in a group'),
  'cold read on a runner': coldRead('paged-runners', 'read on a runner'),
  'cold read in the thread of a client': coldRead('paged-local-reads', 'read in the thread of a client'),
  'cold read in the thread of the synchronous driver': coldRead(
    'paged-sync',
    'read in the thread of the synchronous driver',
  ),
  'trial run': path('prefetch', 'core/engine/database/shadow', '#stepOnCachedPages'),
  'request that waits for pages': path('prefetch', 'core/engine/session/response', 'waitForPages'),
  'write that spills': spill('paged-inline'),
  'read of a spilled page': path('paged-inline', 'core/pages/version-writer', 'read'),
  'write that spills on a runner': spill('paged-runners', 'pages of a runner'),
  'pages of a runner': path('paged-runners', 'core/pages/page-store', 'exportBatch'),
  'optimistic transaction that spills': spill('paged-local-reads'),
  'shipped pages that spill': spill('paged-sync', 'transaction that ships pages'),
  eviction: path('paged-inline', 'core/pages/page-store', 'evict'),
  'sweep of the page file': path('paged-inline', 'core/pages/slots', '#finishSweep'),
};

/** Calls that run a client's statement or publish a version. */
export const EXECUTES: RegExp = /\b(?:bindParameters|runRequest|runStatement|new RowCursor|changes\.publish(?:ed)?)\(/;

/** Files with such calls that only serve the paths above. */
export const SHARED: readonly string[] = [
  'core/engine/database/database',
  'core/engine/database/write-group',
  'core/engine/online-index/script',
  'core/engine/rows/bind',
  'core/engine/rows/spool',
  'core/engine/session/runner-pages',
  'drivers/sync/replicated/local-statements',
];
