/**
 * Small and large transactions run on every execution path of a simulated cluster amid kills and partitions. The change
 * feed, which has one event per log entry, must show each large one alone. Odd seeds use the page file.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DqliteError, type Client } from '../../src/client/index.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { SEPARATE_ENTRY_ROWS } from '../../src/core/engine/index.ts';
import { repetitions } from '../support/gate.ts';
import { seeds } from '../support/seeds.ts';
import { clientOf, cutOff, feedWorld, killLeader } from './feed-simulation.ts';
import { Paging } from './paging.ts';

const ROUNDS = 3;
const BURSTS = 4;
/** Long enough for every node to be asked to retain versions for the feed. */
const RECOVERY_MS = 1500;
const INSERT = `WITH c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c LIMIT ?2)
  INSERT INTO t SELECT ?1, zeroblob(?3) FROM c`;

type Write = (db: Client, values: number[]) => Promise<unknown>;

const inTransaction =
  (mode: 'immediate' | 'lazy' | 'concurrent'): Write =>
  (db, values) =>
    db.transaction(async tx => void (await tx.exec(INSERT, values)), { mode });

const WRITES: readonly Write[] = [
  (db, values) => db.exec(INSERT, values),
  (db, values) => db.query(`${INSERT} RETURNING id`, values),
  (db, values) => db.exec(`BEGIN; ${INSERT}; COMMIT`, values),
  inTransaction('immediate'),
  inTransaction('lazy'),
  inTransaction('concurrent'),
];

async function simulate(seed: number): Promise<void> {
  const random = randomStreamFor(seed, 'separate entries');
  const paging = Paging.of({ seed, paged: seed % 2 === 1 });
  const world = feedWorld({ seed, divideBytes: 30_000, ...paging?.options, snapshotTrailing: 1000 });
  const db = clientOf(world);
  const transactions: { readonly rows: number; committed: boolean | 'unknown' }[] = [];
  const write = async (): Promise<void> => {
    const rows = random.pick([1, 1, 2, SEPARATE_ENTRY_ROWS - 1, SEPARATE_ENTRY_ROWS, 2 * SEPARATE_ENTRY_ROWS]);
    const id = transactions.push({ rows, committed: true }) - 1;
    await random
      .pick(WRITES)(db, [id, rows, random.pick([0, 0, 0, 0, 100, 600])])
      .catch((error: unknown) => {
        if (!(error instanceof DqliteError)) throw error;
        transactions[id]!.committed = error.committed ?? 'unknown';
      });
  };
  /** For each event, the transaction of each row. After a snapshot, an event can merge several entries. */
  const entries: { readonly ids: number[]; readonly isMerged: boolean }[] = [];
  const consume = async (): Promise<void> => {
    for await (const event of db.changes()) {
      const ids = event.changes.map(({ after }) => Number(after!['id']));
      entries.push({ ids, isMerged: event.merged });
      if (ids.includes(-1)) return;
    }
  };
  const live = async (): Promise<void> => {
    await world.found();
    await db.exec('CREATE TABLE t (id, payload)');
    const consuming = consume();
    for (let round = 0; round < ROUNDS; round++) {
      await world.sleep(RECOVERY_MS);
      const fault = world.sleep(random.below(100)).then(() => {
        if (random.chance(0.5)) return killLeader(world, random.pick(['kill', 'crash']), random.below(1500));
        return cutOff(world, random.below(3), random.pick([500, 3000]), false);
      });
      for (let burst = 0; burst < BURSTS; burst++) await Promise.all(Array.from({ length: 12 }, write));
      await fault;
      // A restart discards the retained changes, so the feed must catch up before the next fault.
      const marker = -2 - round;
      const mark = (): Promise<unknown> => db.exec('INSERT INTO t VALUES (?, NULL)', [marker]).catch(() => {});
      while (!entries.some(({ ids }) => ids.includes(marker))) await Promise.all([mark(), world.sleep(200)]);
    }
    await world.sleep(RECOVERY_MS);
    // A power loss after the last write leaves a dead connection. The client retries a SELECT then, but not a PRAGMA.
    assert.deepEqual(await db.query('SELECT * FROM pragma_integrity_check'), [{ integrity_check: 'ok' }]);
    await db.exec('INSERT INTO t VALUES (-1, NULL)');
    await consuming;
    await db.close();
  };
  await world.scheduler.run(Promise.race([world.answered(live(), 'the rounds', 400_000), world.violation]));

  for (const [id, { rows, committed }] of transactions.entries()) {
    const found = entries.filter(({ ids }) => ids.includes(id));
    if (committed !== 'unknown') assert.equal(found.length, Number(committed), `the entries of transaction ${id}`);
    for (const { ids, isMerged } of found) {
      assert.equal(ids.filter(other => other === id).length, rows, `the rows of transaction ${id}`);
      if (rows >= SEPARATE_ENTRY_ROWS && !isMerged)
        assert.equal(ids.length, rows, `transaction ${id} shares its entry`);
    }
  }
  assert.ok(
    entries.some(({ ids, isMerged }) => !isMerged && new Set(ids).size > 1),
    'small transactions share entries',
  );
}

for (const seed of seeds(repetitions(6, { gate: 2 })))
  test(`large transactions get separate entries across faults (SEED=${seed})`, () => simulate(seed));
