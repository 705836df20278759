/** Hrana 1 to 3 (JSON) over one WebSocket. It carries many concurrent streams, each of which runs its requests in order. */

import type { Timer } from '../../../base/host/types.ts';
import { UnreadResponse } from '../../../core/engine/index.ts';
import { RequestReservation, MAX_BODY_BYTES } from '../body.ts';
import { BufferedOutput } from '../buffered.ts';
import { CursorBuffer } from './entries.ts';
import { HttpFailure, failureOf, MisdirectedRequest, invalidRequest } from '../failure.ts';
import { HranaStream, type HranaStreamOptions } from './requests.ts';
import { writeAscii, writeJson } from '../../../base/lib/json-text.ts';
import { integerField, requireObject, type JsonFields } from '../shape.ts';
import type { JsonOutput } from '../statement.ts';
import { StoredSql } from './stored-texts.ts';
import type { WebSocket } from 'ws';

/** What a WebSocket needs from the node. */
export interface SocketHost extends HranaStreamOptions {
  logInternalError(error: unknown): void;
}

const MAX_STREAMS = 1000;
const MAX_CURSORS = 1000;
/** Reading from the socket pauses when the requests in progress reach this count or this total size. */
const MAX_RUNNING_REQUESTS = 1000;
const MAX_RUNNING_BYTES = MAX_BODY_BYTES;
/**
 * The ping interval for a client that holds the write lock. A missing pong disconnects the client only if it has already
 * shown that it answers pings while idle. Go clients answer only while they wait for a response, so
 * `transactionIdleTimeoutMs` ends their idle transactions instead.
 */
const PING_INTERVAL_MS = 2000;

// Codes for closing a connection (RFC 6455, section 7.4, and its registry).
export const CLOSE_PROTOCOL_ERROR = 1002;
const CLOSE_INTERNAL_ERROR = 1011;
export const CLOSE_SERVICE_RESTART = 1012;
export const CLOSE_TRY_AGAIN_LATER = 1013;

export const LEADER_CHANGED_REASON = 'the leader changed';

interface SocketStream {
  readonly hrana: HranaStream;
  /** Settles when the stream's latest request has finished. */
  lastRequest: Promise<void>;
}

interface OpenCursor {
  readonly stream: SocketStream;
  readonly entries: CursorBuffer;
  /** Settles when the batch has ended. */
  readonly ended: Promise<void>;
  /** Ends the batch, because the client wants no more entries. */
  close(): void;
}

export class HranaSocket {
  readonly #socket: WebSocket;
  readonly #host: SocketHost;
  readonly #storedSql: StoredSql;
  readonly #streams = new Map<number, SocketStream>();
  /** Open streams, plus closed ones whose last request is still running. */
  readonly #liveStreams = new Set<SocketStream>();
  readonly #cursors = new Map<number, OpenCursor>();
  /** Maps the request that opened a cursor to a promise that settles when its batch ends. */
  readonly #cursorBatches = new WeakMap<JsonFields, Promise<void>>();
  #runningCount = 0;
  #runningBytes = 0;
  #pingTimer: Timer;
  #hasAnsweredPing = true;
  #receivedCount = 0;
  /** The value of `#receivedCount` at the last ping, if no request was running at that time. */
  #countAtIdlePing: number | undefined = undefined;
  #sendsIdlePongs = false;
  #onIdle: (() => void) | undefined = undefined;

  constructor(socket: WebSocket, host: SocketHost) {
    this.#socket = socket;
    this.#host = host;
    this.#storedSql = new StoredSql(host.memory);
    socket.on('pong', () => {
      this.#hasAnsweredPing = true;
      if (this.#countAtIdlePing === this.#receivedCount) this.#sendsIdlePongs = true;
    });
    socket.on('close', () => this.#onClose());
    this.#pingTimer = host.clock.setTimer(PING_INTERVAL_MS, () => this.#ping());
  }

  /** Whether every request has been answered and every batch has ended. */
  get isIdle(): boolean {
    return this.#runningCount === 0 && this.#cursors.size === 0;
  }

  /** Calls back, possibly synchronously, when the socket is idle. Replaces an earlier callback. */
  whenIdle(callback: () => void): void {
    this.#onIdle = this.isIdle ? undefined : callback;
    if (this.isIdle) callback();
  }

  /** Handles a client request. `size` is the length of the message in bytes. */
  onMessage(message: JsonFields, size: number): void {
    let id: number;
    let request: JsonFields;
    try {
      id = integerField(message, 'request_id');
      request = requireObject(message['request'], 'request');
    } catch (error) {
      return this.#socket.close(CLOSE_PROTOCOL_ERROR, failureOf(error).message);
    }
    const reservation = new RequestReservation(this.#host.memory, () => {});
    try {
      reservation.grow(size);
      reservation.complete();
    } catch (error) {
      reservation.release();
      return this.#socket.close(CLOSE_TRY_AGAIN_LATER, failureOf(error).message);
    }
    this.#receivedCount++;
    this.#runningCount++;
    this.#runningBytes += size;
    if (this.#isFull) this.#socket.pause();
    const output = new BufferedOutput(this.#host.engine.unread, () => this.#socket.terminate());
    void this.#respond(id, request, output).finally(() => {
      output.release();
      // `open_cursor` is answered before its batch has run, so keep counting the request's memory until the batch ends.
      void (this.#cursorBatches.get(request) ?? Promise.resolve()).then(() => reservation.release());
      this.#runningCount--;
      this.#runningBytes -= size;
      if (this.#onIdle !== undefined) this.whenIdle(this.#onIdle);
      if (this.#isFull || !this.#socket.isPaused) return;
      this.#socket.resume();
      this.#hasAnsweredPing = true; // The pong may still be queued behind unread requests.
    });
  }

  get #isFull(): boolean {
    return this.#runningCount >= MAX_RUNNING_REQUESTS || this.#runningBytes >= MAX_RUNNING_BYTES;
  }

  async #respond(id: number, request: JsonFields, output: BufferedOutput): Promise<void> {
    const { writer } = output;
    writeAscii(writer, `{"type":"response_ok","request_id":${id},"response":`);
    try {
      await this.#serve(request, output);
      writeAscii(writer, '}');
    } catch (error) {
      writer.clear();
      let failure: HttpFailure;
      try {
        failure = failureOf(error);
      } catch {
        this.#host.logInternalError(error);
        return this.#socket.close(CLOSE_INTERNAL_ERROR, "internal error: see the node's log");
      }
      writeJson(writer, { type: 'response_error', request_id: id, error: failure.report });
      if (error instanceof MisdirectedRequest) {
        // Close the socket, so that the client reconnects and reaches the new leader.
        this.#socket.send(writer.written(), { binary: false });
        return this.#socket.close(CLOSE_SERVICE_RESTART, LEADER_CHANGED_REASON);
      }
    }
    return new Promise(resolve =>
      this.#socket.send(writer.written(), { binary: false }, error => {
        if (error === undefined || error === null) output.recycle();
        resolve();
      }),
    );
  }

  async #serve(request: JsonFields, output: JsonOutput): Promise<void> {
    const { writer } = output;
    const { type } = request;
    switch (type) {
      case 'open_stream':
        this.#openStream(integerField(request, 'stream_id'));
        return writeJson(writer, { type });
      case 'close_stream': {
        const id = integerField(request, 'stream_id');
        const stream = this.#streams.get(id);
        this.#streams.delete(id);
        for (const [cursorId, cursor] of this.#cursors) if (cursor.stream === stream) void this.#closeCursor(cursorId);
        if (stream !== undefined) await this.#closeStream(stream);
        return writeJson(writer, { type });
      }
      case 'store_sql':
        this.#storedSql.store(request);
        return writeJson(writer, { type });
      case 'close_sql':
        this.#storedSql.close(request);
        return writeJson(writer, { type });
      case 'open_cursor':
        this.#openCursor(request);
        return writeJson(writer, { type });
      case 'fetch_cursor': {
        const cursor = this.#cursors.get(integerField(request, 'cursor_id'));
        if (cursor === undefined) throw invalidRequest('no such cursor');
        const { entries, isDone } = await cursor.entries.fetch(integerField(request, 'max_count'));
        return writer.raw(Buffer.from(`{"type":"fetch_cursor","entries":[${entries.join(',')}],"done":${isDone}}`));
      }
      case 'close_cursor': {
        await this.#closeCursor(integerField(request, 'cursor_id'));
        return writeJson(writer, { type });
      }
      default: {
        const stream = this.#streamOf(request);
        return this.#enqueue(stream, () => stream.hrana.serve(request, output));
      }
    }
  }

  /** Runs `work` after all earlier requests of the stream. */
  #enqueue(stream: SocketStream, work: () => Promise<void>): Promise<void> {
    const result = stream.lastRequest.then(work);
    stream.lastRequest = result.catch(() => {});
    return result;
  }

  #openStream(id: number): void {
    if (this.#streams.has(id)) throw invalidRequest(`stream ${id} is already open`);
    if (this.#streams.size >= MAX_STREAMS)
      throw new HttpFailure('LIMIT', `too many open streams: the limit is ${MAX_STREAMS}`);
    const hrana = new HranaStream(this.#host, this.#storedSql);
    const stream = { hrana, lastRequest: Promise.resolve() };
    this.#streams.set(id, stream);
    this.#liveStreams.add(stream);
  }

  /** Closes a stream when its last request has ended. */
  async #closeStream(stream: SocketStream): Promise<void> {
    await stream.lastRequest;
    stream.hrana.close();
    this.#liveStreams.delete(stream);
  }

  #openCursor(request: JsonFields): void {
    const id = integerField(request, 'cursor_id');
    if (this.#cursors.has(id)) throw invalidRequest(`cursor ${id} is already open`);
    if (this.#cursors.size >= MAX_CURSORS)
      throw new HttpFailure('LIMIT', `too many open cursors: the limit is ${MAX_CURSORS}`);
    const stream = this.#streamOf(request);
    const batch = requireObject(request['batch'], 'batch');
    const unread = new UnreadResponse(this.#host.engine.unread, () => this.#socket.terminate());
    const entries = new CursorBuffer(unread, this.#host.clock);
    let isRunning = false;
    const run = (): Promise<void> => {
      isRunning = true;
      return stream.hrana.writeCursorEntries(batch, entries.output);
    };
    const finished = (error?: unknown): void => {
      isRunning = false;
      entries.finish(error);
    };
    const ended = this.#enqueue(stream, run).then(() => finished(), finished);
    const close = (): void => {
      entries.close();
      if (isRunning) stream.hrana.endResult();
    };
    this.#cursors.set(id, { stream, entries, ended, close });
    this.#cursorBatches.set(request, ended);
  }

  /** Ends the batch of a cursor. Resolves when it has ended. */
  #closeCursor(id: number): Promise<void> | undefined {
    const cursor = this.#cursors.get(id);
    this.#cursors.delete(id);
    cursor?.close();
    return cursor?.ended;
  }

  #streamOf(request: JsonFields): SocketStream {
    const id = integerField(request, 'stream_id');
    const stream = this.#streams.get(id);
    if (stream === undefined) throw invalidRequest(`no such stream: ${id}`);
    return stream;
  }

  /** Detects clients that vanish while holding the write lock, so that others can write again. */
  #ping(): void {
    if (!this.#hasAnsweredPing && this.#sendsIdlePongs && !this.#socket.isPaused) return this.#socket.terminate();
    if ([...this.#liveStreams].some(({ hrana }) => hrana.ownsWriteLock)) {
      this.#hasAnsweredPing = false;
      this.#countAtIdlePing = this.#runningCount === 0 ? this.#receivedCount : undefined;
      this.#socket.ping();
    }
    this.#pingTimer = this.#host.clock.setTimer(PING_INTERVAL_MS, () => this.#ping());
  }

  #onClose(): void {
    this.#pingTimer.cancel();
    this.#storedSql.clear();
    for (const { entries } of this.#cursors.values()) entries.close();
    for (const stream of this.#liveStreams) {
      stream.hrana.onDisconnect();
      void this.#closeStream(stream);
    }
  }
}
