/**
 * Flow control for one client connection: runs its requests in order, one at a time, and streams the responses (wire
 * spec section 1.6). `dispatcher.ts` implements the requests.
 *
 * Pipelined requests wait in the receive buffer, with two exceptions:
 * - An INTERRUPT that directly follows the running request cancels it, once the request streams rows, waits to run, or
 *   runs on another thread. Only the INTERRUPT gets a response.
 * - While a finished read waits for the leadership check, the queries behind it can start (`response-queue.ts`).
 */

import { DecodeError } from '../../base/lib/bytes.ts';
import { DQLITE_PARSE, SQLITE_IOERR_NOT_LEADER, SQLITE_TOOBIG } from '../../base/lib/sqlite-codes.ts';
import { SqlError, type RowSource } from '../engine/index.ts';
import {
  decodeRequest,
  detachEvidence,
  FAILURES,
  requestType,
  UnsupportedRequestError,
  writeFailure,
} from '../../protocol/wire/index.ts';
import type { Frame, WireRequest } from '../../protocol/wire/index.ts';
import { Dispatcher, type Responder } from './dispatcher.ts';
import type { ChunkSource } from './dump.ts';
import type { GatewayNode, Requester } from './gateway-node.ts';
import { ResponseQueue, type HeldResponse } from './response-queue.ts';
import type { ClientStream } from './stream.ts';

/** The approximate size of one chunk of rows or of a dump. Other connections are served between chunks. */
const CHUNK_SIZE = 64 * 1024;
/** Only large rows produce a chunk above this size. Such a chunk is rejected while unread responses exceed their memory limit. */
const MAX_SMALL_CHUNK = 2 * CHUNK_SIZE;
/**
 * How long a client that has half-closed its connection keeps getting rows. Most such clients have disconnected, and their
 * queries would keep a read thread busy.
 */
const HALF_CLOSED_TIMEOUT_MS = 5000;
/** The maximum number of requests served for one client before yielding to other connections. */
const REQUESTS_PER_TURN = 100;
/** How often a pending INTERRUPT is tried again. A request that cannot stop now may wait for the lock or move to a runner later. */
const INTERRUPT_RETRY_MS = 20;

export class Gateway implements Responder {
  readonly #inbound: ClientStream;
  readonly #node: GatewayNode;
  readonly #dispatcher: Dispatcher;
  /** The response that is being streamed. */
  #source: ChunkSource | undefined = undefined;
  readonly #responses: ResponseQueue;
  /**
   * Set while a finished read waits for the leadership check. Calling it queues the read's response in `#responses`, so
   * that the next request can start.
   */
  #holdResponse: (() => void) | undefined = undefined;
  #isProcessing = false;
  #isInterruptRetryPending = false;
  #clientEnded = false;
  isDisconnected = false;
  #isShuttingDown = false;

  constructor(inbound: ClientStream, node: GatewayNode, legacy: boolean, requester: Requester) {
    this.#inbound = inbound;
    this.#node = node;
    this.#dispatcher = new Dispatcher(this, inbound, node, legacy, requester);
    this.#responses = new ResponseQueue(inbound, node.engine, node.writer, () => {
      if (this.#responses.isCongested) this.drained();
      else if (!this.#inbound.busy) this.#serveRequests();
    });
  }

  // --- Connection events ----------------------------------------------------------------------------------------

  readable(): void {
    if (!this.#inbound.busy) this.#serveRequests();
    else if (!this.#runAhead()) this.#checkForInterrupt();
  }

  drained(): void {
    if (!this.#responses.isCongested) return;
    this.#responses.isCongested = false;
    this.#responses.countUnread(0);
    if (this.#source === undefined) this.#serveNext();
    else this.#sendChunk(this.#source);
  }

  ended(): void {
    this.#clientEnded = true;
    this.#dispatcher.session?.halfClosed(this.#inbound.peek() !== undefined);
    this.#serveRequests();
    if (this.#inbound.busy && !this.isDisconnected)
      this.#node.clock.setTimer(HALF_CLOSED_TIMEOUT_MS, () => this.#dispatcher.session?.cancelResult());
  }

  closed(): void {
    this.isDisconnected = true;
    const { session } = this.#dispatcher;
    if (session !== undefined) session.client.isDisconnected = true;
    this.#responses.close();
    const source = this.#source;
    this.#source = undefined;
    source?.close();
    this.#dispatcher.close();
  }

  beginShutdown(): void {
    this.#isShuttingDown = true;
    this.#serveRequests();
  }

  rejectRequest(message: string): void {
    if (this.#responses.holdsResponses) return this.#inbound.drop();
    this.#failAndFinish(SQLITE_TOOBIG, message);
  }

  #failAndFinish(code: number, message: string): void {
    writeFailure(this.#node.writer, code, message);
    this.#inbound.send(this.#node.writer);
    this.#inbound.finish();
  }

  // --- Requests -------------------------------------------------------------------------------------------------

  /** Serves requests until one has to wait. */
  #serveRequests(): void {
    if (this.#isProcessing) return;
    this.#isProcessing = true;
    for (
      let served = 0;
      !this.#inbound.busy && !this.isDisconnected && (!this.#responses.holdsResponses || this.#mayRunAhead());
      served++
    ) {
      if (served === REQUESTS_PER_TURN) {
        this.#isProcessing = false;
        this.#node.clock.defer(() => this.#serveRequests());
        return;
      }
      const frame = this.#inbound.next();
      if (frame === undefined) break;
      this.#inbound.busy = true;
      this.#serve(frame);
    }
    this.#isProcessing = false;
    if (this.#inbound.busy) this.#checkForInterrupt();
    else if (this.isDisconnected || this.#responses.holdsResponses) return;
    else if (this.#clientEnded) this.#inbound.finish();
    // Send "not leader". A client that has just sent a request reads it as the response, and so knows that the request had
    // no effect. A client that holds the write lock may finish its transaction first.
    else if (this.#isShuttingDown && this.#dispatcher.session?.ownsWriteLock !== true)
      this.#failAndFinish(SQLITE_IOERR_NOT_LEADER, FAILURES.shuttingDown.text);
  }

  /** Whether the next request is a query that may run while earlier responses are held back. */
  #mayRunAhead(): boolean {
    if (!this.#responses.mayHoldMore) return false;
    const type = this.#inbound.peek()?.type;
    return type === requestType.query || type === requestType.querySql;
  }

  /** Runs the next request early if it is a query and the current one is only waiting for a leadership check. */
  #runAhead(): boolean {
    if (this.#holdResponse === undefined || !this.#mayRunAhead()) return false;
    this.#holdResponse();
    this.#serveNext();
    return true;
  }

  #serve(frame: Frame): void {
    if (frame.body.length === 0) {
      this.#dispatcher.fail(DQLITE_PARSE, 'the request has no body');
      return;
    }
    let request: WireRequest;
    let detached: ReturnType<typeof detachEvidence>;
    try {
      detached = this.#dispatcher.acceptsEvidence ? detachEvidence(frame) : undefined;
      const { type, schema, body } = detached?.frame ?? frame;
      request = decodeRequest(type, schema, body);
    } catch (error) {
      if (error instanceof UnsupportedRequestError) this.#dispatcher.fail(error.failure.code, error.failure.message);
      else if (error instanceof DecodeError) this.#inbound.drop();
      else throw error;
      return;
    }
    this.#dispatcher.dispatch(request, detached?.evidence);
  }

  // --- Responses ------------------------------------------------------------------------------------------------

  stream(source: ChunkSource): void {
    this.#source = source;
    this.#sendChunk(source);
  }

  rows(source: RowSource): void {
    if (this.isDisconnected) return source.close();
    const { writer } = this.#node;
    this.#source = source;
    const done = this.#fill(source);
    // All connections share one output buffer, so copy the first chunk if it cannot be sent yet.
    let first: Uint8Array | undefined = undefined;
    let held: HeldResponse | undefined = undefined;
    let isSendable = false;
    source.whenSendable(error => {
      isSendable = true;
      if (held !== undefined) return this.isDisconnected || this.#responses.release(held, error);
      this.#responses.countUnread(0);
      if (this.#source !== source) return; // interrupted, or the client disconnected
      this.#holdResponse = undefined;
      if (error !== undefined) {
        writer.clear();
        this.#source = undefined;
        source.close();
        this.#dispatcher.failed(error);
        return;
      }
      if (first !== undefined) writer.raw(first);
      this.#flushChunk(source, done);
    });
    if (isSendable) return;
    const bytes = writer.copy();
    first = bytes;
    writer.clear();
    if (bytes.length > MAX_SMALL_CHUNK) return this.#responses.countUnread(bytes.length);
    if (!done || !source.isInterruptible) return;
    this.#holdResponse = () => {
      this.#holdResponse = undefined;
      this.#source = undefined;
      held = this.#responses.hold(bytes, false);
      source.close();
    };
    this.#runAhead();
  }

  /** Writes the next chunk of a response, or a FAILURE after an error. Returns whether the response is complete. */
  #fill(source: ChunkSource): boolean {
    const { writer } = this.#node;
    try {
      const isComplete = source.fill(writer, CHUNK_SIZE);
      if (writer.offset > MAX_SMALL_CHUNK && source.isInterruptible) this.#responses.checkMemoryLimit();
      // Skip dumps: the transaction status goes into a message header, and a dump's last chunk has none.
      if (isComplete && this.#dispatcher.request?.kind !== 'dump') this.#dispatcher.reportTransaction();
      return isComplete;
    } catch (error) {
      if (!(error instanceof SqlError)) throw error;
      if (source.isInterruptible) {
        writeFailure(writer, error.code, error.message);
        this.#dispatcher.reportTransaction();
      } else this.#inbound.drop();
      return true;
    }
  }

  #sendChunk(source: ChunkSource): void {
    if (this.#source === source) this.#flushChunk(source, this.#fill(source));
  }

  /**
   * Sends the chunk in the output buffer. Schedules the next chunk for after other connections have had a turn or, under
   * backpressure, for when the socket has drained.
   */
  #flushChunk(source: ChunkSource, done: boolean): void {
    this.#responses.send();
    if (done) {
      this.#source = undefined;
      source.close();
      return this.sendResponse();
    }
    // Pause the stream while earlier responses are held back, or its rows would pile up in memory.
    if (this.#responses.holdsResponses) this.#responses.isCongested = true;
    if (this.#responses.mustWaitForDrain() || this.#responses.isCongested) return;
    if (source.whenMore === undefined) this.#node.clock.defer(() => this.#sendChunk(source));
    else source.whenMore(() => this.#sendChunk(source));
  }

  /** Sends the rest of the response, then serves the next request. */
  sendResponse(): void {
    const { writer } = this.#node;
    if (this.isDisconnected) {
      writer.clear();
      return;
    }
    this.#dispatcher.reportTransaction();
    this.#responses.send();
    this.#dispatcher.request = undefined;
    // Stop serving a client that is not reading its responses, because they could exhaust memory.
    if (!this.#responses.mustWaitForDrain()) this.#serveNext();
  }

  #serveNext(): void {
    this.#inbound.busy = false;
    this.#inbound.updateFlowControl();
    this.#serveRequests();
  }

  /** Tries to stop the running request if the next message is an INTERRUPT. */
  #checkForInterrupt(): void {
    if (this.#inbound.peek()?.type !== requestType.interrupt) return;
    this.#holdResponse = undefined;
    const source = this.#source;
    if (source !== undefined) {
      if (!source.isInterruptible) return;
      this.#source = undefined;
      this.#responses.isCongested = false;
      source.close();
    } else if (this.#dispatcher.session?.interrupt() !== 'stopped') {
      return this.#retryInterruptLater();
    }
    // `#serveRequests` answers the INTERRUPT with EMPTY. The stopped request gets no response of its own.
    this.#inbound.busy = false;
    this.#serveRequests();
  }

  #retryInterruptLater(): void {
    // Without a request, the connection is only waiting for the client to read its response.
    if (this.#dispatcher.request === undefined || this.#isInterruptRetryPending) return;
    this.#isInterruptRetryPending = true;
    this.#node.clock.setTimer(INTERRUPT_RETRY_MS, () => {
      this.#isInterruptRetryPending = false;
      if (this.#inbound.busy && !this.isDisconnected) this.#checkForInterrupt();
    });
  }
}
