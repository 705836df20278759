/** A connection to a peer is replaced when the peer is silent, or has opened a new one itself. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Connection, ConnectionHandlers, Net } from '../../base/host/types.ts';
import { SimulatedClock, Scheduler } from '../../base/simulation/index.ts';
import { PeerLink } from './peer-link.ts';

const SILENCE_MS = 1000;
const MESSAGE = { kind: 'timeoutNow', term: 1, lastIndex: 1, lastTerm: 1 } as const;

class World {
  readonly scheduler = new Scheduler();
  connections = 0;
  lost = 0;
  readonly link: PeerLink;

  constructor() {
    const net: Net = {
      listen: () => Promise.reject(new Error('nobody listens here')),
      connect: async () => {
        this.connections++;
        return (handlers: ConnectionHandlers): Connection => ({
          ...{ peer: 'fake', pendingBytes: 0, send: () => true },
          ...{ pause() {}, resume() {}, end() {} },
          // A socket reports its close later, when a new connection may already exist.
          destroy: () => void this.scheduler.schedule(10, () => handlers.closed(undefined)),
        });
      },
      flush() {},
    };
    const self = { id: 1n, address: 'self' };
    const clock = new SimulatedClock(this.scheduler);
    const options = { net, clock, self, cluster: () => undefined, connectTimeoutMs: 1, maxSilenceMs: SILENCE_MS };
    this.link = new PeerLink({ id: 2n, address: 'peer' }, options, () => this.lost++);
  }

  /** Sends a message every 100 ms, the first one now. */
  async sendFor(ms: number, each: () => void = () => {}): Promise<void> {
    for (let i = 0; i < ms / 100; i++) {
      this.link.send(MESSAGE);
      each();
      await this.scheduler.runFor(100);
    }
  }
}

test('reconnects to a silent peer with increasing timeouts', async () => {
  const world = new World();
  await world.sendFor(SILENCE_MS);
  assert.equal(world.connections, 1);
  await world.sendFor(SILENCE_MS);
  assert.deepEqual([world.connections, world.lost], [2, 1]);
  await world.sendFor(60 * SILENCE_MS);
  assert.equal(world.connections, 7);
  world.link.onPeerActivity();
  await world.sendFor(2 * SILENCE_MS);
  assert.equal(world.connections, 8, 'after a message of the peer, the allowed silence is the shortest again');
});

test('does not reconnect if the peer responds or no response is expected', async () => {
  const world = new World();
  await world.sendFor(10 * SILENCE_MS, () => world.link.onPeerActivity());
  await world.scheduler.runFor(10 * SILENCE_MS);
  await world.sendFor(SILENCE_MS);
  assert.deepEqual([world.connections, world.lost], [1, 0]);
});

test('does not time out a peer while it receives a large message', async () => {
  const world = new World();
  await world.sendFor(100);
  const entries = [{ term: 1, type: 'command', data: new Uint8Array(5_000_000) }] as const;
  world.link.send({ kind: 'appendEntries', term: 1, previousIndex: 0, previousTerm: 0, commitIndex: 0, entries });
  await world.sendFor(5 * SILENCE_MS);
  assert.equal(world.connections, 1);
  await world.sendFor(2 * SILENCE_MS);
  assert.equal(world.connections, 2);
});

test('reconnects when the peer opens a new connection, unless the outgoing connection is also new', async () => {
  const world = new World();
  await world.sendFor(100);
  world.link.peerConnected();
  await world.sendFor(100);
  assert.equal(world.connections, 1);
  await world.sendFor(2 * SILENCE_MS, () => world.link.onPeerActivity());
  world.link.peerConnected();
  await world.sendFor(100);
  assert.equal(world.connections, 2);
});

test('does not carry an AppendEntries over to the connection that replaces a silent one', async () => {
  const world = new World();
  await world.sendFor(SILENCE_MS);
  await world.scheduler.runFor(SILENCE_MS);
  for (const commitIndex of [8, 9])
    world.link.send({ kind: 'appendEntries', term: 1, previousIndex: 0, previousTerm: 0, commitIndex, entries: [] });
  assert.deepEqual([world.lost, world.link.isIdle], [1, true]);
});
