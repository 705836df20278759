/** Sends change feeds and the names of changed databases, and answers RETAIN (wire spec sections 3.30 and 3.31). */

import type { Connection } from '../../base/host/types.ts';
import { databaseWatchError } from '../../protocol/feed-position.ts';
import type { DatabaseChanges, DatabaseWatchOptions, FeedOptions } from '../../protocol/feed-position.ts';
import { SQLITE_MISUSE, SQLITE_READONLY } from '../../base/lib/sqlite-codes.ts';
import { type WireRequest } from '../../protocol/wire/index.ts';
import { bytesToKey, SqlError } from '../engine/index.ts';
import { DatabaseWatch } from '../feed/index.ts';
import type { DatabaseWatchSink, FeedEvent, ChangeFeeds, FeedSink, FeedSubscription } from '../feed/index.ts';
import { eventMessage, slicesOf } from './event-message.ts';
import type { GatewayNode, Requester } from './gateway-node.ts';
import type { ProtocolHandler } from './stream.ts';
import { OutboundStream } from './outbound.ts';

const jsonEvent = (value: object) => ({ kind: 'event', json: JSON.stringify(value), rows: new Uint8Array() }) as const;

export class FeedSender implements ProtocolHandler, FeedSink {
  #out!: OutboundStream;
  readonly #subscription: FeedSubscription;
  /** The unsent slices of an event with large values, and the bytes that they keep in memory. */
  #unsent: { readonly slices: Iterator<Uint8Array>; readonly bytes: number } | undefined = undefined;

  /** Validates the request, and returns a factory that must be called immediately with the connection. Throws SqlError. */
  static prepare(
    node: GatewayNode,
    { user }: Requester,
    request: Extract<WireRequest, { kind: 'watch' }>,
  ): (connection: Connection) => FeedSender {
    const sender = new FeedSender(node, user, request);
    return connection => {
      sender.#out = new OutboundStream(connection, node.engine, () => sender.close());
      return sender;
    };
  }

  private constructor(
    node: GatewayNode,
    user: string,
    { name, notBefore, json }: Extract<WireRequest, { kind: 'watch' }>,
  ) {
    const { tables, after, initial, ...others } = parseJson(json) as FeedOptions;
    const [unknown] = Object.keys(others);
    if (unknown !== undefined) {
      const name = JSON.stringify(unknown.slice(0, 100));
      throw new SqlError(SQLITE_MISUSE, `unknown option ${name} in WATCH: valid options are tables, after, initial`);
    }
    this.#subscription = feedsOf(node).subscribe(
      { key: bytesToKey(name), user, tables, after, initial, notBefore },
      this,
    );
  }

  get isFull(): boolean {
    return this.#unsent !== undefined || this.#out.isFull;
  }

  send(event: FeedEvent): void {
    const message = eventMessage(event);
    if (message.large.length === 0) this.#out.connection.send(message.bytes);
    else this.#unsent = { slices: slicesOf(message), bytes: message.largeBytes };
    this.#sendUnsentSlices();
  }

  #sendUnsentSlices(): void {
    while (this.#unsent !== undefined && !this.#out.isFull) {
      const slice = this.#unsent.slices.next();
      if (slice.done === true) this.#unsent = undefined;
      else this.#out.connection.send(slice.value);
    }
    this.#out.countUnread(this.#unsent?.bytes);
  }

  heartbeat(position: string | undefined): void {
    this.#out.send(position === undefined ? undefined : jsonEvent({ position }));
  }

  end(error: SqlError): void {
    // An error cannot be sent in the middle of an event, so close. The client gets the error when it reconnects.
    if (this.#unsent !== undefined) return this.close();
    this.#out.end(error);
  }

  /** The client sends nothing after WATCH. */
  received(): void {}

  drained(): void {
    this.#out.unread.set(0);
    try {
      this.#sendUnsentSlices();
    } catch {
      // A page is unreadable, so close the connection. The client gets the error when it reconnects.
      return this.close();
    }
    this.#subscription.drained();
  }

  close(): void {
    this.#unsent = undefined;
    this.#subscription.close();
    this.#out.close();
  }
}

/** Handles RETAIN, which keeps the change history of the listed databases. Throws SqlError. */
export function handleRetain(node: GatewayNode, { user }: Requester, json: string): { kind: 'empty' } {
  const keys = parseJson(json);
  if (!Array.isArray(keys) || !keys.every(key => typeof key === 'string' && /^[^\u0100-\uffff]*$/.test(key)))
    throw new SqlError(SQLITE_MISUSE, 'RETAIN must contain a JSON array of database names');
  for (const key of keys as string[]) feedsOf(node).retain(key, user);
  return { kind: 'empty' };
}

export function feedsOf({ feeds }: GatewayNode): ChangeFeeds {
  if (feeds === undefined) throw new SqlError(SQLITE_READONLY, 'a restore point has no change feed');
  return feeds;
}

export function parseJson(json: string): object {
  try {
    const value: unknown = JSON.parse(json);
    if (typeof value === 'object' && value !== null) return value;
  } catch {
    // Invalid JSON falls through to the error below.
  }
  throw new SqlError(SQLITE_MISUSE, 'the request does not contain a JSON object or array');
}

/** Sends the names of changed databases to a client (wire spec section 3.30). */
export class DatabaseWatchSender implements ProtocolHandler, DatabaseWatchSink {
  readonly #out: OutboundStream;
  readonly #watch: DatabaseWatch;

  /** Validates the request, and returns a factory that must be called immediately with the connection. Throws SqlError. */
  static prepare(
    node: GatewayNode,
    { user }: Requester,
    { json }: Extract<WireRequest, { kind: 'watch' }>,
  ): (connection: Connection) => DatabaseWatchSender {
    const options = parseJson(json) as DatabaseWatchOptions;
    const problem = databaseWatchError(options);
    if (problem !== undefined) throw new SqlError(SQLITE_MISUSE, `WATCH without a database name: ${problem}`);
    const feeds = feedsOf(node);
    const rejection = feeds.admissionError(user);
    if (rejection !== undefined) throw rejection;
    return connection => new DatabaseWatchSender(connection, feeds, user, options);
  }

  private constructor(connection: Connection, feeds: ChangeFeeds, user: string, options: DatabaseWatchOptions) {
    this.#out = new OutboundStream(connection, feeds.node.engine, () => this.close());
    this.#watch = new DatabaseWatch(feeds, user, options, this);
  }

  get isFull(): boolean {
    return this.#out.unread.bytes > 0;
  }

  send(event: DatabaseChanges | undefined): void {
    this.#out.send(event && jsonEvent(event));
    this.#out.countUnread();
  }

  end(error: SqlError): void {
    this.#out.end(error);
  }

  /** The client sends nothing after WATCH. */
  received(): void {}

  drained(): void {
    if (!this.isFull) return;
    this.#out.unread.set(0);
    this.#watch.wake();
  }

  close(): void {
    this.#watch.close();
    this.#out.close();
  }
}
