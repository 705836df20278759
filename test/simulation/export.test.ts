/** Exports beside a writer while leaders are killed. An export has one committed state and no deleted row, or leaves no file. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DqliteError } from '../../src/base/lib/errors.ts';
import { SeededRandom } from '../../src/base/lib/random.ts';
import { Client } from '../../src/client/client.ts';
import Database from '../../src/drivers/sync/index.ts';
import { exportDatabase } from '../../src/recovery/index.ts';
import { seeds, USES_DEFAULT_SEEDS } from '../support/seeds.ts';
import { ClusterWorld } from './cluster-world.ts';

const ROUNDS = 12;

/** Replaces all rows with fewer or more rows of this generation. Large ones have overflow pages. */
const rewriteSql = (generation: number, random: SeededRandom): string => `BEGIN; DELETE FROM t;
  WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${1 + random.below(60)})
  INSERT INTO t SELECT '<${generation}>' || printf('%.*c', i * ${random.below(200)}, 'x') || '<${generation}>' FROM n; COMMIT`;

async function play(world: ClusterWorld, random: SeededRandom, outcomes: Set<string>): Promise<void> {
  const { clientHost: host, servers } = world;
  await world.found();
  await host.files.makeDirectory('/exports');
  const db = Client.create({ servers, database: 'app.db' }, host);
  await db.exec('CREATE TABLE t (v); CREATE INDEX i ON t (v)');
  for (let round = 0; round < ROUNDS; round++) {
    const [acknowledged, concurrent] = [2 * round, 2 * round + 1];
    await db.exec(rewriteSql(acknowledged, random));
    const victim = random.chance(0.5) ? world.leader() : undefined;
    const path = `/exports/${round}.db`;
    const [exported] = await Promise.allSettled([
      exportDatabase({ host, servers, database: 'app.db', path, force: false, onProgress() {} }),
      db.exec(rewriteSql(concurrent, random)),
      world.sleep(random.below(15)).then(() => victim?.end('kill')),
    ]);
    outcomes.add(exported.status);
    if (exported.status === 'rejected') {
      assert.ok(victim !== undefined && exported.reason instanceof DqliteError, exported.reason);
      assert.deepEqual(await host.files.list('/exports'), []);
    } else {
      const file = await host.files.open(path, { mode: 'read' });
      const content = Buffer.alloc(await file.size());
      file.blocking().read(content, 0);
      await file.close();
      await host.files.remove(path);
      const generations = [...new Set(content.toString('latin1').match(/(?<=<)\d+(?=>)/g))].map(Number);
      assert.ok(generations.length === 1 && generations[0]! >= acknowledged, `round ${round}: ${generations.join()}`);
      const copy = new Database(content);
      assert.equal(copy.pragma('integrity_check', { simple: true }), 'ok');
      copy.close();
    }
    await victim?.start();
    await world.sleep(3000);
  }
}

test('an export has one committed state and no deleted row, or leaves no file', async () => {
  const outcomes = new Set<string>();
  for (const seed of seeds(4)) {
    const options = { seed, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 };
    const world = new ClusterWorld({ ...options, fileLatencyMs: () => 0.1, latencyMs: () => 1 }, () => {});
    await world.scheduler
      .run(Promise.race([play(world, new SeededRandom(seed), outcomes), world.violation]))
      .catch((cause: unknown) => assert.fail(new Error(`SEED=${seed}`, { cause })));
  }
  if (USES_DEFAULT_SEEDS) assert.equal(outcomes.size, 2);
});
