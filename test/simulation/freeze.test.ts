/**
 * Freezes a database in a simulated cluster while clients write and nodes fail. What the database holds when the freeze
 * returns must include every acknowledged write, and must not change. `SEED` and `SEEDS` select other runs.
 *
 * The faults are kills and partitions. `npm run stress -- mutants-freeze` injects bugs that this test must find.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DqliteError, type Client } from '../../src/client/index.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { seeds } from '../support/seeds.ts';
import type { ClusterWorld } from './cluster-world.ts';
import { clientOf, cutOff, feedWorld, killLeader } from './feed-simulation.ts';
import { repetitions } from '../support/gate.ts';

const ROUNDS = 3;
const INSERT = 'INSERT INTO t VALUES (?)';

type Write = (db: Client, id: number, pause: () => Promise<void>) => Promise<unknown>;

const inTransaction =
  (mode: 'immediate' | 'lazy' | 'concurrent'): Write =>
  (db, id, pause) =>
    db.transaction(tx => tx.exec(INSERT, [id]).then(pause), { mode });

const WRITES: readonly Write[] = [
  (db, id) => db.exec(INSERT, [id]),
  (db, id) => db.exec(`BEGIN; INSERT INTO t VALUES (${id}); COMMIT`),
  inTransaction('immediate'),
  inTransaction('lazy'),
  inTransaction('concurrent'),
];

async function retried<T>(world: ClusterWorld, work: () => PromiseLike<T>): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await work();
    } catch (error) {
      if (!(error instanceof DqliteError) || attempt === 200) throw error;
      await world.sleep(500);
    }
  }
}

async function simulate(seed: number): Promise<void> {
  const random = randomStreamFor(seed, 'freeze');
  const world = feedWorld({ seed, latencyMs: () => 1 + random.below(10) });
  const admin = clientOf(world);
  const [acknowledged, rejected]: [number[], number[]] = [[], []];
  let lastId = 0;
  const attempt = async (db: Client, write: Write): Promise<void> => {
    const id = ++lastId;
    try {
      await write(db, id, () => world.sleep(random.below(100)));
      acknowledged.push(id);
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      if (error.committed === false) rejected.push(id);
    }
  };
  const fault = (): Promise<void> =>
    random.chance(0.5)
      ? killLeader(world, random.pick(['kill', 'crash']), random.below(1500))
      : cutOff(world, random.below(3), random.pick([500, 3000]), false);
  const stored = async (): Promise<Set<number>> =>
    new Set((await retried(world, () => admin.sql<{ id: number }>`SELECT id FROM t`)).map(({ id }) => id));
  const live = async (): Promise<void> => {
    await world.found();
    await admin.exec('CREATE TABLE t (id)');
    const writers = WRITES.map(write => ({ write, db: clientOf(world) }));
    for (let round = 0; round < ROUNDS; round++) {
      const before = acknowledged.length;
      let isOver = false;
      const writing = writers.map(async ({ db, write }) => {
        do await attempt(db, write).then(() => world.sleep(random.below(300)));
        while (!isOver);
      });
      await retried(
        world,
        async () => acknowledged.length > before + 3 || Promise.reject(new DqliteError('TIMEOUT', 'no writes')),
      );
      const faulting = world.sleep(random.below(300)).then(fault);
      await world.sleep(random.below(300));
      await retried(world, () => admin.cluster.freeze('app'));
      const frozen = await stored();
      await faulting;
      await fault();
      isOver = true;
      await Promise.all(writing);
      assert.deepEqual(await stored(), frozen, 'the frozen database has changed');
      assert.deepEqual([acknowledged.filter(id => !frozen.has(id)), rejected.filter(id => frozen.has(id))], [[], []]);
      await retried(world, () => admin.cluster.unfreeze('app'));
    }
    await Promise.all([admin, ...writers.map(({ db }) => db)].map(db => db.close()));
  };
  await world.scheduler.run(Promise.race([world.answered(live(), 'the rounds', 400_000), world.violation]));
}

for (const seed of seeds(repetitions(2, { gate: 1 })))
  test(`a frozen database keeps its rows across faults (SEED=${seed})`, () => simulate(seed));
