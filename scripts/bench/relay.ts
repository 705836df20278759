/**
 * Forwards TCP connections on 127.0.0.1 and delays their bytes in both directions, in a separate process. It answers
 * each `RelayRequest` with a port. Timers cannot wait for less than a millisecond, so the process sleeps in short steps.
 */

import { once } from 'node:events';
import net from 'node:net';
import { Queue } from '../../src/base/lib/queue.ts';
import { answerRequests } from './load-process.ts';

/** Opens a port that forwards to `target`, or sets the delay of all connections. */
export type RelayRequest = { readonly target: number } | { readonly roundTripMs: number };

/** Bytes that arrive during a sleep are noticed late, which adds to their delay. */
const MAX_SLEEP_MS = 0.1;
const NEVER_CHANGES = new Int32Array(new SharedArrayBuffer(4));

/** `bytes` is undefined at the end of a connection. */
const inTransit = new Queue<{ readonly dueMs: number; readonly to: net.Socket; readonly bytes: Buffer | undefined }>();
let delayMs = 0;

function deliver(): void {
  const leftMs = inTransit.peek()!.dueMs - performance.now();
  if (leftMs > 0) Atomics.wait(NEVER_CHANGES, 0, 0, Math.min(leftMs, MAX_SLEEP_MS));
  while ((inTransit.peek()?.dueMs ?? Infinity) <= performance.now()) {
    const { to, bytes } = inTransit.shift()!;
    if (bytes === undefined) to.end();
    else to.write(bytes);
  }
  if (inTransit.length > 0) setImmediate(deliver);
}

function forward(from: net.Socket, to: net.Socket): void {
  const send = (bytes?: Buffer): void => {
    inTransit.push({ dueMs: performance.now() + delayMs, to, bytes });
    if (inTransit.length === 1) setImmediate(deliver);
  };
  from.on('data', send).on('close', () => send());
  // An error also closes the socket.
  from.on('error', () => {});
}

await answerRequests(async (request: RelayRequest) => {
  if ('roundTripMs' in request) {
    delayMs = request.roundTripMs / 2;
    return 0;
  }
  const server = net.createServer({ noDelay: true }, near => {
    const far = net.connect({ host: '127.0.0.1', port: request.target, noDelay: true });
    forward(near, far);
    forward(far, near);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return (server.address() as net.AddressInfo).port;
});
process.exit(0);
