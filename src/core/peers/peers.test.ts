/** Limits for connections that claim to come from peers, which anybody can open. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodejsHost, silentLogger, type Connection, type Net } from '../../base/host/index.ts';
import { encodeInstallSnapshot, encodeMessage } from './protocol/index.ts';
import type { SnapshotReceiver } from './peer-inbound.ts';
import { Peers } from './peers.ts';

const MIB = 1024 * 1024;
const MEMBER = { id: 1n, address: 'member' };

class FakeConnection implements Connection {
  readonly peer = 'fake';
  readonly pendingBytes = 0;
  isOpen = true;

  send(): boolean {
    return true;
  }

  pause(): void {}
  resume(): void {}
  end(): void {}

  destroy(): void {
    this.isOpen = false;
  }
}

function peers(
  maxBufferedBytes: number,
  net: Net = nodejsHost().net,
  receiver?: SnapshotReceiver,
  message = (): unknown => undefined,
): Peers {
  const { clock } = nodejsHost();
  const allocate = (size: number): Uint8Array => new Uint8Array(size);
  const options = {
    net,
    clock,
    self: MEMBER,
    cluster: () => undefined,
    connectTimeoutMs: 1,
    maxSilenceMs: 1000,
    logger: silentLogger,
    maxBufferedBytes,
    allocate,
  };
  return new Peers(options, {
    message,
    snapshot: () => receiver,
    unreachable() {},
    isMember: id => id === MEMBER.id,
    isRefused: () => false,
  });
}

/** An AppendEntries with one entry of the given size in bytes. */
function entry(size: number): Uint8Array {
  const bytes = new Uint8Array(16 + 40 + 16 + size);
  const view = new DataView(bytes.buffer);
  for (const [position, word] of [1, 56, 1, 0, 0, 0, 1, 1].entries())
    view.setBigUint64(8 * position, BigInt(word), true);
  view.setUint8(64, 1);
  view.setUint32(68, size, true);
  return bytes;
}

test('connections from non-members do not displace connections from members', () => {
  const all = peers(MIB);
  const member = new FakeConnection();
  all.accept(member, MEMBER, undefined);
  const strangers = Array.from({ length: 1000 }, (_, i) => {
    const connection = new FakeConnection();
    all.accept(connection, { id: BigInt(i + 2), address: 'stranger' }, undefined);
    return connection;
  });
  assert.ok(member.isOpen);
  assert.equal(strangers.filter(({ isOpen }) => isOpen).length, 255);
  for (let i = 0; i < 1000; i++) all.accept(new FakeConnection(), MEMBER, undefined);
  assert.ok(!member.isOpen && strangers.every(({ isOpen }) => !isOpen), 'the limit holds for members too');
  all.close();
});

test('the connection that buffers the most is closed when incomplete messages exceed the memory limit', () => {
  const all = peers(10 * MIB);
  const connections = Array.from({ length: 4 }, () => new FakeConnection());
  const inbound = connections.map(connection => all.accept(connection, MEMBER, undefined));
  const message = entry(64 * MIB);
  const send = (index: number, from: number, size: number): void =>
    inbound[index]!.received(message.subarray(from, from + size));
  for (let i = 0; i < 3; i++) send(i, 0, 3 * MIB);
  send(1, 3 * MIB, MIB / 2);
  assert.ok(connections.every(({ isOpen }) => isOpen));
  send(2, 3 * MIB, MIB);
  assert.deepEqual(
    connections.map(({ isOpen }) => isOpen),
    [true, true, false, true],
  );
  // Complete messages and closed connections hold no memory.
  const whole = entry(6 * MIB);
  for (let i = 0; i < 100; i++) inbound[3]!.received(whole.slice());
  inbound[1]!.close();
  send(0, 3 * MIB, 6 * MIB);
  assert.ok(connections[0]!.isOpen && connections[3]!.isOpen);
  all.close();
});

test('a node opens no new peer connections after closing', () => {
  const dialled: string[] = [];
  const net: Net = {
    listen: () => Promise.reject(new Error('not here')),
    connect: address => {
      dialled.push(address);
      return new Promise(() => {});
    },
    flush() {},
  };
  const open = peers(MIB, net);
  open.send(MEMBER, { kind: 'timeoutNow', term: 1, lastIndex: 1, lastTerm: 1 });
  assert.deepEqual(dialled, [MEMBER.address]);
  const closed = peers(MIB, net);
  closed.close();
  closed.send(MEMBER, { kind: 'timeoutNow', term: 1, lastIndex: 1, lastTerm: 1 });
  assert.deepEqual(dialled, [MEMBER.address]);
});

test('a fully received snapshot completes if its connection closes while the last bytes are being written', async () => {
  const configuration = { servers: [{ ...MEMBER, role: 'voter' as const }] };
  const message = { term: 1, lastIndex: 1, lastTerm: 1, configurationIndex: 1, configuration };
  const header = encodeInstallSnapshot({ kind: 'installSnapshot', ...message }, 4096);
  for (const [size, expected] of [
    [4096, ['push', 'finish']],
    [4088, ['push', 'abandon']],
  ] as const) {
    const calls: string[] = [];
    const { promise: stored, resolve: store } = promiseWithResolvers();
    const { promise: over, resolve: end } = promiseWithResolvers();
    const all = peers(MIB, nodejsHost().net, {
      push: () => {
        calls.push('push');
        return stored;
      },
      finish: () => {
        calls.push('finish');
        end();
        return Promise.resolve();
      },
      abandon: () => {
        calls.push('abandon');
        end();
      },
    });
    const inbound = all.accept(new FakeConnection(), MEMBER, undefined);
    inbound.received(Buffer.concat([header, Buffer.alloc(size)]));
    inbound.close();
    assert.deepEqual(calls, ['push']);
    store();
    await over;
    assert.deepEqual(calls, expected);
    all.close();
  }
});

function promiseWithResolvers(): { readonly promise: Promise<void>; readonly resolve: () => void } {
  let resolve = (): void => {};
  const promise = new Promise<void>(done => (resolve = done));
  return { promise, resolve };
}

test('drops a result that arrives on an old connection while the link to its sender is down', () => {
  const net: Net = { listen: () => new Promise(() => {}), connect: () => new Promise(() => {}), flush() {} };
  let results = 0;
  const all = peers(MIB, net, undefined, () => results++);
  const result = Buffer.concat(
    encodeMessage({ kind: 'appendEntriesResult', term: 1, rejected: 0, lastIndex: 1, features: 0n }),
  );
  const inbound = all.accept(new FakeConnection(), MEMBER, undefined);
  inbound.received(result);
  all.send(MEMBER, { kind: 'readProbe', term: 1, number: 0 });
  inbound.received(result);
  assert.equal(results, 1);
  all.close();
});
