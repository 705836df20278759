/**
 * The statements of a request on the client's own connection, one after the other: autocommit reads on the committed
 * version, everything else on the newest one.
 *
 * A write needs the write lock (`lock-wait.ts`). It runs to its end in one piece, so that no client holds the lock by
 * reading slowly; rows of RETURNING are kept until the answer may leave (design rules, "Slow clients"). A write that takes
 * long starts again on another thread (`moved-write.ts`).
 */

import { assert } from '../../lib/assert.ts';
import { Writer } from '../../lib/bytes.ts';
import { TOO_SLOW } from '../../lib/errors.ts';
import { isTransactionControl, type StatementKind } from '../../lib/sql/statements.ts';
import { SQLITE_BUSY_SNAPSHOT, SQLITE_INTERRUPT } from '../../lib/sqlite-codes.ts';
import {
  FACT_CHECK,
  FACT_DELETE_DATABASE,
  FACT_JOURNAL_MODE,
  FACT_MAY_WRITE,
  FACT_STICKY,
  LOCK_SHARED,
  SqliteError,
  type Connection,
  type Statement,
} from '../../sqlite/index.ts';
import type { ClientState } from './client-state.ts';
import { ConcurrentCommit } from './concurrent-commit.ts';
import type { ConcurrentTransaction, Part } from './concurrent-transaction.ts';
import type { OwnStatement } from '../text/compile.ts';
import { Cursor, noRows } from '../rows/cursor.ts';
import { emptyStatement, nestedBegin, statementTail, transactionAborted } from '../failure.ts';
import { SLICE_MS } from '../options.ts';
import { commitRefusal, deletionRefusal, rightRefusal, writeRefusal } from '../text/refusal.ts';
import { LockWait, type LockedWrite } from './lock-wait.ts';
import { isKnownAsLong } from './long-write.ts';
import { MovedWrite } from './moved-write.ts';
import { needsRows, refuseTail, type ExecutionRequest } from '../request.ts';
import type { Response } from './response.ts';
import { rowWriter } from '../rows/row-writer.ts';
import { runWrite } from '../rows/run-to-end.ts';
import { LEVEL, lacksRight } from '../rights.ts';
import { concurrentBegin, hasStatement, mayActWhenCompiled, statementKind } from '../text/sql-text.ts';
import { TextPosition } from './text-position.ts';
import { moveOf } from './transaction-read.ts';
import { wantsKeysOff } from '../text/useless-pragma.ts';

/** `next`: run the next statement of the text. `stop`: the request has its answer, or goes on later. */
type Outcome = 'next' | 'stop';

/** What has come of a statement that was stepped here. */
interface Run {
  /** Its rows; undefined if the client gets none. */
  readonly spool: Writer | undefined;
  readonly failure: SqliteError | undefined;
  /** It takes long, and must start again on another thread. */
  readonly isLong: boolean;
}

export class OwnStatements {
  readonly #client: ClientState;
  readonly #request: ExecutionRequest;
  readonly #response: Response;
  /**
   * Starts the request again from the current statement, when the connection is gone or a table was not committed yet.
   */
  readonly #restart: () => void;
  readonly #position: TextPosition;
  readonly #lock: LockWait;
  readonly #moved: MovedWrite;
  /** The COMMIT of a concurrent transaction has tried a group. */
  #commitsAlone = false;

  constructor(client: ClientState, request: ExecutionRequest, response: Response, restart: () => void) {
    this.#client = client;
    this.#request = request;
    this.#response = response;
    this.#restart = restart;
    this.#position = new TextPosition(request);
    this.#moved = new MovedWrite(client, request, response, this.#position, () => this.run());
    this.#lock = new LockWait(client, request, response, {
      run: write => {
        if (this.#runGranted(write) === 'next') this.run();
      },
      startAgain: () => this.#startAgain(),
    });
  }

  /** Whether the first statement of a script has run. */
  get hasBegun(): boolean {
    return this.#position.offset > 0;
  }

  /** Runs the text from the current statement on. Throws SqliteError. */
  run(): void {
    const { database, engine } = this.#client;
    const { clock } = engine;
    if (this.#client.concurrent === undefined) {
      database.closeGroup();
      this.#response.seesNewest();
    } else if (!this.hasBegun) {
      this.#response.seesOnlyCommitted();
    }
    const startMs = clock.monotonicMs();
    while (this.#runOne() === 'next') {
      if (clock.monotonicMs() - startMs < SLICE_MS) continue;
      // Between the statements of a long script other clients have their turn.
      clock.defer(() => this.#response.whenReady(() => this.#response.guard(() => this.run())));
      return;
    }
  }

  /** Stops a write that waits for the lock or runs on another thread. The caller must end the request or fail it. */
  stop(): void {
    this.#moved.cancel();
    this.#lock.stop();
  }

  #runOne(): Outcome {
    const client = this.#client;
    const response = this.#response;
    const { mode, sql } = this.#request;
    const { offset } = this.#position;
    const kind = statementKind(sql, offset);
    response.statementBegins();
    if (client.abortCause !== undefined && mode !== 'prepare') {
      if (kind !== 'rollback') throw transactionAborted(client.abortCause);
      return this.#acknowledgeAbort();
    }
    if (this.#moved.mayCompileElsewhere) return this.#runUnseen(kind);
    if (client.engine.pause.isOn && !isTransactionControl({ kind })) {
      // Go on from here. On a shared connection, a long text would be compiled first, and begin another pause.
      response.retryAfterPause(() => response.guard(() => this.run()));
      return 'stop';
    }
    // The replay must not run with a setting that the client changed afterwards.
    if (client.concurrent !== undefined && mayActWhenCompiled(sql, offset)) return this.#takeLockEarly(kind);
    const connection = client.connection();
    const { inTransaction } = client;
    // All of a script runs on the newest version, because its first write needs that version.
    const isConcurrent = kind === 'begin' && concurrentBegin(sql, offset) !== undefined;
    const isBegin = (kind === 'begin' && !isConcurrent) || kind === 'savepoint';
    const onNewest = inTransaction || (mode === 'script' && !isConcurrent) || isBegin;
    if (!inTransaction) connection.lookAt(onNewest ? 'newest' : 'committed');
    const own = this.#compile(kind, onNewest);
    if (own === 'retry') return 'stop';
    if (own === undefined) {
      if (mode !== 'script') throw emptyStatement();
      response.succeed(offset === 0);
      return 'stop';
    }
    return mode === 'prepare' ? this.#prepared(own) : this.#runCompiled(own, kind, onNewest);
  }

  /**
   * Returns undefined if there is no statement any more, `retry` if the request will start again. Throws SqliteError.
   */
  #compile(kind: StatementKind, onNewest: boolean): OwnStatement | 'retry' | undefined {
    const { clock, pause } = this.#client.engine;
    const startMs = clock.monotonicMs();
    let own: OwnStatement | undefined;
    try {
      own = this.#client.compile(this.#request, this.#position.offset);
    } catch (error) {
      if (error instanceof SqliteError) this.#client.concurrent?.refused(this.#part(kind), error);
      if (!(error instanceof SqliteError) || onNewest || !this.#response.mayRetry) throw error;
      this.#response.retryWhenCommitted(this.#restart);
      return 'retry';
    } finally {
      pause.stepped(startMs);
    }
    if (own === undefined) return own;
    if (this.#moved.staysHere && kind === 'begin') return this.#replace(own, 'BEGIN IMMEDIATE');
    // Answer "wal" as C dqlite does, which runs in WAL mode.
    return (own.statement.facts & FACT_JOURNAL_MODE) === 0 ? own : this.#replace(own, "SELECT 'wal' AS journal_mode");
  }

  /** Returns a statement of this program in place of that of the client. */
  #replace(own: OwnStatement, sql: string): OwnStatement {
    this.#finish(own);
    return { ...own, statement: own.statement.connection.prepareOwn(sql) };
  }

  #finish(own: OwnStatement): void {
    this.#client.finish(this.#request.key, own);
  }

  #prepared(own: OwnStatement): Outcome {
    const { parameterCount } = own.statement;
    this.#request.form?.compiled?.(own.statement);
    this.#finish(own);
    refuseTail(this.#request, own.tail);
    this.#response.prepared(parameterCount, own.tail);
    return 'stop';
  }

  #runCompiled(own: OwnStatement, kind: StatementKind, onNewest: boolean): Outcome {
    const client = this.#client;
    const { mode, sql } = this.#request;
    const { statement, tail } = own;
    const { connection } = statement;
    if (mode === 'query' && hasStatement(sql, tail)) {
      this.#finish(own);
      throw statementTail();
    }
    if ((statement.facts & FACT_DELETE_DATABASE) !== 0) {
      this.#finish(own);
      return this.#deleteDatabase(connection, tail);
    }
    const outcome = client.concurrent === undefined ? undefined : this.#runPrivately(client.concurrent, own, kind);
    if (outcome !== undefined) return outcome;
    if (statement.needsLock) return this.#runWithLock(own, kind);
    if (!onNewest) this.#response.seesOnlyCommitted();
    // Read the schema before the transaction begins. Inside it, SQLite would stay on the version that it read the
    // schema from, and a write that has to wait for the lock would fail.
    if (!client.inTransaction && (kind === 'begin' || kind === 'savepoint')) connection.readSchema();
    const mayCommit = kind === 'commit' || kind === 'release';
    const refusal = mayCommit && client.ownsWriteLock ? commitRefusal(client) : undefined;
    if (refusal !== undefined) {
      // The transaction stays open.
      this.#finish(own);
      throw refusal;
    }
    return this.#runStatement(own, kind);
  }

  // --- Writes ---------------------------------------------------------------------------------------------------

  #runWithLock(own: OwnStatement, kind: StatementKind): Outcome {
    const client = this.#client;
    const { store } = client.database;
    const { file } = own.statement.connection;
    if (file.lock === LOCK_SHARED && file.version !== store.newest && !client.ownsWriteLock) {
      // A transaction that has read an old version can never write: only ROLLBACK helps.
      this.#finish(own);
      throw new SqliteError(SQLITE_BUSY_SNAPSHOT, 'database is locked');
    }
    const refusal = client.engine.writeRefusal() ?? rightRefusal(client, own.statement, kind);
    if (refusal !== undefined) {
      this.#finish(own);
      throw refusal;
    }
    return this.#takeLock({ own, kind });
  }

  /** Runs a long text on another thread, which compiles it. Throws SqliteError. */
  #runUnseen(kind: StatementKind): Outcome {
    const { database, engine, level } = this.#client;
    const refusal = engine.writeRefusal() ?? (level < LEVEL.write ? lacksRight(database.key, 'write') : undefined);
    if (refusal !== undefined) throw refusal;
    return this.#takeLock({ own: undefined, kind });
  }

  #takeLock(write: LockedWrite): Outcome {
    return this.#lock.take(write) ? this.#runGranted(write) : 'stop';
  }

  #startAgain(): void {
    this.#client.releaseLock();
    this.#response.whenReady(this.#restart);
  }

  /** Runs a write whose client has the lock. */
  #runGranted({ own, kind, isTakeover = false }: LockedWrite): Outcome {
    if (isTakeover) return this.#takeOver(kind);
    if (own === undefined) {
      this.#moved.begin(kind);
      return 'stop';
    }
    const client = this.#client;
    const { connection } = own.statement;
    if (connection.closed) {
      // An undo or a restart of SQLite has closed the connection while this write waited.
      this.#startAgain();
      return 'stop';
    }
    const refusal = writeRefusal(client, own.statement, kind, own.tail - this.#position.offset);
    if (refusal !== undefined) {
      this.#finish(own);
      client.statementEnded(kind, undefined);
      throw refusal;
    }
    if (connection.autocommit) connection.lookAt('newest');
    connection.file.ticket = true;
    // While this write waited, the lock's owner may have made newer versions.
    this.#response.seesNewest();
    const isCurrent = own.cookie === connection.file.schemaCookie;
    return this.#runStatement(isCurrent ? own : this.#compileAgain(own, kind), kind);
  }

  /**
   * Compiles a write again because the schema has changed since. SQLite would do so inside its step, but take a dropped
   * column in double quotes for a string, even for clients with strict names. Throws SqliteError.
   */
  #compileAgain(own: OwnStatement, kind: StatementKind): OwnStatement {
    const client = this.#client;
    this.#finish(own);
    try {
      const again = client.compile(this.#request, this.#position.offset);
      assert(again !== undefined, 'the statement is still there');
      return again;
    } catch (error) {
      client.statementEnded(kind, undefined);
      throw error;
    }
  }

  // --- Concurrent transactions ----------------------------------------------------------------------------------

  #part(kind: StatementKind): Part {
    const { offset, usedParameters } = this.#position;
    return { request: this.#request, offset, usedParameters, kind };
  }

  /** Runs a statement without the lock. Returns undefined if it runs as it would in an ordinary transaction. */
  #runPrivately(transaction: ConcurrentTransaction, own: OwnStatement, kind: StatementKind): Outcome | undefined {
    if (kind === 'rollback' || (kind === 'commit' && !transaction.hasWritten)) return undefined;
    const client = this.#client;
    const position = this.#position;
    const { statement, tail } = own;
    // Clients send BEGIN after an error to find out whether their transaction is still open. That needs no lock.
    const refusal =
      kind === 'begin' ? nestedBegin() : statement.needsLock ? rightRefusal(client, statement, kind) : undefined;
    if (refusal !== undefined) {
      this.#finish(own);
      throw refusal;
    }
    if (kind === 'commit') {
      this.#finish(own);
      transaction.allowNewRowids(this.#request);
      return this.#commitInGroup(transaction, tail) ? 'stop' : this.#takeLockEarly(kind);
    }
    const outcome = transaction.run(statement, this.#part(kind));
    if (outcome === undefined) {
      // A replay would undo anything but a read, temporary tables and ATTACH included.
      if (isRead(statement) && !transaction.hasWritten) {
        statement.reset();
        transaction.hasReadMore = true;
        return undefined;
      }
      this.#finish(own);
      return this.#takeLockEarly(kind);
    }
    if (!statement.isReadOnly) {
      client.mayHaveWritten = true;
      if (outcome.error === undefined) client.transactionWrites++;
    }
    position.goTo(position.offset, position.usedParameters + statement.parameterCount);
    this.#finish(own);
    client.statementEnded(kind, outcome.error);
    if (outcome.error !== undefined) throw outcome.error;
    if (position.goesOn(tail)) return 'next';
    if (outcome.rows === undefined || this.#request.mode !== 'query') {
      transaction.resultSent();
      this.#response.succeed(false);
    } else {
      this.#response.deliverRows(outcome.rows, false);
    }
    return 'stop';
  }

  /** Takes the lock for an optimistic transaction, which then replays its record. */
  #takeLockEarly(kind: StatementKind): Outcome {
    return this.#takeLock({ own: undefined, kind, isTakeover: true });
  }

  /** Commits a concurrent transaction together with the writes of other clients. Returns false if it needs the lock. */
  #commitInGroup(transaction: ConcurrentTransaction, tail: number): boolean {
    const client = this.#client;
    const { lock, store } = client.database;
    const isOnly = !this.hasBegun && !hasStatement(this.#request.sql, tail) && !needsRows(this.#request);
    // If nobody has written since it began, what it has written can be published as it is.
    const isNewest = lock.owner === undefined && client.connection().file.version === store.newest;
    if (!isOnly || isNewest || this.#commitsAlone) return false;
    return new ConcurrentCommit(client, transaction, this.#response, () => {
      this.#commitsAlone = true;
      this.run();
    }).join();
  }

  /** Makes the concurrent transaction an ordinary one, which has the lock, and goes on with the current statement. */
  #takeOver(kind: StatementKind): Outcome {
    const client = this.#client;
    const response = this.#response;
    const { concurrent } = client;
    if (concurrent === undefined) {
      // The server has ended the transaction meanwhile.
      client.releaseLock();
      return 'next';
    }
    response.seesNewest();
    try {
      const refusal = commitRefusal(client);
      if (refusal !== undefined) throw refusal;
      if (!concurrent.takeOver(client.connection())) {
        const goOn = (): void => {
          if (this.#takeOver(kind) === 'next') this.run();
        };
        client.engine.clock.defer(() => response.whenReady(() => response.guard(goOn)));
        return 'stop';
      }
    } catch (error) {
      if (error instanceof SqliteError) {
        if (!client.connection().autocommit) client.connection().rollBack();
        client.statementEnded(kind, error);
      }
      throw error;
    }
    response.newRowids = concurrent.newRowids;
    client.endConcurrent();
    return 'next';
  }

  // --- Running --------------------------------------------------------------------------------------------------

  #runStatement(own: OwnStatement, kind: StatementKind): Outcome {
    const isQuery = this.#request.mode === 'query';
    const isOptimistic = this.#client.concurrent !== undefined;
    const run = this.#step(own, kind);
    if (run === 'streams') return 'stop';
    const { spool, failure, isLong } = run;
    if (isLong) {
      this.#finish(own);
      this.#moved.begin(kind);
      return 'stop';
    }
    this.#stepped(own, kind, failure);
    if (failure !== undefined) throw failure;
    if (this.#position.goesOn(own.tail)) return 'next';
    // BEGIN, SAVEPOINT and ROLLBACK reveal nothing, so their answer need not wait. At the end of a script it does,
    // because the statements before them must be committed first. The ROLLBACK of an optimistic transaction waits too:
    // it confirms what the transaction has read.
    const revealsNothing = kind === 'begin' || kind === 'savepoint' || (kind === 'rollback' && !isOptimistic);
    const atOnce = this.#position.offset === 0 && revealsNothing;
    if (spool === undefined || !isQuery) this.#response.succeed(atOnce);
    else this.#response.deliverRows(spool, atOnce);
    return 'stop';
  }

  /** Steps a statement to its end. `streams`: the client reads its rows while they are produced. */
  #step(own: OwnStatement, kind: StatementKind): Run | 'streams' {
    const client = this.#client;
    const { key } = this.#request;
    const { statement } = own;
    const { file } = statement.connection;
    const { engine, database, inTransaction } = client;
    const { sqlite, clock, pause } = engine;
    const { maxStepMs, maxFastWriteMs } = engine.options;
    const mayMove = this.#moved.mayMove(statement, kind);
    const grantedMs = mayMove ? maxFastWriteMs : maxStepMs;
    file.published = 0;
    statement.connection.continueCounting(client);
    const startMs = clock.monotonicMs();
    try {
      return sqlite.limited({ maxStepMs, grantedMs, refusal: mayMove ? 'pages' : undefined }, () => {
        this.#position.bind(statement);
        if (this.#streams(own, kind)) return 'streams';
        if (mayMove && isKnownAsLong(client, statement, this.#request, this.#position.offset)) {
          return { spool: undefined, failure: undefined, isLong: true };
        }
        const spool = this.#runToEnd(own, kind, grantedMs);
        // SQLite may have gone on without something that was refused because it was late.
        if (inTransaction && mayMove && sqlite.wasLate) throw new SqliteError(SQLITE_INTERRUPT, TOO_SLOW);
        if (inTransaction && !statement.isReadOnly) client.transactionWrites++;
        return { spool, failure: undefined, isLong: false };
      });
    } catch (error) {
      if (!(error instanceof SqliteError)) throw error;
      const isLong = mayMove && sqlite.wasLate && file.published === 0;
      if (isLong && !inTransaction) database.longTexts.add(key);
      return { spool: undefined, failure: error, isLong };
    } finally {
      pause.stepped(startMs);
    }
  }

  /**
   * If the statement only reads, answers with rows that are produced while the client reads them, and returns true.
   * Throws SqliteError.
   */
  #streams(own: OwnStatement, kind: StatementKind): boolean {
    const client = this.#client;
    const request = this.#request;
    const { statement } = own;
    const isCheck = (statement.facts & FACT_CHECK) !== 0;
    const mayStream = kind !== 'pragma' || (isCheck && moveOf(statement, request, client) !== undefined);
    const onlyReads = statement.isReadOnly && mayStream && (statement.facts & FACT_MAY_WRITE) === 0;
    if (client.inTransaction && !onlyReads) client.mayHaveWritten = true;
    if (request.mode !== 'query' || !onlyReads || statement.columnCount === 0) return false;
    const { maxRowBytes, maxStepMs } = client.engine.options;
    const encoder = rowWriter(statement, maxRowBytes, request.form);
    const cursor = new Cursor(statement, encoder, maxStepMs, client.storedValues);
    const ended = (error: SqliteError | undefined): void => {
      this.#finish(own);
      client.statementEnded(kind, error);
    };
    this.#response.stream(cursor, ended, moveOf(statement, request, client));
    return true;
  }

  /** Returns the rows, if the client may get some. Throws SqliteError. */
  #runToEnd({ statement }: OwnStatement, kind: StatementKind, grantedMs: number): Writer | undefined {
    const client = this.#client;
    const { mode, form } = this.#request;
    const { options, unread } = client.engine;
    const { maxSpoolBytes, maxStepMs } = options;
    const hasRows = form === undefined ? mode === 'query' : statement.columnCount > 0;
    const spool = hasRows ? new Writer(512) : undefined;
    const limits = { maxSpoolBytes, maxStepMs, grantedMs, admit: (bytes: number): void => unread.admit(bytes) };
    const how = { inTransaction: client.inTransaction, keepsChildren: client.wantsKeysOff, form };
    runWrite(statement, kind, spool, limits, client, how);
    return spool;
  }

  /** Notes what a statement has changed: the client's state, and the database. */
  #stepped(own: OwnStatement, kind: StatementKind, failure: SqliteError | undefined): void {
    const client = this.#client;
    const position = this.#position;
    const { statement, tail } = own;
    const { connection, parameterCount } = statement;
    const { database, inTransaction, storedValues } = client;
    if (!inTransaction) this.#moved.autocommitEnded(kind);
    else if (kind === 'pragma' && storedValues) {
      client.wantsKeysOff = wantsKeysOff(this.#request.sql, position.offset, tail, client.wantsKeysOff);
    }
    const { sql } = this.#request;
    const isConcurrent =
      kind === 'begin' && failure === undefined && concurrentBegin(sql, position.offset) !== undefined;
    // A client that may only read must never get the lock. Its transaction is a deferred one.
    if (isConcurrent && client.level >= LEVEL.write) client.beginConcurrent();
    client.takeCounters(connection);
    this.#finish(own);
    position.usedParameters += parameterCount;
    let version = connection.file.published;
    if (failure === undefined && kind === 'commit' && client.deleteOnCommit) version = database.deleteContent();
    else if (version > 0) database.changes.published();
    if (version > 0) {
      this.#response.published(version, tail);
      if (failure !== undefined) failure.keptRows = true;
    }
    // SQLite calls ATTACH and DETACH read-only, but they change the schema too.
    const changesSchema = kind === 'other' && (!statement.isReadOnly || (statement.facts & FACT_STICKY) !== 0);
    client.statementEnded(kind, failure, changesSchema);
  }

  // --- Without a step -------------------------------------------------------------------------------------------

  /** Handles `PRAGMA delete_database` (wire spec section 5.12), which takes effect with the COMMIT. */
  #deleteDatabase(connection: Connection, tail: number): Outcome {
    const refusal = deletionRefusal(this.#client, connection.isWriting);
    if (refusal !== undefined) throw refusal;
    this.#client.deleteOnCommit = true;
    if (this.#position.goesOn(tail)) return 'next';
    this.#succeedWithoutRows(false);
    return 'stop';
  }

  /** Answers the ROLLBACK of a transaction that the server has already rolled back. */
  #acknowledgeAbort(): Outcome {
    const client = this.#client;
    client.connection().lookAt('committed');
    const own = client.compile(this.#request, this.#position.offset);
    if (own === undefined) throw emptyStatement();
    this.#finish(own);
    if (this.#request.mode === 'query') refuseTail(this.#request, own.tail);
    client.acknowledgeAbort();
    if (this.#position.goesOn(own.tail)) return 'next';
    this.#succeedWithoutRows(true);
    return 'stop';
  }

  /** Answers RESULT, or ROWS without columns to a QUERY. */
  #succeedWithoutRows(atOnce: boolean): void {
    if (needsRows(this.#request)) this.#response.deliverRows(noRows(), atOnce);
    else this.#response.succeed(atOnce);
  }
}

/** Whether a statement returns rows and changes nothing, not even on its connection. */
const isRead = (statement: Statement): boolean =>
  statement.isReadOnly && !statement.needsLock && statement.columnCount > 0;
