/**
 * A connection whose two ends are in the same thread. Bytes arrive as soon as the sender's callback has returned, so a
 * request and its response need no turn of the event loop.
 */

import { Queue } from '../lib/queue.ts';
import { nextTick, realClock } from './real-clock.ts';
import type { Connection, ConnectionHandlers, PeerKind } from './types.ts';

/** After this long, deliveries yield to the event loop. Otherwise a loop of requests would starve timers and sockets. */
const TIME_SLICE_MS = 2;

/** Runs the deliveries of all pairs. They share one time slice, so that more connections do not block for longer. */
class DeliveryScheduler {
  #readyConnections: PairedConnection[] = [];
  #sliceEndMs = 0;

  add(connection: PairedConnection): void {
    if (this.#readyConnections.push(connection) > 1) return;
    if (realClock.monotonicMs() < this.#sliceEndMs) nextTick(this.#deliverReady);
    else realClock.defer(this.#startSlice);
  }

  readonly #startSlice = (): void => {
    this.#sliceEndMs = realClock.monotonicMs() + TIME_SLICE_MS;
    this.#deliverReady();
  };

  readonly #deliverReady = (): void => {
    const due = this.#readyConnections;
    this.#readyConnections = [];
    for (const connection of due) connection.deliver();
  };
}

const deliveries = new DeliveryScheduler();

export class PairedConnection implements Connection {
  readonly peer: string;
  readonly kind: PeerKind;
  #otherEnd!: PairedConnection;
  #handlers: ConnectionHandlers | undefined = undefined;
  /** Undelivered data from the other end. The marker `end` follows its last bytes. */
  readonly #inbox = new Queue<Uint8Array | 'end'>();
  #inboxBytes = 0;
  #isScheduled = false;
  #isPaused = false;
  #hasEnded = false;
  #isDestroyed = false;

  /** Returns the two ends. Both report the same `peer` and `kind`. */
  static pair(peer: string, kind: PeerKind): [PairedConnection, PairedConnection] {
    const [one, other] = [new PairedConnection(peer, kind), new PairedConnection(peer, kind)];
    one.#otherEnd = other;
    other.#otherEnd = one;
    return [one, other];
  }

  private constructor(peer: string, kind: PeerKind) {
    this.peer = peer;
    this.kind = kind;
  }

  /** Sets the handlers and starts delivery. Data that arrives earlier waits in the inbox. */
  start(handlers: ConnectionHandlers): this {
    this.#handlers = handlers;
    this.#schedule();
    return this;
  }

  get pendingBytes(): number {
    return this.#otherEnd.#inboxBytes;
  }

  send(bytes: Uint8Array): boolean {
    const other = this.#otherEnd;
    if (this.#hasEnded || this.#isDestroyed || other.#isDestroyed) return true;
    other.#inbox.push(Buffer.from(bytes));
    other.#inboxBytes += bytes.length;
    other.#schedule();
    return true;
  }

  pause(): void {
    this.#isPaused = true;
  }

  resume(): void {
    this.#isPaused = false;
    this.#schedule();
  }

  end(): void {
    if (this.#hasEnded || this.#isDestroyed) return;
    this.#hasEnded = true;
    this.#otherEnd.#inbox.push('end');
    this.#otherEnd.#schedule();
    this.#schedule();
  }

  destroy(): void {
    this.#isDestroyed = true;
    this.#inbox.drain();
    this.#inboxBytes = 0;
    this.#otherEnd.#schedule();
    this.#schedule();
  }

  #schedule(): void {
    if (this.#isScheduled || this.#handlers === undefined) return;
    this.#isScheduled = true;
    deliveries.add(this);
  }

  /** Calls the handlers. Only `DeliveryScheduler` may call this. */
  deliver(): void {
    this.#isScheduled = false;
    const handlers = this.#handlers;
    if (handlers === undefined) return;
    const other = this.#otherEnd;
    const hadBytes = this.#inboxBytes > 0;
    while (!this.#isPaused && this.#inbox.length > 0) {
      const next = this.#inbox.shift()!;
      if (next === 'end') handlers.ended();
      else {
        this.#inboxBytes -= next.length;
        handlers.received(next);
      }
    }
    const isFinished = this.#hasEnded && other.#hasEnded && this.#inbox.length === 0 && other.#inbox.length === 0;
    if (this.#isDestroyed || other.#isDestroyed || isFinished) {
      this.#handlers = undefined;
      this.destroy();
      handlers.closed(undefined);
    } else if (hadBytes && this.#inboxBytes === 0) other.#handlers?.drained();
  }
}
