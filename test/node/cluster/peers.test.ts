/** A peer that floods, stalls, or sends garbage or invalid messages affects only its own connection. */

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { decodeMetadata, encodeSnapshotHeader, framesSize, writeFrames } from '../../../src/core/disk-format/index.ts';
import { encodeInstallSnapshot, encodeMessage } from '../../../src/core/peers/protocol/index.ts';
import { encodeConfiguration, type Configuration, type RaftEntry } from '../../../src/core/raft/index.ts';
import { NumberedWrites, TestCluster, type Member } from '../../support/cluster/cluster.ts';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import { Connection, requests, words } from '../../support/client/connection.ts';
import { FIRST_SEED } from '../../support/seeds.ts';
import { peerMessage, STRANGER } from '../../support/faults/fuzzer.ts';

/** A Raft connection that impersonates another member. */
async function impostor(to: Member, as: Member): Promise<Connection> {
  const connection = await Connection.connect(to.address);
  connection.send(requests.connect(as));
  return connection;
}

test('garbage, floods and stalls on Raft connections do not disturb client writes', async t => {
  const cluster = await TestCluster.start(t, 3);
  const db = await cluster.client('x.db');
  const writes = await NumberedWrites.start(db, 4);
  await writes.more(20);
  const leader = await cluster.leader();
  for (const victim of cluster.members) {
    const as = cluster.members.find(member => member !== victim)!;
    const garbage = await impostor(victim, as);
    garbage.write(randomBytes(4096));
    await garbage.closed();
    // The header of a message of 2^40 bytes.
    const huge = await impostor(victim, as);
    huge.write(words(3n, 2 ** 40, 0));
    await huge.closed();
    // A message that never ends, and a peer that sends nothing.
    const stalled = await impostor(victim, as);
    stalled.write(words(3n));
    const silent = await impostor(victim, as);
    // Results from an old term, as many as the connection accepts.
    const flood = await impostor(victim, as);
    for (let i = 0; i < 2000; i++) flood.write(Buffer.concat([words(0x0302n, 24), words(1, 0, 0)]));
    await writes.more(20);
    for (const connection of [stalled, silent, flood]) connection.close();
  }
  assert.equal(await cluster.leader(), leader, 'the leader goes on');
  await writes.stop();
  await writes.verify();
  assert.equal(writes.doubtful, 0);
  await cluster.same('x.db');
});

/** The last term that a node has stored. */
function termOf({ directory }: Member): number {
  const files = readdirSync(directory).filter(name => name.startsWith('metadata'));
  const all = files.map(name => decodeMetadata(readFileSync(path.join(directory, name))));
  return all.sort((a, b) => b.version - a.version)[0]!.term;
}

/** A transaction of one page with this number. */
function frames(name: string, page: number): Uint8Array {
  const bytes = Buffer.from(name);
  const data = new Uint8Array(framesSize(bytes, 1));
  writeFrames(data, 0, bytes, { count: 1, pageNumber: () => page, pageData: () => new Uint8Array(4096) });
  return data;
}

test('a node does not store log entries that it could not apply, whichever peer sends them', async t => {
  const cluster = await TestCluster.start(t, 3);
  const db = await cluster.client('x.db');
  await db.exec('CREATE TABLE t (x)');
  const leader = await cluster.leader();
  const victim = await cluster.follower();
  const noVoter: Configuration = { servers: [{ id: 1n, address: 'x:1', role: 'spare' }] };
  const bad: readonly Omit<RaftEntry, 'term'>[] = [
    { type: 'command', data: new Uint8Array(8) },
    { type: 'command', data: Buffer.from('0109000000000000', 'hex') },
    { type: 'command', data: Buffer.from('0102000000000000', 'hex') },
    { type: 'command', data: frames('x.db', 4_000_000_000) },
    { type: 'command', data: frames('n'.repeat(600), 1) },
    { type: 'change', data: new Uint8Array(8) },
    { type: 'change', data: encodeConfiguration(noVoter) },
  ];
  const forged = await Connection.connect(victim.address);
  forged.send(requests.connect(leader));
  for (const { type, data } of bad) {
    await cluster.caughtUp();
    const term = termOf(victim);
    const previousIndex = victim.node.metrics().commitIndex;
    const entries = [{ term, type, data }];
    const message = { kind: 'appendEntries', term, previousIndex, previousTerm: term, entries } as const;
    forged.write(Buffer.concat(encodeMessage({ ...message, commitIndex: previousIndex + 1 })));
    await db.exec('INSERT INTO t VALUES (1)');
  }
  await cluster.same('x.db');
  assert.ok(victim.warnings.some(warning => /cannot be applied/.test(warning)));
  assert.deepEqual(await db.sql`SELECT count(*) AS count FROM t`, [{ count: bad.length }]);
});

test("a non-member can neither erase a node's data nor become its leader", async t => {
  const cluster = await TestCluster.start(t, 3);
  const db = await cluster.client('x.db');
  await db.exec('CREATE TABLE t (x)');
  await cluster.caughtUp();
  const leader = await cluster.leader();
  const term = termOf(leader) + 1;
  const stranger = { id: STRANGER, address: '127.0.0.1:1' };
  const lastIndex = 2 ** 40;
  const { configuration } = leader.node;
  const empty = Buffer.from(encodeSnapshotHeader(0));
  const offer = {
    kind: 'installSnapshot',
    term,
    lastIndex,
    lastTerm: term,
    configurationIndex: 1,
    configuration,
  } as const;
  const vote = { kind: 'requestVote', term, candidate: stranger.id, lastIndex, lastTerm: term } as const;
  const seed = FIRST_SEED;
  t.diagnostic(`SEED=${seed}`);
  const random = new SeededRandom(seed);
  const messages = [
    Buffer.concat([encodeInstallSnapshot(offer, empty.length), empty]),
    Buffer.concat(encodeMessage({ ...vote, disruptLeader: true, preVote: false })),
    Buffer.concat(encodeMessage({ kind: 'readProbe', term, number: 1 })),
  ];
  for (const { address } of cluster.members) {
    const connection = await Connection.connect(address);
    connection.send(requests.connect(stranger));
    for (const message of messages) connection.write(message);
    for (let i = 0; i < 100; i++) {
      const noise = await Connection.connect(address);
      noise.send(requests.connect(stranger));
      for (let left = random.below(20); left > 0; left--) {
        noise.write(peerMessage(random, term, configuration.servers));
      }
      noise.socket.end();
    }
  }
  for (let i = 0; i < 20; i++) await db.exec('INSERT INTO t VALUES (1)');
  await cluster.same('x.db');
  assert.equal(await cluster.leader(), leader);
  assert.equal(termOf(leader), term - 1, 'no election took place');
});
