/** All members return from disk snapshots of different times, in simulated time. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../src/client/index.ts';
import { ClusterWorld, type Member } from './cluster-world.ts';

interface Scene {
  readonly world: ClusterWorld;
  /** It has the latest snapshot, with a later term and five more entries, and has not started yet. */
  readonly third: Member;
  readonly rows: () => Promise<unknown[]>;
}

/** The first two members start from their snapshots, and write the rows of `pallet`. */
async function simulate(snapshotThreshold: number, scenario: (scene: Scene) => Promise<void>): Promise<void> {
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes: 3, snapshotThreshold, snapshotTrailing: 1, logCacheBytes: 2 ** 20 },
      ...{ fileLatencyMs: () => 1, latencyMs: () => 0.5 },
    },
    process.env['TRACE'] === undefined ? () => {} : line => console.log(world.scheduler.nowMs.toFixed(1), line),
  );
  const withClient = async <Result>(work: (db: Client) => Promise<Result>): Promise<Result> => {
    await using db = await Client.connect({ servers: world.addresses, database: 'x.db' }, world.clientHost);
    return await work(db);
  };
  const insert = (name: string, count: number): Promise<void> =>
    withClient(async db => {
      for (let i = 0; i < count; i++) await db.exec('INSERT INTO t VALUES (?)', [name]);
      await world.sleep(1000);
    });
  async function live(): Promise<void> {
    await world.found();
    const [first, second, third] = world.members as [Member, Member, Member];
    await withClient(db => db.exec('CREATE TABLE t (name)'));
    await world.sleep(1000);
    const restores = [first.backUp(), second.backUp()];
    await world.cluster.transfer(second.id);
    await insert('crate', 5);
    for (const restore of [...restores, third.backUp()]) restore();
    await Promise.all([first.start(), second.start()]);
    await insert('pallet', snapshotThreshold === 0 ? 5 : 1);
    const rows = (): Promise<unknown[]> => withClient(db => db.query('SELECT name, count(*) n FROM t GROUP BY name'));
    await scenario({ world, third, rows });
  }
  await world.scheduler.run(world.answered(live(), 'the scenario'));
}

test('the member with the latest snapshot replaces its abandoned entries, and serves the same rows as the others', () =>
  simulate(0, async ({ world, third, rows }) => {
    await third.start();
    while (!(await third.node!.status()).isHealthy) await world.sleep(100);
    await world.cluster.transfer(third.id);
    assert.deepEqual(await rows(), [{ name: 'pallet', n: 5 }]);
    assert.equal(world.leader(), third);
  }));

test('status reports a member that knows its abandoned entries to be committed', () =>
  simulate(2, async ({ world, third, rows }) => {
    await third.start();
    await world.sleep(5000);
    const { findings, restartBlockers } = await world.leader()!.node!.status();
    const conflict = findings.find(({ kind }) => kind === 'log-conflict');
    assert.match(conflict?.message ?? '', /^n3.example:9001: its committed entry \d+ differs from that of the leader/);
    assert.ok(restartBlockers.includes(conflict!.message));
    assert.deepEqual(await rows(), [{ name: 'pallet', n: 1 }]);
  }));
