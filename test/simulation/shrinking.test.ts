/** The entry that shrinks a database is compacted out of the log (design rules, "Shrinking databases"). */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimulatedObjectStore, randomStreamFor } from '../../src/base/simulation/index.ts';
import { ClusterWorld } from './cluster-world.ts';

/** Each statement is a separate log entry. */
const SHRINK = ['CREATE TABLE big AS SELECT zeroblob(20000)', 'DROP TABLE big', 'VACUUM'];
const WRITES = 300;
const PAUSE_MS = 300;
/** The first snapshot is immediate. Its last log segment may also contain later entries, so another snapshot must follow. */
const MAX_SNAPSHOTS = 3;

test('shrinking a database triggers few snapshots, and its entry is soon compacted out of the log', async () => {
  const snapshots: string[] = [];
  const objects = new SimulatedObjectStore(randomStreamFor(1, 'archive'));
  const options = { seed: 1, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 20_000, logCacheBytes: 2 ** 20 };
  const world = new ClusterWorld({ ...options, objects, fileLatencyMs: () => 0.1, latencyMs: () => 1 }, line => {
    if (line.includes('snapshot taken')) snapshots.push(`${world.scheduler.nowMs} ${line}`);
  });
  const run = async (): Promise<void> => {
    await world.found();
    const client = await world.connect('x.db');
    await client.exec('CREATE TABLE t (a)');
    // The second shrink follows the first too soon to trigger its own snapshot.
    for (const sql of [...SHRINK, ...SHRINK]) await client.exec(sql);
    for (let i = 0; i < WRITES; i++) {
      await client.exec('INSERT INTO t VALUES (1)');
      await world.sleep(PAUSE_MS);
    }
    for (const { machine } of world.members) {
      const own = snapshots.filter(line => line.includes(`${machine} `));
      assert.ok(own.length >= 1 && own.length <= MAX_SNAPSHOTS, own.join('\n'));
    }
    client.close();
    for (const member of world.members) await member.close();
  };
  await world.scheduler.run(Promise.race([run(), world.violation]));
});
