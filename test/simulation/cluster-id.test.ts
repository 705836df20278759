/**
 * A new cluster has its id before it serves a client, and a client keeps to the first cluster that has served it.
 *
 * The tests cut the power at each step of a bootstrap.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Databases } from '../../src/client/databases/databases.ts';
import { PerNodeSockets } from '../../src/client/pool/node-sockets.ts';
import { Client } from '../../src/client/index.ts';
import { LeaderAccess } from '../../src/client/internal.ts';
import { LeaderFinder } from '../../src/client/transport/leader.ts';
import { ClusterWorld, type ClusterWorldOptions } from './cluster-world.ts';

const DISK_MS = 2;
const CONNECT_MS = 1000;

async function simulate<T>(
  options: Partial<ClusterWorldOptions>,
  scenario: (world: ClusterWorld) => Promise<T>,
): Promise<T> {
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes: 2, roles: {}, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 },
      ...{ hasDefaultTimes: true, fileLatencyMs: () => DISK_MS, latencyMs: () => 0.1, ...options },
    },
    process.env['TRACE'] === undefined ? () => {} : line => console.log(world.scheduler.nowMs.toFixed(1), line),
  );
  return world.scheduler.run(Promise.race([world.answered(scenario(world), 'the scenario'), world.violation]));
}

const startAll = ({ members }: ClusterWorld): Promise<unknown> => Promise.all(members.map(member => member.start()));

const bootstrap = ({ clientHost }: ClusterWorld, servers: readonly string[]): Promise<boolean> =>
  new LeaderAccess(clientHost, servers).cluster.bootstrap();

async function wipeAll(world: ClusterWorld): Promise<void> {
  world.members.forEach((member, index) => member.wipe(100 + index));
  await startAll(world);
}

/** Starts a new client every millisecond, and adds the cluster id of each leader that one finds to `ids`. */
async function collectIds(world: ClusterWorld, forMs: number, ids: Set<string | undefined>): Promise<void> {
  for (const endMs = world.scheduler.nowMs + forMs; world.scheduler.nowMs < endMs; await world.sleep(1)) {
    new LeaderFinder(world.clientHost, world.addresses, CONNECT_MS).connect().then(
      connection => (ids.add(connection.clusterId), connection.close()),
      () => {},
    );
  }
}

test('after a power cut at any step of a bootstrap, all nodes join, and clients have seen only the final id', async () => {
  for (let cutMs = 0, wasComplete = false; !wasComplete; cutMs += DISK_MS) {
    wasComplete = await simulate({}, async world => {
      const { members, addresses } = world;
      const first = members[0]!;
      await startAll(world);
      const ids = new Set<string | undefined>();
      const controller = new AbortController();
      world.cluster.bootstrap({ signal: controller.signal }).catch(() => {});
      await collectIds(world, cutMs, ids);
      const isLeader = first.node!.isLeader;
      controller.abort();
      first.end('crash');
      await first.start();
      await bootstrap(world, addresses.toReversed());
      while (members.some(({ node }) => node!.role === undefined)) await world.sleep(100);
      for (const { node } of members) ids.add(node!.clusterId);
      assert.equal(ids.size, 1, `a power cut after ${cutMs} ms left the ids ${[...ids].map(String).join()}`);
      assert.ok(!ids.has(undefined));
      return isLeader;
    });
  }
});

test('a node without a join list starts with a cluster id after a power cut at any step of its first start', async () => {
  for (let cutMs = 0, wasComplete = false; !wasComplete; cutMs += DISK_MS) {
    wasComplete = await simulate({ nodes: 1, roles: undefined }, async world => {
      const member = world.members[0]!;
      member.start().catch(() => {});
      await world.sleep(cutMs);
      const { node } = member;
      member.end('crash');
      await member.start();
      assert.notEqual(member.node!.clusterId, undefined, `after a power cut at ${cutMs} ms`);
      return node !== undefined;
    });
  }
});

test('a client that only follows changes rejects a replaced cluster', () =>
  simulate({}, async world => {
    await world.found();
    const settings = { servers: world.addresses, database: 'app' };
    await using writer = Client.create(settings, world.clientHost);
    await writer.exec('CREATE TABLE t (id INTEGER PRIMARY KEY)');
    const first = writer.changes({ initial: true });
    const { position: after } = (await first.next()).value!;
    await using reader = Client.create(settings, world.clientHost);
    await using many = new Databases({ servers: world.addresses }, world.clientHost);
    const feeds = [reader.changes({ after, resume: true }), many.changes({ match: 'app', resume: true })];
    const received = Promise.all(feeds.map(feed => feed.next()));
    await writer.exec('INSERT INTO t VALUES (1)');
    await received;
    await wipeAll(world);
    await bootstrap(world, world.addresses);
    await using newWriter = Client.create(settings, world.clientHost);
    await newWriter.exec('CREATE TABLE t (id INTEGER PRIMARY KEY)');
    for (const feed of feeds) {
      const readToEnd = async (): Promise<void> => {
        while ((await feed.next()).done !== true);
      };
      await assert.rejects(readToEnd, { clusterChanged: true });
    }
  }));

test('a shared socket that was opened before a bootstrap does not lead a client into the new cluster', () =>
  simulate({ nodes: 1 }, async world => {
    const { clientHost, addresses } = world;
    await world.found();
    const sockets = new PerNodeSockets(new LeaderFinder(clientHost, addresses, CONNECT_MS), clientHost, CONNECT_MS);
    (await sockets.connect()).close();
    await wipeAll(world);
    await sockets.openStream(addresses[0]!);
    await bootstrap(world, addresses);
    await assert.rejects(sockets.connect(), { clusterChanged: true });
  }));
