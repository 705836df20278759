/** C dqlite can create FTS3 and FTS4 tables, which the built-in SQLite cannot. */

import { before, test } from 'node:test';
import { run } from '../support/child.ts';
import { needPrograms } from '../support/cluster/peers.ts';
import { assertClassified } from '../support/shadow-tables.ts';

before(() => needPrograms('sqlite3'));

test('finds exactly the shadow tables that FTS3 and FTS4 create', async t => {
  const tablesAfter = async (sql: string): Promise<string[]> => {
    const { stdout } = await run(t, 'sqlite3', [
      ':memory:',
      sql,
      "SELECT name FROM sqlite_schema WHERE type = 'table'",
    ]);
    return stdout.trim().split('\n');
  };
  for (const module of ['fts3', 'FTS4'])
    for (const list of ['', '(content, b DECIMAL(1, 2))', "(a, content='')", '(a, CONTENT=x)', '(a, matchinfo=fts3)'])
      await assertClassified(module + list, tablesAfter);
});
