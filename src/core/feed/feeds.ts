/** All change feeds of a node. While the cluster has no listener, they run no timer and observe no database. */

import { SharedLimit } from '../../base/lib/shared-limit.ts';
import { keyToBytes, nameError, SqlError } from '../engine/index.ts';
import type { Timer } from '../../base/host/types.ts';
import { feedOptionsError } from '../../protocol/feed-position.ts';
import { Queue } from '../../base/lib/queue.ts';
import { SQLITE_CANTOPEN, SQLITE_IOERR_NOT_LEADER, SQLITE_MISUSE } from '../../base/lib/sqlite-codes.ts';
import { PAGE_SIZE } from '../pages/index.ts';
import { AwaitedEntries } from './awaited-entries.ts';
import { ComparisonCache } from './comparison.ts';
import { RecentVersions, type HistoryOwner } from './history.ts';
import type { FeedNode, FeedRequest, FeedSink } from './interfaces.ts';
import { KnownTerms } from './known-terms.ts';
import { LargeStepLimiter } from './large-steps.ts';
import { MAX_REPLAYS } from './replay.ts';
import { FeedSubscription, type SubscriptionOwner } from './subscription.ts';
import { TimeSlice } from './time-slice.ts';
import { WatchedDatabase } from './watched-database.ts';

const TICK_MS = 1000;
/** Listeners are told to use another node after this many ticks without a leader, or without progress while behind it. */
const STUCK_TICKS = 3;
/** A listener that has not read for this long may lose the old version that it holds. */
const STALL_MS = 1000;
const MAX_LISTENERS = 10_000;
/** Maximum number of databases whose versions are retained for other nodes. Further requests are ignored. */
const MAX_DATABASES = 30_000;

const failoverError = (reason: string): SqlError => new SqlError(SQLITE_IOERR_NOT_LEADER, reason);

/** A stream that gets a heartbeat each second, and ends when its client should use another node. */
interface HeartbeatStream {
  heartbeat(): void;
  end(error: SqlError): void;
}

export class ChangeFeeds implements HistoryOwner, SubscriptionOwner {
  readonly node: FeedNode;
  readonly recentVersions: RecentVersions;
  readonly comparisons: ComparisonCache;
  readonly largeSteps: LargeStepLimiter;
  readonly terms: KnownTerms;
  readonly awaitedEntries: AwaitedEntries;
  indexBeforeSnapshot = 0;
  readonly #slice: TimeSlice;
  readonly #databases = new Map<string, WatchedDatabase>();
  readonly #subscriptions = new Set<FeedSubscription>();
  /** The streams other than change feeds, such as live queries and database watches. */
  readonly #heartbeatStreams = new Set<HeartbeatStream>();
  readonly #limit = new SharedLimit(MAX_LISTENERS);
  /** The subscriptions that can advance, served round-robin. */
  readonly #readyQueue = new Queue<FeedSubscription>();
  /** The subscriptions that wait for this node to catch up. */
  readonly #waitingForLog = new Set<FeedSubscription>();
  readonly #replayQueue = new Set<FeedSubscription>();
  #replayCount = 0;
  #lastReplayId = 0;
  #isScheduled = false;
  #timer: Timer | undefined = undefined;
  #stopObserving: (() => void) | undefined = undefined;
  #removeLocalReader: (() => void) | undefined = undefined;
  /** The state at the last tick, and for how many ticks this node has made no progress although it should have. */
  #progress = { applied: 0, leaderCommit: 0, stuckTicks: 0 };
  #isClosed = false;

  constructor(node: FeedNode) {
    const { changeHistoryBytes, changeHistoryMs, maxOldVersionBytes } = node.engine.options;
    this.node = node;
    this.recentVersions = new RecentVersions(
      node.clock,
      Math.min(changeHistoryBytes, maxOldVersionBytes / 4),
      changeHistoryMs,
    );
    this.#slice = new TimeSlice(node.clock);
    this.comparisons = new ComparisonCache(this.#slice);
    this.largeSteps = new LargeStepLimiter(node.engine);
    this.terms = new KnownTerms(node);
    this.awaitedEntries = new AwaitedEntries(node);
  }

  get isInstalling(): boolean {
    return this.node.engine.isInstalling;
  }

  /** Returns why a listener should use another node now, or undefined. */
  unavailableError(): SqlError | undefined {
    if (this.#isClosed) return failoverError('this node is shutting down and accepts no subscriptions');
    if (!this.node.receivesLog()) return failoverError('this node does not have a replica of the data');
    if (this.node.leaderCommit() === undefined) return failoverError('this node has no contact with a leader');
    return this.#progress.stuckTicks < STUCK_TICKS
      ? undefined
      : failoverError('this node has fallen behind the leader');
  }

  /** Returns the error with which to reject a new listener now, or undefined. */
  admissionError(user: string): SqlError | undefined {
    const isFull = !this.#limit.admits(user, this.#subscriptions.size + this.#heartbeatStreams.size);
    return isFull ? failoverError(`this node already has ${MAX_LISTENERS} listeners`) : this.unavailableError();
  }

  /** Throws SqlError if the request is invalid or not permitted, or if this node cannot serve it now. */
  subscribe(request: FeedRequest, sink: FeedSink): FeedSubscription {
    const problem = feedOptionsError(request);
    if (problem !== undefined) throw new SqlError(SQLITE_MISUSE, problem);
    const rejection = this.admissionError(request.user);
    if (rejection !== undefined) throw rejection;
    const database = this.#watch(request.key, request.user);
    const subscription = new FeedSubscription(this, database, request, sink);
    this.#subscriptions.add(subscription);
    this.#limit.take(request.user);
    this.#removeLocalReader ??= this.node.addLocalReader();
    if (database.retainRequest === 'none') {
      database.retainRequest = 'sent';
      void this.node.askToRetain([request.key]).then(() => {
        database.retainRequest = 'done';
        database.wake();
      });
    }
    subscription.wake();
    return subscription;
  }

  /** Retains the versions of a database for a while, because it has a listener on another node. Throws SqlError. */
  retain(key: string, user: string): void {
    if (!this.#isClosed && (this.#databases.has(key) || this.#databases.size < MAX_DATABASES)) this.#watch(key, user);
  }

  #watch(key: string, user: string): WatchedDatabase {
    const { engine, clock } = this.node;
    engine.permissions.check(user, key, 'read');
    let database = this.#databases.get(key);
    if (database === undefined) {
      const problem = nameError(keyToBytes(key));
      if (problem !== undefined) throw new SqlError(SQLITE_CANTOPEN, problem);
      this.#databases.set(key, (database = new WatchedDatabase(engine.catalog.open(key), this)));
    }
    database.lastListenerMs = clock.monotonicMs();
    this.#startObserving();
    return database;
  }

  /** Gives a stream other than a change feed the same heartbeats and failover. Returns a function that unregisters the stream. */
  addHeartbeatStream(user: string, stream: HeartbeatStream): () => void {
    this.#heartbeatStreams.add(stream);
    this.#limit.take(user);
    this.#startObserving();
    return () => {
      if (this.#heartbeatStreams.delete(stream)) this.#limit.release(user);
    };
  }

  #startObserving(): void {
    if (this.#stopObserving !== undefined) return;
    this.#stopObserving = this.node.whenApplied(() => this.#onApplied());
    this.#onApplied();
    this.#timer = this.node.clock.setTimer(TICK_MS, () => this.#tick());
  }

  #onApplied(): void {
    this.indexBeforeSnapshot = this.node.appliedIndex();
    this.terms.onApplied(this.indexBeforeSnapshot);
    for (const subscription of this.#waitingForLog) subscription.wake();
    this.#waitingForLog.clear();
  }

  // --- Running the subscriptions --------------------------------------------------------------------------------

  schedule(subscription: FeedSubscription): void {
    this.#readyQueue.push(subscription);
    this.#scheduleTimeSlice();
  }

  awaitEntries(subscription: FeedSubscription): void {
    this.#waitingForLog.add(subscription);
  }

  beginReplay(subscription: FeedSubscription): number | undefined {
    if (this.#replayCount >= MAX_REPLAYS) return void this.#replayQueue.add(subscription);
    this.#replayQueue.delete(subscription);
    this.#replayCount++;
    return ++this.#lastReplayId;
  }

  endReplay(): void {
    this.#replayCount--;
    for (const subscription of this.#replayQueue) subscription.wake();
  }

  onSubscriptionClosed(subscription: FeedSubscription): void {
    if (this.#subscriptions.delete(subscription)) this.#limit.release(subscription.user);
    for (const set of [this.#waitingForLog, this.#replayQueue]) set.delete(subscription);
    if (this.#subscriptions.size > 0) return;
    this.#removeLocalReader?.();
    this.#removeLocalReader = undefined;
  }

  /** Runs after the current turn of the event loop, so that the responses to the writers leave first. */
  #scheduleTimeSlice(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.node.clock.defer(() => {
      this.#slice.begin();
      while (this.#readyQueue.length > 0 && this.#slice.tryCountEvent()) this.#readyQueue.shift()!.advance();
      this.#isScheduled = false;
      if (this.#readyQueue.length > 0) this.#scheduleTimeSlice();
    });
  }

  // --- Maintenance ----------------------------------------------------------------------------------------------

  #tick(): void {
    this.#trackProgress();
    const rejection =
      this.#progress.stuckTicks < STUCK_TICKS && this.node.receivesLog() ? undefined : this.unavailableError();
    for (const subscription of [...this.#subscriptions, ...this.#heartbeatStreams]) {
      if (rejection === undefined) subscription.heartbeat();
      else subscription.end(rejection);
    }
    this.#releaseErasedVersions();
    this.comparisons.clear();
    this.recentVersions.expire();
    this.#limitHeldVersions();
    this.largeSteps.tick();
    this.#renewRetention();
    if (this.#databases.size + this.#heartbeatStreams.size === 0) this.#stopTicking();
    else this.#timer = this.node.clock.setTimer(TICK_MS, () => this.#tick());
  }

  #trackProgress(): void {
    const last = this.#progress;
    const applied = this.node.appliedIndex();
    const leaderCommit = this.node.leaderCommit();
    const isStuck = leaderCommit === undefined || (applied === last.applied && applied < last.leaderCommit);
    this.#progress = { applied, leaderCommit: leaderCommit ?? 0, stuckTicks: isStuck ? last.stuckTicks + 1 : 0 };
  }

  /** A listener that has stopped reading would otherwise block an erasure, and all later ones, for as long as it is connected. */
  #releaseErasedVersions(): void {
    const erased = [...this.recentVersions.heldByListeners].filter(({ isErased }) => isErased);
    if (erased.length === 0) return;
    const stalledMs = this.node.clock.monotonicMs() - STALL_MS;
    for (const subscription of this.#subscriptions) {
      if (subscription.stalledSinceMs <= stalledMs && erased.some(version => subscription.needs(version)))
        subscription.releaseVersions();
    }
  }

  /** Releases the oldest versions of listeners that keep too much memory or disk space in use. */
  #limitHeldVersions(): void {
    const { heldByListeners, maxBytes } = this.recentVersions;
    let heldBytes = 0;
    for (const version of heldByListeners) heldBytes += version.bytes;
    if (heldBytes <= maxBytes) return;
    // `heldBytes` is only an upper bound: new pages have no old image, and others are in the page file. Measure the actual use.
    let usedBytes = 0;
    for (const { history } of this.#databases.values()) usedBytes += history.database.store.retainedImages * PAGE_SIZE;
    const { clock, engine } = this.node;
    // Near `maxOldVersionBytes` the engine would cancel other clients' reads, so release the versions of active listeners too.
    const isUrgent = usedBytes > 0.75 * engine.options.maxOldVersionBytes;
    // Tolerate longer stalls while memory use is low, but not forever: an old version can keep a full copy in the page file.
    const stallLimitMs = usedBytes > maxBytes ? STALL_MS : Math.max(STALL_MS, engine.options.changeHistoryMs);
    const stalledMs = isUrgent ? Infinity : clock.monotonicMs() - stallLimitMs;
    const candidates = [...this.#subscriptions].filter(({ stalledSinceMs }) => stalledSinceMs <= stalledMs);
    if (candidates.length === 0) return;
    for (const version of heldByListeners) {
      const { bytes } = version;
      for (const subscription of candidates) if (subscription.needs(version)) subscription.releaseVersions();
      if (version.listenerCount === 0) heldBytes -= bytes;
      if (heldBytes <= maxBytes) break;
    }
    this.comparisons.clear();
  }

  /** Notifies the other members which databases have listeners here, and drops the databases that have none anywhere. */
  #renewRetention(): void {
    const nowMs = this.node.clock.monotonicMs();
    const keepMs = Math.max(this.node.engine.options.changeHistoryMs, 2 * TICK_MS);
    const wanted: string[] = [];
    for (const [key, database] of this.#databases) {
      if (database.hasListeners) {
        database.lastListenerMs = nowMs;
        wanted.push(key);
      } else if (nowMs - database.lastListenerMs > keepMs) {
        database.history.close();
        this.#databases.delete(key);
      }
    }
    void this.node.askToRetain(wanted);
  }

  #stopTicking(): void {
    this.#timer?.cancel();
    this.#stopObserving?.();
    this.#stopObserving = undefined;
    this.#progress.stuckTicks = 0;
  }

  /** Ends all feeds with an error that tells their listeners to use another node. */
  close(): void {
    this.#isClosed = true;
    for (const subscription of [...this.#subscriptions, ...this.#heartbeatStreams])
      subscription.end(this.unavailableError()!);
    this.comparisons.clear();
    for (const { history } of this.#databases.values()) history.close();
    this.#databases.clear();
    this.#stopTicking();
    this.node.close();
  }
}
