/** Frames messages on a pipe: two 32-bit sizes, a JSON header, and a body. The body is copied at most once. */

import type { Writable } from 'node:stream';

const SIZE_PREFIX_BYTES = 8;
const EMPTY_BODY = new Uint8Array();

export function writeFrame(pipe: Writable, header: unknown, body: Uint8Array = EMPTY_BODY): void {
  const start = Buffer.from(' '.repeat(SIZE_PREFIX_BYTES) + JSON.stringify(header));
  start.writeUInt32LE(start.length - SIZE_PREFIX_BYTES, 0);
  start.writeUInt32LE(body.length, 4);
  pipe.write(start);
  if (body.length > 0) pipe.write(body);
}

/** Returns a listener for a pipe's `data` event. Each body has its own ArrayBuffer, so it can be transferred. */
export function frameReader<Header>(received: (header: Header, body: Uint8Array) => void): (chunk: Buffer) => void {
  const frames = parseFrames(received);
  let target = frames.next().value;
  let filled = 0;
  return chunk => {
    for (let offset = 0; offset < chunk.length;) {
      const copied = chunk.copy(target, filled, offset);
      offset += copied;
      for (filled += copied; filled === target.length; filled = 0) target = frames.next().value;
    }
  };
}

/** Yields the buffers to fill, in order. */
function* parseFrames<Header>(received: (header: Header, body: Uint8Array) => void): Generator<Uint8Array, never> {
  const sizes = Buffer.alloc(SIZE_PREFIX_BYTES);
  for (;;) {
    yield sizes;
    yield* parseHeaderAndBody(sizes, received);
  }
}

/** Parses a frame's header and body. This is a separate generator so that an idle pipe does not retain the last body. */
function* parseHeaderAndBody<Header>(
  sizes: Buffer,
  received: (header: Header, body: Uint8Array) => void,
): Generator<Uint8Array> {
  const [header, body] = [Buffer.alloc(sizes.readUInt32LE(0)), new Uint8Array(sizes.readUInt32LE(4))];
  yield header;
  yield body;
  received(JSON.parse(header.toString()) as Header, body);
}
