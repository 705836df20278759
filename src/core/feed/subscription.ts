/** The subscription of one listener. It queues no events: it stays at a version, and advances when its connection has room. */

import { historyLimitOf, isHistoryOpen, keyToBytes, SqlError, type HistoryLimit } from '../engine/index.ts';
import { decodeUtf8 } from '../../base/lib/bytes.ts';
import { messageOf } from '../../base/lib/errors.ts';
import { parsePosition, type FeedPosition } from '../../protocol/feed-position.ts';
import { isFromOtherCluster } from '../../protocol/read-token.ts';
import { SQLITE_CORRUPT, SQLITE_ERROR, SQLITE_IOERR, SQLITE_IOERR_NOT_LEADER } from '../../base/lib/sqlite-codes.ts';
import { MalformedPageError } from '../row-diff/index.ts';
import type { AwaitedEntries } from './awaited-entries.ts';
import type { ComparisonCache } from './comparison.ts';
import { emptyEvent, type FeedEvent } from './events.ts';
import type { RetainedVersion } from './history.ts';
import { positionAt, type FeedNode, type FeedRequest, type FeedSink } from './interfaces.ts';
import type { KnownTerms } from './known-terms.ts';
import type { LargeStepLimiter } from './large-steps.ts';
import { ArchiveReplay } from './replay.ts';
import { StepReader } from './step-reader.ts';
import type { TableFilter } from './table-filter.ts';
import type { FeedListener, WatchedDatabase } from './watched-database.ts';

export interface SubscriptionOwner {
  readonly node: FeedNode;
  readonly comparisons: ComparisonCache;
  readonly largeSteps: LargeStepLimiter;
  readonly terms: KnownTerms;
  readonly awaitedEntries: AwaitedEntries;
  /** Calls `advance` in a later turn of the event loop. */
  schedule(subscription: FeedSubscription): void;
  /** Calls `advance` when this node has applied more entries. */
  awaitEntries(subscription: FeedSubscription): void;
  /** Returns the id of a new replay. If too many are running, returns undefined, and calls `advance` when a replay ends. */
  beginReplay(subscription: FeedSubscription): number | undefined;
  endReplay(): void;
  onSubscriptionClosed(subscription: FeedSubscription): void;
}

/** A replay is canceled, and restarted later, if its listener has not read for this long. */
const REPLAY_STALL_MS = 10_000;

const lastIndexOf = ({ index, inside }: FeedPosition): number => inside?.to ?? index;

export class FeedSubscription implements FeedListener {
  readonly #owner: SubscriptionOwner;
  readonly #database: WatchedDatabase;
  readonly #request: FeedRequest;
  readonly #sink: FeedSink;
  readonly #filter: TableFilter;
  /** When the listener connected. */
  readonly #connectedMs: number;
  /** The leader's commit index when the listener connected. The feed does not start until this node has applied that entry. */
  readonly #leaderCommitAtConnect: number;
  /** The position up to which the listener has received everything; undefined if it has no position yet. */
  #position: string | undefined;
  /** At most one of `#version`, `#step` and `#replay` is set. If none is, the feed must restart from `#position`. */
  #version: RetainedVersion | undefined = undefined;
  #step: StepReader | undefined = undefined;
  #replay: ArchiveReplay | undefined = undefined;
  /** The step whose pages the sink is reading for its current event. */
  #sendingStep: StepReader | undefined = undefined;
  #hasReplayFailed = false;
  /** The last position from a replay. The archive has confirmed its term, which this node may not know. */
  #replayedPosition: string | undefined = undefined;
  #checkedPermissions: object | undefined = undefined;
  #hasSent = false;
  #isInsideStep = false;
  /** The time since which the listener has not been reading; Infinity while it reads. */
  stalledSinceMs: number = Infinity;
  #isScheduled = false;
  #isClosed = false;

  constructor(owner: SubscriptionOwner, database: WatchedDatabase, request: FeedRequest, sink: FeedSink) {
    const { node } = owner;
    this.#owner = owner;
    this.#database = database;
    this.#request = request;
    this.#sink = sink;
    this.#filter = database.add(this, request.tables);
    this.#position = request.after;
    this.#connectedMs = node.clock.monotonicMs();
    this.#leaderCommitAtConnect = node.leaderCommit() ?? 0;
  }

  get user(): string {
    return this.#request.user;
  }

  wake(): void {
    if (this.#isClosed || this.#isScheduled || this.stalledSinceMs !== Infinity) return;
    this.#isScheduled = true;
    this.#owner.schedule(this);
  }

  /** Must be called when the listener has read the sink's buffered output, even in the middle of an event. */
  drained(): void {
    if (this.stalledSinceMs === Infinity) return;
    this.stalledSinceMs = Infinity;
    this.#owner.largeSteps.retry();
    this.wake();
  }

  /** Sends at most one event. */
  advance(): void {
    this.#isScheduled = false;
    if (this.#isClosed || !this.#isPermitted()) return;
    if (this.#sink.isFull) {
      this.stalledSinceMs = this.#owner.node.clock.monotonicMs();
      return this.#owner.largeSteps.release(this);
    }
    this.#releaseSendingStep();
    try {
      if (this.#replay !== undefined) this.#continueReplay(this.#replay);
      else if ((this.#version ?? this.#step) === undefined) this.#start();
      else this.#sendNextPart();
    } catch (error) {
      if (error instanceof SqlError && error.code === SQLITE_ERROR) return this.end(error);
      const code = error instanceof MalformedPageError ? SQLITE_CORRUPT : SQLITE_IOERR;
      this.end(new SqlError(code, `the changes could not be read: ${messageOf(error)}`));
    }
  }

  #isPermitted(): boolean {
    const rejection = this.#owner.node.engine.permissions.refusal(this.#request.user, this.#request.key, 'read');
    if (rejection !== undefined) this.end(rejection);
    else this.#restartIfHistoryClosed();
    return !this.#isClosed;
  }

  get #historyLimit(): HistoryLimit | undefined {
    return historyLimitOf(this.#owner.node.engine, this.#request.user, this.#request.key, 'read');
  }

  /** Restarts a listener that is behind, if a change of the permissions has closed the versions that it has not read yet. */
  #restartIfHistoryClosed(): void {
    const { state } = this.#owner.node.engine.permissions;
    if (state === this.#checkedPermissions) return;
    this.#checkedPermissions = state;
    const isBehind = (this.#version?.next ?? this.#step ?? this.#replay) !== undefined;
    if (!isBehind) return;
    const position = this.#position === undefined ? undefined : parsePosition(this.#position);
    if ((position?.index ?? 0) < (this.#historyLimit?.closedBefore ?? 0)) this.releaseVersions();
  }

  #start(): void {
    const { node } = this.#owner;
    const { newest } = this.#database.history;
    const position = this.#position === undefined ? undefined : parsePosition(this.#position);
    if (newest === undefined || !this.#isCaughtUp(position)) return this.#owner.awaitEntries(this);
    const isUsable = position !== undefined && this.#isPositionValid(position);
    const after = isUsable === false ? undefined : position;
    if (after !== undefined && isUsable === true && this.#resume(after)) {
      if (after.inside === undefined) this.#send(emptyEvent(this.#position!, false));
    } else if (after !== undefined && this.#mayReplay(after)) {
      if (!this.#beginReplay(after, isUsable === true ? newest.index : node.appliedIndex())) return;
    } else if (this.#request.initial === true) {
      this.#step = this.#openStep(undefined, newest);
    } else {
      this.#version = newest.retain();
      this.#send(emptyEvent(positionAt(node, node.appliedIndex()), position !== undefined));
    }
    this.#hasReplayFailed = false;
    this.wake();
  }

  /** Whether this node has everything that the listener may have seen or written. */
  #isCaughtUp(position: FeedPosition | undefined): boolean {
    const { node } = this.#owner;
    const applied = node.appliedIndex();
    if (node.engine.isInstalling || this.#database.retainRequest !== 'done' || applied < this.#leaderCommitAtConnect)
      return false;
    const seen = position === undefined || isFromOtherCluster(position, node.clusterId()) ? 0 : lastIndexOf(position);
    const index = Math.max(seen, this.#request.notBefore ?? 0);
    return applied >= index || this.#owner.awaitedEntries.isLost(index, this.#connectedMs);
  }

  /** Whether a position is in this cluster's log, fits the listener's tables, and is open to it. Undefined if only the archive knows. */
  #isPositionValid(position: FeedPosition): boolean | undefined {
    const { node } = this.#owner;
    const { inside, term } = position;
    const index = lastIndexOf(position);
    if (isFromOtherCluster(position, node.clusterId()) || index > node.appliedIndex()) return false;
    if (inside !== undefined && inside.filter !== this.#filter.hash) return false;
    const limit = this.#historyLimit;
    if (!isHistoryOpen(limit, position.index)) return position.index < limit!.closedBefore ? false : undefined;
    if (term === undefined) return true;
    return this.#owner.terms.matches(index, term) ?? (this.#position === this.#replayedPosition ? true : undefined);
  }

  #mayReplay({ inside }: FeedPosition): boolean {
    return this.#owner.node.readArchive !== undefined && !this.#hasReplayFailed && inside?.isInitial !== true;
  }

  /** Returns false if the listener has to wait for other replays. */
  #beginReplay(after: FeedPosition, last: number): boolean {
    const { node } = this.#owner;
    const id = this.#owner.beginReplay(this);
    if (id === undefined) return false;
    const { key, tables } = this.#request;
    const task = { id, database: decodeUtf8(keyToBytes(key)), tables, last, historyLimit: this.#historyLimit };
    const listener = { after, filter: this.#filter, clusterId: node.clusterId() };
    this.#replay = new ArchiveReplay(node.readArchive!, task, listener, () => this.wake());
    return true;
  }

  /** Sends the next replayed event. When the replay ends, the subscription restarts from the retained versions or a new replay. */
  #continueReplay(replay: ArchiveReplay): void {
    const event = replay.next();
    if (event === 'reading') return;
    if (event === 'failed') this.#hasReplayFailed = true;
    if (typeof event === 'string') return this.releaseVersions();
    this.#replayedPosition = event.position;
    this.wake();
    this.#send(event);
  }

  /** Records an event's position and sends the event, unless it only advances the position. */
  #send(event: FeedEvent): void {
    const hasChanges = event.tables.length + event.schema.length > 0 || event.reset;
    // Send the first event and the last part of a step even if they are empty, because the listener is waiting for them.
    const isAwaited = !this.#hasSent || this.#isInsideStep;
    this.#position = event.position;
    this.#hasSent = true;
    this.#isInsideStep = event.partial;
    if (hasChanges || isAwaited) this.#sink.send(event);
  }

  /** Resumes at a position from the retained versions. Returns false if the versions that it needs are not retained. */
  #resume({ index, inside }: FeedPosition): boolean {
    const { history } = this.#database;
    const from = history.at(index);
    if (from === undefined) return false;
    if (inside === undefined) {
      this.#version = from.retain();
      return true;
    }
    const to = history.at(inside.to);
    if (to === undefined || (to === from) !== inside.isInitial) return false;
    this.#step = this.#openStep(inside.isInitial ? undefined : from, to, inside.parts);
    return true;
  }

  #openStep(from: RetainedVersion | undefined, to: RetainedVersion, parts = 0): StepReader {
    return new StepReader(this.#owner.comparisons, this.#database, { from, to, filter: this.#filter }, parts);
  }

  #sendNextPart(): void {
    const version = this.#version;
    if (version !== undefined) {
      const { next } = version;
      if (next === undefined) return;
      const cachedEvent = this.#owner.comparisons.latestEvent(version, this.#filter);
      this.#step = cachedEvent === undefined ? this.#openStep(version, next) : undefined;
      this.#version = cachedEvent === undefined ? undefined : next.retain();
      version.release();
      if (cachedEvent !== undefined) {
        if (next.next !== undefined) this.wake();
        return this.#send(cachedEvent);
      }
    }
    const step = this.#step!;
    const { largeSteps, node } = this.#owner;
    if (step.isLarge && !largeSteps.tryAcquire(this, step.isInitial ? 'initial' : 'changes')) return;
    const event = step.read(node);
    if (event === undefined) return this.wake();
    largeSteps.release(this);
    if (step.needsPages) this.#sendingStep = step;
    if (!event.partial) {
      this.#version = step.to.retain();
      this.#step = undefined;
      if (!step.needsPages) step.close();
    }
    if (event.partial || step.needsPages || step.to.next !== undefined) this.wake();
    this.#send(event);
  }

  #releaseSendingStep(): void {
    if (this.#sendingStep !== this.#step) this.#sendingStep?.close();
    this.#sendingStep = undefined;
  }

  /** Must be called every second. */
  heartbeat(): void {
    const { node } = this.#owner;
    // Cancel a stalled replay, because another listener may be waiting for a replay slot.
    if (this.#replay !== undefined && node.clock.monotonicMs() - this.stalledSinceMs > REPLAY_STALL_MS)
      this.releaseVersions();
    if (!this.#isPermitted() || this.#sink.isFull) return;
    const version = this.#version;
    if (version !== undefined && version.next === undefined && !node.engine.isInstalling)
      this.#position = positionAt(node, node.appliedIndex());
    this.#sink.heartbeat(version === undefined ? undefined : this.#position);
    if (version === undefined) this.wake();
  }

  needs(version: RetainedVersion): boolean {
    return version === this.#version || (this.#sendingStep ?? this.#step)?.needs(version) === true;
  }

  /** Releases the listener's versions. It then starts again at its position, as after a reconnect. */
  releaseVersions(): void {
    if (this.#sendingStep !== undefined && this.#sink.isFull && !this.#isClosed)
      return this.end(new SqlError(SQLITE_IOERR_NOT_LEADER, 'the listener has stopped reading a large row'));
    this.#releaseSendingStep();
    this.#version?.release();
    this.#step?.close();
    this.#owner.largeSteps.release(this);
    if (this.#replay !== undefined) this.#owner.endReplay();
    this.#version = this.#step = this.#replay = undefined;
    this.wake();
  }

  /** Ends the subscription and reports the reason to the listener. */
  end(error: SqlError): void {
    if (this.#isClosed) return;
    this.close();
    this.#sink.end(error);
  }

  /** Must be called when the listener has disconnected. */
  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.releaseVersions();
    this.#database.remove(this, this.#filter);
    this.#owner.onSubscriptionClosed(this);
  }
}
