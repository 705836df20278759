/**
 * A slow autocommit write. It runs on a runner and holds the write lock until
 * its changed pages are published here (design rules, "Long writes"). Until then it has no effect, so it can be
 * canceled at any time.
 */

import type { SqlError } from '../../sqlite/index.ts';
import type { ClientState } from './client-state.ts';
import { notLeader } from '../failure.ts';
import type { LockOwner } from '../database/write-lock.ts';
import { unreadLimitError, RunnerPages } from './runner-pages.ts';
import { readJobOf, errorOf } from '../runners/read-messages.ts';
import type { ExecutionRequest } from '../rows/request.ts';
import { countersOf } from '../rows/run-statement.ts';
import type { RunnerWrite, WriteJob, WriteResult, WriteStart } from '../runners/write-messages.ts';
import type { WriteReport } from '../runners/write-meter.ts';
import { statementName } from '../text/sql-text.ts';
import { foreignKeyGuardOf } from './foreign-key-guard.ts';

export interface LongWriteOutcome extends Omit<WriteResult, 'failure' | 'changed'> {
  readonly error: SqlError | undefined;
  /** The version that the write has created; 0 if none. */
  readonly version: number;
}

/** Builds the runner job for the write at `offset`. */
export function writeJobOf(
  client: ClientState,
  request: ExecutionRequest,
  { offset, usedParameters }: Pick<WriteJob, 'offset' | 'usedParameters'>,
  flags: number,
): WriteJob {
  const { engine, database, storedValues, level } = client;
  return {
    ...readJobOf(request, storedValues, engine.clock.wallMs()),
    offset,
    usedParameters,
    mode: request.mode,
    counters: countersOf(client),
    level,
    database: { key: database.key },
    flags,
    foreignKeyGuard: foreignKeyGuardOf(client, request.sql, offset),
    autoVacuumMode: client.autoVacuumMode,
  };
}

export class LongWrite implements RunnerWrite, LockOwner {
  readonly idleSince = undefined;
  readonly isShortLived = false;
  readonly jobNumber: number;
  readonly #client: ClientState;
  readonly #job: WriteJob;
  readonly #onEnded: (outcome: LongWriteOutcome) => void;
  readonly #pages: RunnerPages;
  #hasEnded = false;

  /** `ended` is called once, unless `cancel` is called before. */
  constructor(client: ClientState, job: WriteJob, ended: (outcome: LongWriteOutcome) => void) {
    this.jobNumber = client.engine.writeRunners!.nextJobNumber();
    this.#client = client;
    this.#job = job;
    this.#onEnded = ended;
    this.#pages = new RunnerPages(client);
  }

  /** Starts the write once all earlier writes are committed. This object must hold the write lock. */
  begin(): void {
    const { database, engine } = this.#client;
    // Wait for the commit, because the runner reads these versions for a long time and an undo must not remove them.
    database.whenAllCommitted(error => {
      if (this.#hasEnded) return;
      if (error === undefined && database.lock.owner === this) engine.writeRunners!.start(this);
      else this.abort(engine.writeRejection() ?? notLeader());
    });
  }

  get peer(): string | undefined {
    return this.#client.holder.peer;
  }

  describe(): string {
    const { sql, offset } = this.#job;
    return `${statementName(sql, offset)} has been running`;
  }

  /** Returns undefined until a runner has taken the write. */
  report(): WriteReport | undefined {
    return this.#pages.report(this.#job.sql);
  }

  /** Cancels the write without calling `ended`. The database stays unchanged. */
  cancel(): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    const { database, engine } = this.#client;
    engine.writeRunners!.stop(this);
    database.lock.release(this);
  }

  /** Cancels the write and passes `error` to `ended`. The database stays unchanged. */
  abort(error: SqlError): void {
    if (this.#hasEnded) return;
    this.cancel();
    const { counters, flags, offset } = this.#job;
    const emptyOutcome = { tail: offset, parameterCount: 0, rows: undefined, version: 0 };
    this.#onEnded({ ...emptyOutcome, counters, flags, error, computedMs: Infinity });
  }

  // --- From the thread ------------------------------------------------------------------------------------------

  start(): WriteStart {
    this.#client.meter?.runnerStarted();
    return { ...this.#job, ...this.#pages.shareVersion(this.#job.offset) };
  }

  done(result: WriteResult): void {
    const { changed } = result;
    const isWanted = !this.#hasEnded && changed !== undefined;
    let rejection: SqlError | undefined;
    if (isWanted) rejection = this.#pages.publish(changed, result.rows);
    else if (!this.#hasEnded) rejection = unreadLimitError(this.#client, result.rows);
    this.#pages.release();
    const version = isWanted && rejection === undefined ? this.#client.database.store.newest : 0;
    if (!this.#hasEnded) this.#finish(result, rejection, version);
  }

  /** Responds before releasing the lock, so that responses follow the order of their versions. */
  #finish({ failure, ...result }: WriteResult, rejection: SqlError | undefined, version: number): void {
    this.#hasEnded = true;
    let error = rejection;
    if (error === undefined && failure !== undefined) {
      error = errorOf(failure);
      error.keptRows = version > 0;
    }
    // If the pages were rejected, reset the change counters, as SQLite does when a commit fails.
    const { totalChanges } = this.#job.counters;
    const { counters } = result;
    const after = rejection === undefined ? counters : { ...counters, changes: 0, totalChanges };
    this.#onEnded({ ...result, counters: after, error, version });
    this.#client.database.lock.release(this);
  }

  failed(error: SqlError): void {
    this.#pages.release();
    this.abort(error);
  }
}
