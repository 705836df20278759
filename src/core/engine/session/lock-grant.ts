/**
 * Lets the holder of the write lock run its transaction in its own thread (design rules, "Lock grants"). To the leader it is an
 * ordinary locked transaction, which ends with shipped pages, or continues here after a replay of the holder's writes.
 */

import { SQLITE_MISUSE } from '../../../base/lib/sqlite-codes.ts';
import { MIB } from '../../../base/lib/bytes.ts';
import { GRANT_LIMITS, replayBytesOf } from '../../../protocol/wire/index.ts';
import type { DeclineReason, GrantResponse, ReplayRequest } from '../../../protocol/wire/index.ts';
import { packPages } from '../../pages/index.ts';
import { pageFileError, SqlError } from '../../sqlite/index.ts';
import type { EngineOptions } from '../options.ts';
import { executionRequest } from '../rows/request.ts';
import { countersOf } from '../rows/run-statement.ts';
import { PERMISSION_LEVEL } from '../text/permission-levels.ts';
import { REPLAYED_KINDS, statementKind, type SqlSource } from '../text/sql-text.ts';
import type { ClientState, HeldGrant } from './client-state.ts';
import { checkCounters } from './shipped-pages.ts';
import { TransactionRecord } from './transaction-record.ts';

/** The holder contacts the leader only every 100 ms, so a shorter idle timeout would be too imprecise. */
const MIN_IDLE_TIMEOUT_MS = 1000;
/** A statement that has met its time limit in the application's thread must meet this node's too. */
const MIN_STATEMENT_MS = 10 * GRANT_LIMITS.statementMs;
const MIN_HEAP_BYTES = 64 * MIB;
/** The digest of a statement that has succeeded (`checkOf`). */
const RESULT_DIGEST = /^\d[\d ]{0,63}$/;
const MAX_DIGEST_LENGTH = 64;

/** The part of the response to GRANT that describes the newest version. */
export type GrantedState = Pick<GrantResponse, 'isCommitted' | 'index' | 'lastIndex' | 'size' | 'pages'>;

/** Whether a transaction could exceed one of this node's limits in the application's thread, and not notice it. */
function hasLowerLimits(options: EngineOptions): boolean {
  const { sqlite } = options;
  const isShorter = (ms: number, minMs: number): boolean => ms !== 0 && ms < minMs;
  return (
    isShorter(options.transactionIdleTimeoutMs, MIN_IDLE_TIMEOUT_MS) ||
    isShorter(options.maxStepMs, MIN_STATEMENT_MS) ||
    isShorter(options.maxStatementMs, MIN_STATEMENT_MS) ||
    Math.min(options.maxSpoolBytes, options.maxRowBytes, options.maxUnreadBytes) < GRANT_LIMITS.resultBytes ||
    Math.min(sqlite.tempBytesPerConnection, sqlite.tempBytes) < GRANT_LIMITS.tempBytes ||
    sqlite.maxValueBytes < GRANT_LIMITS.valueBytes ||
    sqlite.maxTriggers < GRANT_LIMITS.triggers ||
    sqlite.cacheKib <= GRANT_LIMITS.cacheKib ||
    sqlite.heapBytes < MIN_HEAP_BYTES
  );
}

function declineReasonOf(client: ClientState): DeclineReason | undefined {
  const { engine, database } = client;
  if (!client.inTransaction) return 'aborted';
  if (client.level < PERMISSION_LEVEL.owner) return 'permission';
  if (client.dependsOnConnection || client.timeZone !== undefined) return 'connection-state';
  // Shipped pages count as a write of every row, with which optimistic transactions would conflict.
  if (client.prefersOptimistic || database.recentWrites.isRecording) return 'optimistic';
  if (database.committedBytes === 0) return 'empty';
  return hasLowerLimits(engine.options) ? 'limits' : undefined;
}

/**
 * Must be called when the response to GRANT may be sent. `isOnLeader` is true if the holder reads this node's replica, which has
 * every commit already.
 */
export function grantLock(client: ClientState, isOnLeader: boolean): GrantedState | DeclineReason {
  const reason = declineReasonOf(client);
  if (reason !== undefined) return reason;
  const { database, engine } = client;
  const { store } = database;
  // The response has waited for a commit unless the pages were grantable at BEGIN. They may have become a backlog since then.
  const numbers = store.uncommittedPages();
  if (numbers === undefined) return 'lagging';
  const recent = isOnLeader ? undefined : database.recentCommits.extend(numbers);
  const base = recent ?? { index: database.changedIndex, lastIndex: engine.committedIndex! };
  const isEarly = store.newest !== store.committed;
  try {
    const pages = packPages([...numbers], page => store.page(page, store.newest));
    client.transaction.grant = { index: base.index, isEarly, recordBytes: 0 };
    return { ...base, isCommitted: Number(!isEarly), size: store.size, pages };
  } catch (error) {
    if (pageFileError(error) instanceof SqlError) return 'slow-disk';
    throw error;
  }
}

/** Returns the grant of a transaction that still runs in the client's thread. Throws SqlError. */
export function heldGrantOf(client: ClientState): HeldGrant {
  if (client.abortCause !== undefined) throw client.abortedError(client.abortCause);
  const { grant } = client.transaction;
  if (grant !== undefined && !client.hasShippedPages) return grant;
  throw new SqlError(SQLITE_MISUSE, 'HOLD and REPLAY must follow GRANT, before any statement or CHANGES');
}

/** Handles REPLAY: records a write of the holder, which the transaction's next statement replays first. Throws SqlError. */
export function recordGrantedWrite(client: ClientState, source: SqlSource, request: ReplayRequest): void {
  const grant = heldGrantOf(client);
  const { sql, parameters, wallMs, seed, isQuery, resultDigest, changesDigest } = request;
  const kind = statementKind(sql);
  grant.recordBytes += replayBytesOf(sql, parameters);
  if (sql.length > GRANT_LIMITS.sqlBytes || grant.recordBytes > GRANT_LIMITS.recordBytes)
    throw new SqlError(SQLITE_MISUSE, 'REPLAY exceeds the size limit of a granted transaction');
  if (!REPLAYED_KINDS.has(kind)) throw new SqlError(SQLITE_MISUSE, 'REPLAY accepts only row changes and savepoints');
  const isValid = isQuery <= 1 && Number.isSafeInteger(wallMs) && changesDigest.length <= MAX_DIGEST_LENGTH;
  if (!isValid || !RESULT_DIGEST.test(resultDigest)) throw new SqlError(SQLITE_MISUSE, 'REPLAY has an invalid field');
  checkCounters(request);
  if (client.record === undefined) client.startRecord(new TransactionRecord(client, true));
  const mode = isQuery === 1 ? 'query' : 'script';
  const input = {
    job: client.record!.jobOf(executionRequest(source, mode, parameters)),
    mode,
    offset: 0,
    usedParameters: 0,
    timeAndSeed: { wallMs, seed: seed.slice() },
    counters: countersOf(client),
    flags: client.connection().flags,
    foreignKeyGuard: 'none',
  } as const;
  client.record!.add({ input, check: { resultDigest, changesDigest, rowid: request.lastInsertId } });
  client.copyCounters(request);
  client.database.lastRespondedEarly = grant.isEarly;
  const { transaction } = client;
  transaction.needsReplay = transaction.hasMoved = transaction.mayHaveWritten = true;
  if (kind === 'change') transaction.writes++;
}
