/**
 * Handles failed writes to the disk. If the disk is full or too many files are open, the node tries again every second.
 * After any other error it writes nothing more until it is restarted (design rules, "Disk errors").
 */

import { FileError, isOutOfResources, sleep, type Timer } from '../../base/host/index.ts';
import { assert } from '../../base/lib/assert.ts';
import { messageOf } from '../../base/lib/errors.ts';
import { SQLITE_CANTOPEN, SQLITE_FULL, SQLITE_IOERR } from '../../base/lib/sqlite-codes.ts';
import { SqlError } from '../engine/index.ts';
import type { ServerId, Term } from '../raft/index.ts';
import type { Applier } from './applier.ts';
import type { RaftLoop } from './raft-loop.ts';

const WRITE_RETRY_INTERVAL_MS = 1000;

const diskFullError = (): SqlError => new SqlError(SQLITE_FULL, 'database or disk is full');

const tooManyFilesError = (): SqlError =>
  new SqlError(SQLITE_CANTOPEN, 'this node cannot write its log: too many open files and connections');

const outcomeUnknownError = (): SqlError =>
  new SqlError(SQLITE_IOERR, 'disk I/O error: this node cannot write its log; the write may or may not be committed');

export class WriteRecovery {
  /** Why the log cannot be written; undefined while it can. */
  error: FileError | undefined = undefined;
  readonly #loop: RaftLoop;
  readonly #applier: Applier;
  #retryTimer: Timer | undefined = undefined;
  #recovery: Promise<void> | undefined = undefined;
  /** Settles when no term or vote is being written. */
  #lastTermWrite: Promise<void> = Promise.resolve();

  constructor(loop: RaftLoop, applier: Applier) {
    this.#loop = loop;
    this.#applier = applier;
  }

  // --- Term and vote --------------------------------------------------------------------------------------------

  /** Writes term and vote. Writes run one after the other, so that an older term never replaces a newer one. */
  storeTerm(term: Term, votedFor: ServerId | undefined): void {
    assert(term >= this.#loop.log.term, 'an older term never replaces a newer one');
    this.#lastTermWrite = this.#lastTermWrite.then(() => this.#storeTerm(term, votedFor));
  }

  async #storeTerm(term: Term, votedFor: ServerId | undefined): Promise<void> {
    const { log, logger } = this.#loop;
    for (let attempt = 1; ; attempt++) {
      try {
        await log.storeTermAndVote(term, votedFor);
        break;
      } catch (error) {
        if (!isOutOfResources(error) || this.#isStartPending) return this.#loop.fail(error);
        if (attempt === 1) {
          const message = 'term and vote cannot be stored: this node neither votes nor follows until they can be';
          logger.error({ error: messageOf(error) }, message);
        }
        if (!(await this.waitBeforeRetry())) return;
      }
    }
    this.#loop.guardedStep({ kind: 'termStored' });
  }

  /** Whether this node is the only voter and has not led yet. `Node.start` is then still pending, and rejects with a write error. */
  get #isStartPending(): boolean {
    return !this.#applier.hasBeenLeader && this.#loop.raft.isOnlyVoter;
  }

  /** Waits before the next attempt. Resolves with false if the node is being stopped. */
  async waitBeforeRetry(): Promise<boolean> {
    await sleep(this.#loop.clock, WRITE_RETRY_INTERVAL_MS);
    return !this.#loop.isStopped;
  }

  // --- Entries --------------------------------------------------------------------------------------------------

  /** Handles a failed append, none of whose entries is in the log. Rejects new writes and answers the waiting clients. */
  appendFailed(error: unknown): void {
    const { engine, log, logger, raft } = this.#loop;
    // Any error other than FileError means that the directory was deleted or replaced, so no write may be acknowledged.
    if (!(error instanceof FileError)) return this.#loop.fail(error);
    if (this.#isStartPending && !isOutOfResources(error)) return this.#loop.fail(error);
    this.error = error;
    // With other voters, the core steps down because they may have the entries, and that undoes all executed writes. A sole
    // voter continues leading, so its writes are undone here.
    const isAlone = raft.isOnlyVoter;
    if (isOutOfResources(error)) {
      const isFull = error.code === 'ENOSPC';
      const message = isFull
        ? 'the disk is full: writes are refused until there is space'
        : 'too many files and connections are open: writes are refused until there are fewer';
      logger.error({ error: messageOf(error) }, message);
      const rejection = isFull ? diskFullError : tooManyFilesError;
      if (isAlone) engine.writeFailed(log.isFailedBatchRemoved ? rejection : outcomeUnknownError);
      this.#loop.step({ kind: 'storeFailed' });
      this.#retryLater();
      return;
    }
    // After a failed sync the content of the disk is unknown, and a successful retry would not prove durability.
    logger.fatal({ error: messageOf(error) }, 'the log cannot be written: restart this node once the disk is well');
    if (isAlone) engine.writeFailed(outcomeUnknownError);
    this.#loop.step({ kind: 'storeFailed' });
  }

  #retryLater(): void {
    const { clock, log } = this.#loop;
    this.#retryTimer = clock.setTimer(WRITE_RETRY_INTERVAL_MS, () => {
      this.#recovery = log.recover().then(
        () => this.#loop.guard(() => this.#onRecovered()),
        () => {
          if (!this.#loop.isStopped) this.#retryLater();
        },
      );
    });
  }

  #onRecovered(): void {
    if (this.#loop.isStopped) return;
    this.error = undefined;
    this.#loop.logger.info({}, 'the log is writable again');
    this.#loop.engine.writeRecovered();
    this.#loop.step({ kind: 'storeRecovered' });
  }

  // --- Ending ---------------------------------------------------------------------------------------------------

  cancelRetry(): void {
    this.#retryTimer?.cancel();
  }

  /** Resolves when no term write or recovery attempt is in progress. */
  async idle(): Promise<void> {
    await this.#lastTermWrite;
    await this.#recovery;
  }
}
