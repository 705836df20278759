/**
 * Runs the steps of a build from the node's thread: lends the committed version to the build's thread, takes the write lock
 * for a limited time, and publishes commits. It also ends the build when its database or its client's permissions change.
 */

import { SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { iteratePackedPages, PageSet } from '../../pages/index.ts';
import { SqlError } from '../../sqlite/index.ts';
import type { ChangeListener } from '../database/changes.ts';
import type { LockOwner, LockWaiter } from '../database/write-lock.ts';
import { clientClosed, noDatabaseError } from '../failure.ts';
import type { VersionHolder } from '../database/interfaces.ts';
import type { ClientState } from '../session/client-state.ts';
import { RunnerPages } from '../session/runner-pages.ts';
import { PERMISSION_LEVEL } from '../text/permission-levels.ts';
import type { BuildThread } from './build-thread.ts';
import { buildError, schemaChangedError } from './errors.ts';
import type { StepAction, BuildStepResult } from './messages.ts';

/** The longest time that a step holds the write lock. A slower step loses the lock, and its commit is discarded. */
export const LOCK_BUDGET_MS = 500;

export interface LockedResult extends BuildStepResult {
  /** False if the step has lost the lock. */
  readonly wasInTime: boolean;
  /** Set if the commit was published. Resolves when a quorum has stored it, or with the reason why it was undone. */
  readonly outcome?: Promise<SqlError | undefined>;
}

/** Returns why a client's build may not run now, or undefined. */
export function buildRejection(client: ClientState): SqlError | undefined {
  const { engine, database, level } = client;
  const rejection = engine.writeRejection();
  if (rejection !== undefined) return rejection;
  if (level < PERMISSION_LEVEL.owner) return engine.permissions.deniedError(database.key, 'owner');
  if (client.isHalfClosed) return clientClosed();
  return client.isClosed ? noDatabaseError() : undefined;
}

/** Methods reject with SqlError once the build has ended. The caller must call `close`. */
export class StepRunner implements LockOwner, VersionHolder {
  readonly idleSince = undefined;
  readonly isShortLived = true;
  readonly readStartMs: number;
  readonly isCanceledFirst = true;
  readonly waitsForRunner = true;
  readonly heapBytes = 0;
  readonly #client: ClientState;
  readonly #thread: BuildThread;
  readonly #listener: ChangeListener;
  /** See `BuildStep.changed`. */
  #changed = new PageSet();
  /** The version that this build has published last. */
  #ownVersion = 0;
  /** The versions that the thread reads (`BuildSteps`). */
  readonly #lent = new Map<'running' | 'built' | 'indexed' | 'checked', RunnerPages>();
  #waiter: LockWaiter | undefined = undefined;
  #error: SqlError | undefined = undefined;
  #rejectWait: ((error: SqlError) => void) | undefined = undefined;

  /** Throws if the thread cannot start. */
  constructor(client: ClientState, startThread: (failed: (error: SqlError) => void) => BuildThread) {
    const { database, engine } = client;
    const { store } = database;
    // The previous build's last commit may still be in flight.
    const firstVersion = store.newest;
    const cookie = store.schemaCookieAt(firstVersion);
    this.#thread = startThread(error => this.abort(error));
    this.#client = client;
    this.readStartMs = engine.clock.monotonicMs();
    // Aborting releases the lock, which must not happen in the middle of a commit.
    const fail = (error: SqlError): void => {
      this.#error ??= error;
      engine.clock.defer(() => this.abort(error));
    };
    this.#listener = {
      committed: ({ batch }) => {
        if (batch.version <= firstVersion || batch.version === this.#ownVersion) return;
        if (batch.shrinks || store.schemaCookieAt(batch.version) !== cookie) fail(schemaChangedError());
        else for (const page of batch.pages) this.#changed.add(page);
      },
      schemaForgotten: () => fail(schemaChangedError()),
      erased: () => fail(new SqlError(SQLITE_ERROR, 'the index build was canceled, because the database was erased')),
    };
    database.changes.listen(this.#listener);
    database.retain();
    engine.streams.add(this);
  }

  /** Runs the first step. Must be called right after the constructor. */
  async build(): Promise<BuildStepResult> {
    await this.whenCommitted(this.#outcomeOf(this.#client.database.store.newest));
    return this.#run('build', result => result);
  }

  /** Runs the last step without the lock, and discards its commit. */
  rehearse(): Promise<BuildStepResult> {
    return this.#run('finish', result => result);
  }

  /** Runs a step under the lock, and publishes its commit. Resolves without waiting for a quorum. */
  async runLocked(action: 'stage' | 'finish'): Promise<LockedResult> {
    const { database, engine } = this.#client;
    const { lock, store } = database;
    while (lock.owner !== this) await this.#requestLock();
    const timer = engine.clock.setTimer(LOCK_BUDGET_MS, () => lock.release(this));
    try {
      await this.whenCommitted(this.#outcomeOf(store.newest));
      const base = store.committed;
      return await this.#run(action, (result, pages) => {
        const { commit } = result;
        const wasInTime = lock.owner === this && store.newest === base && !database.hasGroup;
        if (commit === undefined || !wasInTime) {
          if (commit !== undefined && action === 'stage')
            for (const [page] of iteratePackedPages(commit.pages)) this.#changed.add(page);
          return { ...result, wasInTime };
        }
        const rejection = pages.publish(commit, undefined);
        if (rejection !== undefined) throw rejection;
        this.#ownVersion = store.newest;
        return { ...result, wasInTime, outcome: this.#outcomeOf(store.newest) };
      });
    } finally {
      timer.cancel();
      lock.release(this);
    }
  }

  whenCommitted(outcome: Promise<SqlError | undefined>): Promise<void> {
    return this.#wait((done, reject) => void outcome.then(error => (error === undefined ? done() : reject(error))));
  }

  /** Must be called while the version exists, because a later version's commit would hide its undo. */
  #outcomeOf(version: number): Promise<SqlError | undefined> {
    return new Promise(resolve => this.#client.database.whenCommitted(version, resolve));
  }

  /** Ends the build. */
  abort(cause: SqlError): void {
    const { lock } = this.#client.database;
    this.#error ??= cause;
    this.#rejectWait?.(this.#error);
    if (this.#waiter !== undefined) lock.removeWaiter(this.#waiter);
    lock.release(this);
  }

  cancelRead(): void {
    const limit = this.#client.engine.options.maxOldVersionBytes;
    this.abort(buildError(`writers changed more than ${limit} bytes of pages during the build (maxOldVersionBytes)`));
  }

  describe(): string {
    return 'a step of an online index build has been running';
  }

  /** Stops the thread, and then releases its versions. */
  async close(): Promise<void> {
    const { database, engine } = this.#client;
    this.abort(clientClosed());
    database.changes.unlisten(this.#listener);
    this.#thread.close();
    await this.#thread.exited;
    engine.streams.delete(this);
    for (const pages of new Set(this.#lent.values())) pages.release();
    database.release();
  }

  #throwIfEnded(): void {
    const error = this.#error ?? buildRejection(this.#client);
    if (error !== undefined) throw error;
  }

  #wait<T = void>(begin: (resolve: (value: T) => void, reject: (error: unknown) => void) => void): Promise<T> {
    return new Promise((resolve, reject) => {
      this.#throwIfEnded();
      this.#rejectWait = reject;
      begin(resolve, reject);
    });
  }

  /** Resolves when the lock is granted, or the wait has expired. */
  #requestLock(): Promise<void> {
    const { database, engine } = this.#client;
    return this.#wait(done => {
      engine.guard(() => database.commitGroup());
      this.#waiter = { owner: this, deadlineMs: 0, granted: done, expired: done };
      if (database.lock.request(this.#waiter)) done();
    });
  }

  /** Runs a step on the committed version. `handle` is called in the same turn as the last check of the build. */
  #run<T>(action: StepAction, handle: (result: BuildStepResult, pages: RunnerPages) => T): Promise<T> {
    return this.#wait((resolve, reject) => {
      const pages = new RunnerPages(this.#client);
      const changed = this.#changed.toArray();
      this.#changed = new PageSet();
      this.#lent.set('running', pages);
      const step = { action, base: pages.shareVersion(0), changed, wallMs: this.#client.engine.clock.wallMs() };
      this.#thread.run(step, result => {
        try {
          this.#throwIfEnded();
          resolve(handle(result, pages));
          this.#keepVersions(action, result, pages);
        } catch (error) {
          reject(error);
        }
      });
    });
  }

  /** Releases the versions that the thread does not read after this step. */
  #keepVersions(action: StepAction, { commit }: BuildStepResult, pages: RunnerPages): void {
    const lent = this.#lent;
    const before = new Set(lent.values());
    lent.delete('running');
    if (action === 'build') lent.set('built', pages);
    if (action === 'finish') lent.set('indexed', pages);
    if (action === 'finish' && commit !== undefined) lent.set('checked', pages);
    for (const kept of lent.values()) before.delete(kept);
    for (const unused of before) unused.release();
  }
}
