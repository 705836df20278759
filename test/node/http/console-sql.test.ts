/** The SQL that the console inspects and generates. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { JsonValue } from '../../../src/node/console/page/responses.ts';
import { pageQuery, parseRow } from '../../../src/node/console/page/select.ts';
import { unfilteredVerb } from '../../../src/node/console/page/unfiltered.ts';
import { ask, httpNode } from '../../support/http/http.ts';

test('the console recognizes an UPDATE or DELETE without a top-level WHERE clause', () => {
  for (const sql of [
    '; update t set a = 1;',
    'DELETE FROM t WHERE a; UPDATE t SET a = 1',
    'UPDATE t SET a = (SELECT b FROM u WHERE c)',
    `UPDATE t SET "where" = 'it''s where', [where] = :where, where_ = 1 -- WHERE a`,
    'WITH c AS (SELECT 1 WHERE 1) UPDATE t SET a = 1 /* WHERE */',
  ]) {
    assert.equal(unfilteredVerb(sql), 'UPDATE', sql);
  }
  assert.equal(unfilteredVerb('-- note\nDELETE FROM t RETURNING *'), 'DELETE');
  for (const sql of [
    "UPDATE t SET a = ';(' WHERE(b)",
    'delete from t\nwhere a',
    'WITH c AS (SELECT 1) INSERT INTO t VALUES (1) ON CONFLICT DO UPDATE SET a = 1',
    'CREATE TRIGGER r AFTER UPDATE ON t BEGIN DELETE FROM u; END',
    'EXPLAIN DELETE FROM t',
    '',
  ]) {
    assert.equal(unfilteredVerb(sql), undefined, sql);
  }
});

test('the table browser filters by exact values, shortens large ones, and sorts with an index', async t => {
  const address = await httpNode(t);
  const post = async (route: string, body: object): Promise<JsonValue[][]> => {
    const { status, text } = await ask(address, `/app/${route}`, { body: JSON.stringify(body) });
    assert.equal(status, 200, text);
    return (JSON.parse(text) as { rows: JsonValue[][] }).rows;
  };
  await post('execute', {
    sql: `CREATE TABLE "a""b" ("x y" TEXT, v); CREATE INDEX i ON "a""b" ("x y"); INSERT INTO "a""b" VALUES
      ('50%', 9007199254740993), ('507', 1.5), ('007', zeroblob(100000)), (NULL, hex(zeroblob(100000))),
      ('a' || char(0) || 'b', 9223372036854775807), ('small', x'00ff')`,
  });
  const columns = [
    { column: 'x y', declared: 'TEXT' },
    { column: 'v', declared: '' },
  ];
  const table = { columns, key: ['rowid'] };
  const found = async (column: string, operator: string, value = ''): Promise<unknown[]> => {
    const query = pageQuery('a"b', table, { filters: [{ column, operator, value }], sort: undefined, offset: 0 });
    return (await post('read', query)).map(row => parseRow(row, table).values);
  };
  const large = ['50%', { integer: '9007199254740993' }];
  assert.deepEqual(await found('x y', 'contains', '0%'), [large]);
  assert.deepEqual(await found('v', '=', '9007199254740993'), [large]);
  assert.deepEqual(await found('v', '=', '1.5'), [['507', 1.5]]);
  assert.deepEqual(await found('x y', '=', '007'), [['007', { bytes: 100_000 }]]);
  assert.deepEqual(await found('x y', 'is NULL'), [[null, { start: '0'.repeat(1000) }]]);
  assert.deepEqual(await found('v', '=', '9223372036854775807'), [['a\0b', { integer: '9223372036854775807' }]]);
  assert.deepEqual(await found('x y', '=', 'small'), [['small', { base64: 'AP8=' }]]);
  assert.equal((await found('x y', '≠', '007')).length, 5);
  await post('execute', {
    sql: `INSERT INTO "a""b" VALUES ('year', '2024'), ('year', '2026'), ('year', 2023), ('year', 2027)`,
  });
  for (const [operator, expected] of [
    ['>', ['2026', 2027]],
    ['≤', ['2024', 2023]],
  ] as const) {
    const years = (await found('v', operator, '2025')) as unknown[][];
    assert.deepEqual(
      years.flatMap(([name, year]) => (name === 'year' ? year : [])),
      expected,
    );
  }
  for (const sort of [undefined, { column: 'x y', isDescending: true }]) {
    const { sql } = pageQuery('a"b', table, { filters: [], sort, offset: 0 });
    assert.doesNotMatch(JSON.stringify(await post('query', { sql: `EXPLAIN QUERY PLAN ${sql}` })), /B-TREE/);
  }
});

test('a filter finds a value by the text that the table shows', async t => {
  const address = await httpNode(t);
  const post = async (route: string, body: object): Promise<string> =>
    (await ask(address, `/app/${route}`, { body: JSON.stringify(body) })).text;
  await post('execute', { sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY, v, name TEXT)' });
  await post('execute', {
    sql: "INSERT INTO t VALUES (1, 7, '7'), (2, '7', '007'), (3, x'00ff', x'01'), (4, -9e999, 'Inf'), (5, NULL, NULL)",
  });
  const columns = Object.entries({ id: 'INTEGER', v: '', name: 'TEXT' }).map(([column, declared]) => ({
    column,
    declared,
  }));
  const cases: [column: string, operator: string, value: string, ids: number[]][] = [
    ['v', '=', '7', [1, 2]],
    ['v', '≠', '7', [3, 4, 5]],
    ['v', '=', "x'00ff'", [3]],
    ['v', '=', '-Inf', [4]],
    ['v', '<', '7', [4]],
    ['name', '=', '007', [2]],
    ['name', '=', "x'01'", [3]],
    ['name', '=', 'Inf', [4]],
  ];
  for (const [column, operator, value, ids] of cases) {
    const selection = { filters: [{ column, operator, value }], sort: undefined, offset: 0 };
    const { rows } = JSON.parse(await post('read', pageQuery('t', { columns, key: ['id'] }, selection))) as {
      rows: number[][];
    };
    assert.deepEqual(
      rows.map(([id]) => id),
      ids,
      `${column} ${operator} ${value}`,
    );
  }
});
