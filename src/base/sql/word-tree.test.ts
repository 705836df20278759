import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MemoryConnection } from '../../drivers/sync/memory/connection.ts';
import { nameOf, parseWordTrees, sourceOf, splitAtCommas, type WordGroup } from './word-tree.ts';

test('splits a list into the columns that SQLite creates', t => {
  const db = new MemoryConnection({});
  t.after(() => db.close());
  const columns = [
    '"a,""(" DECIMAL(1, 2)',
    "[B)] DEFAULT ',)'",
    '`,` /* , */ CHECK (1 IN (1, (2)))',
    "'(' AS (max(1, 2))",
  ];
  const sql = `CREATE TABLE "(" (${columns.join(', -- ),\n')});`;
  db.exec(sql);
  const items = splitAtCommas(parseWordTrees(sql).at(-1) as WordGroup);
  const { rows } = db.rows(db.compile("SELECT name FROM pragma_table_xinfo('(')"), [], false, 100);
  assert.deepEqual(
    items.map(([name]) => nameOf(name)),
    rows.flat(),
  );
  assert.deepEqual(
    items.map(item => sourceOf(sql, item)),
    columns,
  );
});
