/**
 * Sends a lock holder's response before the previous holders' writes are committed, if the statement has the same result on the
 * committed version (design rules, "Early responses"). Every statement still runs on the newest version. This file only decides
 * whether its response waits.
 */

import type { ByteWriter } from '../../../base/lib/bytes.ts';
import type { StatementKind } from '../../../base/sql/statements.ts';
import { STMT_FOREIGN_KEY_ACTION, STMT_RANDOM, type ClientCounters, type SqlStatement } from '../../sqlite/index.ts';
import type { ReplicatedDatabase } from '../database/database.ts';
import { sameRows, type ShadowClient, type ShadowWrite } from '../database/shadow.ts';
import { executionRequest, type ExecutionRequest } from '../rows/request.ts';
import { countersOf } from '../rows/run-statement.ts';

/** The STMT_* flags that allow an early response. A statement with any other may depend on page 1 or the connection, or be slow. */
const ELIGIBLE_FLAGS = STMT_RANDOM | STMT_FOREIGN_KEY_ACTION;
/** Limits on the number and size of the writes that are repeated on the shadow connection to compare results. */
const MAX_WRITES = 16;
const MAX_WRITE_BYTES = 64 * 1024;
/** The maximum gap between the real and the shadow rowid. A larger gap would leak an uncommitted explicit rowid. */
const MAX_SKIPPED_ROWIDS = 256;

interface LockHoldingClient extends ShadowClient {
  readonly engine: ShadowClient['engine'] & { guard(work: () => void): void };
  readonly database: ReplicatedDatabase;
  readonly hasConnectionState: boolean;
  readonly transaction: { readonly mayHaveWritten: boolean; readonly writes: number };
}

/** Decides which responses of a transaction may be sent early. One instance exists for as long as it holds the lock. */
export class EarlyResponses {
  readonly #client: LockHoldingClient;
  /** The client's counters before the first of `#writes`. */
  readonly #countersBefore: ClientCounters;
  /** Whether the transaction wrote before it got the lock. If so, `#writes` is incomplete. */
  readonly #wroteBeforeLock: boolean;
  readonly #writes: ExecutionRequest[] = [];
  /** How many of `#writes` the shadow transaction has run. Undefined until it begins. */
  #replayedCount: number | undefined = undefined;
  /** Whether an inserted row got a different rowid in the shadow transaction, so that the two transactions' rows differ. */
  #hasDiverged = false;

  /** Must be created before the first statement that may be answered early. */
  constructor(client: LockHoldingClient) {
    this.#client = client;
    this.#countersBefore = countersOf(client);
    this.#wroteBeforeLock = client.transaction.mayHaveWritten;
  }

  /** Returns whether a statement can be answered early at all. */
  isEligible({ sqlFlags, isReadOnly, columnCount }: SqlStatement, kind: StatementKind): boolean {
    const { database } = this.#client;
    const isPlain = (sqlFlags & ~ELIGIBLE_FLAGS) === 0 && (isReadOnly ? columnCount > 0 : kind === 'change');
    return isPlain && !database.batches.hasBacklog && database.hasCommittedSchema(database.store.newest);
  }

  /** Returns whether the rows of a read may be sent now. */
  allowsRead(statement: SqlStatement, request: ExecutionRequest, rows: ByteWriter): boolean {
    if (this.#sawOnlyCommittedPages(statement)) return true;
    const client = this.#client;
    if (this.#hasDiverged || !this.#replayWrites(this.#writes.length)) return false;
    return client.database.committedShadow.returnsSameRows(rows, request, client);
  }

  /** Returns whether the response to a successful write may be sent now. The client's counters must be up to date. */
  allowsWrite(statement: SqlStatement, request: ExecutionRequest, rows: ByteWriter | undefined): boolean {
    this.#recordWrite(request);
    if (this.#sawOnlyCommittedPages(statement)) return true;
    if (!this.#replayWrites(this.#writes.length - 1)) return false;
    const client = this.#client;
    const shadow = this.#replayNextWrite();
    if (shadow === undefined || shadow.changes !== client.changes || !sameRows(rows, shadow.rows)) return false;
    if (shadow.lastInsertId === client.lastInsertId && !this.#hasDiverged) return true;
    // The rowids differ. An early response is still valid if SQLite only skipped rowids that are unused in the committed
    // version, like a sequence with gaps.
    this.#hasDiverged = true;
    const skipped = client.lastInsertId - shadow.lastInsertId;
    // Allow this only for a single-row INSERT, where SQLite certainly chose the rowid. With several rows, a conflict could
    // decide which one is inserted last.
    return statement.insertsOneRow && rows === undefined && skipped >= 0 && skipped <= MAX_SKIPPED_ROWIDS;
  }

  #sawOnlyCommittedPages({ connection }: SqlStatement): boolean {
    return connection.file.newestSeenVersion <= this.#client.database.store.committed;
  }

  #recordWrite(request: ExecutionRequest): void {
    const { sql, key, strictNames, mode, parameters } = request;
    if (this.#writes.length === MAX_WRITES || sql.length + (parameters?.bytes.length ?? 0) > MAX_WRITE_BYTES) return;
    this.#writes.push(executionRequest({ sql: sql.slice(), key, strictNames }, mode, parameters?.copy(), request));
  }

  /** Runs the first `count` writes in the shadow transaction. Returns false if it cannot reproduce the client's transaction. */
  #replayWrites(count: number): boolean {
    const client = this.#client;
    // The shadow connection has neither the client's settings nor its temporary triggers.
    if (client.hasConnectionState || this.#wroteBeforeLock || this.#writes.length !== client.transaction.writes)
      return false;
    if (this.#replayedCount === undefined) {
      this.#replayedCount = 0;
      client.database.committedShadow.begin(client.engine.sqlite, this.#countersBefore);
    }
    while (this.#replayedCount < count) if (this.#replayNextWrite() === undefined) return false;
    return client.database.committedShadow.inTransaction;
  }

  #replayNextWrite(): ShadowWrite | undefined {
    return this.#client.database.committedShadow.write(this.#writes[this.#replayedCount!++]!, this.#client);
  }

  /** Must be called when the client gives up the lock. */
  end(): void {
    const { engine, database } = this.#client;
    if (this.#replayedCount !== undefined) engine.guard(() => database.committedShadow.rollBack());
  }
}
