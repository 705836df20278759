/**
 * Carries packets between the instances of an application, in order and exactly once. An instance has one numbered batch in
 * flight, and sends it again if a failover leaves its outcome unknown. Receivers drop duplicate batches by their number.
 */

import { randomUUID } from 'node:crypto';
import { isArrayBuffer } from 'node:util/types';
import { realClock, sleep } from '../../base/host/index.ts';
import { backoffDelayMs } from '../../base/lib/backoff.ts';
import { maySucceedLater } from '../../base/lib/retryable.ts';
import { isTransient } from '../../client/coordination/index.ts';
import { DqliteError, type Client, type Subscription } from '../../client/index.ts';

/** The maximum size of a batch in characters, unless it holds a single packet. */
const MAX_BATCH_LENGTH = 256 * 1024;
/** The maximum total size of the packets that wait for a commit, in characters. */
const MAX_QUEUED_LENGTH = 16 * 1024 * 1024;
/** How many senders' sequence numbers are kept. Each restart of an instance creates a new sender. */
const MAX_SENDERS = 10_000;
const RETRY_MS = 100;
/** The delays after errors that last until an operator acts. */
const REJECTION_BACKOFF = { firstMs: RETRY_MS, maxMs: 1000 };
/** How long closing waits for queued packets. */
const CLOSE_TIMEOUT_MS = 5000;

export interface Packet {
  readonly namespace: string;
  /** The id of the adapter that receives this response. Undefined for a broadcast. */
  readonly to?: string;
  readonly body: unknown;
}

interface Batch {
  readonly sender: string;
  readonly sequence: number;
  readonly packets: readonly string[];
}

interface QueuedPacket {
  readonly text: string;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

type Receiver = (packet: Packet) => void;

const isRetryable = (error: unknown): boolean =>
  maySucceedLater(error) || (error instanceof DqliteError && error.code === 'SQLITE' && isTransient(error));

/** Whether the client can work again after this error, for example once it has its secret file or a permission. */
const isRecoverable = (error: unknown): error is DqliteError =>
  error instanceof DqliteError && error.clusterChanged !== true && error.code !== 'CLOSED';

export class PacketBus {
  readonly #db: Client;
  readonly #channel: string;
  readonly #onError: (error: Error) => void;
  readonly #id = randomUUID();
  /** The receivers of each Socket.IO namespace. */
  readonly #receivers = new Map<string, Set<Receiver>>();
  /** The last sequence number received from each sender, least recent first. */
  readonly #sequenceBySender = new Map<string, number>();
  #sequence = 0;
  #queue: QueuedPacket[] = [];
  #queuedLength = 0;
  #sending: Promise<void> | undefined = undefined;
  /** Aborted when the last receiver has left. */
  #listenController = new AbortController();
  /** Resolves when listening has begun or failed. Sending waits for it, so that no response is missed. */
  #listening: Promise<void> | undefined = undefined;

  constructor(db: Client, channel: string, onError: (error: Error) => void) {
    this.#db = db;
    this.#channel = channel;
    this.#onError = onError;
  }

  /** Adds a receiver, and starts listening if it is the first. Throws DqliteError USAGE if the channel is invalid, or CLOSED. */
  attach(namespace: string, receiver: Receiver): void {
    if (this.#listening === undefined) {
      this.#listenController = new AbortController();
      const { signal } = this.#listenController;
      const subscription = this.#db.listen<Batch>(this.#channel, { signal });
      this.#listening = new Promise(onListening => {
        void this.#listen(subscription, signal, onListening)
          .catch((error: Error) => signal.aborted || this.#onError(error))
          .then(() => onListening());
      });
    }
    this.#receivers.set(namespace, (this.#receivers.get(namespace) ?? new Set()).add(receiver));
  }

  async detach(namespace: string, receiver: Receiver): Promise<void> {
    const receivers = this.#receivers.get(namespace)!;
    receivers.delete(receiver);
    if (receivers.size === 0) this.#receivers.delete(namespace);
    if (this.#receivers.size > 0) return;
    const open = this.#listenController;
    this.#listening = undefined;
    const timer = realClock.setTimer(CLOSE_TIMEOUT_MS, () => open.abort(), true);
    await this.#sending;
    timer.cancel();
    open.abort();
  }

  /** Resolves when the packet is committed. */
  async send(packet: Packet): Promise<void> {
    try {
      const text = encode(packet);
      if (this.#queuedLength + text.length > MAX_QUEUED_LENGTH) {
        throw new Error(
          `a Socket.IO packet was not sent: more than ${MAX_QUEUED_LENGTH} bytes would wait for a commit`,
        );
      }
      this.#queuedLength += text.length;
      await new Promise<void>((resolve, reject) => {
        this.#queue.push({ text, resolve, reject });
        this.#sending ??= this.#sendAll();
      });
    } catch (error) {
      // Report the error here, because Socket.IO reports a failed packet only in its debug log.
      if (!this.#listenController.signal.aborted) this.#onError(error as Error);
      throw error;
    }
  }

  async #sendAll(): Promise<void> {
    await this.#listening;
    while (this.#queue.length > 0) {
      let length = 0;
      // Send an oversized packet in a batch of its own, so that other packets do not fail with it.
      const end = this.#queue.findIndex(({ text }, i) => (length += text.length) > MAX_BATCH_LENGTH && i > 0);
      const batch = this.#queue.splice(0, end === -1 ? Infinity : end);
      try {
        await this.#commitBatch({
          sender: this.#id,
          sequence: ++this.#sequence,
          packets: batch.map(({ text }) => text),
        });
        for (const { resolve } of batch) resolve();
      } catch (error) {
        for (const { reject } of batch) reject(error);
      }
      for (const { text } of batch) this.#queuedLength -= text.length;
    }
    this.#sending = undefined;
  }

  async #commitBatch(batch: Batch): Promise<void> {
    const { signal } = this.#listenController;
    for (;;) {
      try {
        return await this.#db.notify(this.#channel, batch, { signal });
      } catch (error) {
        if (!isRetryable(error)) throw error;
        await sleep(realClock, RETRY_MS, true);
        signal.throwIfAborted();
      }
    }
  }

  async #listen(first: Subscription<Batch>, signal: AbortSignal, onListening: () => void): Promise<void> {
    let rejections = 0;
    for (let subscription = first; ;) {
      try {
        await subscription.ready;
        rejections = 0;
        onListening();
        for await (const { missed, message } of subscription) {
          if (missed) this.#onError(new Error('this instance fell behind and may have missed Socket.IO packets'));
          else this.#receive(message);
        }
        return;
      } catch (error) {
        if (signal.aborted || !isRecoverable(error)) throw error;
        if (!isRetryable(error)) {
          if (rejections++ === 0) this.#onError(error);
          // Without credentials, packets wait as they do for a leader. A client that may not listen may still be able to send.
          if (error.code !== 'CONFIGURATION') onListening();
        }
        await sleep(realClock, backoffDelayMs(REJECTION_BACKOFF, rejections), true);
        signal.throwIfAborted();
        subscription = this.#db.listen(this.#channel, { after: subscription.position, signal });
      }
    }
  }

  #receive(batch: Batch): void {
    if (!Array.isArray(batch?.packets)) {
      return this.#onError(new Error(`a message on the channel "${this.#channel}" is not from the Socket.IO adapter`));
    }
    const { sender, sequence, packets } = batch;
    if (sequence <= (this.#sequenceBySender.get(sender) ?? 0)) return;
    this.#sequenceBySender.delete(sender);
    this.#sequenceBySender.set(sender, sequence);
    if (this.#sequenceBySender.size > MAX_SENDERS)
      this.#sequenceBySender.delete(this.#sequenceBySender.keys().next().value!);
    for (const text of packets) {
      try {
        const packet = decode(text) as Packet;
        for (const receiver of this.#receivers.get(packet.namespace) ?? []) receiver(packet);
      } catch (error) {
        this.#onError(error as Error);
      }
    }
  }
}

// Packets are JSON. A binary value becomes `$b` followed by base64, and a string's leading `$` is doubled.

const encode = (value: unknown): string => JSON.stringify(value, jsonReplacer);
const decode = (text: string): unknown => JSON.parse(text, jsonReviver);

function jsonReplacer(this: Record<string, unknown>, key: string, value: unknown): unknown {
  // Read the original value, because `value` has already passed through `Buffer.toJSON`.
  const raw = this[key];
  if (isArrayBuffer(raw)) return `$b${Buffer.from(raw).toString('base64')}`;
  if (ArrayBuffer.isView(raw)) return `$b${Buffer.from(raw.buffer, raw.byteOffset, raw.byteLength).toString('base64')}`;
  return typeof value === 'string' && value.startsWith('$') ? `$${value}` : value;
}

function jsonReviver(_key: string, value: unknown): unknown {
  if (typeof value !== 'string' || !value.startsWith('$')) return value;
  return value.startsWith('$b') ? Buffer.from(value.slice(2), 'base64') : value.slice(1);
}
