/** Neither an export nor the hook's copy of a database holds deleted rows. */

import assert from 'node:assert/strict';
import { readFileSync, renameSync, rmSync } from 'node:fs';
import { test } from 'node:test';
import { freePort } from '../support/ports.ts';
import { Machine, outputOf, valuesIn } from './machine.ts';

test('the copy and an export hold no deleted row, and the hook recognizes an export at the path', async t => {
  const machine = new Machine(t, `127.0.0.1:${await freePort()}`);
  const application = machine.start(`
    const db = new Database('data/app.db');
    db.exec("CREATE TABLE t (a); WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 2000) INSERT INTO t SELECT 'private ' || i FROM n");
    db.exec("INSERT INTO t VALUES ('kept'); DELETE FROM t WHERE a <> 'kept'");
    fs.copyFileSync('data/app.db', 'copy.db');
    console.log('copied');
    process.stdin.on('end', () => process.exit()).resume();`);
  await application.line(/^copied$/, 60_000);
  await outputOf(machine.command(['export', 'app.db', 'export.db']));
  await outputOf(machine.command(['export', '--match', 'app*', 'all']));
  for (const name of ['copy.db', 'export.db', 'all/app.db']) {
    assert.ok(!readFileSync(machine.at(name)).includes('private'), name);
    assert.deepEqual(valuesIn(machine.at(name)), ['kept']);
  }
  application.input('');
  await outputOf(application);

  // Without its record of the copy, the hook compares the file with the database.
  rmSync(machine.at('dqlite-data/published'), { recursive: true });
  renameSync(machine.at('export.db'), machine.file);
  assert.match(await outputOf(machine.start("new Database('data/app.db').close()")), /The cluster has its data/);
});
