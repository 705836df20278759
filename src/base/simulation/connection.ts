/**
 * One end of a simulated byte stream. It follows `base/host/types.ts` and behaves like TCP:
 *
 * 1. Bytes arrive in order. Pieces are split and joined at random.
 * 2. The system accepts bytes while those that the peer has not read fit in its window; sometimes it accepts them
 *    later. Bytes that it has not accepted must stay unchanged until `drained`. A change is a failed assertion.
 * 3. After `end`, the peer gets `ended`. When both ends have ended, both get `closed`. The end that connected also ends
 *    when its peer does, as in Node.js.
 * 4. After `destroy`, the peer gets `ended`; if this end had unread bytes, it gets `closed` with an error instead.
 *    Sending to a closed end resets the connection.
 * 5. If the process of an end is killed, the system closes the end as `destroy` does. After a power failure nothing is
 *    sent. The peer notices the loss when it sends data to the restarted machine, or when TCP keepalive gives up.
 *
 * Every call of a handler is an event of the simulation, and never happens within a call of a method.
 */

import { assert } from '../lib/assert.ts';
import type { SeededRandom } from '../lib/random.ts';
import { sameBytes } from '../host/index.ts';
import type { Connection, ConnectionHandlers, PeerKind } from '../host/types.ts';
import { pooledConcat, pooledCopy } from './byte-pool.ts';
import type { Wire } from './wire.ts';

/** The TCP window: the number of bytes that the system accepts while the peer reads nothing. */
const WINDOW_BYTES = 256 * 1024;

export interface ConnectionOwner {
  readonly random: SeededRandom;
  /** Runs a callback as the next event, unless the process has ended. */
  runSoon(run: () => void): void;
  /** Returns whether the machine has power. Works even after the process has ended. */
  isUp(): boolean;
  closed(end: SimulatedConnection): void;
}

const STALL_CHANCE = 0.1;
const SPLIT_CHANCE = 0.1;
const COALESCE_CHANCE = 0.5;

interface PendingWrite {
  readonly bytes: Uint8Array;
  /** A copy of the bytes as they were when they were sent. */
  readonly copy: Uint8Array;
  /** The number of bytes that the system has accepted. */
  acceptedBytes: number;
}

export class SimulatedConnection implements Connection {
  readonly peer: string;
  kind: PeerKind | undefined = undefined;
  readonly #owner: ConnectionOwner;
  readonly #isInitiator: boolean;
  /** The link to the other end. */
  readonly #wire: Wire;
  #otherEnd: SimulatedConnection | undefined = undefined;
  #handlers: ConnectionHandlers | undefined = undefined;

  /** Sent data that the system has not accepted yet. Do not make `copy` with `slice`, which returns a view of a `Buffer`. */
  readonly #pendingWrites: PendingWrite[] = [];
  #pendingWriteBytes = 0;
  /** The number of bytes that the system has accepted and the other end has not read. */
  #unreadBytes = 0;
  #drainScheduled = false;
  #ending = false;
  #endSent = false;

  /** The pieces that have arrived. `undefined` stands for the end of the stream. */
  readonly #receivedChunks: (Uint8Array | undefined)[] = [];
  #deliveryScheduled = false;
  #paused = false;
  #peerEnded = false;

  #isClosed = false;
  #closedWith: { readonly error: Error | undefined } | undefined = undefined;

  constructor(owner: ConnectionOwner, peer: string, wire: Wire, connects: boolean) {
    this.#owner = owner;
    this.peer = peer;
    this.#wire = wire;
    this.#isInitiator = connects;
  }

  static pair(first: SimulatedConnection, second: SimulatedConnection): void {
    first.#otherEnd = second;
    second.#otherEnd = first;
  }

  /** Sets the handlers. Earlier events are reported now. */
  attach(handlers: ConnectionHandlers): void {
    this.#handlers = handlers;
    this.#deliverSoon();
    if (this.#closedWith !== undefined) this.#notifyClosed();
  }

  get pendingBytes(): number {
    return this.#pendingWriteBytes;
  }

  send(bytes: Uint8Array): boolean {
    if (this.#isClosed) return true;
    assert(!this.#ending, 'bytes were sent after the end');
    if (bytes.length === 0) return this.#pendingWrites.length === 0;
    const fits = this.#unreadBytes + bytes.length <= WINDOW_BYTES;
    if (this.#pendingWrites.length === 0 && fits && !this.#owner.random.chance(STALL_CHANCE)) {
      this.#transmit(bytes);
      return true;
    }
    this.#pendingWrites.push({ bytes, copy: pooledCopy(bytes), acceptedBytes: 0 });
    this.#pendingWriteBytes += bytes.length;
    this.#drainSoon();
    return false;
  }

  pause(): void {
    this.#paused = true;
  }

  resume(): void {
    this.#paused = false;
    this.#deliverSoon();
  }

  end(): void {
    if (this.#ending || this.#isClosed) return;
    this.#ending = true;
    if (this.#pendingWrites.length === 0) this.#sendEnd();
  }

  destroy(): void {
    if (this.#isClosed) return;
    this.closeOnExit();
    this.#recordClosed(undefined);
  }

  /** Closes this end without calling its handlers, as the system does when the process has ended. */
  closeOnExit(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    const unread = this.#receivedChunks.some(piece => piece !== undefined);
    if (unread) this.#sendToPeer(other => other.#onReset());
    else if (!this.#endSent) this.#sendToPeer(other => other.#onArrival(undefined));
    this.#clearBuffers();
  }

  /** Breaks the connection in the network. Both ends get `closed` with an error. */
  fail(): void {
    if (this.#isClosed) return;
    this.#sendToPeer(other => other.#onReset());
    this.#onReset();
  }

  /** Closes this end without any message to the other one, as in a power failure. */
  dropSilently(): void {
    this.#isClosed = true;
    this.#clearBuffers();
  }

  /** Closes the other end with an error, as its TCP keepalive does some time after `dropSilently`. */
  expirePeer(): void {
    this.#otherEnd!.#onReset();
  }

  #sendToPeer(arrive: (other: SimulatedConnection) => void): void {
    const other = this.#otherEnd;
    assert(other !== undefined, 'a connection has two ends');
    this.#wire.send(() => arrive(other));
  }

  #transmit(bytes: Uint8Array): void {
    const copy = pooledCopy(bytes);
    this.#unreadBytes += copy.length;
    this.#sendToPeer(other => other.#onArrival(copy));
  }

  #drainSoon(): void {
    if (this.#drainScheduled) return;
    this.#drainScheduled = true;
    this.#owner.runSoon(() => {
      this.#drainScheduled = false;
      this.#drain();
    });
  }

  #drain(): void {
    if (this.#pendingWrites.length === 0) return;
    for (;;) {
      const next = this.#pendingWrites[0];
      if (next === undefined) break;
      const { bytes, copy, acceptedBytes } = next;
      const piece = bytes.subarray(acceptedBytes, acceptedBytes + WINDOW_BYTES - this.#unreadBytes);
      if (piece.length === 0) return;
      const same = sameBytes(piece, 0, copy, acceptedBytes, piece.length);
      assert(same, 'bytes were changed while the connection held them');
      this.#transmit(piece);
      next.acceptedBytes += piece.length;
      if (next.acceptedBytes < bytes.length) return;
      this.#pendingWrites.shift();
      this.#pendingWriteBytes -= bytes.length;
    }
    this.#handlers?.drained();
    if (this.#ending && this.#pendingWrites.length === 0) this.#sendEnd();
  }

  #sendEnd(): void {
    if (this.#endSent || this.#isClosed) return;
    this.#endSent = true;
    this.#sendToPeer(other => other.#onArrival(undefined));
    this.#closeIfBothEnded();
  }

  /** Bytes or the end of the stream have arrived from the other end. */
  #onArrival(piece: Uint8Array | undefined): void {
    if (this.#isClosed) {
      if (piece !== undefined && this.#owner.isUp()) this.#sendToPeer(other => other.#onReset());
      return;
    }
    this.#receivedChunks.push(piece);
    this.#deliverSoon();
  }

  #deliverSoon(): void {
    if (this.#deliveryScheduled || this.#receivedChunks.length === 0) return;
    this.#deliveryScheduled = true;
    // Sometimes deliver even if `pause` is called first, as a real socket does with bytes that it has already read.
    const read = !this.#paused && this.#owner.random.chance(0.5);
    this.#owner.runSoon(() => {
      this.#deliveryScheduled = false;
      this.#deliver(read);
    });
  }

  #deliver(evenIfPaused: boolean): void {
    if (this.#isClosed || this.#handlers === undefined || this.#receivedChunks.length === 0) return;
    if (this.#paused && !(evenIfPaused && this.#receivedChunks[0] !== undefined)) return;
    const piece = this.#nextChunk();
    if (piece === undefined) {
      this.#peerEnded = true;
      this.#handlers.ended();
      if (this.#isInitiator) this.end();
      this.#closeIfBothEnded();
      return;
    }
    this.#sendToPeer(other => other.#onPeerRead(piece.length));
    this.#handlers.received(piece);
    this.#deliverSoon();
  }

  #nextChunk(): Uint8Array | undefined {
    const { random } = this.#owner;
    let piece = this.#receivedChunks.shift();
    if (piece === undefined) return undefined;
    while (this.#receivedChunks[0] !== undefined && random.chance(COALESCE_CHANCE))
      piece = pooledConcat(piece, this.#receivedChunks.shift()!);
    if (piece.length < 2 || !random.chance(SPLIT_CHANCE)) return piece;
    const size = 1 + random.below(piece.length - 1);
    this.#receivedChunks.unshift(piece.subarray(size));
    return piece.subarray(0, size);
  }

  #onPeerRead(size: number): void {
    if (this.#isClosed) return;
    this.#unreadBytes -= size;
    if (this.#pendingWrites.length > 0) this.#drainSoon();
  }

  #onReset(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#clearBuffers();
    this.#recordClosed(new Error('read ECONNRESET (simulated)'));
  }

  #closeIfBothEnded(): void {
    if (!this.#peerEnded || !this.#endSent || this.#isClosed) return;
    this.#isClosed = true;
    this.#clearBuffers();
    this.#recordClosed(undefined);
  }

  #recordClosed(error: Error | undefined): void {
    this.#closedWith = { error };
    this.#owner.closed(this);
    if (this.#handlers !== undefined) this.#notifyClosed();
  }

  #notifyClosed(): void {
    const { error } = this.#closedWith!;
    this.#owner.runSoon(() => this.#handlers!.closed(error));
  }

  #clearBuffers(): void {
    this.#pendingWrites.length = 0;
    this.#pendingWriteBytes = 0;
    this.#receivedChunks.length = 0;
  }
}
