/** Sends a change feed to a client (wire spec section 3.30), and answers RETAIN (section 3.31). */

import type { Connection } from '../../base/host/types.ts';
import { Writer } from '../../base/lib/bytes.ts';
import {
  databaseWatchDefect,
  type DatabaseChanges,
  type DatabaseWatchOptions,
  type FeedOptions,
} from '../../protocol/feed-position.ts';
import { SQLITE_MISUSE, SQLITE_READONLY } from '../../base/lib/sqlite-codes.ts';
import { encodeResponse, writeEmpty, writeFailure, type WireRequest } from '../../protocol/wire/index.ts';
import { bytesKey, SqlError, UnreadResponse } from '../engine/index.ts';
import {
  DatabaseWatch,
  type DatabaseWatchSink,
  type FeedEvent,
  type Feeds,
  type FeedSink,
  type FeedSubscription,
} from '../feed/index.ts';
import { eventMessage, slicesOf } from './event-message.ts';
import type { GatewayNode, Requester } from './gateway-node.ts';
import type { ProtocolHandler } from './stream.ts';

/** The feed pauses while more than this many bytes are pending. */
export const MAX_PENDING_BYTES: number = 64 * 1024;

export class FeedSender implements ProtocolHandler, FeedSink {
  #connection!: Connection;
  readonly #subscription: FeedSubscription;
  readonly #unread: UnreadResponse;
  /** The rest of an event with large values, and the memory that it keeps in use. */
  #rest: { readonly slices: Iterator<Uint8Array>; readonly bytes: number } | undefined = undefined;

  /** Returns a function that must be called immediately with the connection. Throws SqlError. */
  static prepare(
    node: GatewayNode,
    { user }: Requester,
    request: Extract<WireRequest, { kind: 'watch' }>,
  ): (connection: Connection) => FeedSender {
    const sender = new FeedSender(node, user, request);
    return connection => {
      sender.#connection = connection;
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
      { key: bytesKey(name), user, tables, after, initial, notBefore },
      this,
    );
    this.#unread = new UnreadResponse(node.engine.unread, () => this.close());
  }

  get isFull(): boolean {
    return this.#rest !== undefined || this.#connection.pendingBytes > MAX_PENDING_BYTES;
  }

  send(event: FeedEvent): void {
    const message = eventMessage(event);
    if (message.large.length === 0) this.#connection.send(message.bytes);
    else this.#rest = { slices: slicesOf(message), bytes: message.largeBytes };
    this.#pump();
  }

  #pump(): void {
    while (this.#rest !== undefined && this.#connection.pendingBytes <= MAX_PENDING_BYTES) {
      const slice = this.#rest.slices.next();
      if (slice.done === true) this.#rest = undefined;
      else this.#connection.send(slice.value);
    }
    if (this.isFull) this.#unread.set((this.#rest?.bytes ?? 0) + this.#connection.pendingBytes);
  }

  beat(position: string | undefined): void {
    const writer = new Writer(128);
    if (position === undefined) writeEmpty(writer);
    else encodeResponse(writer, { kind: 'event', json: JSON.stringify({ position }), rows: new Uint8Array() });
    this.#connection.send(writer.written());
  }

  end({ code, message }: SqlError): void {
    // Nothing can follow half an event. The client reconnects, and gets the error then.
    if (this.#rest !== undefined) return this.close();
    const writer = new Writer();
    writeFailure(writer, code, message);
    this.#connection.send(writer.written());
    this.#connection.end();
  }

  /** The client sends nothing after WATCH. */
  received(): void {}

  drained(): void {
    if (this.#unread.bytes > 0) this.#unread.set(0);
    try {
      this.#pump();
    } catch {
      // A page is unreadable. The client reconnects, and gets the error then.
      return this.close();
    }
    this.#subscription.drained();
  }

  close(): void {
    this.#rest = undefined;
    this.#unread.set(0);
    this.#subscription.close();
    this.#connection.destroy();
  }
}

/** Throws SqlError. */
export function retain(node: GatewayNode, { user }: Requester, json: string): { kind: 'empty' } {
  const keys = parseJson(json);
  if (!Array.isArray(keys) || !keys.every(key => typeof key === 'string' && /^[^\u0100-\uffff]*$/.test(key)))
    throw new SqlError(SQLITE_MISUSE, 'RETAIN must contain a JSON array of database names');
  for (const key of keys as string[]) feedsOf(node).retain(key, user);
  return { kind: 'empty' };
}

export function feedsOf({ feeds }: GatewayNode): Feeds {
  if (feeds === undefined) throw new SqlError(SQLITE_READONLY, 'a restore point has no change feed');
  return feeds;
}

export function parseJson(json: string): object {
  try {
    const value: unknown = JSON.parse(json);
    if (typeof value === 'object' && value !== null) return value;
  } catch {
    // Reported below.
  }
  throw new SqlError(SQLITE_MISUSE, 'the request does not contain a JSON object or array');
}

/** Sends the names of changed databases to a client (wire spec section 3.30). */
export class DatabaseWatchSender implements ProtocolHandler, DatabaseWatchSink {
  readonly #connection: Connection;
  readonly #watch: DatabaseWatch;
  readonly #unread: UnreadResponse;

  /** Returns a function that must be called immediately with the connection. Throws SqlError. */
  static prepare(
    node: GatewayNode,
    { user }: Requester,
    { json }: Extract<WireRequest, { kind: 'watch' }>,
  ): (connection: Connection) => DatabaseWatchSender {
    const options = parseJson(json) as DatabaseWatchOptions;
    const problem = databaseWatchDefect(options);
    if (problem !== undefined) throw new SqlError(SQLITE_MISUSE, `WATCH without a database name: ${problem}`);
    const feeds = feedsOf(node);
    const refusal = feeds.refusal();
    if (refusal !== undefined) throw refusal;
    return connection => new DatabaseWatchSender(connection, feeds, user, options);
  }

  private constructor(connection: Connection, feeds: Feeds, user: string, options: DatabaseWatchOptions) {
    this.#connection = connection;
    this.#unread = new UnreadResponse(feeds.node.engine.unread, () => this.close());
    this.#watch = new DatabaseWatch(feeds, user, options, this);
  }

  get isFull(): boolean {
    return this.#unread.bytes > 0;
  }

  send(event: DatabaseChanges | undefined): void {
    const writer = new Writer(256);
    if (event === undefined) writeEmpty(writer);
    else encodeResponse(writer, { kind: 'event', json: JSON.stringify(event), rows: new Uint8Array() });
    this.#connection.send(writer.written());
    if (this.#connection.pendingBytes > MAX_PENDING_BYTES) this.#unread.set(this.#connection.pendingBytes);
  }

  end({ code, message }: SqlError): void {
    const writer = new Writer();
    writeFailure(writer, code, message);
    this.#connection.send(writer.written());
    this.#connection.end();
  }

  /** The client sends nothing after WATCH. */
  received(): void {}

  drained(): void {
    if (!this.isFull) return;
    this.#unread.set(0);
    this.#watch.wake();
  }

  close(): void {
    this.#unread.set(0);
    this.#watch.close();
    this.#connection.destroy();
  }
}
