/** `test/interop/shadow-tables.test.ts` covers the modules that are not built in. */

import { test } from 'node:test';
import { assertClassified } from '../../../test/support/shadow-tables.ts';
import { MemoryConnection } from '../../drivers/sync/memory/connection.ts';

function tablesAfter(sql: string): string[] {
  const db = new MemoryConnection({});
  try {
    db.exec(sql);
    const query = db.compile("SELECT name FROM sqlite_schema WHERE type = 'table'");
    return db.rows(query, [], false, 100).rows.map(([name]) => name as string);
  } finally {
    db.close();
  }
}

test('finds exactly the shadow tables that FTS5 creates', async () => {
  const contents = [
    '',
    ", content=''",
    ', CONTENT = using_content',
    ", c='x'",
    ", content='', contentless_unindexed=1",
  ];
  for (const columns of ['a', 'content, unindexed', 'a, b UNINDEXED', `"content=(,", [b] 'unindexed'`])
    for (const content of contents)
      for (const size of ['', ', columnsize=0', ", col = '0'", ', columnsize=0, columnsize=1'])
        await assertClassified(`FTS5(${columns}${content}${size})`, tablesAfter);
});

test('finds exactly the shadow tables that the other modules create', async () => {
  for (const using of ['rtree(id, a, b, +c DECIMAL(1, 2))', '"rtree_i32" (id, a, b);', 'fts5vocab(x, row)', 'dbstat'])
    await assertClassified(using, tablesAfter);
});
