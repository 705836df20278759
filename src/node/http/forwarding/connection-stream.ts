/** Wraps a connection between members in a Node.js stream, so that `node:http` can forward requests over it. */

import { Duplex } from 'node:stream';
import type { Connection, ConnectionHandlers } from '../../../base/host/types.ts';

export class ConnectionStream extends Duplex {
  #connection: Connection | undefined = undefined;
  #onDrained: (() => void) | undefined = undefined;
  #hasEnded = false;

  readonly handlers: ConnectionHandlers = {
    received: bytes => {
      if (this.#hasEnded || this.destroyed) return;
      if (!this.push(bytes)) this.#connection?.pause();
    },
    drained: () => {
      const drained = this.#onDrained;
      this.#onDrained = undefined;
      drained?.();
    },
    ended: () => {
      if (this.#hasEnded || this.destroyed) return;
      this.#hasEnded = true;
      this.push(null);
    },
    closed: error => this.destroy(error ?? (this.#hasEnded ? undefined : new Error('the connection was closed'))),
  };

  get peerKind(): Connection['kind'] {
    return this.#connection?.kind;
  }

  /** Must be called once, before the stream is used. */
  attach(connection: Connection): void {
    this.#connection = connection;
  }

  override _read(): void {
    this.#connection?.resume();
  }

  override _write(chunk: Uint8Array, _encoding: BufferEncoding, written: () => void): void {
    // Call `written` only after the connection has released the chunk. The writer then reuses the chunk's memory,
    // possibly for another client's result.
    if (this.#connection?.send(chunk) === false) this.#onDrained = written;
    else written();
  }

  override _final(finished: () => void): void {
    this.#connection?.end();
    finished();
  }

  override _destroy(error: Error | null, destroyed: (error: Error | null) => void): void {
    if (error !== null || !this.writableFinished) this.#connection?.destroy();
    destroyed(error);
  }

  // Stubs for the socket methods that Node's HTTP agent calls on a keep-alive connection.
  setKeepAlive(): this {
    return this;
  }

  setTimeout(): this {
    return this;
  }

  setNoDelay(): this {
    return this;
  }

  ref(): this {
    return this;
  }

  unref(): this {
    return this;
  }
}
