/** One HTTP request and its response. */

import http, { type IncomingMessage, type ServerResponse } from 'node:http';
import type { Duplex } from 'node:stream';
import { realClock } from '../../base/host/index.ts';
import type { ByteWriter } from '../../base/lib/bytes.ts';
import type { UnreadResponse } from '../../core/engine/index.ts';
import { type HttpFailure, clientDisconnected, invalidRequest } from './failure.ts';
import { LOST_PRAGMA_HEADER, type LostPragma } from './lost-pragmas.ts';

/** After an error, how long to wait for the client to finish sending its request before the response is ended. */
const LINGER_MS = 1000;

export interface HttpExchange {
  readonly request: IncomingMessage;
  readonly response: ServerResponse;
  /** The client's identity, for permission checks. */
  readonly user: string;
  /** Whether another member forwarded the request, in which case it must not be forwarded again. */
  readonly isForwarded: boolean;
  /** Returns a read token that covers every write committed so far. */
  readonly readToken: () => string;
  /** Set once the request's database is known. */
  lostPragma?: LostPragma;
}

export function trackLostPragma(exchange: HttpExchange, lostPragma: LostPragma): void {
  exchange.lostPragma = lostPragma;
  if (exchange.isForwarded) lostPragma.merge(exchange.request.headers[LOST_PRAGMA_HEADER]);
}

/** The header that carries the read token, both in responses and in requests for local reads. */
export const READ_TOKEN_HEADER = 'dqlite-seen';

export const searchParamsOf = ({ request }: HttpExchange): URLSearchParams =>
  new URLSearchParams(request.url?.split('?')[1]);

/** Returns the decoded parts of a path. Throws HttpFailure. */
export function pathSegments(url: string): string[] {
  const [path = ''] = url.split('?', 1);
  try {
    // Skip empty segments, because the Go client appends a slash even to a URL that ends in one.
    return path
      .split('/')
      .filter(part => part !== '')
      .map(decodeURIComponent);
  } catch {
    throw invalidRequest(`the path ${path} has invalid percent-encoding`);
  }
}

export function sendText({ response }: HttpExchange, status: number, text: string, type = 'text/plain'): void {
  response.writeHead(status, { 'content-type': type, 'content-length': Buffer.byteLength(text) }).end(text);
}

/** Sends the status and headers of a response with SQL results. */
export function sendResultHead(
  { response, isForwarded, lostPragma }: HttpExchange,
  headers: http.OutgoingHttpHeaders,
): void {
  const record = isForwarded ? lostPragma?.encode() : undefined;
  if (record !== undefined) response.setHeader(LOST_PRAGMA_HEADER, record);
  response.writeHead(200, headers);
}

export function sendJson(exchange: HttpExchange, writer: ByteWriter): void {
  const { response, readToken } = exchange;
  const body = writer.written();
  sendResultHead(exchange, {
    'content-type': 'application/json',
    'content-length': body.length,
    [READ_TOKEN_HEADER]: readToken(),
  });
  response.end(body);
}

/** Sends an error as JSON. Hrana clients recognize it by the content type `application/json`. */
export function sendFailure(exchange: Pick<HttpExchange, 'request' | 'response'>, failure: HttpFailure): void {
  const body = bodyOf(failure);
  sendHead(exchange, failure.status, headersOf(failure, body));
  exchange.response.write(body);
  endResponse(exchange);
}

/** Returns the JSON body for an error. It repeats the message in an `error` field, where some clients look for it. */
const bodyOf = ({ report }: HttpFailure): string => JSON.stringify({ ...report, error: report.message });

const headersOf = ({ status }: HttpFailure, body: string): http.OutgoingHttpHeaders => ({
  'content-type': 'application/json',
  'content-length': Buffer.byteLength(body),
  ...(status === 401 && { 'www-authenticate': 'Bearer' }),
});

/** Sends the status and headers. If the request has not been fully received, also disables keep-alive. */
export function sendHead(
  { request, response }: Pick<HttpExchange, 'request' | 'response'>,
  status: number,
  headers: http.OutgoingHttpHeaders,
): void {
  response.writeHead(status, request.complete ? headers : { ...headers, connection: 'close' });
}

/** Ends a response that `sendHead` has begun. */
export function endResponse({ request, response }: Pick<HttpExchange, 'request' | 'response'>): void {
  const end = (): void => void response.end();
  if (request.complete) return end();
  // The client is still sending. If the connection closed now, the client might never read the response.
  const timer = realClock.setTimer(LINGER_MS, end, true);
  response.once('close', () => timer.cancel());
  request.unpipe();
  request.once('end', end).resume();
}

/** Answers the opening handshake of a WebSocket with an error. */
export function rejectUpgrade(socket: Duplex, failure: HttpFailure): void {
  const { status } = failure;
  const body = bodyOf(failure);
  const headers = Object.entries(headersOf(failure, body)).map(([name, value]) => `${name}: ${String(value)}`);
  const head = [`HTTP/1.1 ${status} ${http.STATUS_CODES[status]}`, 'connection: close', ...headers];
  socket.end(`${head.join('\r\n')}\r\n\r\n${body}`);
}

/**
 * Sends the writer's content as one chunk of a long body, and clears the writer. Resolves when the next chunk may be sent.
 * Rejects with SqlError, without sending, if unread responses use too much memory, or with HttpFailure on a disconnect.
 */
export async function sendChunk(response: ServerResponse, writer: ByteWriter, unread: UnreadResponse): Promise<void> {
  unread.grow(writer.offset);
  try {
    // Send a copy, because the response may still hold the bytes when the writer is reused.
    const hasCapacity = response.write(writer.copy());
    writer.clear();
    if (!hasCapacity) await whenFlushed(response);
  } finally {
    unread.set(0);
  }
}

/** Resolves when the operating system has accepted what was written. Rejects with HttpFailure if the client disconnects. */
function whenFlushed(response: ServerResponse): Promise<void> {
  return new Promise((resolve, reject) => {
    const onClose = (): void => reject(clientDisconnected());
    if (response.destroyed) return onClose();
    response.once('close', onClose);
    response.once('drain', () => {
      response.off('close', onClose);
      resolve();
    });
  });
}
