/**
 * The live queries of a node (design rules, "Live queries"). A query runs when a page that it read has changed and a
 * subscriber is waiting for its next result. Subscribers with the same SQL and parameters share one query.
 */

import { MIB } from '../../../base/lib/bytes.ts';
import type { Clock } from '../../../base/host/types.ts';
import { SharedLimit } from '../../../base/lib/shared-limit.ts';
import { SQLITE_ERROR, SQLITE_NOMEM, SQLITE_TOOBIG } from '../../../base/lib/sqlite-codes.ts';
import type { ParameterTuple } from '../../../protocol/wire/index.ts';
import { SqlError, catchSqlError } from '../../sqlite/index.ts';
import type { ChangeListener, CommittedChange } from '../database/changes.ts';
import type { ReplicatedDatabase } from '../database/database.ts';
import { executionRequest, type ExecutionRequest } from '../rows/request.ts';
import { FairQueue } from '../runners/fair-queue.ts';
import { bytesToKey, toSqlSource, type SqlSource } from '../text/sql-text.ts';
import { hasPage, PageWatchers, watchMemoryBytes } from './page-watchers.ts';
import { rejectClockUse, runOnMainThread, runOnRunner, type LiveRunEngine, type LiveResult } from './run.ts';

/** The memory limit for all queries and subscriptions. Cached results have a separate limit of the same size. */
const MAX_MEMORY_BYTES = 32 * MIB;
/** An identity's share of the reserve above that limit. */
const SHARE_BYTES = 128 * 1024;
const QUERY_OVERHEAD_BYTES = 1000;
const SUBSCRIBER_OVERHEAD_BYTES = 300;
/** The size limit for a live query's SQL. Every run compiles it on the main thread, which is slow for long statements. */
const MAX_SQL_BYTES = 64 * 1024;
/** Live queries yield to other work after this time. It is short, because they delay the requests of other clients. */
const SLICE_MS = 2;
/** If commits change more than this many pages while a query is on a runner, its result counts as stale. */
const MAX_CHANGED_PAGES = 10_000;

export interface LiveEngine extends LiveRunEngine {
  readonly clock: Clock;
  readonly isInstalling: boolean;
  whenReadable(ready: () => void): void;
  guard(work: () => void): void;
}

export interface LiveSubscriber {
  readonly user: string;
  /** The digest of the last result that the subscriber received. */
  readonly digest: string;
  /** Delivers the result that `LiveSubscription.next` requested. `rows` is the body of a ROWS message with stored values. */
  changed(rows: Uint8Array, digest: string): void;
  /** Called when an error ends the subscription. */
  failed(error: SqlError): void;
}

export interface LiveSubscription {
  /** Requests the next result with a different digest. That result is at least as new as the current committed version. */
  next(): void;
  close(): void;
}

class LiveQuery {
  readonly group: DatabaseQueries;
  readonly key: string;
  readonly request: ExecutionRequest;
  readonly subscribers = new Set<LiveSubscriber>();
  /** The subscribers that wait for a result, each with the oldest database version that it accepts. */
  readonly waiting = new Map<LiveSubscriber, number>();
  /** The last result, as long as no page that it depends on has changed. `rows` is dropped if memory is short. */
  cachedResult: { readonly digest: string; readonly rows: Uint8Array | undefined; readonly bytes: number } | undefined =
    undefined;
  isLong = false;

  constructor(group: DatabaseQueries, key: string, request: ExecutionRequest) {
    this.group = group;
    this.key = key;
    this.request = request;
  }

  get databaseKey(): string {
    return this.group.database.key;
  }
}

interface DatabaseQueries {
  readonly database: ReplicatedDatabase;
  readonly queries: Map<string, LiveQuery>;
  readonly watchers: PageWatchers<LiveQuery>;
  readonly listener: ChangeListener;
}

interface RunnerQuery {
  readonly query: LiveQuery;
  /** The pages that have changed since the run started, or undefined if all pages count as changed. */
  changed: Set<number> | undefined;
  readonly cancel: () => void;
}

export class LiveQueries {
  readonly #engine: LiveEngine;
  readonly #queriesByDatabase = new Map<ReplicatedDatabase, DatabaseQueries>();
  /** The queries that must run. */
  readonly #dueQueries = new FairQueue<LiveQuery>();
  /** The queries that wait for a runner. Live queries use one runner at a time, which leaves another for ordinary reads. */
  readonly #runnerQueue = new FairQueue<LiveQuery>();
  #runnerQuery: RunnerQuery | undefined = undefined;
  #isScheduled = false;
  /** Each subscriber holds the full size of its query, which it can keep alive alone. */
  readonly #limit = new SharedLimit(MAX_MEMORY_BYTES, SHARE_BYTES);
  #subscriptionBytes = 0;
  #resultBytes = 0;
  completedRuns = 0;

  constructor(engine: LiveEngine) {
    this.#engine = engine;
  }

  get bytes(): number {
    return this.#subscriptionBytes + this.#resultBytes;
  }

  /** The caller must check the subscriber's permission. Throws SqlError. */
  subscribe(
    database: ReplicatedDatabase,
    { sql, strictNames }: Omit<SqlSource, 'key'>,
    parameters: ParameterTuple,
    subscriber: LiveSubscriber,
  ): LiveSubscription {
    if (sql.length > MAX_SQL_BYTES) {
      throw new SqlError(SQLITE_TOOBIG, `the SQL of a live query exceeds ${MAX_SQL_BYTES} bytes: use parameters`);
    }
    const values = parameters.bytes.subarray(parameters.start);
    const key = `${Number(strictNames)}${parameters.schema}${bytesToKey(sql)}\0${bytesToKey(values)}`;
    let query = this.#queriesByDatabase.get(database)?.queries.get(key);
    if (query === undefined) rejectClockUse(sql);
    const bytes = SUBSCRIBER_OVERHEAD_BYTES + (query === undefined ? queryBytes(key) : 0);
    if (!this.#limit.admits(subscriber.user, this.#subscriptionBytes, bytes)) {
      const message = `the live queries of this node would exceed ${MAX_MEMORY_BYTES} bytes: end some, or use another node`;
      throw new SqlError(SQLITE_NOMEM, message);
    }
    this.#subscriptionBytes += bytes;
    this.#limit.take(subscriber.user, SUBSCRIBER_OVERHEAD_BYTES + queryBytes(key));
    if (query === undefined) {
      // Copy the bytes, because a view would keep the whole receive buffer alive.
      const request = executionRequest(toSqlSource(new Uint8Array(sql), strictNames), 'query', parameters.copy());
      query = new LiveQuery(this.#queriesOf(database), key, request);
      query.group.queries.set(key, query);
    }
    const shared = query;
    shared.subscribers.add(subscriber);
    return { next: () => this.#requestNext(shared, subscriber), close: () => this.#unsubscribe(shared, subscriber) };
  }

  #queriesOf(database: ReplicatedDatabase): DatabaseQueries {
    const known = this.#queriesByDatabase.get(database);
    if (known !== undefined) return known;
    const listener: ChangeListener = {
      committed: change => this.#onCommit(group, change),
      schemaForgotten: () => this.#invalidateAll(group),
    };
    const group: DatabaseQueries = { database, queries: new Map(), watchers: new PageWatchers(), listener };
    // A subscriber's session does not suffice, because a revoked grant ends it first.
    database.retain();
    database.changes.listen(listener);
    this.#queriesByDatabase.set(database, group);
    return group;
  }

  #requestNext(query: LiveQuery, subscriber: LiveSubscriber): void {
    if (!query.subscribers.has(subscriber)) return;
    const { cachedResult } = query;
    const isUnchanged = cachedResult?.digest === subscriber.digest;
    if (!isUnchanged && cachedResult?.rows !== undefined)
      return subscriber.changed(cachedResult.rows, cachedResult.digest);
    query.waiting.set(subscriber, query.group.database.store.committed);
    if (!isUnchanged) this.#invalidate(query);
  }

  #unsubscribe(query: LiveQuery, subscriber: LiveSubscriber): void {
    if (!query.subscribers.delete(subscriber)) return;
    query.waiting.delete(subscriber);
    this.#subscriptionBytes -= SUBSCRIBER_OVERHEAD_BYTES;
    this.#limit.release(subscriber.user, SUBSCRIBER_OVERHEAD_BYTES + queryBytes(query.key));
    if (query.subscribers.size > 0) return;
    this.#invalidate(query);
    this.#subscriptionBytes -= queryBytes(query.key);
    this.#dueQueries.delete(query);
    this.#runnerQueue.delete(query);
    if (this.#runnerQuery?.query === query) {
      this.#runnerQuery.cancel();
      this.#runnerQuery = undefined;
      this.#schedule();
    }
    const { database, queries, listener } = query.group;
    queries.delete(query.key);
    if (queries.size > 0) return;
    database.changes.unlisten(listener);
    this.#queriesByDatabase.delete(database);
    database.release();
  }

  // --- Commits --------------------------------------------------------------------------------------------------

  #onCommit(group: DatabaseQueries, { store, before, batch }: CommittedChange): void {
    if (store.schemaCookieAt(before) !== store.schemaCookieAt(batch.version)) return this.#invalidateAll(group);
    // Ignore page 1: it changes with the database size, and queries depend only on its schema, which was checked above.
    const pages = Array.from(batch.pages).filter(page => page !== 1);
    for (const query of group.watchers.watchersOf(pages)) this.#invalidate(query);
    const remote = this.#runnerQuery;
    if (remote?.query.group !== group || remote.changed === undefined) return;
    if (remote.changed.size + pages.length > MAX_CHANGED_PAGES) remote.changed = undefined;
    else for (const page of pages) remote.changed.add(page);
  }

  #invalidateAll(group: DatabaseQueries): void {
    for (const query of group.queries.values()) this.#invalidate(query);
    if (this.#runnerQuery?.query.group === group) this.#runnerQuery.changed = undefined;
  }

  /** Drops the query's result, and schedules a run if a subscriber is waiting. */
  #invalidate(query: LiveQuery): void {
    query.group.watchers.delete(query);
    this.#resultBytes -= query.cachedResult?.bytes ?? 0;
    query.cachedResult = undefined;
    if (query.waiting.size === 0 || this.#runnerQuery?.query === query || this.#runnerQueue.has(query)) return;
    this.#dueQueries.add(query);
    this.#schedule();
  }

  // --- Runs -----------------------------------------------------------------------------------------------------

  /** Resumes runs after a snapshot is installed. They are suspended during the installation, when the data matches no log index. */
  resume(): void {
    if (this.#queriesByDatabase.size > 0) this.#schedule();
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#engine.clock.defer(() => this.#engine.whenReadable(() => this.#runSlice()));
  }

  #runSlice(): void {
    const { clock, sqlite } = this.#engine;
    this.#isScheduled = false;
    if (this.#engine.isInstalling) return;
    const waiting = this.#runnerQuery === undefined ? this.#runnerQueue.take() : undefined;
    // Validate the queued query again, because the schema may have changed while it waited.
    if (waiting !== undefined) this.#run(waiting, true);
    const endMs = clock.monotonicMs() + SLICE_MS;
    while (!this.#dueQueries.isEmpty && sqlite.broken === undefined) {
      this.#run(this.#dueQueries.take()!, this.#runnerQueue.isEmpty);
      if (clock.monotonicMs() >= endMs) break;
    }
    if (!this.#dueQueries.isEmpty || (!this.#runnerQueue.isEmpty && this.#runnerQuery === undefined)) this.#schedule();
  }

  #run(query: LiveQuery, isNextForRunner: boolean): void {
    const engine = this.#engine;
    const { database } = query.group;
    const version = database.store.committed;
    let outcome = 'crashed' as LiveOutcome | 'crashed' | undefined;
    engine.guard(() => {
      outcome = catchSqlError(() => runOnMainThread(engine, database, query.request, query.isLong));
    });
    if (outcome === 'crashed') outcome = new SqlError(SQLITE_ERROR, 'the SQL engine failed in a live query');
    if (outcome !== undefined) return this.#finish(query, outcome, version, []);
    query.isLong = true;
    if (this.#runnerQuery !== undefined || !isNextForRunner) {
      this.#runnerQueue.add(query);
      return;
    }
    const cancel = runOnRunner(engine, database, query.request, result => {
      const { changed } = this.#runnerQuery!;
      this.#runnerQuery = undefined;
      this.#finish(query, result, version, changed && [...changed]);
      this.#schedule();
    });
    this.#runnerQuery = { query, changed: new Set(), cancel };
  }

  /** Delivers the outcome of a run at `version`. `changed` lists the pages changed since then, or is undefined if unknown. */
  #finish(query: LiveQuery, outcome: LiveOutcome, version: number, changed: readonly number[] | undefined): void {
    if (outcome instanceof SqlError) {
      // The other subscribers need a later version, at which the query may succeed.
      const failed = [...query.waiting].filter(([, oldest]) => oldest <= version);
      for (const [subscriber] of failed) this.#unsubscribe(query, subscriber);
      this.#invalidate(query);
      for (const [subscriber] of failed) subscriber.failed(outcome);
      return;
    }
    const { rows, digest, pages } = outcome;
    this.completedRuns++;
    query.isLong = outcome.isLong;
    const isCurrent = changed !== undefined && !changed.some(page => hasPage(pages, page));
    if (isCurrent) this.#cacheResult(query, outcome);
    const served = [...query.waiting].filter(
      ([subscriber, oldest]) => subscriber.digest !== digest && (isCurrent || oldest <= version),
    );
    for (const [subscriber] of served) query.waiting.delete(subscriber);
    if (!isCurrent) this.#invalidate(query);
    for (const [subscriber] of served) if (query.subscribers.has(subscriber)) subscriber.changed(rows, digest);
  }

  /** Caches a result's rows and page list if they fit in memory. Without them the query stays correct but runs more often. */
  #cacheResult(query: LiveQuery, { rows, digest, pages }: LiveResult): void {
    const hasPageList = this.#resultBytes + watchMemoryBytes(pages) <= MAX_MEMORY_BYTES;
    // Page lists save more runs per byte, so rows may use only half of the memory.
    const hasRows = hasPageList && this.#resultBytes + watchMemoryBytes(pages) + rows.length <= MAX_MEMORY_BYTES / 2;
    const bytes = (hasPageList ? watchMemoryBytes(pages) : 0) + (hasRows ? rows.length : 0);
    this.#resultBytes += bytes;
    query.cachedResult = { digest, rows: hasRows ? rows : undefined, bytes };
    query.group.watchers.add(query, hasPageList ? pages : undefined);
  }
}

type LiveOutcome = LiveResult | SqlError;

/** A query holds its SQL three times: as its key, as bytes, and as the key of the statement cache. */
const queryBytes = (key: string): number => QUERY_OVERHEAD_BYTES + 3 * key.length;
