/** Sends the names of changed databases to a client (wire spec section 3.30). */

import { SqlError, UnreadResponse } from '../engine/index.ts';
import { DatabaseWatch, type DatabaseWatchSink, type Feeds } from '../feed/index.ts';
import type { Connection } from '../../base/host/types.ts';
import { Writer } from '../../base/lib/bytes.ts';
import { databaseWatchDefect, type DatabaseChanges, type DatabaseWatchOptions } from '../../protocol/feed-position.ts';
import { SQLITE_MISUSE } from '../../base/lib/sqlite-codes.ts';
import { encodeResponse, writeEmpty, writeFailure, type WireRequest } from '../../protocol/wire/index.ts';
import { feedsOf, MAX_PENDING_BYTES, parseJson } from './feed-sender.ts';
import type { GatewayNode, Requester } from './gateway-node.ts';
import type { ProtocolHandler } from './stream.ts';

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
