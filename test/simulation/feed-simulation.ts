/**
 * A seeded run in which consumers rebuild tables from the change feed while leaders are killed, nodes are cut off, and
 * snapshots are installed. Odd seeds keep their pages in the page file. Each change must fit the consumer's copy
 * exactly, and in the end each copy must equal the database.
 */

import assert from 'node:assert/strict';
import { Client } from '../../src/client/client.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { FEED_SCHEMA, FeedCopy, keepWriting } from '../support/client/feed-copy.ts';
import { ClusterWorld, type ClusterWorldOptions } from './cluster-world.ts';
import { Paging } from './paging.ts';

/** Long enough for a restarted node to be asked to retain versions. */
const RECOVERY_MS = 1500;

export function feedWorld(
  options: Partial<ClusterWorldOptions>,
  trace: (line: string) => void = () => {},
): ClusterWorld {
  const base = { seed: 1, nodes: 3, snapshotThreshold: 20, snapshotTrailing: 2, logCacheBytes: 100_000 };
  return new ClusterWorld({ ...base, fileLatencyMs: () => 0.1, latencyMs: () => 0.5, ...options }, trace);
}

export const clientOf = (world: ClusterWorld, servers: readonly string[] = world.servers): Client =>
  Client.create({ servers, database: 'app' }, world.clientHost);

/** Fills a log segment, so that the next snapshot removes it, and a member that lacks its entries needs a snapshot. */
export async function fillSegment(world: ClusterWorld): Promise<void> {
  const db = Client.create({ servers: world.servers, database: 'ballast' }, world.clientHost);
  await db.exec('CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, body)');
  for (let i = 0; i < 45; i++) await db.exec("REPLACE INTO t VALUES (1, printf('%.200000c', char(65 + ?)))", [i]);
  await db.close();
  // Drop the entries that wait in the connections to a member that is cut off.
  world.leader()?.host.net.resetConnections();
  await world.sleep(10);
}

class Consumer {
  readonly copy = new FeedCopy();
  readonly #db: Client;
  readonly running: Promise<void>;

  /** After each event, `pause` resolves with whether to start a new iterator at the saved position. */
  constructor(db: Client, tables: readonly string[] | undefined, pause: () => Promise<boolean>) {
    this.#db = db;
    this.running = this.#run(tables, pause);
  }

  async #run(tables: readonly string[] | undefined, pause: () => Promise<boolean>): Promise<void> {
    for (;;) {
      try {
        for await (const event of this.#db.changes({ tables, after: this.copy.position, initial: true })) {
          this.copy.apply(event);
          if (await pause()) break;
        }
      } catch (error) {
        if (error instanceof DqliteError && error.code === 'CLOSED') return;
        throw error;
      }
    }
  }
}

/** Resolves with the counts of what happened. Rejects if a change was lost or repeated. */
export async function simulateFeed(seed: number, kills: number): Promise<Record<string, number>> {
  const random = randomStreamFor(seed, 'feed');
  const counts: Record<string, number> = { snapshots: 0 };
  const paging = Paging.of({ seed, paged: seed % 2 === 1 });
  const world = feedWorld({ seed, divideBytes: 100_000, ...paging?.options, snapshotThreshold: 20 }, line => {
    if (line.endsWith('installed a snapshot from another node')) counts['snapshots']!++;
    const violation = paging?.violationIn(line);
    if (violation !== undefined) world.violated(violation);
  });
  const live = async (): Promise<void> => {
    await world.found();
    const db = clientOf(world);
    await db.exec(FEED_SCHEMA);
    const listeners = [clientOf(world), clientOf(world), clientOf(world)];
    const tablesOf = [undefined, undefined, ['named', 'bulk']];
    const pauses = [
      async (): Promise<boolean> => false,
      async (): Promise<boolean> => random.chance(0.1),
      async (): Promise<boolean> => (await world.sleep(random.below(20)), random.chance(0.05)),
    ];
    const consumers = listeners.map((client, i) => new Consumer(client, tablesOf[i], pauses[i]!));
    for (const { running } of consumers) running.catch((error: unknown) => world.violated(error as Error));
    await world.sleep(RECOVERY_MS);
    let isOver = false;
    const writing = [1, 2].map(() =>
      keepWriting(
        db,
        random,
        () => world.sleep(random.below(250)),
        () => isOver,
      ),
    );
    for (let kill = 0; kill < kills; kill++) {
      await killLeader(world, random.pick(['kill', 'crash']), random.below(1500));
      await world.sleep(RECOVERY_MS);
      if (random.chance(0.5)) await cutOff(world, random.below(3), random.pick([500, 1000, 5000]), random.chance(0.3));
    }
    isOver = true;
    await Promise.all(writing);
    await db.exec("REPLACE INTO named VALUES ('last', 0)");
    const token = await db.token();
    for (const [i, { copy }] of consumers.entries()) {
      for (let waits = 0; !copy.hasReached(token); waits++) {
        assert.ok(waits < 300, `consumer ${i} is stuck at ${copy.position}, before ${token}`);
        await world.sleep(100);
      }
      await copy.assertEqual(db, tablesOf[i]);
      for (const [name, count] of Object.entries(copy.counts)) counts[name] = (counts[name] ?? 0) + count;
    }
    counts['resets']! -= consumers.length; // the initial rows
    await Promise.all([db, ...listeners].map(client => client.close()));
  };
  await world.scheduler.run(Promise.race([live(), world.violation]));
  return counts;
}

export async function killLeader(world: ClusterWorld, how: 'kill' | 'crash', downMs: number): Promise<void> {
  while (world.leader() === undefined) await world.sleep(50);
  const leader = world.leader()!;
  leader.end(how);
  await world.sleep(downMs);
  await leader.start();
}

/** The node keeps its clients. */
export async function cutOff(
  world: ClusterWorld,
  number: number,
  durationMs: number,
  needsSnapshot: boolean,
): Promise<void> {
  // Clients would wait a long time for a leader that is cut off.
  if (needsSnapshot && world.members[number] === world.leader()) return;
  const machines = world.members.map(({ machine }) => machine);
  world.network.partition(machines.splice(number, 1), machines);
  if (needsSnapshot) await fillSegment(world);
  await world.sleep(durationMs);
  world.network.heal();
  await world.sleep(RECOVERY_MS);
}
