/**
 * Sends a database, and then every committed change, to a mirror in another process on this machine (wire spec section
 * 3.26). The sender tracks only which pages have changed, and sends their latest contents when the connection is
 * writable, so a stalled mirror costs no memory.
 */

import {
  bytesKey,
  DatabaseImage,
  nameDefect,
  SqliteError,
  type ReplicatedDatabase,
  type Engine,
  type Session,
} from '../engine/index.ts';
import type { Connection } from '../host/types.ts';
import { Writer } from '../lib/bytes.ts';
import { SQLITE_CANTOPEN, SQLITE_IOERR_NOT_LEADER, SQLITE_TOOBIG } from '../lib/sqlite-codes.ts';
import { copyOption, encodeResponse, type Request } from '../protocol/client/index.ts';
import type { GatewayNode, Requester } from './gateway-node.ts';
import type { Successor } from './stream.ts';

const PAGE_SIZE = 4096;
/** Pages in one message. */
const PIECE_PAGES = 64;
/** Yield to other clients after this many messages. */
const PIECES_AT_ONCE = 4;
/** Sending pauses while more than this many bytes are pending. */
const MAX_PENDING_BYTES = 2 ** 20;
/** The session runs no statements, so its dialect does not matter. */
const DIALECT = { storedValues: false, strictNames: false, isLocal: true };

/** One state of the database, while its pages are being sent. */
interface Sending {
  readonly image: DatabaseImage;
  readonly index: number;
  readonly pages: readonly number[];
  readonly forgets: boolean;
  position: number;
}

export class CopySender implements Successor {
  readonly #connection: Connection;
  readonly #node: GatewayNode;
  /** Keeps the database open, and is closed when the client loses read permission. */
  readonly #session: Session;
  readonly #database: ReplicatedDatabase;
  readonly #writer = new Writer();
  /** The pages that have changed since they were sent. */
  readonly #changed = new Set<number>();
  /** SQLite must parse the schema again, although its cookie may be the same. */
  #forgets = false;
  #sending: Sending | undefined = undefined;
  /** The log index that the client is waiting for. */
  #wanted = 0;
  #isScheduled = false;
  #isClosed = false;
  readonly #ends: (() => void)[] = [];

  /** Returns a function that starts sending. Throws SqliteError if the client cannot have a mirror. */
  static prepare(
    node: GatewayNode,
    { user, peer }: Requester,
    { name, maxBytes }: Extract<Request, { kind: 'follow' }>,
  ): (connection: Connection) => CopySender {
    const defect = nameDefect(name);
    if (defect !== undefined) throw new SqliteError(SQLITE_CANTOPEN, defect);
    if (!node.getsData(node.id))
      throw new SqliteError(SQLITE_IOERR_NOT_LEADER, 'this node does not have a replica of the data');
    const key = bytesKey(name);
    const { engine } = node;
    const session = engine.open(key, DIALECT, user, peer);
    const { committedBytes } = databaseOf(engine, key);
    if (committedBytes <= maxBytes) return connection => new CopySender(connection, node, key, session);
    session.forget(new SqliteError(SQLITE_TOOBIG, 'the database was not sent to the mirror'));
    throw new SqliteError(SQLITE_TOOBIG, `the database is too large to mirror (${committedBytes} bytes)`);
  }

  private constructor(connection: Connection, node: GatewayNode, key: string, session: Session) {
    this.#connection = connection;
    this.#node = node;
    this.#session = session;
    this.#database = databaseOf(node.engine, key);
    const { changes, store } = this.#database;
    for (let page = 1; page <= store.sizeAt(store.committed); page++) this.#changed.add(page);
    const listener = {
      committed: ({ batch }: { readonly batch: { readonly pages: Iterable<number> } }) => {
        for (const page of batch.pages) this.#changed.add(page);
        this.#later();
      },
      schemaForgotten: () => (this.#forgets = true),
    };
    changes.listen(listener);
    const applied = (): void => {
      if (this.#wanted > 0) this.#later();
    };
    this.#ends.push(() => changes.ignore(listener), node.readerCame(), node.whenApplied(applied));
    this.#later();
  }

  /** The client sends the log indexes that it is waiting for. */
  received(bytes: Uint8Array): void {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
    // The indexes increase, and the client waits for a response before it sends the next one.
    if (bytes.length >= 8) this.#wanted = Number(view.getBigUint64(bytes.length - 8, true));
    this.#later();
  }

  /** Sends the changes after the current event loop turn has applied its entries. */
  #later(): void {
    if (this.#isScheduled || this.#sending !== undefined) return;
    this.#isScheduled = true;
    this.#node.clock.defer(() => {
      this.#isScheduled = false;
      if (!this.#isClosed && this.#sending === undefined) this.#begin();
    });
  }

  #begin(): void {
    if (this.#session.isClosed) return this.#connection.destroy();
    const index = this.#node.appliedIndex();
    const isReached = this.#wanted > 0 && this.#wanted <= index;
    if (this.#changed.size === 0 && !isReached) return;
    if (isReached) this.#wanted = 0;
    const image = new DatabaseImage(this.#database, this.#node.engine);
    const pages = [...this.#changed].filter(page => page <= image.pageCount);
    this.#sending = { image, index, pages, forgets: this.#forgets, position: 0 };
    this.#changed.clear();
    this.#forgets = false;
    this.#send();
  }

  #send(): void {
    for (let pieces = 0; this.#sending !== undefined && pieces < PIECES_AT_ONCE; pieces++) {
      // `drained` resumes sending.
      if (this.#connection.pendingBytes > MAX_PENDING_BYTES) return;
      try {
        this.#sendPiece(this.#sending);
      } catch (error) {
        if (!(error instanceof SqliteError)) throw error;
        // The client lost read permission, or read so slowly that the old version used too much memory.
        return this.#connection.destroy();
      }
    }
    if (this.#sending !== undefined) this.#node.clock.defer(() => this.#send());
  }

  #sendPiece(sending: Sending): void {
    const { image, index, pages, position, forgets } = sending;
    const piece = pages.slice(position, position + PIECE_PAGES);
    sending.position += piece.length;
    const isLast = sending.position === pages.length;
    const bytes = new Uint8Array(piece.length * (8 + PAGE_SIZE));
    const view = new DataView(bytes.buffer);
    for (const [i, page] of piece.entries()) {
      view.setUint32(i * (8 + PAGE_SIZE), page, true);
      bytes.set(image.page(page), i * (8 + PAGE_SIZE) + 8);
    }
    const options = (isLast ? copyOption.last : 0) | (forgets ? copyOption.newSchema : 0);
    const place = { member: this.#node.id, index, size: image.pageCount };
    encodeResponse(this.#writer, { kind: 'copy', ...place, options, pages: bytes });
    this.#connection.send(this.#writer.copy());
    this.#writer.clear();
    if (!isLast) return;
    image.release();
    this.#sending = undefined;
    if (this.#changed.size > 0 || this.#wanted > 0) this.#later();
  }

  drained(): void {
    if (!this.#isClosed) this.#send();
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    for (const end of this.#ends) end();
    this.#sending?.image.release();
    this.#sending = undefined;
    this.#session.forget(new SqliteError(SQLITE_IOERR_NOT_LEADER, 'the client disconnected'));
    this.#connection.destroy();
  }
}

const databaseOf = (engine: Engine, key: string): ReplicatedDatabase => engine.databases.get(key)!;
