import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Clock, Connection, ConnectionHandlers } from '../../base/host/types.ts';
import { ByteQueue } from '../../base/lib/byte-queue.ts';
import { SeededRandom } from '../../base/lib/random.ts';
import type { Channel } from './channel.ts';
import { encodeHeader, frameType, MAX_PAYLOAD_BYTES, MAX_WINDOW_BYTES, REQUEST_WINDOW_BYTES } from './frames.ts';
import { Multiplexer } from './multiplexer.ts';
import { seeds } from '../../../test/support/seeds.ts';

const MIB = 1024 * 1024;

/** Keeps the sent bytes until the test moves them. */
class Socket implements Connection {
  readonly peer = 'peer:1';
  readonly kind = 'client';
  readonly client = 'alice';
  readonly sent = new ByteQueue();
  isDestroyed = false;
  onSend = (): void => {};

  get pendingBytes(): number {
    return this.sent.size;
  }

  send(bytes: Uint8Array): boolean {
    this.sent.push(bytes.slice());
    this.onSend();
    return true;
  }

  pause(): void {
    assert.fail('a multiplexed socket is never paused');
  }

  resume(): void {}
  end(): void {}

  destroy(): void {
    this.isDestroyed = true;
  }
}

class End implements ConnectionHandlers {
  connection!: Connection;
  readonly bytes = new ByteQueue();
  drains = 0;
  closes = 0;

  received(bytes: Uint8Array): void {
    assert.equal(this.closes, 0);
    this.bytes.push(bytes);
  }

  drained(): void {
    this.drains++;
  }

  ended(): void {}

  closed(): void {
    this.closes++;
  }
}

class Pair {
  readonly #deferred: (() => void)[] = [];
  readonly #clock = { defer: (callback: () => void) => void this.#deferred.push(callback) } as Clock;
  readonly up = new Socket();
  readonly down = new Socket();
  readonly accepted: End[] = [];
  readonly complaints: string[] = [];
  readonly client = new Multiplexer(this.up, this.#clock);
  readonly server = new Multiplexer(this.down, this.#clock, {
    mayAccept: () => true,
    accept: channel => {
      this.accepted.push(Object.assign(new End(), { connection: channel }));
      return this.accepted.at(-1)!;
    },
    onProtocolViolation: reason => this.complaints.push(reason),
  });

  open(): End {
    const end = new End();
    end.connection = this.client.open(end);
    return end;
  }

  /** Moves up to `size` bytes in each direction. Returns whether anything happened. */
  step(size: number): boolean {
    const isActive = this.up.sent.size + this.down.sent.size + this.#deferred.length > 0;
    move(this.up, this.client, this.server, size);
    move(this.down, this.server, this.client, size);
    for (const callback of this.#deferred.splice(0)) callback();
    return isActive;
  }

  settle(): void {
    while (this.step(64 * 1024));
  }
}

function move({ sent }: Socket, sender: Multiplexer, receiver: Multiplexer, size: number): void {
  if (sent.size === 0) return;
  receiver.received(sent.take(Math.min(size, sent.size)));
  if (sent.size === 0) sender.drained();
}

function header(type: number, id: number, value: number): Uint8Array {
  const bytes = new Uint8Array(8);
  encodeHeader(bytes, type, id, value);
  return bytes;
}

test('delivers the bytes of each channel in order, however the stream is split', () => {
  for (const seed of seeds(20)) {
    const random = new SeededRandom(seed);
    const pair = new Pair();
    const clients = Array.from({ length: 4 }, () => pair.open());
    pair.settle();
    const ends = [...clients, ...pair.accepted];
    const sent = ends.map((): Uint8Array[] => []);
    for (let step = 0; step < 300; step++) {
      const position = random.below(ends.length);
      const { connection } = ends[position]!;
      if (random.chance(0.1)) connection.pause();
      else if (random.chance(0.2)) connection.resume();
      const size = random.below(random.chance(0.03) ? 600_000 : random.pick([20, 3000]));
      const bytes = new Uint8Array(Buffer.alloc(size, `${step}, `));
      sent[position]!.push(bytes.slice());
      if (connection.send(bytes)) bytes.fill(0);
      for (let i = random.below(8); i > 0; i--) pair.step(1 + random.below(random.pick([3, 12, 500, 70_000])));
    }
    for (const { connection } of ends) connection.resume();
    pair.settle();
    for (const [position, chunks] of sent.entries()) {
      const { bytes } = ends[(position + clients.length) % ends.length]!;
      assert.ok(Buffer.concat(chunks).equals(bytes.take(bytes.size)), `seed ${seed}, end ${position}`);
    }
    assert.deepEqual(pair.complaints, []);
  }
});

test('a channel inherits the authenticated identity of its socket', () => {
  const pair = new Pair();
  pair.open();
  pair.settle();
  const { peer, kind, client } = pair.accepted[0]!.connection;
  assert.deepEqual([peer, kind, client], ['peer:1', 'client', 'alice']);
});

test('a paused channel receives at most one flow control window, and other channels continue', () => {
  const pair = new Pair();
  const [slow, other] = [pair.open(), pair.open()];
  pair.settle();
  pair.accepted[0]!.connection.pause();
  slow.connection.send(new Uint8Array(3 * MIB));
  other.connection.send(new Uint8Array(3 * MIB));
  pair.settle();
  assert.deepEqual([pair.accepted[0]!.bytes.size, pair.accepted[1]!.bytes.size], [REQUEST_WINDOW_BYTES, 3 * MIB]);
  assert.deepEqual([slow.connection.pendingBytes, slow.drains], [3 * MIB - REQUEST_WINDOW_BYTES, 0]);
  pair.accepted[0]!.connection.resume();
  pair.settle();
  assert.deepEqual([pair.accepted[0]!.bytes.size, slow.drains], [3 * MIB, 1]);
});

test('a small message on one channel is not delayed by a large message on another', () => {
  const pair = new Pair();
  const [large, small] = [pair.open(), pair.open()];
  pair.settle();
  pair.accepted[0]!.connection.send(new Uint8Array(8 * MIB));
  pair.accepted[1]!.connection.send(new Uint8Array(16));
  while (small.bytes.size === 0) pair.step(1000);
  assert.ok(large.bytes.size <= 6 * MAX_PAYLOAD_BYTES, `${large.bytes.size} bytes arrived first`);
});

test('the flow control window grows to fit an expected message, but no further', () => {
  const pair = new Pair();
  const sender = pair.open();
  pair.settle();
  const { connection, bytes } = pair.accepted[0]!;
  (connection as Channel).widenWindowFor(300_000);
  connection.pause();
  sender.connection.send(new Uint8Array(MIB));
  pair.settle();
  assert.equal(bytes.size, 300_000);
});

test('a small payload does not keep a large chunk in memory', () => {
  const pair = new Pair();
  const [small, large] = [pair.open(), pair.open()];
  small.connection.send(new Uint8Array(2000));
  large.connection.send(new Uint8Array(60_000));
  pair.settle();
  assert.ok(pair.accepted[0]!.bytes.take(2000).buffer.byteLength <= 8192);
});

test('end sends the remaining bytes, destroy drops them, and the last channel closes the socket', () => {
  const pair = new Pair();
  const [ended, destroyed, last] = [pair.open(), pair.open(), pair.open()];
  pair.settle();
  for (const { connection } of pair.accepted.slice(0, 2)) connection.send(new Uint8Array(3 * MIB));
  pair.accepted[0]!.connection.end();
  destroyed.connection.destroy();
  assert.equal(destroyed.closes, 0, 'handlers are not called from within a method');
  pair.settle();
  assert.deepEqual([ended.bytes.size, destroyed.bytes.size], [3 * MIB, 0]);
  assert.equal(pair.accepted[1]!.connection.pendingBytes, 0);
  assert.equal(pair.up.isDestroyed, false);
  last.connection.destroy();
  pair.settle();
  assert.deepEqual([pair.up.isDestroyed, pair.client.canOpen], [true, false]);
  for (const { closes } of [ended, destroyed, last, ...pair.accepted]) assert.equal(closes, 1);
});

test('bytes that arrive during a write are processed after that write', () => {
  const pair = new Pair();
  const [first, second] = [pair.open(), pair.open()];
  pair.settle();
  second.received = bytes => void second.connection.send(bytes);
  pair.up.onSend = () => {
    pair.up.onSend = () => {};
    pair.client.received(Uint8Array.of(...header(frameType.data, 2, 1), 9));
  };
  first.connection.send(Uint8Array.of(1, 2, 3));
  pair.settle();
  const received = pair.accepted.map(({ bytes }) => [...bytes.take(bytes.size)]);
  assert.deepEqual(received, [[1, 2, 3], [9]]);
});

test('an invalid frame closes the socket and its channels', () => {
  const full = [header(frameType.data, 1, MAX_PAYLOAD_BYTES), new Uint8Array(MAX_PAYLOAD_BYTES)];
  const cases: [Uint8Array[], RegExp][] = [
    [[header(4, 1, 0)], /unknown type 4/],
    [[header(frameType.data, 1, 0)], /cannot have the value 0/],
    [[header(frameType.close, 1, 5)], /cannot have the value 5/],
    [[header(frameType.data, 0, 8)], /never opened/],
    [[header(frameType.close, 2, 0)], /never opened/],
    [[header(frameType.open, 1, 0)], /next channel must be 2/],
    [[header(frameType.open, 3, 0)], /next channel must be 2/],
    [[header(frameType.data, 1, MAX_PAYLOAD_BYTES + 1)], /frame size limit/],
    [[...full, ...full, header(frameType.data, 1, 1)], /sender's credit/],
    [[header(frameType.credit, 1, MAX_WINDOW_BYTES)], /maximum window/],
  ];
  for (const [chunks, reason] of cases) {
    const pair = new Pair();
    pair.open();
    pair.settle();
    pair.accepted[0]!.connection.pause();
    for (const chunk of chunks) pair.server.received(chunk);
    assert.match(pair.complaints.join(), reason);
    assert.deepEqual([pair.down.isDestroyed, pair.accepted[0]!.closes], [true, 1]);
  }
  const pair = new Pair();
  pair.open();
  pair.client.received(header(frameType.open, 2, 0));
  assert.ok(pair.up.isDestroyed, 'a server cannot open channels');
});

test('closes a socket whose peer triggers response frames without reading them', () => {
  const pair = new Pair();
  for (let id = 1; !pair.down.isDestroyed; id++) {
    pair.server.received(header(frameType.open, id, 0));
    pair.accepted.pop()!.connection.destroy();
    assert.ok(pair.down.pendingBytes < MIB);
  }
});
