/** Reads request bodies within a memory limit. */

import type { Clock } from '../../base/host/types.ts';
import { MIB } from '../../base/lib/bytes.ts';
import { messageOf } from '../../base/lib/errors.ts';
import { SMALL_REQUEST_BYTES, RequestMemory, type RequestSender } from '../../core/server/index.ts';
import type { HttpExchange } from './exchange.ts';
import { HttpFailure, invalidRequest } from './failure.ts';
import { requireObject, type JsonFields } from './shape.ts';
import { TimeSlicer } from './time-slicer.ts';

/** Limit for one body that is read into memory. */
export const MAX_BODY_BYTES: number = 64 * MIB;

/** The total memory limit for requests in progress, over both HTTP and WebSockets. */
const MAX_TOTAL_REQUEST_BYTES = 256 * MIB;

/** Tracks the memory used by all HTTP clients of a node. */
export class HttpMemoryBudget {
  readonly clock: Clock;
  readonly requests: RequestMemory = new RequestMemory(MAX_TOTAL_REQUEST_BYTES);
  /** The total length of the SQL strings that Hrana clients have stored. */
  storedSqlLength = 0;

  constructor(clock: Clock) {
    this.clock = clock;
  }
}

/** The memory used by one request. `release` must be called. */
export class RequestReservation implements RequestSender {
  readonly #memory: HttpMemoryBudget;
  readonly #disconnect: () => void;
  #bytes = 0;

  /** `disconnect` is called if the client stalls mid-request while other requests need the memory. */
  constructor(memory: HttpMemoryBudget, disconnect: () => void) {
    this.#memory = memory;
    this.#disconnect = disconnect;
  }

  /** Accounts for `size` more bytes of an incomplete request. Throws HttpFailure if the shared memory limit is exceeded. */
  grow(size: number): void {
    const { requests, clock } = this.#memory;
    this.#bytes += size;
    requests.usedBytes += size;
    if (this.#bytes <= SMALL_REQUEST_BYTES) return;
    const nowMs = clock.monotonicMs();
    requests.recordProgress(this, this.#bytes, nowMs);
    if (!requests.isWithinLimit(nowMs)) {
      throw new HttpFailure('LIMIT', 'pending requests on this node exceed the memory limit', 503);
    }
  }

  /** Marks the request as fully received, so that the client is no longer disconnected for stalling. */
  complete(): void {
    this.#memory.requests.ended(this);
  }

  release(): void {
    this.complete();
    this.#memory.requests.usedBytes -= this.#bytes;
    this.#bytes = 0;
  }

  abandon(): void {
    this.release();
    this.#disconnect();
  }
}

/** A JSON request body in three forms: parsed, as a string and as raw bytes. */
export interface JsonBody {
  readonly fields: JsonFields;
  readonly json: string;
  readonly body: Buffer;
}

/** Reads and parses a body, and calls `use` with it. Rejects with HttpFailure if it is too large or invalid. */
export async function withJsonBody(
  { request, response }: HttpExchange,
  memory: HttpMemoryBudget,
  use: (body: JsonBody) => Promise<void>,
): Promise<void> {
  const { 'content-encoding': encoding = 'identity' } = request.headers;
  if (encoding !== 'identity') {
    throw new HttpFailure(
      'UNSUPPORTED',
      `"Content-Encoding: ${encoding}" is not supported: send the body uncompressed`,
      415,
    );
  }
  const pieces: Buffer[] = [];
  const reservation = new RequestReservation(memory, () => response.destroy());
  let size = 0;
  try {
    for await (const piece of request.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
      reservation.grow(piece.length);
      size += piece.length;
      if (size > MAX_BODY_BYTES) {
        throw new HttpFailure('LIMIT', `the request is larger than ${MAX_BODY_BYTES} bytes`, 413);
      }
      pieces.push(piece);
    }
    reservation.complete();
    const slicer = new TimeSlicer(memory.clock);
    const body = parseBody(pieces.length === 1 ? pieces[0]! : Buffer.concat(pieces));
    // If parsing was slow, let other requests run first.
    await slicer.yieldIfDue();
    await use(body);
  } finally {
    reservation.release();
  }
}

/** The maximum number of objects and arrays in one body. Parsing this many blocks the node for about two seconds. */
const MAX_OBJECTS = 4_000_000;
const QUOTE = 0x22;
const BACKSLASH = 0x5c;
const OPEN_BRACKET = 0x5b;
const OPEN_BRACE = 0x7b;

function hasTooManyObjects(body: Buffer): boolean {
  // Each object or array takes at least two bytes.
  if (body.length <= 2 * MAX_OBJECTS) return false;
  let count = 0;
  for (let i = 0; i < body.length; i++) {
    const byte = body[i];
    if (byte === QUOTE) i = endOfString(body, i);
    else if (byte === OPEN_BRACE || byte === OPEN_BRACKET) count++;
  }
  return count > MAX_OBJECTS;
}

/** Returns the position of the quote that closes the string opened at `start`, or the length of the body. */
function endOfString(body: Buffer, start: number): number {
  // `indexOf` is fast, and most of a large body is usually one long string.
  for (let end = body.indexOf(QUOTE, start + 1); end !== -1; end = body.indexOf(QUOTE, end + 1)) {
    let before = end;
    while (body[before - 1] === BACKSLASH) before--;
    if ((end - before) % 2 === 0) return end;
  }
  return body.length;
}

const strictUtf8 = new TextDecoder('utf-8', { fatal: true });

/** Decodes the body as UTF-8. Throws HttpFailure. */
function decodeBody(body: Buffer): string {
  try {
    return strictUtf8.decode(body);
  } catch {
    throw invalidRequest('the body is not UTF-8 text: send the JSON as UTF-8, without compression');
  }
}

/** Parses a body, which must be a JSON object. Throws HttpFailure. */
export function parseBody(body: Buffer): JsonBody {
  if (hasTooManyObjects(body)) {
    throw new HttpFailure('LIMIT', `the request contains more than ${MAX_OBJECTS} objects and arrays`, 413);
  }
  const json = decodeBody(body);
  let value: unknown;
  try {
    value = JSON.parse(json);
  } catch (error) {
    throw invalidRequest(`the request body is not valid JSON: ${messageOf(error)}`);
  }
  return { fields: requireObject(value, 'body'), json, body };
}
