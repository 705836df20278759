/**
 * The statements that have changed a client's open transaction. With them, another connection can reach the same state, so the
 * transaction can move to a runner and back (design rules, "Long transactions"). All but the latest are in a temporary file.
 */

import { isBytes, concatParts } from '../../../base/lib/bytes.ts';
import { SQLITE_IOERR_READ } from '../../../base/lib/sqlite-codes.ts';
import { isFileError, SqlError, TempFile } from '../../sqlite/index.ts';
import type { SessionEngine } from './interfaces.ts';
import { readJobOf } from '../runners/read-messages.ts';
import type { ExecutionRequest } from '../rows/request.ts';
import type { ReadJob } from '../runners/read-messages.ts';
import { decodeBatch, encodeBatch } from '../runners/record-codec.ts';
import type { RecordedStatement } from '../runners/write-messages.ts';

/** The memory for one recorded statement, in addition to its text and parameters. */
const STATEMENT_OVERHEAD_BYTES = 600;
/** Statements are encoded once they use this much memory. A batch is also one step of the replay. */
const BATCH_BYTES = 256 * 1024;
/** Fewer bytes are not worth a write of their own. */
const MIN_APPENDED_BYTES = 8 * 1024;

export class TransactionRecord {
  readonly #engine: SessionEngine;
  readonly #storedValues: boolean;
  /** False if the first statement is a SAVEPOINT that has opened the transaction. */
  readonly needsBegin: boolean;
  /** False once a statement is missing, which makes the record useless. */
  isComplete = true;
  #file: TempFile | undefined = undefined;
  /** The offset in the file at which each batch ends. */
  readonly #batchEnds: number[] = [];
  /** The request of the last statement in the file. */
  #lastWrittenJob: ReadJob | undefined = undefined;
  #pending: RecordedStatement[] = [];
  #pendingBytes = 0;
  /** The latest request, and its copy (`#job`), which stays valid after the received message is gone. */
  #request: ExecutionRequest | undefined = undefined;
  #job: ReadJob | undefined = undefined;

  constructor({ engine, storedValues }: { engine: SessionEngine; storedValues: boolean }, needsBegin: boolean) {
    this.needsBegin = needsBegin;
    this.#engine = engine;
    this.#storedValues = storedValues;
  }

  /** Returns a copy of a request, shared by all its statements. Its `wallMs` is 0, because each statement records its own. */
  jobOf(request: ExecutionRequest): ReadJob {
    if (this.#request !== request) this.#job = readJobOf(request, this.#storedValues, 0);
    this.#request = request;
    return this.#job!;
  }

  /** Adds a statement, or drops the whole record if neither the disk nor the memory has room. */
  add(statement: RecordedStatement): void {
    if (!this.isComplete) return;
    this.#pendingBytes += recordedBytesOf(statement, this.#lastJob);
    this.#pending.push(statement);
    if (this.#pendingBytes >= BATCH_BYTES && !this.#writePending()) this.drop();
  }

  /** Adds statements of `job` that a runner has encoded. */
  addBatch(batch: Uint8Array, job: ReadJob): void {
    const isAppendable = batch.length >= MIN_APPENDED_BYTES && job === this.#lastWrittenJob && job === this.#lastJob;
    if (!isAppendable) for (const statement of decodeBatch(batch, job)) this.add(statement);
    else if (!this.#writePending() || !this.#writeBatch([batch])) this.drop();
  }

  get #lastJob(): ReadJob | undefined {
    return this.#pending.at(-1)?.input.job ?? this.#lastWrittenJob;
  }

  #writePending(): boolean {
    if (this.#pending.length === 0) return true;
    const parts = encodeBatch(this.#pending, this.#lastWrittenJob);
    // Join small parts to save system calls, but do not copy large values once more.
    const isJoined = this.#pendingBytes / parts.length < MIN_APPENDED_BYTES;
    this.#lastWrittenJob = this.#lastJob;
    this.#pending = [];
    this.#pendingBytes = 0;
    return this.#writeBatch(isJoined ? [concatParts(parts)] : parts);
  }

  #writeBatch(parts: readonly Uint8Array[]): boolean {
    const { recordBudget, sqlite } = this.#engine;
    const file = (this.#file ??= new TempFile(recordBudget, sqlite.environment.spill, true));
    try {
      if (!parts.every(part => file.write(part, 0, part.length, file.size))) return false;
    } catch (error) {
      if (!isFileError(error)) throw error;
      return false;
    }
    this.#batchEnds.push(file.size);
    return true;
  }

  /** Yields at least one encoded batch. The record must not change meanwhile. Throws SqlError. */
  *batches(): Generator<Uint8Array, undefined> {
    let start = 0;
    for (const end of this.#batchEnds) {
      const batch = new Uint8Array(end - start);
      try {
        this.#file!.read(batch, 0, batch.length, start);
      } catch (error) {
        if (!isFileError(error)) throw error;
        throw new SqlError(SQLITE_IOERR_READ, `a temporary file could not be used: ${error.message}`);
      }
      yield batch;
      start = end;
    }
    yield concatParts(encodeBatch(this.#pending, this.#lastWrittenJob));
  }

  /** Like `batches`, but yields the statements. */
  *statements(): Generator<RecordedStatement, undefined> {
    let job: ReadJob | undefined;
    for (const batch of this.batches()) {
      const statements = decodeBatch(batch, job);
      job = statements.at(-1)?.input.job;
      yield* statements;
    }
  }

  /** Frees the record. The transaction can no longer move between threads. */
  drop(): void {
    this.isComplete = false;
    this.#file?.close();
    this.#file = this.#lastWrittenJob = undefined;
    this.#pending = [];
  }
}

/** Returns the memory that a statement adds to a record. The statements of one request share its text and parameters. */
export function recordedBytesOf({ input: { job } }: RecordedStatement, previousJob: ReadJob | undefined): number {
  return STATEMENT_OVERHEAD_BYTES + (job === previousJob ? 0 : sizeOf(job));
}

function sizeOf({ sql, key, parameters, form }: ReadJob): number {
  let bytes = sql.length + key.length + (parameters?.bytes.length ?? 0);
  if (form === undefined) return bytes;
  const { positional, named } = form.parameters;
  for (const value of [...positional, ...named.values()]) {
    bytes += 16 + (typeof value === 'string' || isBytes(value) ? value.length : 0);
  }
  return bytes;
}
