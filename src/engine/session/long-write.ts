/**
 * A slow autocommit write, or a whole transaction in one SQL string. It runs on a runner and holds the write lock until
 * its changed pages are published here (design rules, "Long writes"). Until then it has no effect, so it can be
 * canceled at any time.
 */

import type { StatementKind } from '../../lib/sql/statements.ts';
import { SQLITE_FULL } from '../../lib/sqlite-codes.ts';
import { freePages, unpackPages, type Claim, type WriteSet, type WrittenPages } from '../../pages/index.ts';
import { databasesFull, FACT_DEFINES, SqliteError, type Statement } from '../../sqlite/index.ts';
import type { ClientState } from './client-state.ts';
import { cannotShrink, notLeader } from '../failure.ts';
import type { LockOwner } from '../database/write-lock.ts';
import { lacksRight } from '../rights.ts';
import type { ExecutionRequest } from '../request.ts';
import { countersOf } from '../rows/run-statement.ts';
import { readJobOf } from '../runners/read-job.ts';
import type { RemoteWrite, WriteJob, WriteResult, WriteStart } from '../runners/write-messages.ts';
import { newMeter, readMeter, type WriteReport } from '../runners/write-meter.ts';
import { DatabaseImage } from '../database/database-image.ts';
import { isLongChange, statementName } from '../text/sql-text.ts';

/** Statements that read whole tables, and are therefore slow in a database with more than `LARGE_PAGES` pages. */
const READS_ALL: ReadonlySet<string> = new Set(['ANALYZE', 'CREATE INDEX', 'REINDEX', 'VACUUM']);
const LARGE_PAGES = 4096;

export interface LongWriteOutcome extends Omit<WriteResult, 'failure' | 'changed'> {
  readonly error: SqliteError | undefined;
  /** The version that the write has made; 0 if none. */
  readonly version: number;
}

/**
 * Whether an autocommit write can run on another thread. Temporary tables and some settings are on the client's
 * connection only.
 */
export function mayMove(
  { engine: { writeRunners }, isBound }: Pick<ClientState, 'engine' | 'isBound'>,
  { isReadOnly }: Statement,
  kind: StatementKind,
): boolean {
  if (writeRunners?.isAvailable !== true || isBound || isReadOnly) return false;
  return kind === 'change' || kind === 'vacuum' || kind === 'other';
}

/** Whether the next statement is so long that a runner must compile it, to avoid blocking other clients. */
export function mayCompileElsewhere(
  { engine: { writeRunners }, isBound, isLocal, inTransaction }: ClientState,
  { mode, sql }: Pick<WriteJob, 'mode' | 'sql'>,
  offset: number,
): boolean {
  if (isBound || isLocal || inTransaction || mode === 'prepare') return false;
  return writeRunners?.isAvailable === true && isLongChange(sql, offset);
}

/** Whether the write at `offset` is known to be slow, so that it need not be tried on this thread. */
export function isKnownAsLong(
  { database, engine }: ClientState,
  { facts }: Statement,
  { sql, key }: ExecutionRequest,
  offset: number,
): boolean {
  if (engine.options.maxFastWriteMs === 0 || (offset === 0 && database.longTexts.has(key))) return true;
  if (database.store.size <= LARGE_PAGES) return false;
  const name = statementName(sql, offset);
  // With IF NOT EXISTS there may be nothing to create.
  return READS_ALL.has(name) && (name !== 'CREATE INDEX' || (facts & FACT_DEFINES) !== 0);
}

/** Returns what a thread needs to run the write, or transaction, at `offset`. */
export function writeJobOf(
  client: ClientState,
  request: ExecutionRequest,
  offset: number,
  skippedParameters: number,
  isTransaction: boolean,
): WriteJob {
  const { engine, database, storedValues, level } = client;
  return {
    ...readJobOf(request, storedValues, engine.clock.wallMs()),
    offset,
    isTransaction,
    skippedParameters,
    mode: request.mode,
    counters: countersOf(client),
    level,
    database: { key: database.key },
    flags: client.connection().flags,
  };
}

export class LongWrite implements RemoteWrite, LockOwner {
  readonly idleSince = undefined;
  readonly isUsual = false;
  readonly number: number;
  readonly #client: ClientState;
  readonly #job: WriteJob;
  readonly #ended: (outcome: LongWriteOutcome) => void;
  /** The client's permission level when the write began. */
  readonly #level: number;
  /** Pins the version that the write starts from, for as long as a thread reads it. */
  #image: DatabaseImage | undefined = undefined;
  /** Protects the slots of the page file that the thread writes, until they are published or the thread has stopped. */
  #claim: Claim | undefined = undefined;
  #meter: Uint32Array | undefined = undefined;
  #isOver = false;

  /** `ended` is called once, unless `cancel` is called before. */
  constructor(client: ClientState, job: WriteJob, ended: (outcome: LongWriteOutcome) => void) {
    this.number = client.engine.writeRunners!.nextNumber();
    this.#client = client;
    this.#job = job;
    this.#ended = ended;
    this.#level = client.level;
  }

  /** Runs the write when everything before it is committed. The client must have passed its write lock to it. */
  begin(): void {
    const { database, engine } = this.#client;
    // The thread reads pages for a long time, so they must not be undone.
    database.whenAllCommitted(error => {
      if (this.#isOver) return;
      if (error === undefined && database.lock.owner === this) engine.writeRunners!.start(this);
      else this.abort(engine.writeRefusal() ?? notLeader());
    });
  }

  describe(): string {
    const { sql, offset, isTransaction } = this.#job;
    return `${isTransaction ? 'a transaction' : statementName(sql, offset)} has been running`;
  }

  /** Returns undefined until a runner has taken the write. */
  report(): WriteReport | undefined {
    if (this.#meter === undefined) return undefined;
    const { store } = this.#client.database;
    return readMeter(this.#meter, this.#job.sql, store.size - freePages(store.firstPage(store.newest)));
  }

  /** Ends the write, and does not call `ended`. It has changed nothing. */
  cancel(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    const { database, engine } = this.#client;
    engine.writeRunners!.stop(this);
    database.lock.release(this);
  }

  /** Ends the write with an error. It has changed nothing. */
  abort(error: SqliteError): void {
    if (this.#isOver) return;
    this.cancel();
    const { counters, flags, isTransaction, offset } = this.#job;
    const nothing = { isRefused: false, tail: offset, parameterCount: 0, rows: undefined, version: 0 };
    this.#ended({ ...nothing, counters, flags, error, isOpen: isTransaction, computedMs: Infinity });
  }

  // --- From the thread ------------------------------------------------------------------------------------------

  start(): WriteStart {
    const { database } = this.#client;
    const { store } = database;
    const { pool } = store;
    this.#image = new DatabaseImage(database);
    this.#claim = pool.file?.slots.openClaim();
    this.#meter = newMeter(this.#job.offset);
    return {
      ...this.#job,
      version: this.#image.shared(),
      claim: this.#claim,
      meter: this.#meter,
      mayShrink: store.mayShrink,
      otherPages: pool.databasePages - store.size,
      limits: pool.limits,
    };
  }

  done(result: WriteResult): void {
    const { changed } = result;
    const { store, changes } = this.#client.database;
    if (this.#isOver || changed === undefined) {
      this.#release();
      if (!this.#isOver) this.#finish(result, undefined, 0);
      return;
    }
    const refusal = this.#refusal('stored' in changed ? changed.stored.size : changed.size, result.rows);
    if (refusal === undefined) changes.publish('stored' in changed ? changed : this.#setOf(changed));
    this.#release();
    this.#finish(result, refusal, refusal === undefined ? store.newest : 0);
  }

  #setOf({ pages, size }: WrittenPages): WriteSet {
    const set = this.#client.database.store.begin();
    set.keepInMemory();
    unpackPages(pages, set);
    set.truncate(size);
    return set;
  }

  /** Responds before releasing the lock, so that responses follow the order of their versions. */
  #finish({ failure, ...result }: WriteResult, refusal: SqliteError | undefined, version: number): void {
    this.#isOver = true;
    let error = refusal;
    if (error === undefined && failure !== undefined) {
      error = new SqliteError(failure.code, failure.message, failure.offset);
      error.keptRows = version > 0;
    }
    // SQLite counts in the same way when a commit fails.
    const { totalChanges } = this.#job.counters;
    const { counters } = result;
    const after = refusal === undefined ? counters : { ...counters, changes: 0, totalChanges };
    this.#ended({ ...result, counters: after, error, version });
    this.#client.database.lock.release(this);
  }

  failed(error: SqliteError): void {
    this.#release();
    this.abort(error);
  }

  /** Returns why the changes cannot be published. Conditions may have changed since the write began. */
  #refusal(size: number, rows: Uint8Array | undefined): SqliteError | undefined {
    const { database, engine, level } = this.#client;
    const { store } = database;
    const refusal = engine.writeRefusal();
    if (refusal !== undefined) return refusal;
    if (level < this.#level) return lacksRight(database.key, 'write');
    if (size < store.size && !store.mayShrink) return cannotShrink();
    if (!store.mayHave(size)) return new SqliteError(SQLITE_FULL, databasesFull(store));
    try {
      if (rows !== undefined) engine.unread.admit(rows.length);
      return undefined;
    } catch (error) {
      if (error instanceof SqliteError) return error;
      throw error;
    }
  }

  /** Releases the slots and the version that the runner no longer uses. */
  #release(): void {
    if (this.#claim !== undefined) this.#client.database.store.pool.file!.slots.closeClaim(this.#claim);
    this.#claim = undefined;
    this.#image?.release();
    this.#image = undefined;
  }
}
