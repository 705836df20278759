/**
 * Lets a lock holder's response leave before the previous holders are committed, if a committed version has the same
 * response (design rules, "Early responses"). Every statement still runs on the newest version. This file only decides
 * whether its response waits.
 */

import type { Writer } from '../../../base/lib/bytes.ts';
import type { StatementKind } from '../../../base/sql/statements.ts';
import { STMT_KEY_ACTION, STMT_RANDOM, type ClientCounters, type SqlStatement } from '../../sqlite/index.ts';
import type { ReplicatedDatabase } from '../database/database.ts';
import { sameRows, type ShadowClient, type ShadowWrite } from '../database/shadow.ts';
import { executionRequest, type ExecutionRequest } from '../request.ts';
import { countersOf } from '../rows/run-statement.ts';

/** A statement with any other flag can depend on page 1 or on the connection, or can take a long time. */
const PLAIN_FLAGS = STMT_RANDOM | STMT_KEY_ACTION;
/** Limits the writes that the row test repeats, and the size of each one. */
const MAX_WRITES = 16;
const MAX_WRITE_BYTES = 64 * 1024;
/** A larger gap would reveal a rowid that an uncommitted transaction has chosen itself. */
const MAX_SKIPPED_ROWIDS = 256;

/** The lock holder. */
interface Client extends ShadowClient {
  readonly engine: ShadowClient['engine'] & { guard(work: () => void): void };
  readonly database: ReplicatedDatabase;
  readonly isSticky: boolean;
  readonly transaction: { readonly mayHaveWritten: boolean; readonly writes: number };
}

/** Lasts as long as one transaction holds the lock. */
export class EarlyResponses {
  readonly #client: Client;
  /** The client's counters before the first of `#writes`. */
  readonly #before: ClientCounters;
  /** The transaction wrote before it got the lock, so `#writes` is incomplete. */
  readonly #hadWritten: boolean;
  readonly #writes: ExecutionRequest[] = [];
  /** How many of `#writes` the shadow transaction has run. Undefined until it begins. */
  #repeated: number | undefined = undefined;
  /** A new row has another rowid in the shadow transaction, so the two transactions have different rows. */
  #hasDiverged = false;

  /** Must be created before the first statement that may be answered early. */
  constructor(client: Client) {
    this.#client = client;
    this.#before = countersOf(client);
    this.#hadWritten = client.transaction.mayHaveWritten;
  }

  /** Returns whether a statement can be answered early at all. */
  admits({ sqlFlags, isReadOnly, columnCount }: SqlStatement, kind: StatementKind): boolean {
    const { database } = this.#client;
    const isPlain = (sqlFlags & ~PLAIN_FLAGS) === 0 && (isReadOnly ? columnCount > 0 : kind === 'change');
    return isPlain && !database.hasBacklog && database.hasCommittedSchema(database.store.newest);
  }

  /** Returns whether the rows of a read may be sent now. */
  allowsRead(statement: SqlStatement, request: ExecutionRequest, rows: Writer): boolean {
    if (this.#passesPageTest(statement)) return true;
    const client = this.#client;
    if (this.#hasDiverged || !this.#catchUp(this.#writes.length)) return false;
    return client.database.committedShadow.reads(rows, request, client);
  }

  /** Returns whether the response to a successful write may be sent now. The client's counters must be up to date. */
  allowsWrite(statement: SqlStatement, request: ExecutionRequest, rows: Writer | undefined): boolean {
    this.#record(request);
    if (this.#passesPageTest(statement)) return true;
    if (!this.#catchUp(this.#writes.length - 1)) return false;
    const client = this.#client;
    const other = this.#repeatNext();
    if (other === undefined || other.changes !== client.changes || !sameRows(rows, other.rows)) return false;
    if (other.lastInsertId === client.lastInsertId && !this.#hasDiverged) return true;
    // SQLite has skipped rowids that are unused in the committed version too, as a sequence would.
    this.#hasDiverged = true;
    const skipped = client.lastInsertId - other.lastInsertId;
    // Only then has SQLite chosen the rowid for certain. Among several rows, a conflict could decide which is the last.
    return statement.insertsOneRow && rows === undefined && skipped >= 0 && skipped <= MAX_SKIPPED_ROWIDS;
  }

  #passesPageTest({ connection }: SqlStatement): boolean {
    return connection.file.newestSeen <= this.#client.database.store.committed;
  }

  #record(request: ExecutionRequest): void {
    const { sql, key, strictNames, mode, parameters } = request;
    if (this.#writes.length === MAX_WRITES || sql.length + (parameters?.bytes.length ?? 0) > MAX_WRITE_BYTES) return;
    this.#writes.push(executionRequest({ sql: sql.slice(), key, strictNames }, mode, parameters?.copy(), request));
  }

  /** Makes the shadow transaction run the first `count` writes. Returns false if it cannot follow the client. */
  #catchUp(count: number): boolean {
    const client = this.#client;
    // The shadow connection has neither the client's settings nor its temporary triggers.
    if (client.isSticky || this.#hadWritten || this.#writes.length !== client.transaction.writes) return false;
    if (this.#repeated === undefined) {
      this.#repeated = 0;
      client.database.committedShadow.begin(client.engine.sqlite, this.#before);
    }
    while (this.#repeated < count) if (this.#repeatNext() === undefined) return false;
    return client.database.committedShadow.inTransaction;
  }

  #repeatNext(): ShadowWrite | undefined {
    return this.#client.database.committedShadow.write(this.#writes[this.#repeated!++]!, this.#client);
  }

  /** Must be called when the client gives up the lock. */
  end(): void {
    const { engine, database } = this.#client;
    if (this.#repeated !== undefined) engine.guard(() => database.committedShadow.rollBack());
  }
}
