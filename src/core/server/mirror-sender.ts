/**
 * Sends a database, and then every committed change, to a mirror in another process on this machine (wire spec section
 * 3.26). The sender tracks only which pages have changed, and sends their latest contents when the connection is
 * writable, so a stalled mirror costs no memory. A partial mirror gets the numbers of the changed pages, and the pages
 * that it requests (design rules, "Partial mirrors").
 */

import { bytesToKey, DatabaseImage, nameError, SqlError } from '../engine/index.ts';
import type { ReplicatedDatabase, Engine, Session } from '../engine/index.ts';
import type { Connection } from '../../base/host/types.ts';
import { uint32At } from '../../base/lib/bytes.ts';
import { SQLITE_CANTOPEN, SQLITE_IOERR_NOT_LEADER } from '../../base/lib/sqlite-codes.ts';
import { packPages, PAGE_SIZE, type PageBatch } from '../pages/index.ts';
import { mirrorOption, FETCH_FLAG, type WireRequest } from '../../protocol/wire/index.ts';
import type { GatewayNode, Requester } from './gateway-node.ts';
import type { ProtocolHandler } from './stream.ts';
import { OutboundStream } from './outbound.ts';

/** The maximum number of pages in one message. */
const CHUNK_PAGES = 64;
/** If more than this many pages change between two updates, a partial mirror discards its whole cache. */
const MAX_CHANGED_PAGES = 16_384;
/** Yield to other clients after this many messages. */
const CHUNKS_PER_TURN = 4;
/** Sending pauses while more than this many bytes are pending. */
const MAX_PENDING_BYTES = 2 ** 20;
/** The session runs no statements, so its dialect does not matter. */
const HANDSHAKE_OPTIONS = { storedValues: false, strictNames: false, isLocal: true };

/** A version of the database whose changed pages are being sent to the mirror. */
interface MirrorUpdate {
  readonly image: DatabaseImage;
  readonly index: number;
  readonly pages: readonly number[];
  readonly hasNewSchema: boolean;
  position: number;
}

export class MirrorSender implements ProtocolHandler {
  readonly #out: OutboundStream;
  readonly #node: GatewayNode;
  /** A session that keeps the database open. The engine closes it if the client loses read permission. */
  readonly #session: Session;
  readonly #database: ReplicatedDatabase;
  /** The pages that have changed since they were sent. */
  readonly #changedPages = new Set<number>();
  /** The database size in pages above which the mirror becomes partial. */
  readonly #maxPages: number;
  #isPartial = false;
  /** Whether the partial mirror must treat every page as changed. */
  #areAllPagesChanged = false;
  /** The pages that the partial mirror is waiting for. */
  #requestedPages: { readonly first: number; readonly count: number } | undefined = undefined;
  /** The 8-byte word that is being received from the client, and how many of its bytes have arrived. */
  readonly #incomingWord = new Uint8Array(8);
  #wordBytes = 0;
  /** Whether the mirror must reload the schema, although the schema cookie may be unchanged. */
  #hasNewSchema = false;
  #currentUpdate: MirrorUpdate | undefined = undefined;
  /** The log index that the client is waiting for. */
  #awaitedIndex = 0;
  #isScheduled = false;
  #isClosed = false;
  readonly #cleanups: (() => void)[] = [];

  /** Returns a function that starts sending. Throws SqlError if the client cannot have a mirror. */
  static prepare(
    node: GatewayNode,
    { user, peer }: Requester,
    { name, maxBytes }: Extract<WireRequest, { kind: 'follow' }>,
  ): (connection: Connection) => MirrorSender {
    const problem = nameError(name);
    if (problem !== undefined) throw new SqlError(SQLITE_CANTOPEN, problem);
    if (!node.receivesLog(node.id))
      throw new SqlError(SQLITE_IOERR_NOT_LEADER, 'this node does not have a replica of the data');
    const key = bytesToKey(name);
    const { engine } = node;
    const session = engine.open(key, HANDSHAKE_OPTIONS, user, peer);
    return connection => new MirrorSender(connection, node, key, session, Math.floor(maxBytes / PAGE_SIZE));
  }

  private constructor(connection: Connection, node: GatewayNode, key: string, session: Session, maxPages: number) {
    this.#maxPages = maxPages;
    this.#out = new OutboundStream(connection, node.engine, () => this.close(), MAX_PENDING_BYTES);
    this.#node = node;
    this.#session = session;
    this.#database = databaseOf(node.engine, key);
    const { changes, store } = this.#database;
    const size = store.sizeAt(store.committed);
    this.#trackChangedPages({ size, pages: size > maxPages ? [] : Array.from({ length: size }, (_, i) => i + 1) });
    const listener = {
      committed: ({ batch }: { readonly batch: PageBatch }) => {
        this.#trackChangedPages(batch);
        this.#scheduleUpdate();
      },
      schemaForgotten: () => (this.#hasNewSchema = true),
    };
    changes.listen(listener);
    const applied = (): void => {
      if (this.#awaitedIndex > 0) this.#scheduleUpdate();
    };
    this.#cleanups.push(() => changes.unlisten(listener), node.addLocalReader(), node.whenApplied(applied));
    this.#scheduleUpdate();
  }

  #trackChangedPages({ size, pages }: Pick<PageBatch, 'size' | 'pages'>): void {
    if (!this.#isPartial && size > this.#maxPages) this.#isPartial = this.#areAllPagesChanged = true;
    if (this.#isPartial && this.#changedPages.size + pages.length > MAX_CHANGED_PAGES) this.#areAllPagesChanged = true;
    if (this.#areAllPagesChanged) this.#changedPages.clear();
    else for (const page of pages) this.#changedPages.add(page);
  }

  get #hasUpdates(): boolean {
    return this.#changedPages.size > 0 || this.#areAllPagesChanged || this.#requestedPages !== undefined;
  }

  /** Parses the client's 8-byte words. Each requests a log index or a page range, and replaces the previous request of its kind. */
  received(bytes: Uint8Array): void {
    for (const byte of bytes) {
      this.#incomingWord[this.#wordBytes++] = byte;
      if (this.#wordBytes < 8) continue;
      this.#wordBytes = 0;
      const [low, high] = [uint32At(this.#incomingWord, 0), uint32At(this.#incomingWord, 4)];
      if (high < FETCH_FLAG) this.#awaitedIndex = high * 2 ** 32 + low;
      else if (this.#isPartial) this.#requestedPages = { first: low, count: Math.min(high - FETCH_FLAG, CHUNK_PAGES) };
    }
    this.#scheduleUpdate();
  }

  /** Sends the changes after the current event loop turn has applied its entries. */
  #scheduleUpdate(): void {
    if (this.#isScheduled || this.#currentUpdate !== undefined) return;
    this.#isScheduled = true;
    this.#node.clock.defer(() => {
      this.#isScheduled = false;
      if (!this.#isClosed && this.#currentUpdate === undefined) this.#beginUpdate();
    });
  }

  #beginUpdate(): void {
    if (this.#session.isClosed) return this.#out.close();
    const index = this.#node.appliedIndex();
    const isReached = this.#awaitedIndex > 0 && this.#awaitedIndex <= index;
    if (!this.#hasUpdates && !isReached) return;
    // If the output buffer is full, `drained()` resumes sending when it empties.
    if (this.#isPartial && this.#out.isFull) return;
    if (isReached) this.#awaitedIndex = 0;
    const image = new DatabaseImage(this.#database, this.#node.engine);
    if (this.#isPartial) return this.#sendPartial(image, index);
    const pages = [...this.#changedPages].filter(page => page <= image.pageCount);
    this.#currentUpdate = { image, index, pages, hasNewSchema: this.#hasNewSchema, position: 0 };
    this.#changedPages.clear();
    this.#hasNewSchema = false;
    this.#continueUpdate();
  }

  /** Updates a partial mirror in a single message, so that the pages and the list of changes belong to the same version. */
  #sendPartial(image: DatabaseImage, index: number): void {
    const exists = (page: number): boolean => page >= 1 && page <= image.pageCount;
    const changed = [...this.#changedPages].filter(exists);
    const { first, count } = this.#requestedPages ?? { first: 0, count: 0 };
    // Send the page that the client is blocked on last, so that the read-ahead pages cannot evict it from the cache.
    const fetched = Array.from({ length: count }, (_, i) => first + count - 1 - i).filter(exists);
    const listed = this.#areAllPagesChanged ? [0] : changed;
    const options = mirrorOption.partial | mirrorOption.last | (this.#hasNewSchema ? mirrorOption.newSchema : 0);
    this.#changedPages.clear();
    this.#areAllPagesChanged = this.#hasNewSchema = false;
    this.#requestedPages = undefined;
    try {
      const pages = packPages([...(changed.length <= CHUNK_PAGES ? changed : []), ...fetched], page =>
        image.page(page),
      );
      const bytes = new Uint8Array(8 + 8 * listed.length + pages.length);
      const view = new DataView(bytes.buffer);
      for (const [i, word] of [listed.length, ...listed].entries()) view.setUint32(8 * i, word, true);
      bytes.set(pages, bytes.length - pages.length);
      this.#sendPages(index, image.pageCount, options, bytes);
    } catch (error) {
      if (!(error instanceof SqlError)) throw error;
      // A page is unreadable, so the mirror cannot be updated.
      this.#out.close();
    } finally {
      image.release();
    }
  }

  #sendPages(index: number, size: number, options: number, pages: Uint8Array): void {
    this.#out.send({ kind: 'copy', member: this.#node.id, index, size, options, pages }, pages.length);
  }

  #continueUpdate(): void {
    for (let chunks = 0; this.#currentUpdate !== undefined && chunks < CHUNKS_PER_TURN; chunks++) {
      // If the output buffer is full, `drained()` resumes sending when it empties.
      if (this.#out.isFull) return;
      try {
        this.#sendChunk(this.#currentUpdate);
      } catch (error) {
        if (!(error instanceof SqlError)) throw error;
        // The client lost read permission, or read so slowly that the version being sent held too much memory.
        return this.#out.close();
      }
    }
    if (this.#currentUpdate !== undefined) this.#node.clock.defer(() => this.#continueUpdate());
  }

  #sendChunk(sending: MirrorUpdate): void {
    const { image, index, pages, position, hasNewSchema } = sending;
    const chunk = pages.slice(position, position + CHUNK_PAGES);
    sending.position += chunk.length;
    const isLast = sending.position === pages.length;
    const options = (isLast ? mirrorOption.last : 0) | (hasNewSchema ? mirrorOption.newSchema : 0);
    this.#sendPages(
      index,
      image.pageCount,
      options,
      packPages(chunk, page => image.page(page)),
    );
    if (!isLast) return;
    image.release();
    this.#currentUpdate = undefined;
    if (this.#hasUpdates || this.#awaitedIndex > 0) this.#scheduleUpdate();
  }

  drained(): void {
    if (this.#isClosed) return;
    if (this.#currentUpdate === undefined) this.#scheduleUpdate();
    else this.#continueUpdate();
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    for (const end of this.#cleanups) end();
    this.#currentUpdate?.image.release();
    this.#currentUpdate = undefined;
    this.#session.terminate(new SqlError(SQLITE_IOERR_NOT_LEADER, 'the client disconnected'));
    this.#out.close();
  }
}

const databaseOf = (engine: Engine, key: string): ReplicatedDatabase => engine.databases.get(key)!;
