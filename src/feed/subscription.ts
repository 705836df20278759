/** One listener. It has no queue: it is at a version, and takes the next step when its connection has room. */

import { SqliteError } from '../engine/index.ts';
import { messageOf } from '../lib/errors.ts';
import { formatPosition, parsePosition, type FeedPosition } from '../lib/feed-position.ts';
import { isForeign } from '../lib/read-token.ts';
import { SQLITE_CORRUPT, SQLITE_IOERR } from '../lib/sqlite-codes.ts';
import { MalformedPageError } from '../row-diff/index.ts';
import type { Comparisons } from './comparison.ts';
import { emptyEvent } from './events.ts';
import type { RetainedVersion } from './history.ts';
import type { FeedNode, FeedRequest, FeedSink } from './interfaces.ts';
import { StepReader } from './step-reader.ts';
import type { TableFilter } from './table-filter.ts';
import type { Listener, WatchedDatabase } from './watched-database.ts';

export interface SubscriptionOwner {
  readonly node: FeedNode;
  readonly comparisons: Comparisons;
  /** Calls `advance` in a later turn of the event loop. */
  schedule(subscription: Subscription): void;
  /** Calls `advance` when this node has applied more entries. */
  awaitEntries(subscription: Subscription): void;
  closed(subscription: Subscription): void;
}

/** A position that the leader has not committed after this many election timeouts is not from this cluster's log. */
const FUTURE_TIMEOUTS = 3;

export class Subscription implements Listener {
  readonly #owner: SubscriptionOwner;
  readonly #database: WatchedDatabase;
  readonly #request: FeedRequest;
  readonly #sink: FeedSink;
  readonly #filter: TableFilter;
  readonly #sinceMs: number;
  /** The entry that this node must have applied before the feed starts. */
  readonly #notBefore: number;
  /** The listener has everything up to here. Undefined if it has no position yet. */
  #position: string | undefined;
  /** At most one of these two is set. With neither, the subscription has to start at `#position`. */
  #version: RetainedVersion | undefined = undefined;
  #step: StepReader | undefined = undefined;
  /** Since when the listener has not been reading. */
  stalledSinceMs: number = Infinity;
  #isClosed = false;

  constructor(owner: SubscriptionOwner, database: WatchedDatabase, request: FeedRequest, sink: FeedSink) {
    const { node } = owner;
    this.#owner = owner;
    this.#database = database;
    this.#request = request;
    this.#sink = sink;
    this.#filter = database.add(this, request.tables);
    this.#position = request.after;
    this.#sinceMs = node.clock.monotonicMs();
    this.#notBefore = Math.max(request.notBefore ?? 0, node.leaderCommit() ?? 0);
  }

  wake(): void {
    if (!this.#isClosed && this.stalledSinceMs === Infinity) this.#owner.schedule(this);
  }

  /** Must be called when the sink is no longer full. */
  drained(): void {
    if (this.stalledSinceMs === Infinity) return;
    this.stalledSinceMs = Infinity;
    this.wake();
  }

  /** Sends at most one event. */
  advance(): void {
    if (!this.#isPermitted()) return;
    if (this.#sink.isFull) {
      this.stalledSinceMs = this.#owner.node.clock.monotonicMs();
      return;
    }
    try {
      if ((this.#version ?? this.#step) === undefined) this.#start();
      else this.#continue();
    } catch (error) {
      const code = error instanceof MalformedPageError ? SQLITE_CORRUPT : SQLITE_IOERR;
      this.end(new SqliteError(code, `the changes could not be read: ${messageOf(error)}`));
    }
  }

  #isPermitted(): boolean {
    const refusal = this.#owner.node.engine.rights.refusal(this.#request.user, this.#request.key, 'read');
    if (refusal !== undefined) this.end(refusal);
    return !this.#isClosed;
  }

  #start(): void {
    const { node } = this.#owner;
    const { newest } = this.#database.history;
    const given = this.#position === undefined ? undefined : parsePosition(this.#position);
    const after = given === undefined || isForeign(given, node.clusterId()) ? undefined : given;
    const applied = node.appliedIndex();
    const isFuture = after !== undefined && (after.inside?.to ?? after.index) > applied;
    const isOverdue = node.clock.monotonicMs() - this.#sinceMs > FUTURE_TIMEOUTS * node.electionTimeoutMs;
    const isLate = isFuture && !(isOverdue && applied >= (node.leaderCommit() ?? Infinity));
    const isReady = !node.engine.isInstalling && this.#database.notice === 'done' && applied >= this.#notBefore;
    if (newest === undefined || isLate || !isReady) return this.#owner.awaitEntries(this);
    this.wake();
    if (after !== undefined && !isFuture && this.#resume(after)) {
      if (after.inside === undefined) this.#sink.send(emptyEvent(this.#position!, false));
    } else if (this.#request.initial === true) {
      this.#step = this.#stepOf(undefined, newest);
    } else {
      this.#version = newest.use();
      this.#position = formatPosition(node.clusterId(), applied);
      this.#sink.send(emptyEvent(this.#position, given !== undefined));
    }
  }

  /** Returns false if the versions that the position names are not retained. */
  #resume({ index, inside }: FeedPosition): boolean {
    const { history } = this.#database;
    const from = history.at(index);
    if (from === undefined) return false;
    if (inside === undefined) {
      this.#version = from.use();
      return true;
    }
    const to = history.at(inside.to);
    if (to === undefined || inside.filter !== this.#filter.hash || (to === from) !== inside.isInitial) return false;
    this.#step = this.#stepOf(inside.isInitial ? undefined : from, to, inside.parts);
    return true;
  }

  #stepOf(from: RetainedVersion | undefined, to: RetainedVersion, parts = 0): StepReader {
    return new StepReader(this.#owner.comparisons, this.#database, { from, to, filter: this.#filter }, parts);
  }

  #continue(): void {
    const version = this.#version;
    if (version !== undefined) {
      if (version.next === undefined) return;
      this.#step = this.#stepOf(version, version.next);
      this.#version = undefined;
      version.unuse();
    }
    const step = this.#step!;
    const event = step.read(this.#owner.node.clusterId());
    if (event === undefined) return this.wake();
    if (!event.partial) {
      this.#version = step.to.use();
      this.#step = undefined;
      step.close();
    }
    if (event.partial || step.to.next !== undefined) this.wake();
    // The last part may be empty, but a listener that has seen earlier parts is waiting for it.
    const isNews = event.tables.length + event.schema.length > 0 || event.reset || step.hasSeveralParts;
    this.#position = event.position;
    if (isNews) this.#sink.send(event);
  }

  /** Must be called every second. */
  beat(): void {
    if (!this.#isPermitted() || this.#sink.isFull) return;
    const { node } = this.#owner;
    const version = this.#version;
    if (version !== undefined && version.next === undefined && !node.engine.isInstalling)
      this.#position = formatPosition(node.clusterId(), node.appliedIndex());
    this.#sink.beat(version === undefined ? undefined : this.#position);
    if (version === undefined) this.wake();
  }

  needs(version: RetainedVersion): boolean {
    return version === this.#version || this.#step?.needs(version) === true;
  }

  /** Releases the listener's versions. It then starts again at its position, as after a reconnect. */
  release(): void {
    this.#version?.unuse();
    this.#step?.close();
    this.#version = this.#step = undefined;
    this.wake();
  }

  /** Ends the subscription and reports the reason to the listener. */
  end(error: SqliteError): void {
    if (this.#isClosed) return;
    this.close();
    this.#sink.end(error);
  }

  /** Must be called when the listener has disconnected. */
  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.release();
    this.#database.remove(this, this.#filter);
    this.#owner.closed(this);
  }
}
