/** When two members use page deltas, and when they fall back to full pages. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { silentLogger, type Connection, type ConnectionHandlers, type Net } from '../../base/host/types.ts';
import { encodeUtf8 } from '../../base/lib/bytes.ts';
import { framesSize, writeFrames } from '../disk-format/index.ts';
import { encodeMessage } from './protocol/index.ts';
import type { AppendEntries, AppendEntriesResult, RaftMessage, RaftPeer } from '../raft/index.ts';
import { Scheduler, SimulatedClock } from '../../base/simulation/index.ts';
import type { PeerInbound } from './peer-inbound.ts';
import { Peers } from './peers.ts';

const LEADER = { id: 1n, address: 'leader' };
const FOLLOWER = { id: 2n, address: 'follower' };
/** The feature word of version 0.5.0, which is also what the core passes to `Peers`. */
const FEATURES = 0xd700_0000_0000_100dn;
const RESULT: AppendEntriesResult = {
  kind: 'appendEntriesResult',
  term: 1,
  rejected: 0,
  lastIndex: 1,
  features: FEATURES,
};
const IDLE: Connection = {
  peer: '',
  pendingBytes: 0,
  send: () => true,
  pause() {},
  resume() {},
  end() {},
  destroy() {},
};

class Pair {
  readonly scheduler = new Scheduler();
  readonly leader = this.#peers(LEADER, () => this.follower);
  readonly follower: Peers = this.#peers(FOLLOWER, () => this.leader);
  readonly warnings: string[] = [];
  /** What the leader's socket reports as unsent. */
  pendingBytes = 0;
  /** Whether the network loses bytes without closing the connection, which TCP never does. */
  losesBytes = false;
  #received: RaftMessage | undefined;
  #type = 0;
  #inbound: PeerInbound | undefined;
  readonly #page = new Uint8Array(4096).fill(255);
  #writes = 0;

  #peers(self: RaftPeer, other: () => Peers): Peers {
    const attach = (handlers: ConnectionHandlers): Connection => {
      const inbound = other().accept({ ...IDLE, destroy: () => handlers.ended() }, self, undefined);
      if (self === LEADER) this.#inbound = inbound;
      let isFirst = true;
      const send = (bytes: Uint8Array): boolean => {
        if (self === LEADER && bytes[0] === 1 && bytes.length < 4096) this.#type = bytes[1]!;
        if (self === LEADER && bytes[1] === 0xd7) this.#type = 0xd7;
        // The first message is CONNECT.
        if (!isFirst && !this.losesBytes) inbound.received(bytes);
        isFirst = false;
        return true;
      };
      return Object.defineProperty({ ...IDLE, send }, 'pendingBytes', { get: () => this.pendingBytes });
    };
    const net: Net = { listen: () => Promise.reject(new Error('unused')), connect: async () => attach, flush() {} };
    const logger = { ...silentLogger, warn: (_: object, message: string) => this.warnings.push(message) };
    const options = { net, logger, self, cluster: () => undefined, connectTimeoutMs: 1, maxSilenceMs: Infinity };
    return new Peers(
      { ...options, clock: new SimulatedClock(this.scheduler), allocate: size => new Uint8Array(size) },
      {
        message: (_, message) => (this.#received = message),
        ...{ snapshot: () => undefined, unreachable() {}, isMember: () => true, isRefused: () => false },
      },
    );
  }

  /** Changes a page and replicates it. Returns how it reached the follower. */
  async write(): Promise<'full' | 'delta' | 'lost'> {
    this.#page[64 * this.#writes++] = 1;
    const data = new Uint8Array(framesSize(encodeUtf8('db'), 1));
    writeFrames(data, 0, encodeUtf8('db'), { count: 1, pageNumber: () => 2, pageData: () => this.#page });
    const message: AppendEntries = {
      ...{ kind: 'appendEntries', term: 1, previousIndex: 1, previousTerm: 1, commitIndex: 1 },
      entries: [{ term: 1, type: 'command', data }],
    };
    this.#received = undefined;
    this.leader.send(FOLLOWER, message);
    await this.scheduler.runFor(1000);
    if (this.#received === undefined) return 'lost';
    assert.deepEqual(this.#received, message);
    return this.#type === 0xd7 ? 'delta' : 'full';
  }

  async acknowledge(): Promise<void> {
    this.follower.send(LEADER, RESULT);
    await this.scheduler.runFor(1000);
  }

  async disconnect(): Promise<void> {
    this.#inbound!.abort();
    await this.scheduler.runFor(1000);
  }

  static async withDeltas(): Promise<Pair> {
    const pair = new Pair();
    assert.equal(await pair.write(), 'full');
    await pair.acknowledge();
    assert.deepEqual([await pair.write(), await pair.write()], ['delta', 'delta']);
    return pair;
  }
}

test('the leader sends no page deltas to C dqlite nodes or to older dqlite-node versions', async () => {
  for (const features of [undefined, 0n, 32n, FEATURES]) {
    const pair = await Pair.withDeltas();
    pair.leader.accept(IDLE, FOLLOWER, undefined).received(encodeMessage({ ...RESULT, features })[0]!);
    assert.equal(await pair.write(), 'full');
  }
});

test('a new connection renegotiates page deltas and starts without base pages', async () => {
  const pair = await Pair.withDeltas();
  await pair.disconnect();
  assert.equal(await pair.write(), 'full');
  await pair.acknowledge();
  assert.deepEqual([await pair.write(), await pair.write(), pair.warnings], ['delta', 'delta', []]);
});

test('a dropped message leaves the delta base pages unchanged', async () => {
  const pair = await Pair.withDeltas();
  pair.pendingBytes = Infinity;
  assert.equal(await pair.write(), 'lost');
  pair.pendingBytes = 0;
  assert.deepEqual([await pair.write(), pair.warnings], ['delta', []]);
});

test('a follower discards an entry whose delta has the wrong base page, and requests full pages for 10 minutes', async () => {
  const pair = await Pair.withDeltas();
  pair.losesBytes = true;
  await pair.write();
  pair.losesBytes = false;
  assert.equal(await pair.write(), 'lost');
  assert.equal(pair.follower.deltaMetrics.deltaMismatches, 1);
  assert.deepEqual(pair.warnings, ['a page delta failed verification: this node requests full pages for 10 minutes']);
  assert.equal(await pair.write(), 'full');
  await pair.acknowledge();
  assert.equal(await pair.write(), 'full');
  await pair.scheduler.runFor(600_000);
  await pair.acknowledge();
  assert.deepEqual([await pair.write(), await pair.write()], ['delta', 'delta']);
});
