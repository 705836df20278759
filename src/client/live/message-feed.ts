/**
 * Follows the message table for all subscriptions of a client, and buffers the latest messages. The buffer is only a cache:
 * whenever it may be incomplete, subscriptions read the table (design rules, "Notifications").
 */

import type { Clock } from '../../base/host/types.ts';
import { retryOutages } from '../changes/resume.ts';
import { isTransient } from '../coordination/index.ts';
import { MESSAGE_TABLE } from '../../base/lib/helper-tables.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { ChangeEvent, Parameter } from '../types.ts';

const MAX_BUFFER_BYTES = 4 * 1024 * 1024;
const MESSAGE_OVERHEAD_BYTES = 100;
const SELECT_NEWEST = `SELECT id, at FROM ${MESSAGE_TABLE} ORDER BY id DESC LIMIT 1`;
const SELECT_SINCE = `SELECT id, at, channel, CASE WHEN channel = ? THEN message END AS message FROM ${MESSAGE_TABLE}
  WHERE id >= ? ORDER BY id LIMIT 1000`;

/** Identifies a message. The time distinguishes it from a message that has the same id after a restore. */
export interface MessagePosition {
  readonly id: number;
  readonly at: number;
}

export interface StoredMessage extends MessagePosition {
  readonly channel: string;
  /** The message as JSON text. */
  readonly message: string;
}

const START_POSITION: MessagePosition = { id: 0, at: 0 };

/** The parts of the client that the feed needs. */
export interface MessageSource {
  readonly clock: Clock;
  readonly resume: boolean;
  changes(table: string, signal: AbortSignal): AsyncIterable<ChangeEvent>;
  /** Runs a query on the leader. */
  read(sql: string, parameters: readonly Parameter[], signal: AbortSignal): AsyncIterable<unknown>;
  /** Makes the client's later reads see all writes up to `token` or, if it is omitted, all writes so far. */
  requireReadsAfter(token?: string): Promise<void> | undefined;
}

/** Called when the channel may have a new message. Up to the position `upTo`, the channel has nothing unread. */
export type Waiter = (upTo: MessagePosition) => void;

export class MessageFeed {
  readonly #source: MessageSource;
  readonly #controller = new AbortController();
  /** The latest messages, by id. The ids are consecutive and end at `newest`. */
  readonly #buffer = new Map<number, StoredMessage>();
  #bufferedBytes = 0;
  readonly #waiters = new Map<string, Set<Waiter>>();
  newest: MessagePosition = START_POSITION;
  /** Increases each time `restart` empties the buffer. */
  generation = 0;
  /** Why the feed has ended. The error is undefined if the client was closed. */
  endReason: { readonly error: unknown } | undefined = undefined;
  /** Resolves when the feed has started or ended. */
  readonly started: Promise<void>;
  subscriberCount = 0;

  constructor(source: MessageSource) {
    this.#source = source;
    this.started = new Promise(started => {
      void this.#followChanges(started)
        .then(
          () => this.stop(),
          (error: unknown) => this.stop(error),
        )
        .then(started);
    });
  }

  stop(error?: unknown): void {
    this.endReason ??= { error };
    this.#controller.abort();
    this.#wakeAll();
  }

  /** Whether the buffer has every message after this position. */
  hasAllAfter({ id }: MessagePosition): boolean {
    return id >= this.newest.id - this.#buffer.size;
  }

  getBuffered(id: number): StoredMessage | undefined {
    return this.#buffer.get(id);
  }

  /** Calls `waiter` once, when the channel may have a message. Call it after reading the buffer. Returns a cancel function. */
  wait(channel: string, waiter: Waiter): () => void {
    const waiters = this.#waiters.get(channel) ?? new Set();
    this.#waiters.set(channel, waiters.add(waiter));
    return () => {
      if (waiters.delete(waiter) && waiters.size === 0) this.#waiters.delete(channel);
    };
  }

  /** Runs reads. With `resume`, retries them during an outage, until the feed ends. */
  retryOutages<T>(work: () => Promise<T> | T): Promise<T> {
    const { clock, resume } = this.#source;
    return retryOutages({ clock, resume, signal: this.#controller.signal }, work);
  }

  /** Reads the position of the newest message. With `waitsForPool`, waits indefinitely for a free connection. */
  async readNewest(waitsForPool = false): Promise<MessagePosition> {
    const [newest = START_POSITION] = await this.#read(SELECT_NEWEST, [], waitsForPool);
    return newest;
  }

  /** Reads a batch of messages, starting at `id`. The text is included only for messages on `channel`. */
  async readSince(id: number, channel: string): Promise<StoredMessage[]> {
    const rows = await this.#read(SELECT_SINCE, [channel, id], true);
    await this.#source.requireReadsAfter();
    return rows;
  }

  async #read(sql: string, parameters: readonly Parameter[], waitsForPool: boolean): Promise<StoredMessage[]> {
    const { signal } = this.#controller;
    const rows: StoredMessage[] = [];
    let bytes = 0;
    try {
      for await (const row of this.#source.read(sql, parameters, signal) as AsyncIterable<StoredMessage>) {
        bytes += row.message?.length ?? 0;
        // Limit the batch size, but return at least two rows, because the caller has already seen the first one.
        if (rows.push(row) > 1 && bytes > MAX_BUFFER_BYTES) break;
      }
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      // Retry here, because the client does not retry a stream after its first row.
      if (rows.length > 0 && isTransient(error)) return this.#read(sql, parameters, waitsForPool);
      // The query has no timeout, so TIMEOUT means that the application is using all connections.
      if (waitsForPool && error.code === 'TIMEOUT') return this.#read(sql, parameters, waitsForPool);
      if (!error.message.includes(`no such table: ${MESSAGE_TABLE}`)) throw error;
    }
    return rows;
  }

  async #followChanges(started: () => void): Promise<void> {
    let isComplete = false;
    for await (const event of this.#source.changes(MESSAGE_TABLE, this.#controller.signal)) {
      // After a partial event the buffer must restart, because only the last event of a large commit has a read token.
      isComplete &&= !event.partial && !event.reset && event.schema.length === 0;
      if (isComplete && event.changes.length > 0) {
        await this.#source.requireReadsAfter(event.position);
        isComplete = this.#append(event);
      }
      if (isComplete || event.partial) continue;
      await this.retryOutages(() => this.restart());
      isComplete = true;
      started();
    }
  }

  /** Appends the event's messages to the buffer. Returns false if they do not directly follow the buffered messages. */
  #append({ changes }: ChangeEvent): boolean {
    // Restart if the newest message was deleted or changed, because its id may be reused. Pruning never deletes it.
    if (changes.some(({ before }) => before?.['id'] === this.newest.id)) return false;
    for (const { kind, after } of changes) {
      const stored = after as unknown as StoredMessage;
      // Skip known messages, because `restart` may have read ahead of the events.
      if (kind !== 'insert' || stored.id <= this.newest.id) continue;
      if (stored.id !== this.newest.id + 1) return false;
      this.#wake(stored.channel);
      this.#buffer.set(stored.id, stored);
      this.#bufferedBytes += bufferedSize(stored);
      this.newest = { id: stored.id, at: stored.at };
    }
    while (this.#bufferedBytes > MAX_BUFFER_BYTES) {
      const oldest = this.#buffer.get(this.newest.id - this.#buffer.size + 1)!;
      this.#buffer.delete(oldest.id);
      this.#bufferedBytes -= bufferedSize(oldest);
    }
    return true;
  }

  /** Empties the buffer and continues after the table's newest message. */
  async restart(): Promise<void> {
    const newest = await this.readNewest(this.generation > 0);
    this.#wakeAll();
    this.#buffer.clear();
    this.#bufferedBytes = 0;
    this.newest = newest;
    this.generation++;
  }

  #wake(channel: string): void {
    const waiters = this.#waiters.get(channel);
    if (waiters === undefined) return;
    this.#waiters.delete(channel);
    for (const waiter of waiters) waiter(this.newest);
    waiters.clear();
  }

  #wakeAll(): void {
    for (const channel of this.#waiters.keys()) this.#wake(channel);
  }
}

const bufferedSize = ({ channel, message }: StoredMessage): number =>
  MESSAGE_OVERHEAD_BYTES + channel.length + message.length;
