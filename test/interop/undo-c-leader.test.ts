/** A C leader has a different SQLite version and accepts no file uploads, so even a whole database is restored with SQL. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MixedCluster } from '../support/cluster/mixed-cluster.ts';
import { needPrograms } from '../support/cluster/peers.ts';
import { UndoScene } from '../support/archive/undo.ts';

const SETUP = `CREATE TABLE note (id INTEGER PRIMARY KEY AUTOINCREMENT, body TEXT, at DATETIME); CREATE VIEW bodies AS SELECT body FROM note;
  CREATE VIRTUAL TABLE search USING fts5(body, content=note);
  CREATE TRIGGER added AFTER INSERT ON note BEGIN INSERT INTO search (rowid, body) VALUES (new.id, new.body); END;
  INSERT INTO note (body, at) VALUES ('green tea', 1), ('black tea', '2026-12-24')`;
/** No trigger removes deleted notes from the index. */
const STALE =
  'search has stale entries for rows that were replaced or deleted without firing its triggers, so it will be rebuilt';

test('undo works while a C node leads', async t => {
  needPrograms('dqlite-demo');
  const mixed = await MixedCluster.start(t, ['c']);
  const cluster = { servers: mixed.addresses, admin: mixed.admin, client: (name: string) => mixed.client(name) };
  for (const [options, ...notes] of [
    [{}],
    [{ tables: ['note'] }, STALE],
    [{ tables: ['note'], missing: true }],
  ] as const) {
    const scene = await UndoScene.play(
      cluster,
      SETUP,
      'DROP VIEW bodies',
      'DELETE FROM note WHERE id = 1',
      'DROP TRIGGER added',
    );
    assert.deepEqual(await scene.undo(options), notes);
    assert.deepEqual((await scene.preview()).differences, []);
    assert.deepEqual(await scene.rows("SELECT body FROM search('tea') JOIN bodies USING (body)"), [
      'green tea',
      'black tea',
    ]);
    await scene.assertSound();
    await scene.close();
  }

  // Only C dqlite has FTS4. Its shadow tables are restored like ordinary tables.
  const setup = "CREATE VIRTUAL TABLE old USING fts4(body); INSERT INTO old VALUES ('tea')";
  const scene = await UndoScene.play(cluster, setup, 'DELETE FROM old');
  await scene.undo();
  assert.deepEqual(await scene.rows("SELECT body FROM old WHERE old MATCH 'tea'"), ['tea']);
  await scene.close();
});
