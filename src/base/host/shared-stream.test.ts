/** Byte streams shared with another thread: ordering, closing, errors and backpressure. */

import assert from 'node:assert/strict';
import { Duplex } from 'node:stream';
import { test } from 'node:test';
import { until } from '../../../test/support/wait.ts';
import { StreamProxy, StreamForwarder, type StreamMessage } from './shared-stream.ts';

const MIB = 1024 * 1024;

/** Both sides, which exchange copies of messages as threads do. */
class World {
  /** What can be read from the stream. */
  readonly piece = Buffer.alloc(10_000, 1);
  pieces = 0;
  /** Lets the stream consume what was written to it. */
  take: () => void = () => {};
  taken = 0;
  readonly stream: Duplex = new Duplex({
    read: () => void this.stream.push(this.pieces-- > 0 ? this.piece : null),
    write: (bytes: Buffer, _encoding, done) => {
      this.take = () => {
        this.taken += bytes.length;
        done();
      };
    },
  });
  readonly lent: StreamForwarder;
  readonly borrowed: StreamProxy;
  readonly events: string[] = [];
  received = 0;
  /** Bytes in flight to the borrowing thread, or buffered there. */
  sent = 0;

  constructor(pieces = Infinity) {
    this.pieces = pieces;
    const port = (deliver: (message: StreamMessage) => void) => ({
      post: (message: unknown, transfer: readonly ArrayBuffer[] = []): void => {
        const copy = structuredClone(message, { transfer: [...transfer] }) as StreamMessage;
        setImmediate(deliver, copy);
      },
    });
    const toNode = port(message => {
      if (message.kind === 'bytes') this.sent += message.bytes.length;
      this.borrowed.received(message);
    });
    this.borrowed = new StreamProxy(
      1,
      'peer',
      port(message => this.lent.received(message)),
      () => this.events.push('free'),
    );
    // An application that has read the start of a connection leaves it paused.
    this.stream.pause();
    this.lent = new StreamForwarder(1, this.stream, toNode, () => {});
    this.borrowed.on('data', (bytes: Uint8Array) => (this.received += bytes.length));
    for (const event of ['end', 'error', 'close']) this.borrowed.on(event, () => this.events.push(event));
  }
}

const turns = async (): Promise<void> => {
  for (let turn = 0; turn < 1000; turn++) await new Promise(resolve => setImmediate(resolve));
};

test('a paused consumer leaves data in the stream, and receives all of it before the end event', async () => {
  const world = new World(200);
  await until(() => world.sent >= MIB / 8, 'the first bytes');
  await turns();
  assert.ok(world.sent < MIB / 4, `${world.sent} bytes were sent to a user that takes none`);
  assert.equal(world.piece.length, 10_000, 'the writer keeps its memory');
  assert.deepEqual([world.received, world.events], [0, []]);
  world.borrowed.resume();
  await until(() => world.events.includes('end'), 'the end');
  assert.equal(world.received, 200 * world.piece.length);
});

test('writableLength includes data that the underlying stream has not accepted yet', async () => {
  const world = new World();
  let taken = 0;
  const write = (size: number): void => world.borrowed.write(new Uint8Array(size), () => taken++);
  write(1000);
  assert.equal(world.borrowed.writableLength, 0, 'a little is on its way');
  await until(() => taken === 1, 'the end of a small write');
  write(MIB);
  write(MIB);
  assert.ok(world.borrowed.writableLength > MIB);
  for (let i = 0; i < 3; i++) {
    await turns();
    assert.equal(taken, 1, 'the stream has not taken all');
    world.take();
  }
  await until(() => taken === 3, 'the end of the large writes');
  assert.equal(world.borrowed.writableLength, 0);
});

test('an error in the underlying stream reaches the consumer immediately', async () => {
  const world = new World();
  await until(() => world.sent > 0, 'the first bytes');
  world.stream.destroy(new Error('reset'));
  await until(() => world.events.includes('close'), 'the error');
  assert.deepEqual([world.events, world.received], [['free', 'error', 'close'], 0]);
  assert.equal(world.borrowed.destroyed, true);
});

test('end and destroy are forwarded to the underlying stream', async () => {
  const ended = new World();
  ended.borrowed.write(new Uint8Array(10), () => {});
  ended.borrowed.end();
  await until(() => ended.stream.writableEnded, 'the end');
  assert.equal(ended.stream.writableLength, 10);

  const destroyed = new World();
  destroyed.borrowed.destroy();
  assert.deepEqual(destroyed.events, [], 'events follow later');
  await until(() => destroyed.stream.destroyed, 'the end of the stream');
  assert.deepEqual(destroyed.events, ['free', 'close']);
});
