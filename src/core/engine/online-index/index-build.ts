/** One client's online index build, from its place in the queue to its last commit (design rules, "Online indexes"). */

import { decodeUtf8 } from '../../../base/lib/bytes.ts';
import { messageOf } from '../../../base/lib/errors.ts';
import { SQLITE_FULL } from '../../../base/lib/sqlite-codes.ts';
import type { IndexBuildActivity } from '../../../base/lib/statement-statistics.ts';
import { PAGE_SIZE, spaceUsage } from '../../pages/index.ts';
import { databasesFullMessage, diskSpaceError, pageFileError, quotaError, SqlError } from '../../sqlite/index.ts';
import type { DatabaseSession } from '../database/interfaces.ts';
import type { DoneCallback } from '../replicator.ts';
import type { ClientState } from '../session/client-state.ts';
import type { BuildThread } from './build-thread.ts';
import { buildError, schemaChangedError } from './errors.ts';
import type { IndexScript, StepLimits } from './messages.ts';
import { buildRejection, LOCK_BUDGET_MS, StepRunner, type LockedResult } from './step-runner.ts';

/** A build fails after this many rounds of catching up with the writers. */
const MAX_ROUNDS = 50;
/** A build fails after it has staged its indexes this many times over, plus `EXTRA_STAGING_STEPS`. */
const MAX_STAGING_FACTOR = 4;
const EXTRA_STAGING_STEPS = 200;
/** A build fails if this many steps in a row lose the lock. */
const MAX_LATE_STEPS = 10;
const MAX_SQL_LENGTH = 2000;

const tooFastError = (): SqlError =>
  buildError('writers change rows faster than it catches up. Run the migration again at a quieter time');

/** It is a session of its database, so that it learns of lost leadership, changed permissions and deletions. */
export class IndexBuild implements DatabaseSession {
  readonly isLocal = false;
  readonly stepLimits: StepLimits;
  readonly #client: ClientState;
  readonly #script: IndexScript;
  readonly #startMs: number;
  #steps: StepRunner | undefined = undefined;
  #phase: IndexBuildActivity['phase'] = 'waiting';
  #builtPages = 0;
  #stagedPages = 0;
  #stagingStepsLeft = 0;
  #lateSteps = 0;
  #hasEnded = false;
  #outcome: { readonly error: SqlError | undefined } | undefined = undefined;
  #onOutcome: (() => void) | undefined = undefined;

  constructor(client: ClientState, script: IndexScript, stepLimits: StepLimits) {
    this.stepLimits = stepLimits;
    this.#client = client;
    this.#script = script;
    this.#startMs = client.engine.clock.monotonicMs();
    client.database.addSession(this);
  }

  get databaseKey(): string {
    return this.#client.database.key;
  }

  /** Whether the build has failed, or published its last commit. */
  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  get activity(): IndexBuildActivity {
    return {
      database: decodeUtf8(this.#client.database.name),
      sql: this.#script.indexes.slice(0, MAX_SQL_LENGTH),
      phase: this.#phase,
      runsForMs: Math.round(this.#client.engine.clock.monotonicMs() - this.#startMs),
      stagedBytes: this.#stagedPages * PAGE_SIZE,
      totalBytes: Math.max(this.#builtPages, this.#stagedPages) * PAGE_SIZE,
    };
  }

  /** Calls back when the outcome is known, or else after `waitMs`. */
  poll(waitMs: number, callback: (outcome: SqlError | 'done' | 'running') => void): void {
    const report = (): void => callback(this.#outcome === undefined ? 'running' : (this.#outcome.error ?? 'done'));
    if (this.#outcome !== undefined) return report();
    const timer = this.#client.engine.clock.setTimer(waitMs, () => this.#onOutcome!());
    this.#onOutcome = () => {
      this.#onOutcome = undefined;
      timer.cancel();
      report();
    };
  }

  /** Runs the build, and resolves when its thread has exited. Never rejects. */
  async run(startThread: (script: IndexScript, failed: (error: SqlError) => void) => BuildThread): Promise<void> {
    try {
      this.#steps = new StepRunner(this.#client, failed => startThread(this.#script, failed));
      const { outcome } = await this.#buildAndPublish(this.#steps);
      this.#end(done => void outcome!.then(done));
    } catch (cause) {
      const error = pageFileError(cause);
      this.#fail(error instanceof SqlError ? error : buildError(messageOf(error)));
    }
    await this.#steps?.close();
  }

  /** Resolves when the last commit is published. */
  async #buildAndPublish(steps: StepRunner): Promise<LockedResult> {
    const { clock } = this.#client.engine;
    this.#phase = 'building';
    this.#builtPages = (await steps.build()).builtPages;
    this.#checkSpace();
    const stepsPerCopy = Math.ceil(this.#builtPages / this.stepLimits.stagingPages);
    this.#stagingStepsLeft = MAX_STAGING_FACTOR * stepsPerCopy + EXTRA_STAGING_STEPS;
    for (let round = 0; round < MAX_ROUNDS; round++) {
      // A rehearsal of the last step leaves that step only the changes of one round to apply and to check.
      const startMs = clock.monotonicMs();
      if (round > 0) this.#phase = 'checking';
      const { commit, needsStaging } = await steps.rehearse();
      if (needsStaging) await this.#stage(steps);
      if (commit === undefined || (round < MAX_ROUNDS / 2 && clock.monotonicMs() - startMs > LOCK_BUDGET_MS)) continue;
      const result = await this.#runLocked(steps, 'finish');
      if (result.outcome !== undefined) return result;
    }
    throw tooFastError();
  }

  /** Stages all pages of the private indexes. Other writers get the lock while each commit is replicated. */
  async #stage(steps: StepRunner): Promise<void> {
    this.#phase = 'staging';
    while (this.#stagingStepsLeft-- > 0) {
      const { outcome, wasInTime, stagedPages, needsStaging } = await this.#runLocked(steps, 'stage');
      if (outcome !== undefined) await steps.whenCommitted(outcome);
      if (!wasInTime) continue;
      this.#stagedPages = stagedPages;
      if (!needsStaging) return;
    }
    throw tooFastError();
  }

  async #runLocked(steps: StepRunner, action: 'stage' | 'finish'): Promise<LockedResult> {
    const result = await steps.runLocked(action);
    this.#lateSteps = result.wasInTime ? 0 : this.#lateSteps + 1;
    if (this.#lateSteps < MAX_LATE_STEPS) return result;
    throw buildError(
      `its steps need the write lock for more than ${LOCK_BUDGET_MS} ms. ` +
        'Run the migration again when the cluster is less busy, or after VACUUM if the database has gigabytes of free pages',
    );
  }

  /** Staged pages are free pages, so the quota would reject only the last commit. */
  #checkSpace(): void {
    const { store } = this.#client.database;
    const pages = this.#builtPages;
    const usedPages = spaceUsage(store.size, store.firstPage(store.newest)).usedPages + pages;
    const size = Math.max(store.size, usedPages);
    if (!store.allowsSize(size)) throw new SqlError(SQLITE_FULL, databasesFullMessage(store));
    const error =
      quotaError(store, { size, usedPages, onlyDeletes: false }) ??
      diskSpaceError(store, { pages, unspilledPages: pages, grows: size > store.size, mayUseReserve: false });
    if (error !== undefined) throw error;
  }

  /** An error can depend on the data, as a duplicate does, so it needs a leadership check. */
  #fail(error: SqlError): void {
    this.#end(done => this.#client.engine.whenSendable(rejection => done(rejection ?? error)));
  }

  #end(awaitOutcome: (done: DoneCallback) => void): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    awaitOutcome(error => {
      this.#outcome = { error };
      this.#onOutcome?.();
    });
    this.#client.database.removeSession(this);
  }

  /** Cancels the build, unless it has published its last commit. */
  terminate(error: SqlError): void {
    if (this.#steps === undefined) this.#fail(error);
    else this.#steps.abort(error);
  }

  permissionsChanged(): void {
    // Wait for the client's session to update its level.
    this.#client.engine.clock.defer(() => {
      const rejection = buildRejection(this.#client);
      if (rejection !== undefined) this.terminate(rejection);
    });
  }

  epochChanged(): void {
    this.permissionsChanged();
  }

  databaseDeleted(): void {
    this.terminate(schemaChangedError());
  }

  /** Does nothing: the build has no connection on this thread, and has read only committed versions. */
  connectionLost(): void {}
}
