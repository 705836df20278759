/**
 * Reports the names of the matching databases that log entries have changed (design rules, "Watching many databases").
 * It opens no database and retains no version.
 */

import { PERMISSIONS_DATABASE } from '../../base/lib/internal-databases.ts';
import { keyToBytes, notLeader, SqlError } from '../engine/index.ts';
import { decodeUtf8 } from '../../base/lib/bytes.ts';
import { parsePosition, type DatabaseChanges, type DatabaseWatchOptions } from '../../protocol/feed-position.ts';
import type { FeedPosition } from '../../protocol/feed-position.ts';
import { nameMatcher } from '../../base/lib/name-pattern.ts';
import { isFromOtherCluster } from '../../protocol/read-token.ts';
import type { ChangeFeeds } from './feeds.ts';
import { positionAt } from './interfaces.ts';

/** The connection of a subscriber. */
export interface DatabaseWatchSink {
  /** Whether earlier events are still unread. The owner calls `DatabaseWatch.wake` once the subscriber has read them. */
  readonly isFull: boolean;
  /** Sends an event, or a heartbeat if `event` is undefined. */
  send(event: DatabaseChanges | undefined): void;
  end(error: SqlError): void;
}

const NO_CHANGES = { changed: [], deleted: [], reset: false };

const nameOf = (key: string): string => decodeUtf8(keyToBytes(key));

export class DatabaseWatch {
  readonly #feeds: ChangeFeeds;
  readonly #user: string;
  readonly #matches: (name: string) => boolean;
  readonly #sink: DatabaseWatchSink;
  readonly #cleanups: (() => void)[];
  readonly #startMs: number;
  /** The subscriber's position, until the first event has been sent. */
  #startPosition: FeedPosition | undefined;
  /** The first event waits until this node has applied this entry. */
  #notBeforeIndex: number;
  /** The last log index that the previous event covered, and the subscriber's permissions at that time. */
  #lastSent: { readonly index: number; readonly grants: string } | undefined = undefined;
  /** The databases changed since the last event; undefined if they must be looked up in `ChangedDatabases`. */
  #pendingKeys: Set<string> | undefined = undefined;
  #isScheduled = false;
  #isClosed = false;

  constructor(feeds: ChangeFeeds, user: string, { match, after }: DatabaseWatchOptions, sink: DatabaseWatchSink) {
    const { node } = feeds;
    this.#feeds = feeds;
    this.#user = user;
    this.#matches = nameMatcher(match);
    this.#sink = sink;
    this.#startMs = node.clock.monotonicMs();
    const position = after === undefined ? undefined : parsePosition(after);
    this.#startPosition =
      position === undefined || isFromOtherCluster(position, node.clusterId()) ? undefined : position;
    this.#notBeforeIndex = this.#startPosition?.index ?? Infinity;
    this.#cleanups = [
      feeds.addHeartbeatStream(user, this),
      node.addLocalReader(),
      node.whenApplied(() => this.wake()),
      node.engine.changedDatabases.listen(key => this.#pendingKeys?.add(key)),
    ];
    if (this.#startPosition === undefined) void this.#startAtLeaderCommit();
    else this.wake();
  }

  /** Delays the first event until this node has applied the leader's commit index, so that it covers all acknowledged writes. */
  async #startAtLeaderCommit(): Promise<void> {
    const index = await this.#feeds.node.fetchCommitIndex();
    if (index === undefined) return this.end(notLeader());
    this.#notBeforeIndex = index === 'unsupported' ? 0 : index;
    this.wake();
  }

  /** Sends an event if anything has changed. Deferred, so that the writers get their responses first. */
  wake(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#feeds.node.clock.defer(() => {
      this.#isScheduled = false;
      const event = this.#nextEvent();
      if (event !== undefined) this.#sink.send(event);
    });
  }

  heartbeat(): void {
    const { node, awaitedEntries } = this.#feeds;
    try {
      if (this.#notBeforeIndex < Infinity && awaitedEntries.isLost(this.#notBeforeIndex, this.#startMs)) {
        this.#startPosition = undefined;
        this.#notBeforeIndex = 0;
      }
    } catch (error) {
      if (!(error instanceof SqlError)) throw error;
      return this.end(error);
    }
    if (this.#sink.isFull) return;
    const event = this.#nextEvent();
    // Send an empty event to keep an idle subscriber's position recent enough to resume from on other nodes.
    const position = this.#lastSent && positionAt(node, this.#lastSent.index);
    this.#sink.send(event ?? (position === undefined ? undefined : { ...NO_CHANGES, position }));
  }

  /** Returns the next event, and counts it as sent. */
  #nextEvent(): DatabaseChanges | undefined {
    const { node } = this.#feeds;
    const { engine } = node;
    const index = node.appliedIndex();
    if (this.#sink.isFull || engine.isInstalling) this.#pendingKeys = undefined;
    if (this.#isClosed || this.#sink.isFull || engine.isInstalling || index < this.#notBeforeIndex) return undefined;
    const isFirst = this.#lastSent === undefined;
    const grants = engine.permissions.fingerprintOf(this.#user);
    const keys = this.#changedKeys(grants);
    this.#lastSent = { index, grants };
    this.#pendingKeys = new Set();
    const [changed, deleted]: [string[], string[]] = [[], []];
    for (const key of keys ?? engine.databasesReadableBy(this.#user).map(database => database.key)) {
      const name = nameOf(key);
      if (!this.#matches(name) || engine.permissions.refusal(this.#user, key, 'read') !== undefined) continue;
      (engine.catalog.exists(key) ? changed : deleted).push(name);
    }
    if (!isFirst && keys !== undefined && changed.length + deleted.length === 0) return undefined;
    return { changed, deleted, reset: keys === undefined, position: positionAt(node, index) };
  }

  /** Returns the changed databases, or undefined if the subscriber needs the full list, as after a change of its permissions. */
  #changedKeys(grants: string): Iterable<string> | undefined {
    const { node, terms } = this.#feeds;
    const { changedDatabases } = node.engine;
    const [sent, after] = [this.#lastSent, this.#startPosition];
    if (sent !== undefined) {
      if (sent.grants !== grants || sent.index < changedDatabases.horizonIndex) return undefined;
      return this.#pendingKeys ?? changedDatabases.changedSince(sent.index);
    }
    if (after === undefined || (after.term !== undefined && terms.matches(after.index, after.term) !== true))
      return undefined;
    const keys = changedDatabases.changedSince(after.index);
    return keys?.includes(PERMISSIONS_DATABASE) === true ? undefined : keys;
  }

  end(error: SqlError): void {
    if (this.#isClosed) return;
    this.close();
    this.#sink.end(error);
  }

  close(): void {
    this.#isClosed = true;
    for (const end of this.#cleanups.splice(0)) end();
  }
}
