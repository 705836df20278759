/** Sends a change feed to a client (wire spec section 3.30), and answers RETAIN (section 3.31). */

import { bytesKey, SqliteError, UnreadAnswer } from '../engine/index.ts';
import { oncePer, type FeedEvent, type Feeds, type FeedSink, type FeedSubscription } from '../feed/index.ts';
import type { Table, TableChanges, Value } from '../feed/index.ts';
import type { Connection } from '../host/types.ts';
import { encodeUtf8, Writer } from '../lib/bytes.ts';
import type { FeedOptions } from '../lib/feed-position.ts';
import { SQLITE_MISUSE, SQLITE_READONLY } from '../lib/sqlite-codes.ts';
import { encodeResponse, valueType, writeColumns, writeEmpty, writeFailure } from '../protocol/client/index.ts';
import { writeRow, writeRowsEnd, type EventHeader, type Request, type WireValue } from '../protocol/client/index.ts';
import type { GatewayNode, Requester } from './gateway-node.ts';
import type { Successor } from './stream.ts';

/** The feed pauses while more than this many bytes are pending. */
const MAX_PENDING_BYTES = 64 * 1024;

export class FeedSender implements Successor, FeedSink {
  #connection!: Connection;
  readonly #subscription: FeedSubscription;
  readonly #unread: UnreadAnswer;

  /** Returns a function that must be called immediately with the connection. Throws SqliteError. */
  static prepare(
    node: GatewayNode,
    { user }: Requester,
    request: Extract<Request, { kind: 'watch' }>,
  ): (connection: Connection) => FeedSender {
    const sender = new FeedSender(node, user, request);
    return connection => {
      sender.#connection = connection;
      return sender;
    };
  }

  private constructor(node: GatewayNode, user: string, { name, notBefore, json }: Extract<Request, { kind: 'watch' }>) {
    const { tables, after, initial, ...others } = parsed(json) as FeedOptions;
    const [unknown] = Object.keys(others);
    if (unknown !== undefined) {
      const name = JSON.stringify(unknown.slice(0, 100));
      throw new SqliteError(SQLITE_MISUSE, `unknown option ${name} in WATCH: valid options are tables, after, initial`);
    }
    this.#subscription = feedsOf(node).subscribe(
      { key: bytesKey(name), user, tables, after, initial, notBefore },
      this,
    );
    this.#unread = new UnreadAnswer(node.engine.unread, () => this.close());
  }

  get isFull(): boolean {
    return this.#connection.pendingBytes > MAX_PENDING_BYTES;
  }

  send(event: FeedEvent): void {
    this.#connection.send(eventBytes(event));
    if (this.isFull) this.#unread.set(this.#connection.pendingBytes);
  }

  beat(position: string | undefined): void {
    const writer = new Writer(128);
    if (position === undefined) writeEmpty(writer);
    else encodeResponse(writer, { kind: 'event', json: JSON.stringify({ position }), rows: new Uint8Array() });
    this.#connection.send(writer.written());
  }

  end({ code, message }: SqliteError): void {
    const writer = new Writer();
    writeFailure(writer, code, message);
    this.#connection.send(writer.written());
    this.#connection.end();
  }

  /** The client sends nothing after WATCH. */
  received(): void {}

  drained(): void {
    if (this.#unread.bytes > 0) this.#unread.set(0);
    this.#subscription.drained();
  }

  close(): void {
    this.#unread.set(0);
    this.#subscription.close();
    this.#connection.destroy();
  }
}

/** Throws SqliteError. */
export function retain(node: GatewayNode, { user }: Requester, json: string): { kind: 'empty' } {
  const keys = parsed(json);
  if (!Array.isArray(keys) || !keys.every(key => typeof key === 'string' && /^[^\u0100-\uffff]*$/.test(key)))
    throw new SqliteError(SQLITE_MISUSE, 'RETAIN must contain a JSON array of database names');
  for (const key of keys as string[]) feedsOf(node).retain(key, user);
  return { kind: 'empty' };
}

function feedsOf({ feeds }: GatewayNode): Feeds {
  if (feeds === undefined) throw new SqliteError(SQLITE_READONLY, 'a restore point has no change feed');
  return feeds;
}

function parsed(json: string): object {
  try {
    const value: unknown = JSON.parse(json);
    if (typeof value === 'object' && value !== null) return value;
  } catch {
    // Reported below.
  }
  throw new SqliteError(SQLITE_MISUSE, 'the request does not contain a JSON object or array');
}

const eventBytes = oncePer(({ tables, ...event }: FeedEvent) => {
  const rows = new Writer();
  const header: EventHeader = {
    ...event,
    tables: tables.map(table => {
      if (tables.length > 1) rows.raw(tableBytes(table));
      return { name: table.after.name, kinds: table.changes.map(({ kind }) => kind[0]).join('') };
    }),
  };
  // Exact sizes, because a buffer that grows by doubling would multiply the memory of a large row.
  const body = tables.length === 1 ? tableBytes(tables[0]!) : rows.written();
  const json = JSON.stringify(header);
  const writer = new Writer(body.length + 3 * json.length + 64);
  encodeResponse(writer, { kind: 'event', json, rows: body });
  return writer.written();
});

type Columns = readonly { readonly name: string; readonly type: string }[];

const keyColumns = ({ key, columns }: Table): Columns =>
  key.length === 0 ? [{ name: 'rowid', type: '' }] : key.map(column => columns[column]!);

/** Four row sets: the keys of deleted rows, the other keys, the old rows and the new rows. */
const tableBytes = oncePer(({ before, after, changes }: TableChanges) => {
  const values = changes.flatMap(change => [...(change.before ?? []), ...(change.after ?? [])]);
  const writer = new Writer(values.reduce((sum: number, value) => sum + sizeOf(value), 4096));
  const add = (columns: Columns, rows: readonly (readonly Value[] | undefined)[]): void => {
    const start = writer.offset;
    writer.safeUint64(0);
    if (rows.every(row => row === undefined)) return;
    writeColumns(
      writer,
      columns.map(({ name }) => encodeUtf8(name)),
      columns.map(({ type }) => encodeUtf8(type)),
    );
    for (const row of rows) if (row !== undefined) writeRow(writer, row.map(wireValue));
    writeRowsEnd(writer, true);
    writer.view.setUint32(start, writer.offset - start - 8, true);
  };
  add(
    keyColumns(before),
    changes.map(({ kind, key }) => (kind === 'delete' ? key : undefined)),
  );
  add(
    keyColumns(after),
    changes.map(({ kind, key }) => (kind === 'delete' ? undefined : key)),
  );
  add(
    before.columns,
    changes.map(change => change.before),
  );
  add(
    after.columns,
    changes.map(change => change.after),
  );
  return writer.written();
});

const sizeOf = (value: Value): number =>
  typeof value === 'string' || value instanceof Uint8Array ? value.length + 24 : 16;

function wireValue(value: Value): WireValue {
  if (value === null) return { type: valueType.null, value };
  if (typeof value === 'bigint') return { type: valueType.integer, value };
  if (typeof value === 'number') return { type: valueType.float, value };
  if (typeof value !== 'string') return { type: valueType.blob, value };
  return { type: value.includes('\0') ? valueType.countedText : valueType.text, value };
}
