/**
 * knex rebuilds a table in one transaction on three nodes. `REBUILD_MB=1000` runs it at full size with default options,
 * and `REBUILD_DRIVER=better-sqlite3` on the synchronous driver.
 */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { clusterStatus } from '../../src/client/cluster/index.ts';
import { nodejsHost } from '../../src/base/host/index.ts';
import { CLIENTS } from '../support/builds/packages.ts';
import { run } from '../support/child.ts';
import { ServedCluster } from '../support/cluster/cluster.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const { REBUILD_MB, REBUILD_DRIVER = 'sqlite3' } = process.env;
/** A row and its index entry take 1 kB. */
const ROWS = 1000 * Number(REBUILD_MB ?? 40);
const BATCH = 20_000;
/** The small table must exceed the time limit of the main thread too. */
const OPTIONS = REBUILD_MB === undefined ? ['--max-step-ms', '500'] : [];
const DEADLINE_MS = 120_000 + 2 * ROWS;

test('knex rebuilds a large table in one transaction without causing an election or blocking reads', async t => {
  const cluster = await ServedCluster.start(t, 3, OPTIONS);
  const db = await cluster.client('rebuild.db');
  await db.exec(
    'CREATE TABLE event (id INTEGER PRIMARY KEY, uid TEXT, body TEXT); CREATE UNIQUE INDEX uids ON event (uid)',
  );
  for (let filled = 0; filled < ROWS; filled += BATCH) {
    await db.exec(`WITH RECURSIVE n(i) AS (SELECT ${filled} + 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${filled + BATCH})
      INSERT INTO event SELECT i, printf('%020d', i), hex(randomblob(460)) FROM n`);
  }
  const term = async (): Promise<number> => {
    let found: number | undefined;
    const isKnown = async (): Promise<boolean> =>
      (found = (await clusterStatus(nodejsHost(), cluster.servers)).term) !== undefined;
    await until(isKnown, 'a node reports its term');
    return found!;
  };
  const before = await term();
  const leader = await cluster.leader();
  const { address, directory } = cluster.members.find(member => member !== leader)!;
  const env = { ...process.env, DQLITE_ADDRESS: address, DQLITE_DIRECTORY: directory };
  const program = [path.join(CLIENTS, 'knex-rebuild.mjs'), REBUILD_DRIVER];
  const startMs = performance.now();
  let isOver = false;
  const migration = run(t, process.execPath, program, { cwd: temporaryDirectory(t), env, deadlineMs: DEADLINE_MS });
  void migration.then(
    () => (isOver = true),
    () => (isOver = true),
  );
  const readMs: number[] = [];
  for (; !isOver; await setTimeout(20)) {
    const sentMs = performance.now();
    assert.deepEqual(await db.query('SELECT max(id) AS id FROM event'), [{ id: ROWS }]);
    readMs.push(performance.now() - sentMs);
  }
  const { code, stderr } = await migration;
  assert.equal(code, 0, stderr);
  readMs.sort((a, b) => a - b);
  const ms = (share: number): number => Math.round(readMs[Math.floor(share * (readMs.length - 1))]!);
  t.diagnostic(
    `${Math.round(performance.now() - startMs)} ms, ${readMs.length} reads: median ${ms(0.5)} ms, p99 ${ms(0.99)} ms, max ${ms(1)} ms`,
  );
  assert.equal(await term(), before, 'no election');
  const required = `SELECT "notnull" AS required, (SELECT count(*) FROM event) AS rows FROM pragma_table_info('event') WHERE name = 'body'`;
  assert.deepEqual(await db.query(required), [{ required: 1, rows: ROWS }]);
});
