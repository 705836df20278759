/** A subscription to one channel, which tracks its position in the message table. */

import { checkChannel } from '../coordination/index.ts';
import { abortError, DqliteError } from '../../base/lib/errors.ts';
import { Queue } from '../../base/lib/queue.ts';
import type { MessageFeed, MessagePosition, StoredMessage } from './message-feed.ts';

export interface ListenOptions {
  /** The `position` of a notification or of a subscription. Later messages are replayed. Default: only new messages. */
  readonly after?: string | undefined;
  /** Whether to wait for the end of an outage, also in `ready`, instead of throwing DqliteError NO_LEADER. Default: false. */
  readonly resume?: boolean | undefined;
  /** Ends the subscription. The loop throws DqliteError ABORTED. */
  readonly signal?: AbortSignal | undefined;
}

/** A message, or a gap if `missed` is true. A gap means that messages were deleted before this listener read them. */
export type Notification<T = unknown> =
  | { readonly missed: false; readonly message: T; readonly position: string }
  | { readonly missed: true; readonly message: undefined; readonly position: string };

/** A notification that has not been delivered yet. A gap has no `json`. */
interface PendingNotification {
  readonly messagePosition: MessagePosition;
  readonly json: string | undefined;
}

const DONE = { done: true, value: undefined } as const;
const formatPosition = ({ id, at }: MessagePosition): string => `${id}.${at}`;

function parsePosition(position: string): MessagePosition {
  const match = /^(\d{1,15})\.(-?\d{1,15})$/.exec(position);
  if (match !== null) return { id: Number(match[1]), at: Number(match[2]) };
  throw new DqliteError('USAGE', `"after" is not the position of a notification: ${position}`, {
    hint: 'pass the position of a notification or a subscription, not a read token or a position from changes()',
  });
}

/** The messages on a channel, in commit order. Leaving the loop ends the subscription. */
export class Subscription<T = unknown> implements AsyncIterableIterator<Notification<T>>, AsyncDisposable {
  /** Resolves when listening has begun: every message that commits from then on arrives. */
  readonly ready: Promise<void>;
  readonly #channel: string;
  readonly #feed: MessageFeed;
  readonly #signal: AbortSignal | undefined;
  /** The last message that was delivered, queued in `#pending` or skipped. Undefined until listening has begun. */
  #readPosition: MessagePosition | undefined;
  #deliveredPosition: MessagePosition | undefined;
  readonly #pending = new Queue<PendingNotification>();
  /** The generation of the feed's buffer in which `#readPosition` is known to be valid. */
  #bufferGeneration = -1;
  /** Serializes calls of `next`. */
  #lastNextCall: Promise<unknown>;
  #stopWaiting: (() => void) | undefined = undefined;
  /** Whether a waiter is registered with the feed, so that no message on this channel has arrived since. */
  #isWaiting = false;
  #isClosed = false;
  /** The error that the next call of `next` throws. */
  #error: unknown = undefined;

  /** Starts listening. Throws DqliteError USAGE for an invalid channel or position. @internal */
  constructor(channel: string, { after, signal }: ListenOptions, openFeed: () => MessageFeed) {
    checkChannel(channel);
    this.#channel = channel;
    this.#deliveredPosition = this.#readPosition = after === undefined ? undefined : parsePosition(after);
    this.#signal = signal;
    this.#feed = openFeed();
    this.#feed.subscriberCount++;
    const closed = new Promise<void>(resolve => (this.#stopWaiting = resolve));
    signal?.addEventListener('abort', this.#onAbort);
    if (signal?.aborted === true) this.#onAbort();
    this.ready = Promise.race([this.#startListening().catch((error: unknown) => this.#fail(error)), closed]).then(
      () => {
        if (this.#isClosed) throw this.#error ?? new DqliteError('CLOSED', 'the subscription was closed');
      },
    );
    // Ignore the rejection here: `next` throws the error too, so the application need not await `ready`.
    this.#lastNextCall = this.ready.catch(() => {});
  }

  /** Where a new subscription can resume (`after`), even if no message has arrived. Undefined until `ready`. */
  get position(): string | undefined {
    this.#skipOtherChannels();
    const messagePosition = this.#deliveredPosition;
    return messagePosition && formatPosition(messagePosition);
  }

  /** Advances past messages on other channels, so that resuming from `position` reports no false gap once they are pruned. */
  #skipOtherChannels(): void {
    const feed = this.#feed;
    if (this.#isClosed || this.#pending.length > 0 || this.#bufferGeneration !== feed.generation) return;
    if (this.#isWaiting && feed.newest.id > this.#readPosition!.id) this.#readPosition = feed.newest;
    for (;;) {
      const next = feed.getBuffered(this.#readPosition!.id + 1);
      if (next === undefined || next.channel === this.#channel) break;
      this.#consume(next);
    }
    this.#deliveredPosition = this.#readPosition;
  }

  async #startListening(): Promise<void> {
    const feed = this.#feed;
    await feed.started;
    if (feed.endReason !== undefined) return this.#close(feed.endReason.error);
    if (this.#readPosition !== undefined) return;
    await this.#retryOutages(async () => {
      const { generation } = feed;
      this.#deliveredPosition = this.#readPosition = await feed.readNewest();
      this.#bufferGeneration = generation;
    });
  }

  /** Stops retrying once this subscription is closed, even if others keep the feed open. */
  #retryOutages(read: () => Promise<void>): Promise<void> {
    return this.#feed.retryOutages(() => (this.#isClosed ? undefined : read()));
  }

  next(): Promise<IteratorResult<Notification<T>, undefined>> {
    const result = this.#lastNextCall.then(() => this.#nextNotification());
    this.#lastNextCall = result.catch(() => {});
    return result;
  }

  async #nextNotification(): Promise<IteratorResult<Notification<T>, undefined>> {
    const feed = this.#feed;
    while (!this.#isClosed) {
      const pending = this.#pending.shift();
      if (pending !== undefined) return { done: false, value: this.#deliver(pending) };
      this.#deliveredPosition = this.#readPosition;
      if (feed.endReason !== undefined) this.#close(feed.endReason.error);
      else if (this.#bufferGeneration !== feed.generation || !feed.hasAllAfter(this.#readPosition!))
        await this.#catchUpFromTable();
      else if (!this.#readBuffer()) await this.#waitForMessage();
    }
    const error = this.#error;
    this.#error = undefined;
    if (error !== undefined) throw error;
    return DONE;
  }

  #deliver({ messagePosition, json }: PendingNotification): Notification<T> {
    this.#deliveredPosition = messagePosition;
    const position = formatPosition(messagePosition);
    if (json === undefined) return { missed: true, message: undefined, position };
    return { missed: false, message: JSON.parse(json) as T, position };
  }

  /** Reads the feed's buffer up to the next message on this channel. Returns whether it found one. */
  #readBuffer(): boolean {
    while (this.#pending.length === 0) {
      const stored = this.#feed.getBuffered(this.#readPosition!.id + 1);
      if (stored === undefined) return false;
      this.#consume(stored);
    }
    return true;
  }

  #consume({ id, at, channel, message }: StoredMessage): void {
    if (id !== this.#readPosition!.id + 1)
      this.#pending.push({ messagePosition: { id: id - 1, at: 0 }, json: undefined });
    this.#readPosition = { id, at };
    if (channel === this.#channel) this.#pending.push({ messagePosition: this.#readPosition, json: message });
  }

  #waitForMessage(): Promise<void> {
    return new Promise(resolve => {
      const onWake = (upTo: MessagePosition): void => {
        if (upTo.id > this.#readPosition!.id) this.#deliveredPosition = this.#readPosition = upTo;
        this.#stopWaiting = undefined;
        this.#isWaiting = false;
        resolve();
      };
      const cancel = this.#feed.wait(this.#channel, onWake);
      this.#isWaiting = true;
      this.#stopWaiting = () => {
        cancel();
        onWake(this.#feed.newest);
      };
    });
  }

  #catchUpFromTable(): Promise<void> {
    return new Promise(resolve => {
      this.#stopWaiting = resolve;
      void this.#retryOutages(() => this.#readTable())
        .catch((error: unknown) => this.#fail(error))
        .then(resolve);
    });
  }

  async #readTable(): Promise<void> {
    const feed = this.#feed;
    const { generation } = feed;
    const { id, at } = this.#readPosition!;
    const rows = await feed.readSince(id, this.#channel);
    const [first] = rows;
    // If the table was emptied or restored, the ids after this listener's position belong to different messages.
    const isReplaced = first === undefined ? id > 0 : first.id === id && first.at !== at;
    if (isReplaced) {
      // Restart the feed, which may not have seen the replacement yet and must not replay its stale buffer.
      await feed.restart();
      this.#readPosition = feed.newest;
      this.#pending.push({ messagePosition: this.#readPosition, json: undefined });
    } else {
      for (const row of rows) if (row.id > id) this.#consume(row);
    }
    this.#bufferGeneration = generation;
  }

  /** Closes the subscription after a failed read. If the feed has ended, reports the feed's error instead. */
  #fail(error: unknown): void {
    const { endReason } = this.#feed;
    this.#close(endReason === undefined ? error : endReason.error);
  }

  readonly #onAbort = (): void => this.#close(abortError(this.#signal!));

  #close(error: unknown): void {
    if (this.#isClosed) return;
    this.#skipOtherChannels();
    this.#isClosed = true;
    this.#error = error;
    this.#pending.drain();
    this.#signal?.removeEventListener('abort', this.#onAbort);
    this.#stopWaiting?.();
    if (--this.#feed.subscriberCount === 0) this.#feed.stop();
  }

  /** Ends the subscription. A loop that is waiting for a message ends normally. */
  async return(): Promise<IteratorResult<Notification<T>, undefined>> {
    this.#close(undefined);
    return DONE;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#close(undefined);
  }
}
