/**
 * The code of a read runner, a thread that runs long reads on its own SQLite instance. It reads pages in place, from
 * shared memory. Each result has its own connection, so the runner can serve other clients while one reads slowly.
 */

import type { ThreadHost, ThreadMain, ThreadPort } from '../../../base/host/types.ts';
import { assert } from '../../../base/lib/assert.ts';
import { decodeUtf8, encodeUtf8, ByteReader, ByteWriter } from '../../../base/lib/bytes.ts';
import { SQLITE_ERROR, SQLITE_NOTADB } from '../../../base/lib/sqlite-codes.ts';
import { attachPool, PinnedPages } from '../../pages/index.ts';
import { ParameterTuple } from '../../../protocol/wire/index.ts';
import {
  SqlConnection,
  STMT_INTEGRITY_CHECK,
  SqliteCrashError,
  ReadSet,
  Sqlite,
  SqlError,
  withStubFunctions,
  type SqlStatement,
} from '../../sqlite/index.ts';
import { bindParameters, parametersAfter } from '../rows/bind.ts';
import { explain, EXPLAIN_TIMEOUT_MS } from '../statistics/index-advice.ts';
import { compile } from '../text/compile.ts';
import { deferLargeRow, readWriter, RowCursor } from '../rows/cursor.ts';
import { ZERO_COUNTERS } from '../rows/run-statement.ts';
import { SLICE_MS } from '../options.ts';
import { IdleConnections, reuseKeyOf } from './idle-connections.ts';
import { failureOf, RunnerClock } from './runner-clock.ts';
import { TIME_LIMIT_ADVICE } from './time-limit.ts';
import { LONG_READ_MS } from './read-lanes.ts';
import { CHUNK_SIZE, type ChunkBatch } from './read-messages.ts';
import type { SqliteCrashMessage, FromReadRunner, ReadOutcome, ReadStart, ToReadRunner } from './read-messages.ts';

/** The size up to which a read with random numbers holds back its first chunk. */
const MAX_FIRST_CHUNK_BYTES = 16 * CHUNK_SIZE;
/** A batch is sent after this time, even during a step, so that neither its rows nor other reads wait much longer than for a chunk. */
const BATCH_MS = SLICE_MS / 2;

/** The thread's entry point. The first message is always `begin`. */
export const main: ThreadMain = (port, host) => {
  let program: ReadProgram;
  return message => {
    const request = message as ToReadRunner;
    if (request.kind === 'begin') program = new ReadProgram(port, host, request);
    else program.receive(request);
  };
};

type RunRequest = ToReadRunner & { kind: 'run' };

interface RunningRead {
  readonly job: ReadStart;
  readonly cursor: RowCursor;
  readonly connection: SqlConnection;
  readonly readSet: ReadSet | undefined;
}

class ReadProgram {
  readonly #port: ThreadPort;
  readonly #host: ThreadHost;
  readonly #sqlite: Sqlite;
  readonly #maxRowBytes: number;
  readonly #clock: RunnerClock;
  readonly #jobs = new Map<number, RunningRead>();
  readonly #idle: IdleConnections;
  readonly #writer = new ByteWriter(CHUNK_SIZE);
  /** The batch of the current request, until it is sent. */
  #batch: ChunkBatch | undefined = undefined;
  #batchDueMs = Infinity;

  constructor(port: ThreadPort, host: ThreadHost, begin: ToReadRunner & { kind: 'begin' }) {
    this.#port = port;
    this.#host = host;
    this.#clock = new RunnerClock(host, begin.control);
    const monotonicMs = (): number => {
      const nowMs = this.#clock.monotonicMs();
      if (nowMs >= this.#batchDueMs) this.#sendBatch();
      return nowMs;
    };
    this.#sqlite = new Sqlite({ ...this.#clock.environment(begin.spill), monotonicMs }, begin.limits);
    this.#idle = new IdleConnections(this.#sqlite);
    this.#maxRowBytes = begin.maxRowBytes;
    port.post({ kind: 'ready' } satisfies FromReadRunner);
  }

  receive(request: Exclude<ToReadRunner, { kind: 'begin' }>): void {
    if (request.kind === 'closeIdle') return this.#sqlite.run(() => this.#idle.closeDatabase(request.databaseKey));
    const { job } = request;
    try {
      if (request.kind === 'run' && request.start?.explains !== undefined) {
        this.#explain(job, Math.min(request.maxMs || Infinity, EXPLAIN_TIMEOUT_MS), request.start);
      } else if (request.kind === 'run') {
        this.#sendNextChunk(request);
      } else {
        this.#endJob(job);
      }
    } catch (error) {
      if (error instanceof SqliteCrashError) {
        this.#port.post({ kind: 'broken', message: error.message } satisfies SqliteCrashMessage);
        return;
      }
      if (!(error instanceof SqlError)) throw error;
      const cursor = this.#jobs.get(job)?.cursor;
      const work = cursor?.statement.takeCost();
      this.#endJob(job);
      const bytes = this.#takeChunk();
      const failure = failureOf(error, TIME_LIMIT_ADVICE);
      this.#send({ kind: 'failed', bytes, rows: cursor?.rows ?? 0, work, ...failure });
    }
  }

  #sendNextChunk({ job: number, maxMs, start, batch, isReadAhead }: RunRequest): void {
    const startMs = this.#clock.begin(number);
    this.#batch = batch && { kind: 'batch', buffer: batch.buffer, ends: [], rows: undefined };
    if (start !== undefined) {
      this.#clock.wallMs = start.wallMs;
      const limits = { maxStepMs: maxMs, timeoutScope: 'pages' } as const;
      this.#sqlite.run(() => this.#sqlite.withTimeLimits(limits, () => this.#startJob(number, start, maxMs)));
    }
    const running = this.#jobs.get(number);
    assert(running !== undefined, 'a job that runs was started');
    const { cursor, job, connection, readSet } = running;
    this.#sqlite.vfs.readSet = readSet;
    this.#clock.wallMs = job.wallMs;
    cursor.admitRow = isReadAhead ? deferLargeRow : undefined;
    let isLast = this.#fill(cursor, startMs, maxMs);
    // A read with random numbers counts as long once it has sent rows, so a short one must finish in its first chunk.
    if (start !== undefined && connection.usesRandom) {
      while (!isLast && !cursor.isBeforeLargeRow && this.#isStillShort(startMs))
        isLast = this.#fill(cursor, startMs, maxMs);
    }
    if (batch !== undefined) this.#batchDueMs = startMs + BATCH_MS;
    while (!isLast && this.#moveChunkToBatch(cursor, batch?.maxBytes)) isLast = this.#fill(cursor, startMs, maxMs);
    const { rows, isBeforeLargeRow } = cursor;
    const work = cursor.statement.takeCost();
    // After an interrupt or a timeout, SQLite may have ignored a failure and left the connection in an unknown state.
    if (isLast) this.#endJob(number, this.#clock.monotonicMs() - startMs < (maxMs || Infinity));
    const bytes = this.#takeChunk();
    const computedMs = this.#clock.cpuTimeSince(startMs);
    const isRepeatable = !connection.usesRandom;
    const dependencies = isLast ? readSet?.dependencies : undefined;
    this.#send({ kind: 'piece', bytes, rows, isLast, isBeforeLargeRow, computedMs, isRepeatable, dependencies, work });
  }

  /** Appends rows to the chunk, within what remains of `maxMs` since `startMs`. Returns whether the result is complete. */
  #fill(cursor: RowCursor, startMs: number, maxMs: number): boolean {
    const writer = this.#writer;
    const maxStepMs = maxMs === 0 ? 0 : Math.max(1, maxMs - this.#sqlite.elapsedMs(startMs));
    const limits = { maxStepMs, timeoutScope: timeoutScopeOf(cursor.statement) };
    return this.#sqlite.withTimeLimits(limits, () => cursor.fill(writer, writer.offset + CHUNK_SIZE, maxStepMs));
  }

  #isStillShort(startMs: number): boolean {
    return this.#writer.offset < MAX_FIRST_CHUNK_BYTES && this.#clock.monotonicMs() - startMs < LONG_READ_MS;
  }

  /** Returns whether to produce another chunk. A chunk that stays in the writer follows the batch. */
  #moveChunkToBatch({ rows, statement, isBeforeLargeRow }: RowCursor, maxBytes = 0): boolean {
    const [batch, writer] = [this.#batch, this.#writer];
    // The node must learn of random numbers together with their rows, because the read can then no longer restart.
    if (batch === undefined || statement.connection.usesRandom || writer.offset === 0) return false;
    const start = batch.ends.at(-1) ?? 0;
    const end = start + writer.offset;
    if (end > batch.buffer.byteLength) return false;
    new Uint8Array(batch.buffer).set(writer.written(), start);
    writer.clear();
    batch.ends.push(end);
    batch.rows = rows;
    return end < maxBytes && !isBeforeLargeRow && this.#clock.monotonicMs() < this.#batchDueMs;
  }

  #sendBatch(): void {
    const batch = this.#takeBatch();
    if (batch !== undefined) this.#port.post(batch satisfies FromReadRunner, [batch.buffer]);
  }

  #takeBatch(): ChunkBatch | undefined {
    const batch = this.#batch;
    this.#batch = undefined;
    this.#batchDueMs = Infinity;
    return batch;
  }

  #takeChunk(): Uint8Array {
    const writer = this.#writer;
    const bytes = writer.copy();
    writer.clear();
    if (writer.bytes.length > 16 * CHUNK_SIZE) writer.replaceBuffer();
    return bytes;
  }

  /** Compiles the statement on a connection to its version. Throws SqlError. */
  #startJob(number: number, start: ReadStart, maxMs: number): void {
    const { version, parameters, form, storedValues, skippedRows, mode = 'query', usedParameters = 0, ...job } = start;
    const store = this.#pagesOf(version);
    // Record from the start, because a virtual table reads its configuration when the statement is compiled.
    const readSet = (this.#sqlite.vfs.readSet = job.recordsReads === true ? new ReadSet() : undefined);
    const reused = this.#idle.take(start, store);
    const connection = reused ?? new SqlConnection(this.#sqlite, store, 'session');
    try {
      if (reused !== undefined) reused.refreshStatistics();
      // A new connection has the statistics of this version, so it only needs to remember them.
      else if (reuseKeyOf(start) !== undefined) connection.statistics.hasChanged();
      if (job.flags !== undefined) connection.flags = job.flags;
      connection.loadCounters(job.counters ?? ZERO_COUNTERS);
      const { statement } =
        job.checksFile === true ? compileFileCheck(connection, job.sql) : compile(connection, job, 0, false);
      assert(statement !== undefined && statement.isReadOnly, 'a runner runs reads');
      const tuple =
        parameters === undefined
          ? undefined
          : ParameterTuple.decode(new ByteReader(parameters.bytes), parameters.schema);
      bindParameters(
        statement,
        { parameters: tuple, form, mode, timeZone: job.timeZone },
        parametersAfter(tuple, usedParameters),
      );
      const cursor = new RowCursor(
        statement,
        readWriter(statement, job.maxRowBytes ?? this.#maxRowBytes, { form, mode }),
        maxMs,
        storedValues,
      );
      this.#jobs.set(number, { job: start, cursor, connection, readSet });
      this.#sqlite.withTimeLimits({ maxStepMs: maxMs, timeoutScope: timeoutScopeOf(statement) }, () =>
        cursor.skip(skippedRows, maxMs),
      );
    } catch (error) {
      if (!this.#jobs.has(number)) connection.close();
      throw error;
    }
  }

  #pagesOf(version: ReadStart['version']): PinnedPages {
    const pool = attachPool(version, this.#host.blockingFile, []);
    pool.copyBytes = this.#host.copyBytes;
    return new PinnedPages(pool, version);
  }

  #explain(number: number, maxMs: number, { version, sql, explains }: ReadStart): void {
    this.#clock.begin(number);
    const sqlite = this.#sqlite;
    sqlite.vfs.readSet = undefined;
    const store = this.#pagesOf(version);
    const work = (): string => {
      const connection = new SqlConnection(sqlite, store, 'session');
      const explanation = explain(connection, decodeUtf8(sql), explains!, maxMs);
      connection.close();
      return JSON.stringify(explanation);
    };
    const bytes = encodeUtf8(
      sqlite.run(() => sqlite.withTimeLimits({ maxStepMs: maxMs, timeoutScope: 'pages' }, work)),
    );
    this.#send({
      kind: 'piece',
      bytes,
      rows: 0,
      isLast: true,
      computedMs: 0,
      isRepeatable: true,
      dependencies: undefined,
    });
  }

  #endJob(number: number, hasSucceeded = false): void {
    const running = this.#jobs.get(number);
    this.#jobs.delete(number);
    if (running === undefined) return;
    const { job, cursor, connection } = running;
    this.#sqlite.run(() => {
      if (!hasSucceeded) return connection.close();
      cursor.statement.finalize();
      this.#idle.release(job, connection);
    });
  }

  #send(outcome: ReadOutcome): void {
    const batch = this.#takeBatch();
    const message: FromReadRunner = { ...outcome, batch, memoryBytes: this.#sqlite.heap.bytes.length };
    const chunk = outcome.bytes.buffer as ArrayBuffer;
    this.#port.post(message, batch === undefined ? [chunk] : [batch.buffer, chunk]);
  }
}

/** Compiles an uploaded file's check. Only structure matters: skips CHECK constraints and stubs functions. */
function compileFileCheck(connection: SqlConnection, sql: Uint8Array): { statement: SqlStatement | undefined } {
  const { sqlite, pointer } = connection;
  try {
    connection.execute('PRAGMA ignore_check_constraints = ON');
    return withStubFunctions(sqlite, pointer, sqlite.nullCallback, () => connection.prepare(sql));
  } catch (error) {
    const isPlain = error instanceof SqlError && error.code === SQLITE_ERROR;
    throw isPlain ? new SqlError(SQLITE_NOTADB, error.message) : error;
  }
}

/** On timeout, stop an integrity check only by interrupt: it reports a failed read or allocation as corruption. */
const timeoutScopeOf = ({ sqlFlags }: SqlStatement): 'nothing' | 'pages' =>
  (sqlFlags & STMT_INTEGRITY_CHECK) === 0 ? 'pages' : 'nothing';
