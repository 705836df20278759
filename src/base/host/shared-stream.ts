/**
 * Makes a byte stream usable from another thread. A TLS socket cannot move between threads, so messages carry the bytes. Each
 * side tracks how many bytes the other has not acknowledged. The owning thread stops reading while they exceed a limit, and
 * the proxy reports them in `writableLength`, as a socket does. This bounds the memory on both sides.
 */

import { EventEmitter } from 'node:events';
import net from 'node:net';
import { Queue } from '../lib/queue.ts';
import { nextTick } from './real-clock.ts';
import type { ByteStream, ThreadPort } from './types.ts';

/** The maximum number of unacknowledged bytes in each direction. The last message may exceed it. */
const MAX_UNACKED_BYTES = 128 * 1024;
/** An acknowledgment covers at least this many bytes, because each message wakes a thread. */
const MIN_ACK_BYTES = 32 * 1024;

export type StreamMessage =
  | { readonly kind: 'bytes'; readonly stream: number; readonly bytes: Uint8Array }
  /** Acknowledges `size` bytes. */
  | { readonly kind: 'taken'; readonly stream: number; readonly size: number }
  /** The sender has finished writing (half-close). */
  | { readonly kind: 'end'; readonly stream: number }
  /** The stream is closed. No other message follows. */
  | { readonly kind: 'closed'; readonly stream: number; readonly reason: string | undefined };

/** Transfers the bytes to the other thread. Only whole buffers can be transferred, so a view is copied first. */
function sendBytes(port: ThreadPort, stream: number, bytes: Uint8Array): void {
  const own = bytes.length === bytes.buffer.byteLength ? bytes : new Uint8Array(bytes);
  port.post({ kind: 'bytes', stream, bytes: own } satisfies StreamMessage, [own.buffer as ArrayBuffer]);
}

/** Acknowledges consumed bytes to the other side. */
class Acknowledger {
  readonly #stream: number;
  readonly #port: ThreadPort;
  #unackedBytes = 0;

  constructor(stream: number, port: ThreadPort) {
    this.#stream = stream;
    this.#port = port;
  }

  add(size: number): void {
    this.#unackedBytes += size;
    if (this.#unackedBytes < MIN_ACK_BYTES) return;
    this.#port.post({ kind: 'taken', stream: this.#stream, size: this.#unackedBytes } satisfies StreamMessage);
    this.#unackedBytes = 0;
  }
}

/** Forwards a stream that this thread owns to a `StreamProxy` in another thread. */
export class StreamForwarder {
  readonly #id: number;
  readonly #stream: ByteStream;
  readonly #port: ThreadPort;
  readonly #acknowledger: Acknowledger;
  /** Bytes sent to the `StreamProxy` that it has not acknowledged yet. */
  #unackedBytes = 0;
  #isPaused = false;

  /** `closed` is called when the stream has closed and its id can be reused. */
  constructor(id: number, stream: ByteStream, port: ThreadPort, closed: () => void) {
    this.#id = id;
    this.#stream = stream;
    this.#port = port;
    this.#acknowledger = new Acknowledger(id, port);
    // Copy data from streams other than sockets, because they may reuse their buffers.
    const isSocket = stream instanceof net.Socket;
    let failure: Error | undefined;
    stream.on('data', (bytes: Uint8Array) => this.forward(isSocket ? bytes : new Uint8Array(bytes)));
    stream.on('end', () => port.post({ kind: 'end', stream: id }));
    stream.on('error', (error: Error) => (failure = error));
    const end = (): void => {
      closed();
      port.post({ kind: 'closed', stream: id, reason: failure?.message });
    };
    stream.on('close', end);
    if (stream.destroyed) nextTick(end);
    // Resume the stream, because the application may have paused it.
    else stream.resume();
  }

  /** Sends bytes from the stream to the proxy, and pauses the stream if too many are unacknowledged. */
  forward(read: Uint8Array): void {
    if (read.length === 0) return;
    this.#unackedBytes += read.length;
    sendBytes(this.#port, this.#id, read);
    if (this.#unackedBytes < MAX_UNACKED_BYTES || this.#isPaused) return;
    this.#isPaused = true;
    this.#stream.pause();
  }

  /** Closes the stream. Call this when the proxy's thread has exited. */
  destroy(): void {
    this.#stream.destroy();
  }

  received(message: StreamMessage): void {
    switch (message.kind) {
      case 'bytes': {
        const { bytes } = message;
        const taken = (error?: Error | null): void => {
          if (!error) this.#acknowledger.add(bytes.length);
        };
        this.#stream.write(bytes, taken);
        return;
      }
      case 'taken':
        this.#unackedBytes -= message.size;
        if (!this.#isPaused || this.#unackedBytes > MAX_UNACKED_BYTES / 2) return;
        this.#isPaused = false;
        this.#stream.resume();
        return;
      case 'end':
        this.#stream.end();
        return;
      case 'closed':
        this.#stream.destroy();
    }
  }
}

/** A proxy for a stream that another thread owns (`StreamForwarder`). It starts paused. */
export class StreamProxy implements ByteStream {
  /** The address of the other end, for log messages. */
  readonly peer: string;
  readonly #id: number;
  readonly #port: ThreadPort;
  readonly #acknowledger: Acknowledger;
  readonly #onClosed: () => void;
  readonly #emitter = new EventEmitter();
  /** Messages that have arrived but were not emitted yet. */
  readonly #pendingMessages = new Queue<Exclude<StreamMessage, { kind: 'taken' }>>();
  #unackedBytes = 0;
  /** Write callbacks that are held back while more than `MAX_UNACKED_BYTES` are unacknowledged. */
  #pendingWriteCallbacks: (() => void)[] = [];
  #isFlowing = false;
  #isResumePending = false;
  #hasEnded = false;
  destroyed = false;

  constructor(id: number, peer: string, port: ThreadPort, onClosed: () => void) {
    this.#id = id;
    this.peer = peer;
    this.#port = port;
    this.#acknowledger = new Acknowledger(id, port);
    this.#onClosed = onClosed;
  }

  /**
   * Excludes the first `MAX_UNACKED_BYTES`, which are in transit to the other thread, just as a socket excludes the bytes in the
   * kernel's buffer.
   */
  get writableLength(): number {
    return Math.max(0, this.#unackedBytes - MAX_UNACKED_BYTES);
  }

  on(event: string, listener: (...values: never[]) => void): void {
    this.#emitter.on(event, listener as (...values: unknown[]) => void);
  }

  received(message: StreamMessage): void {
    if (this.destroyed) return;
    if (message.kind === 'taken') {
      this.#unackedBytes -= message.size;
      if (this.writableLength > 0) return;
      for (const taken of this.#pendingWriteCallbacks.splice(0)) taken();
      return;
    }
    if (message.kind === 'end') this.#hasEnded = true;
    // Like a socket, still deliver buffered bytes after a clean end, but drop them after an error.
    if (message.kind === 'closed' && (message.reason !== undefined || !this.#hasEnded)) this.#close(message.reason);
    else this.#pendingMessages.push(message);
    this.#deliver();
  }

  /** Sends bytes. The caller must not use their memory any more. */
  write(bytes: Uint8Array, taken: () => void): void {
    if (this.destroyed) return;
    this.#unackedBytes += bytes.length;
    if (this.writableLength > 0) this.#pendingWriteCallbacks.push(taken);
    else nextTick(taken);
    sendBytes(this.#port, this.#id, bytes);
  }

  pause(): void {
    this.#isFlowing = false;
  }

  /** Resumes events on the next tick, never during this call. */
  resume(): void {
    if (this.#isFlowing) return;
    this.#isFlowing = true;
    if (this.#isResumePending) return;
    this.#isResumePending = true;
    nextTick(() => {
      this.#isResumePending = false;
      this.#deliver();
    });
  }

  end(): void {
    if (!this.destroyed) this.#port.post({ kind: 'end', stream: this.#id });
  }

  destroy(): void {
    if (this.destroyed) return;
    this.#port.post({ kind: 'closed', stream: this.#id, reason: undefined });
    nextTick(() => this.#close(undefined));
    this.destroyed = true;
  }

  #deliver(): void {
    while (this.#isFlowing && !this.#isResumePending && !this.destroyed) {
      const message = this.#pendingMessages.shift();
      if (message === undefined) return;
      if (message.kind === 'bytes') {
        this.#acknowledger.add(message.bytes.length);
        this.#emitter.emit('data', message.bytes);
      } else if (message.kind === 'end') this.#emitter.emit('end');
      else this.#close(message.reason);
    }
  }

  #close(reason: string | undefined): void {
    this.destroyed = true;
    this.#onClosed();
    if (reason !== undefined && this.#emitter.listenerCount('error') > 0)
      this.#emitter.emit('error', new Error(reason));
    this.#emitter.emit('close');
  }
}
