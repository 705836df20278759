/**
 * Delays a request until the pages of its first statement are cached (design rules, "Prefetching"). Trial runs on a shadow
 * connection find those pages one at a time.
 */

import type { PageFetcher } from '../database/page-fetcher.ts';
import { PERMISSION_LEVEL } from '../text/permission-levels.ts';
import type { ExecutionRequest } from '../rows/request.ts';
import { NO_KEY, statementKind, statementName } from '../text/sql-text.ts';
import type { TrialHistory } from '../text/statement-cache.ts';
import type { ClientState } from './client-state.ts';
import type { RunningRequest } from './running-request.ts';

/** Each trial run repeats the statement from its start. A statement that needs more pages is better served by a runner. */
const MAX_FETCHES = 32;

export class Prefetch {
  readonly #fetcher: PageFetcher;
  readonly #running: RunningRequest;
  readonly #history: TrialHistory;
  readonly #execute: () => void;
  #fetchCount = 0;
  /** Ends the current wait, if there is one. */
  #resume: (() => void) | undefined = undefined;
  #isAbandoned = false;

  /** Whether the request is a query or a change of rows that a shadow connection can repeat. */
  static appliesTo(client: ClientState, { mode, key, sql }: ExecutionRequest): boolean {
    if (mode === 'prepare' || key === NO_KEY || client.engine.pause.isActive) return false;
    if (client.isHalfClosed) return false;
    if (client.isThreadBound || client.longTransaction !== undefined || client.abortCause !== undefined) return false;
    const kind = statementKind(sql);
    return kind === 'change' || (kind === 'other' && statementName(sql, 0) === 'SELECT');
  }

  /** `execute` runs the request as if it had just arrived. */
  constructor(running: RunningRequest, execute: () => void) {
    const { client, request } = running;
    this.#fetcher = client.engine.fetcher!;
    this.#running = running;
    this.#history = client.database.trialHistoryOf(request.key);
    this.#execute = execute;
  }

  start(): void {
    if (this.#history.beginExecution()) this.#runTrial();
    else this.#finish();
  }

  /**
   * Runs the request at once if it or a request behind it may write. After the fetch, that write could overwrite what the client
   * has written on a new connection.
   */
  clientLeft(hasLaterRequests = false): void {
    const { mode, sql } = this.#running.request;
    if (hasLaterRequests || mode === 'script' || statementKind(sql) === 'change') this.#endWait(true);
  }

  #endWait(abandons: boolean): void {
    const resume = this.#resume;
    this.#resume = undefined;
    this.#isAbandoned ||= abandons;
    resume?.();
  }

  #runTrial(): void {
    this.#running.response.guard(() => {
      const { client } = this.#running;
      if (client.level < PERMISSION_LEVEL.read) return;
      const mayWrite = !client.isLocal && client.level >= PERMISSION_LEVEL.write;
      const outcome = client.database.trialShadow.findMissingPage(this.#running.request, client, mayWrite);
      if (outcome === 'complete') this.#history.recordComplete();
      else if (outcome === 'unsuitable' || this.#fetchCount >= MAX_FETCHES) this.#history.recordUnsuitable();
      else this.#fetch(outcome);
    });
    if (this.#running.response.state === 'running') this.#finish();
  }

  /** Suspends the request while a page or its page table is fetched. Returns false if no fetch has begun. */
  #fetch(page: number): boolean {
    const { store, lock } = this.#running.client.database;
    const location = store.findUncached(page, store.committed);
    if (location === undefined) return false;
    const hasBegun = this.#fetcher.fetch(store.baseAt(store.committed), location, hasFailed =>
      this.#endWait(hasFailed),
    );
    if (!hasBegun) return false;
    this.#fetchCount++;
    this.#fetcher.statementDelayed(lock.waiting);
    this.#history.recordMiss();
    this.#resume = this.#running.response.waitForPages(() => {
      if (this.#isAbandoned) this.#finish();
      // After a page table, the page itself is known to be needed.
      else if (!location.isTable || this.#fetchCount >= MAX_FETCHES || !this.#fetch(page)) this.#runTrial();
    });
    return true;
  }

  #finish(): void {
    const { slowReads } = this.#fetcher;
    this.#running.client.isColdStatement = this.#history.isCold;
    this.#execute();
    if (this.#fetcher.slowReads > slowReads) this.#history.recordMiss();
  }
}
