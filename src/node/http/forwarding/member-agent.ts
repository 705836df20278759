/** Forwards HTTP requests over member connections, which use the cluster's encryption and addresses (wire spec section 3.19). */

import http from 'node:http';
import type { Duplex } from 'node:stream';
import type { Host } from '../../../base/host/index.ts';
import type { Connection, ConnectionHandlers } from '../../../base/host/types.ts';
import { DecodeError, isBytes, ByteWriter } from '../../../base/lib/bytes.ts';
import {
  decodeResponse,
  encodeRequest,
  EXTENSION_ID,
  feature,
  FrameParser,
  MessageTooLargeError,
  protocolVersion,
  type WireRequest,
} from '../../../protocol/wire/index.ts';
import { CLIENT_HEADER, PEER_HEADER, peerOf } from '../access.ts';
import type { HttpExchange } from '../exchange.ts';
import { ConnectionStream } from './connection-stream.ts';
import { LeaderLost, HttpUnsupported } from '../failure.ts';
import { LOST_PRAGMA_HEADER } from '../lost-pragmas.ts';

/** The member could not be reached, so no request was sent. */
class MemberUnreachable extends Error {}

const CONNECT_TIMEOUT_MS = 3000;
const MAX_FREE_CONNECTIONS = 64;
const MAX_WELCOME_BYTES = 64 * 1024;
const HELLO: WireRequest = { kind: 'client', id: EXTENSION_ID, features: feature.storedValues };
const HTTP_REQUEST: WireRequest = { kind: 'http' };

/** An HTTP connection pool whose hosts are cluster members. */
export class MemberAgent extends http.Agent {
  readonly #host: Pick<Host, 'net' | 'clock'>;
  readonly #address: string | undefined;

  /** If `address` is set, all requests go to that member. Otherwise each request's `host` is the member's address. */
  constructor(host: Pick<Host, 'net' | 'clock'>, address?: string) {
    super({ keepAlive: true, maxFreeSockets: MAX_FREE_CONNECTIONS });
    this.#host = host;
    this.#address = address;
  }

  /** Connects to a member. Passes MemberUnreachable or HttpUnsupported to the callback on failure. */
  override createConnection(
    { host }: http.ClientRequestArgs,
    created: (error: Error | null, stream: Duplex) => void = () => {},
  ): undefined {
    const stream = new ConnectionStream();
    this.#open(this.#address ?? host!, stream).then(
      () => created(null, stream),
      (error: unknown) =>
        created(error instanceof HttpUnsupported ? error : new MemberUnreachable(String(error)), stream),
    );
  }

  /** Connects, and sends `HELLO` to check for HTTP support: C dqlite 1.11 ignores unknown requests and leaves the socket open. */
  async #open(address: string, stream: ConnectionStream): Promise<void> {
    const { net, clock } = this.#host;
    const handshake = new Handshake();
    const connection = (await net.connect(address, CONNECT_TIMEOUT_MS))(handshake);
    connection.send(encodeMessage(HELLO, true));
    const timer = clock.setTimer(CONNECT_TIMEOUT_MS, () => handshake.ended());
    const answer = await handshake.result;
    timer.cancel();
    if (answer === 'ours' && !handshake.isClosed) {
      handshake.nextHandlers = stream.handlers;
      return attachStream(stream, connection, encodeMessage(HTTP_REQUEST, false));
    }
    connection.destroy();
    if (answer === 'foreign') throw new HttpUnsupported(address);
    if (answer !== 'refused') throw new Error(`${address} is not responding`);
    // A member that is stopping rejects `HELLO`, but still accepts HTTP as the first request of a new connection.
    attachStream(
      stream,
      (await net.connect(address, CONNECT_TIMEOUT_MS))(stream.handlers),
      encodeMessage(HTTP_REQUEST, true),
    );
  }
}

function attachStream(stream: ConnectionStream, connection: Connection, greeting: Uint8Array): void {
  stream.attach(connection);
  stream.write(greeting);
}

function encodeMessage(request: WireRequest, isFirst: boolean): Uint8Array {
  const writer = new ByteWriter();
  if (isFirst) writer.uint64(protocolVersion.current);
  encodeRequest(writer, request);
  return writer.copy();
}

type HandshakeResult = 'ours' | 'foreign' | 'refused' | 'none';

/** Reads the response to `HELLO`, then passes the connection's events to the next handler. */
class Handshake implements ConnectionHandlers {
  #settle!: (answer: HandshakeResult) => void;
  readonly result = new Promise<HandshakeResult>(resolve => (this.#settle = resolve));
  readonly #parser = new FrameParser(MAX_WELCOME_BYTES);
  nextHandlers: ConnectionHandlers | undefined = undefined;
  isClosed = false;

  received(bytes: Uint8Array): void {
    if (this.nextHandlers !== undefined) return this.nextHandlers.received(bytes);
    try {
      this.#parser.push(bytes);
      const frame = this.#parser.next();
      if (frame === undefined) return;
      const response = decodeResponse(frame.type, frame.schema, frame.body);
      if (response.kind !== 'welcome') this.#settle('refused');
      else this.#settle(response.features === undefined ? 'foreign' : 'ours');
    } catch (error) {
      if (!(error instanceof DecodeError || error instanceof MessageTooLargeError)) throw error;
      this.#settle('none');
    }
  }

  drained(): void {
    this.nextHandlers?.drained();
  }

  ended(): void {
    this.isClosed = true;
    this.#settle('none');
    this.nextHandlers?.ended();
  }

  closed(error: Error | undefined): void {
    this.isClosed = true;
    this.#settle('none');
    this.nextHandlers?.closed(error);
  }
}

/** Headers that apply only to one connection, or to the member that the client contacted. */
const HOP_HEADERS = [
  'connection',
  'keep-alive',
  'transfer-encoding',
  'content-length',
  'authorization',
  'expect',
  'trailer',
  CLIENT_HEADER,
  PEER_HEADER,
  LOST_PRAGMA_HEADER,
];

export type Body = Uint8Array | http.IncomingMessage;

/**
 * Sends a client's request to a member, and resolves with the response. Resolves with undefined if the request had no effect
 * because the member is unreachable or is not the leader. Rejects with LeaderLost if the connection breaks or the signal
 * aborts, and with another HttpFailure otherwise.
 */
export function sendToMember(
  agent: MemberAgent,
  address: string,
  { request, user, lostPragma }: HttpExchange,
  body: Body,
  signal: AbortSignal,
): Promise<http.IncomingMessage | undefined> {
  const { method, url, headers } = request;
  const forwardedHeaders: http.OutgoingHttpHeaders = Object.fromEntries(
    Object.entries(headers).filter(([name]) => !HOP_HEADERS.includes(name)),
  );
  forwardedHeaders[CLIENT_HEADER] = user;
  const peer = peerOf(request, false);
  if (peer !== undefined) forwardedHeaders[PEER_HEADER] = peer;
  const record = lostPragma?.encode();
  if (record !== undefined) forwardedHeaders[LOST_PRAGMA_HEADER] = record;
  if (isBytes(body)) forwardedHeaders['content-length'] = body.length;
  return new Promise((resolve, reject) => {
    const sent = http.request({ agent, host: address, method, path: url, headers: forwardedHeaders, signal });
    sent.on('response', response => {
      if (response.statusCode !== 421) return resolve(response);
      response.resume();
      resolve(undefined);
    });
    sent.on('error', error => {
      if (error instanceof MemberUnreachable) resolve(undefined);
      else if (error instanceof HttpUnsupported) reject(error);
      else reject(new LeaderLost(address));
    });
    if (isBytes(body)) sent.end(body);
    // Do not consume the body until the connection is established, because a retry needs the whole body.
    else sent.once('socket', () => body.pipe(sent));
  });
}

/** Processes the headers of a member's response that are meant for this node. Returns the headers for the client. */
export function consumeHopHeaders(
  { lostPragma }: HttpExchange,
  headers: http.IncomingHttpHeaders,
): http.OutgoingHttpHeaders {
  const { connection: _connection, 'keep-alive': _keepAlive, [LOST_PRAGMA_HEADER]: record, ...endToEnd } = headers;
  lostPragma?.merge(record);
  return endToEnd;
}
