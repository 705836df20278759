/** Direct writes to a socket's descriptor. `net.test.ts` tests the connections that use them. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import fs from 'node:fs';
import net from 'node:net';
import { test, type TestContext } from 'node:test';
import { directWriteTo } from './socket-writer.ts';

const options = { timeout: 20_000, skip: process.platform === 'win32' };
const BYTE = Uint8Array.of(7);

async function socketPair(t: TestContext) {
  const server = net.createServer({ pauseOnConnect: true });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const socket = net.connect((server.address() as net.AddressInfo).port, '127.0.0.1');
  const [[other]] = (await Promise.all([once(server, 'connection'), once(socket, 'connect')])) as [[net.Socket], []];
  t.after(() => {
    socket.destroy();
    other.destroy();
    server.close();
  });
  return { socket, other, write: directWriteTo(socket)! };
}

test('writes until the kernel buffer is full, and reports exactly the bytes written', options, async t => {
  const { socket, other, write } = await socketPair(t);
  const chunk = new Uint8Array(1_000_003);
  let written = 0;
  for (let count = write(chunk); count > 0; count = write(chunk)) written += count;
  assert.ok(written > 0);
  socket.end();
  let received = 0;
  for await (const bytes of other) received += (bytes as Buffer).length;
  assert.equal(received, written);
});

test('a direct write does not overtake data queued in the stream', options, async t => {
  const { socket, write } = await socketPair(t);
  socket.cork();
  socket.write(BYTE);
  assert.equal(write(BYTE), 0);
  socket.uncork();
  assert.equal(write(BYTE), 1);
});

test('the socket writer never writes to another socket that has reused its file descriptor', options, async t => {
  const { socket, write } = await socketPair(t);
  await once(socket.destroy(), 'close');
  await socketPair(t);
  assert.equal(write(BYTE), 0);
});

test('falls back to the stream if the kernel is out of buffers', options, async t => {
  const { socket, write } = await socketPair(t);
  const writeSync = t.mock.method(fs, 'writeSync', () => {
    throw Object.assign(new Error('no buffer space available'), { code: 'ENOBUFS' });
  });
  const written = write(BYTE);
  writeSync.mock.restore();
  assert.deepEqual([written, socket.destroyed], [0, false]);
});

test('destroys the socket with the error of a failed write', options, async t => {
  const { socket, other, write } = await socketPair(t);
  const failed = once(socket, 'error');
  other.resetAndDestroy();
  while (!socket.destroyed) write(BYTE);
  const [error] = (await failed) as [NodeJS.ErrnoException];
  assert.match(error.code!, /^(ECONNRESET|EPIPE)$/);
});
