/** Each test plants a bug in undo, and checks that an invariant stops it before it costs a row. */

import assert from 'node:assert/strict';
import { after, test, type TestContext } from 'node:test';
import { TransferConnection } from '../../src/recovery/transfer/server-connection.ts';
import type { UndoPlan } from '../../src/recovery/undo/plan.ts';
import { UndoPlanner } from '../../src/recovery/undo/planner.ts';
import { UndoScene } from '../support/archive/undo.ts';
import { TestCluster } from '../support/cluster/cluster.ts';

const cluster = await TestCluster.start({ after }, 1);

const SETUP = `CREATE TABLE t (id INTEGER PRIMARY KEY, v); CREATE TABLE child (id REFERENCES t ON DELETE CASCADE);
  CREATE TRIGGER cleanup AFTER DELETE ON t BEGIN DELETE FROM child; END;
  INSERT INTO t VALUES (1, 'old'); INSERT INTO child VALUES (1)`;
const ACCIDENT = "UPDATE t SET v = 'wrong'";

function changePlans(t: TestContext, change: (plan: UndoPlan) => UndoPlan): void {
  const { plan } = UndoPlanner.prototype;
  t.mock.method(UndoPlanner.prototype, 'plan', async function (this: UndoPlanner) {
    return change(await plan.call(this));
  });
}

async function assertAborted(scene: UndoScene, work: () => Promise<unknown>, message: RegExp): Promise<void> {
  const sql = 'SELECT * FROM t UNION ALL SELECT id, 0 FROM child UNION ALL SELECT name, sql FROM sqlite_schema';
  const before = await scene.rows(sql);
  await assert.rejects(work, { name: 'AssertionError', message });
  assert.deepEqual(await scene.rows(sql), before);
  await scene.close();
}

for (const [lost, message] of [
  ['PRAGMA foreign_keys', /no foreign key actions/],
  ['DROP trigger', /fires no triggers: t/],
] as const) {
  test(`aborts an undo whose ${lost} had no effect`, async t => {
    const scene = await UndoScene.play(cluster, SETUP, ACCIDENT);
    const { exec } = TransferConnection.prototype;
    t.mock.method(
      TransferConnection.prototype,
      'exec',
      async function (this: TransferConnection, ...args: Parameters<typeof exec>) {
        if (!args[0].startsWith(lost)) await exec.apply(this, args);
      },
    );
    await assertAborted(scene, () => scene.undo({ tables: ['t'] }), message);
  });
}

for (const missing of [false, true]) {
  test(`aborts an undo that would overwrite another table, with missing: ${missing}`, async t => {
    const scene = await UndoScene.play(cluster, SETUP, ACCIDENT);
    changePlans(t, plan => ({ ...plan, exactTables: plan.comparison.historical.schema.tables }));
    const message = missing ? /overwrites no table: t/ : /only the requested tables: t/;
    await assertAborted(scene, () => scene.undo({ tables: ['child'], missing }), message);
  });
}

test('aborts a revert whose plan has missed a later write', async t => {
  const scene = await UndoScene.play(cluster, SETUP, ACCIDENT);
  await scene.endEntry();
  let stale: UndoPlan | undefined;
  changePlans(t, plan => (stale ??= plan));
  t.mock.method(UndoPlanner.prototype, 'prepare', async function (this: UndoPlanner) {
    await this.plan();
    await scene.db.exec("UPDATE t SET v = 'later'");
  });
  await assert.rejects(scene.revert(), /a revert keeps later writes: t/);
  assert.deepEqual(await scene.rows('SELECT v FROM t'), ['later']);
  await scene.close();
});

for (const [key, old, newer] of [
  ['k COLLATE NOCASE', "'a'", "'A'"],
  ['k COLLATE RTRIM', "'a'", "'a '"],
  ['k', '1', '1.0'],
]) {
  test(`restoring the missing key ${old} keeps a newer row with the equal key ${newer}`, async () => {
    const scene = await UndoScene.play(
      cluster,
      `CREATE TABLE t (${key} PRIMARY KEY, v) WITHOUT ROWID; INSERT INTO t VALUES (${old}, 'old')`,
      `DELETE FROM t; INSERT INTO t VALUES (${newer}, 'newer')`,
    );
    await scene.undo({ tables: ['t'], missing: true });
    assert.deepEqual(await scene.rows('SELECT v FROM t'), ['newer']);
    await scene.close();
  });
}

test('aborts an undo that mistakes an existing row for one that it has inserted', async t => {
  const setup =
    "CREATE TABLE t (k PRIMARY KEY, v) WITHOUT ROWID; CREATE TABLE child (id); INSERT INTO t VALUES (1, 'old')";
  const scene = await UndoScene.play(cluster, setup, "REPLACE INTO t VALUES (1.0, 'newer')");
  changePlans(t, plan => {
    plan.missingRows.restorableIds(plan.missingRowTables[0]!).add('1');
    return plan;
  });
  await assertAborted(scene, () => scene.undo({ tables: ['t'], missing: true }), /deletes no existing row: t/);
});
