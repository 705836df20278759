/** Undo and revert in tables that have gained columns since. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { UndoScene } from '../support/archive/undo.ts';
import { TestCluster } from '../support/cluster/cluster.ts';

const MISSING = { tables: ['t'], missing: true };
const ROWS = "INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c')";
const KEYED = `CREATE TABLE t (id INTEGER PRIMARY KEY, v); ${ROWS}`;

/** Returns a function that plays `entry` as the commit to revert, and then `later`. */
async function start(t: TestContext): Promise<(setup: string, entry: string, later: string) => Promise<UndoScene>> {
  const cluster = await TestCluster.start(t, 1);
  return async (setup, entry, later) => {
    const scene = await UndoScene.play(cluster, setup, entry);
    t.after(() => scene.close());
    await scene.endEntry();
    await scene.db.exec(later);
    return scene;
  };
}

test('deleted rows return once, with the defaults of newer columns', async t => {
  const play = await start(t);
  const later = `ALTER TABLE t ADD n INTEGER NOT NULL DEFAULT '7' CHECK (n > id); ALTER TABLE t ADD "a, b" ANY;
    ALTER TABLE t ADD twice INTEGER AS (2 * id); CREATE UNIQUE INDEX newer ON t ("a, b"); UPDATE t SET n = 8`;
  for (const definition of [
    '(id INTEGER PRIMARY KEY AUTOINCREMENT, v)',
    '(id, v /* , */, PRIMARY KEY (id), UNIQUE (v)) WITHOUT ROWID',
    '(id INT PRIMARY KEY, v TEXT) STRICT',
    '(id, v)',
  ]) {
    for (const operation of ['revert', 'undo'] as const) {
      const scene = await play(`CREATE TABLE t ${definition}; ${ROWS}`, 'DELETE FROM t WHERE id < 3', later);
      const run = (): Promise<string[]> => (operation === 'revert' ? scene.revert() : scene.undo(MISSING));
      const what = `${operation} in ${definition}`;
      const notes = ['t: restored rows get the default of each newer column: n, a, b'];
      if (operation === 'undo') notes.unshift('the index newer on t is newer than the restore point and will be kept');
      assert.deepEqual(await run(), notes, what);
      const rows = await scene.rows('SELECT id, v, quote(n), twice FROM t ORDER BY id');
      assert.deepEqual(rows, ['1|a|7|2', '2|b|7|4', '3|c|8|6'], what);
      await scene.db.exec('UPDATE t SET n = 9');
      await run();
      assert.deepEqual(await scene.rows('SELECT id, n FROM t ORDER BY id'), ['1|9', '2|9', '3|9'], what);
      await scene.assertSound();
    }
  }
});

test('a value in a newer column counts as a later write', async t => {
  const play = await start(t);
  const entry = "UPDATE t SET v = 'bad' WHERE id < 3; INSERT INTO t VALUES (10, 'x'), (11, 'y')";
  const scene = await play(
    KEYED,
    entry,
    "ALTER TABLE t ADD n TEXT DEFAULT 0; UPDATE t SET n = 'later' WHERE id IN (2, 11)",
  );
  const preview = await scene.previewRevert({ allOrNothing: true });
  assert.deepEqual(preview.helpfulOptions, ['merge', 'allOrNothing']);
  assert.deepEqual(await scene.revert({ trustKeys: true }), [
    't: some rows are not reverted because later writes changed other columns of them (to revert them too, use the "merge" option): id 2',
    't: some rows are not reverted because later writes changed them: id 11',
  ]);
  assert.deepEqual(await scene.rows('SELECT * FROM t'), ['1|a|0', '2|bad|later', '3|c|0', '11|y|later']);
  await scene.revert({ merge: true });
  assert.deepEqual(await scene.rows('SELECT * FROM t'), ['1|a|0', '2|b|later', '3|c|0', '11|y|later']);
});

test('a row whose default would violate a newer unique index is skipped', async t => {
  const play = await start(t);
  const later = 'ALTER TABLE t ADD n DEFAULT 0; CREATE UNIQUE INDEX newer ON t (n)';
  const scene = await play(KEYED, 'DELETE FROM t WHERE id < 3', later);
  for (const { notes } of [await scene.previewRevert(), await scene.preview(MISSING)])
    assert.match(notes.join(), /UNIQUE values are already in use: id 1; id 2/);
});

test('rows are not restored after any other change of the definition', async t => {
  const play = await start(t);
  for (const later of [
    'ALTER TABLE t ADD n NOT NULL',
    'ALTER TABLE t ADD n DEFAULT CURRENT_TIMESTAMP',
    'ALTER TABLE t ADD n DEFAULT 9 REFERENCES t',
    'DROP TABLE t; CREATE TABLE t (id INTEGER PRIMARY KEY, v, rowid)',
    'ALTER TABLE t ADD n AS (v); CREATE UNIQUE INDEX newer ON t (n)',
    'ALTER TABLE t RENAME v TO w; ALTER TABLE t ADD v',
    'DROP TABLE t; CREATE TABLE t (id INTEGER PRIMARY KEY, v INTEGER, n)',
    'DROP TABLE t; CREATE TABLE t (id INTEGER PRIMARY KEY, v, n, CHECK (n IS NOT NULL))',
  ]) {
    const scene = await play(KEYED, 'DELETE FROM t', later);
    for (const run of [() => scene.revert(), () => scene.undo(MISSING)])
      await assert.rejects(run, { message: /^t was altered/, hint: /dqlite-node fork / }, later);
  }
});
