/**
 * The statements that a client's open transaction has run so far. With them, another connection can reach the same
 * state, so the transaction can move to a runner and back (design rules, "Long transactions").
 */

import type { StatementKind } from '../../../base/sql/statements.ts';
import { STMT_MAY_WRITE, STMT_LEAVES_STATE, type SqlError } from '../../sqlite/index.ts';
import type { SessionEngine } from '../interfaces.ts';
import { MAX_TRANSACTION_RECORD_BYTES, MAX_TOTAL_RECORD_BYTES } from '../options.ts';
import { readJobOf, type ExecutionRequest } from '../request.ts';
import type { ReadJob } from '../runners/read-messages.ts';
import { isRepeatableError } from '../runners/replay.ts';
import type { ReadDigest, RecordedStatement, RunnerStatementFlags } from '../runners/write-messages.ts';

/** The memory for one recorded statement, in addition to its text and parameters. */
const STATEMENT_OVERHEAD_BYTES = 600;

export class TransactionRecord {
  readonly #engine: SessionEngine;
  readonly #storedValues: boolean;
  /** False if the first statement is a SAVEPOINT that has opened the transaction. */
  readonly needsBegin: boolean;
  /** Undefined if the record is incomplete, and therefore useless. */
  statements: RecordedStatement[] | undefined = [];
  /** The settings of the client's connection before its latest statement, saved because a rollback changes them. */
  flags = 0;
  #bytes = 0;
  /** The latest request, and its copy (`#job`), which stays valid after the received message is gone. */
  #request: ExecutionRequest | undefined = undefined;
  #job: ReadJob | undefined = undefined;
  /** The latest job whose size was added to `#bytes`. Its further statements add only their overhead. */
  #countedJob: ReadJob | undefined = undefined;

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

  hasRoomFor(job: ReadJob): boolean {
    const bytes = this.#bytesOf(job);
    return (
      this.#bytes + bytes <= MAX_TRANSACTION_RECORD_BYTES &&
      this.#engine.recordedBytes + bytes <= MAX_TOTAL_RECORD_BYTES
    );
  }

  #bytesOf(job: ReadJob): number {
    return STATEMENT_OVERHEAD_BYTES + (job === this.#countedJob ? 0 : sizeOf(job));
  }

  /** Excludes `job`, the request that triggers the move, from the memory limit, because moving back needs the record. */
  exemptFromLimit(job: ReadJob): void {
    this.#countedJob = job;
  }

  /** Adds a statement, or drops the whole record if the statement would exceed the memory limit. */
  add(statement: RecordedStatement): void {
    if (this.hasRoomFor(statement.job)) this.addUnchecked(statement);
    else this.drop();
  }

  /** Adds a statement without checking the memory limit, which other transactions may have reached while it ran on a runner. */
  addUnchecked(statement: RecordedStatement): void {
    if (this.statements === undefined) return;
    const bytes = this.#bytesOf(statement.job);
    this.#countedJob = statement.job;
    this.#bytes += bytes;
    this.#engine.recordedBytes += bytes;
    this.statements.push(statement);
  }

  /** Replaces the digest of the last recorded query with one that covers more rows. */
  extendLastDigest(read: ReadDigest): void {
    this.statements?.push({ ...this.statements.pop()!, ...read });
  }

  /** Frees the record. The transaction can no longer move between threads. */
  drop(): void {
    this.#engine.recordedBytes -= this.#bytes;
    this.#bytes = 0;
    this.statements = undefined;
  }
}

/** Whether a statement may have changed its still-open transaction. Under OR FAIL, even a failed write may have. */
export function hasEffect(
  { sqlFlags, isReadOnly }: Omit<RunnerStatementFlags, 'isQuery'>,
  kind: StatementKind,
  error: Pick<SqlError, 'code'> | undefined,
): boolean {
  if (kind === 'begin') return false;
  if (error !== undefined) return !isReadOnly && isRepeatableError(error);
  const isSavepoint = kind === 'savepoint' || kind === 'release' || kind === 'rollbackTo' || kind === 'rollback';
  return isSavepoint || !isReadOnly || (sqlFlags & (STMT_MAY_WRITE | STMT_LEAVES_STATE)) !== 0;
}

function sizeOf({ sql, key, parameters, form }: ReadJob): number {
  let bytes = sql.length + key.length + (parameters?.bytes.length ?? 0);
  if (form === undefined) return bytes;
  const { positional, named } = form.parameters;
  for (const value of [...positional, ...named.values()]) {
    bytes += 16 + (typeof value === 'string' || value instanceof Uint8Array ? value.length : 0);
  }
  return bytes;
}
