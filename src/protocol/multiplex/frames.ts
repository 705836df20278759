/** The frames of a multiplexed socket (wire spec section 3.34). Only DATA has a payload. */

import { uint32At } from '../../base/lib/bytes.ts';
import { allocPooled } from '../../base/lib/small-bytes.ts';

export const frameType = { data: 0, open: 1, close: 2, credit: 3 } as const;

export const HEADER_BYTES = 8;
export const MAX_PAYLOAD_BYTES: number = 64 * 1024;
export const MAX_CHANNEL_ID = 0xffff_ffff;
/** A client's initial send credit on each channel. It is small because a server has many channels. */
export const REQUEST_WINDOW_BYTES: number = 128 * 1024;
/** A server's initial send credit on each channel, and the maximum credit for either side. */
export const MAX_WINDOW_BYTES: number = 1024 * 1024;

/** A payload is copied if its chunk is more than this many times larger, because a view would retain the whole chunk. */
const MAX_RETENTION_RATIO = 4;
/** Payloads in chunks up to this size are never copied, because such chunks come from a shared pool anyway. */
const SMALL_CHUNK_BYTES = 4096;

/** Writes a frame header. `value` is the payload size for DATA, or the granted bytes for CREDIT. */
export function encodeHeader(header: Uint8Array, type: number, id: number, value: number): void {
  header[0] = id;
  header[1] = id >>> 8;
  header[2] = id >>> 16;
  header[3] = id >>> 24;
  header[4] = value;
  header[5] = value >>> 8;
  header[6] = value >>> 16;
  header[7] = type;
}

export interface FrameHandler {
  /** Handles a header. Returns false to stop reading. */
  onHeader(type: number, id: number, value: number): boolean;
  /** Handles the next part of a DATA frame's payload. */
  onPayload(id: number, bytes: Uint8Array): void;
}

/** Parses frames from a byte stream. It passes payloads on as they arrive, so it buffers at most a header. */
export class FrameReader {
  readonly #handler: FrameHandler;
  readonly #header = new Uint8Array(HEADER_BYTES);
  #headerBytes = 0;
  #channelId = 0;
  #missingBytes = 0;

  constructor(handler: FrameHandler) {
    this.#handler = handler;
  }

  read(chunk: Uint8Array): void {
    for (let offset = 0; offset < chunk.length;) {
      if (this.#missingBytes > 0) {
        const size = Math.min(this.#missingBytes, chunk.length - offset);
        this.#missingBytes -= size;
        this.#handler.onPayload(this.#channelId, viewOrCopy(chunk, offset, size));
        offset += size;
      } else if (this.#headerBytes === 0 && chunk.length - offset >= HEADER_BYTES) {
        if (!this.#beginFrame(chunk, offset)) return;
        offset += HEADER_BYTES;
      } else {
        this.#header[this.#headerBytes] = chunk[offset++]!;
        this.#headerBytes = (this.#headerBytes + 1) % HEADER_BYTES;
        if (this.#headerBytes === 0 && !this.#beginFrame(this.#header, 0)) return;
      }
    }
  }

  #beginFrame(bytes: Uint8Array, offset: number): boolean {
    const type = bytes[offset + 7]!;
    const value = uint32At(bytes, offset + 4) & 0xff_ffff;
    this.#channelId = uint32At(bytes, offset);
    if (type === frameType.data) this.#missingBytes = value;
    return this.#handler.onHeader(type, this.#channelId, value);
  }
}

/** Returns part of a chunk. A small part is copied, because a view would keep the whole chunk in memory. */
function viewOrCopy(chunk: Uint8Array, offset: number, size: number): Uint8Array {
  const part = chunk.subarray(offset, offset + size);
  if (chunk.length <= SMALL_CHUNK_BYTES || size * MAX_RETENTION_RATIO >= chunk.length) return part;
  const copy = allocPooled(size);
  copy.set(part);
  return copy;
}
