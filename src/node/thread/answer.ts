/**
 * Answers to synchronous methods of the API that can throw. The application's thread waits for them. The answer is an
 * error or nothing, as JSON in shared memory.
 */

import { decodeUtf8, encodeUtf8 } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { packError, unpackError, type PackedError } from '../../base/lib/packed-error.ts';

const CAPACITY = 64 * 1024;
/** Positions in the header: whether there is an answer, and the size of its JSON. */
const IS_ANSWERED = 0;
const SIZE = 1;
const HEADER_BYTES = 8;
const TIMEOUT_MS = 10_000;

/** Sends a question and blocks this thread until it is answered. Throws the error of the answer, or DqliteError TIMEOUT. */
export function ask(send: (answer: SharedArrayBuffer) => void): void {
  const answer = new SharedArrayBuffer(HEADER_BYTES + CAPACITY);
  const header = new Int32Array(answer, 0, 2);
  send(answer);
  if (Atomics.wait(header, IS_ANSWERED, 0, TIMEOUT_MS) === 'timed-out') {
    throw new DqliteError('TIMEOUT', `the node did not respond within ${TIMEOUT_MS / 1000} s`, {
      hint: 'the node is busy with a long-running statement: try again',
    });
  }
  const size = header[SIZE]!;
  if (size === 0) return;
  const json = decodeUtf8(new Uint8Array(answer).slice(HEADER_BYTES, HEADER_BYTES + size));
  throw unpackError(JSON.parse(json) as PackedError);
}

/** Runs `work`, and answers with the error that it throws, if any. */
export function answer(memory: SharedArrayBuffer, work: () => void): void {
  const header = new Int32Array(memory, 0, 2);
  try {
    work();
  } catch (error) {
    const json = encodeUtf8(JSON.stringify(packError(error)));
    if (json.length <= CAPACITY) {
      new Uint8Array(memory).set(json, HEADER_BYTES);
      header[SIZE] = json.length;
    }
  } finally {
    Atomics.store(header, IS_ANSWERED, 1);
    Atomics.notify(header, IS_ANSWERED);
  }
}
