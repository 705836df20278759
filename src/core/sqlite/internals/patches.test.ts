/** Each patch has inputs that SQLite's original bytes get wrong. If a new build gets them all right, delete the patch. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { SQLITE_DONE, SQLITE_OK, SQLITE_ROW } from '../../../base/lib/sqlite-codes.ts';
import { WasmInstance } from './instance.ts';
import { applyPatch, PATCHES, type PatchName } from './patches.ts';
import { wasm } from './wasm.ts';

const OPEN_READWRITE_CREATE = 6;

interface Case {
  /** The first value of the last statement is the result. */
  readonly statements: readonly string[];
  readonly expected: string;
}

const numbers = (count: number): string => `WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${count})`;
const filler = (length: number): string => `printf('%.${length}c', 'x')`;

const TASKS = [
  'CREATE TABLE task (project INT, state INT, due INT)',
  'CREATE INDEX task_due ON task (project, state, due)',
  `${numbers(800)} INSERT INTO task SELECT i / 4, i % 2, iif(i = 9, NULL, 900 - i) FROM n`,
  'ANALYZE',
];
const READINGS = [
  'CREATE TABLE reading (day, isValid, n)',
  `${numbers(4)} INSERT INTO reading SELECT i, i > 1, 1 << i FROM n`,
];
const LATER_DAYS = 'OVER (ORDER BY day ROWS BETWEEN 1 FOLLOWING AND UNBOUNDED FOLLOWING)';

const CASES: Readonly<Record<PatchName, readonly Case[]>> = {
  seekScan: [
    { statements: [...TASKS, 'SELECT min(due) FROM task WHERE project = 2 AND state IN (0, 1)'], expected: '889' },
    {
      statements: [
        ...TASKS,
        'SELECT due FROM task WHERE project = 2 AND state IN (1, 2) ORDER BY state, due NULLS LAST',
      ],
      expected: '889',
    },
  ],
  deleteCursor: [
    {
      statements: [
        'CREATE TABLE request (n)',
        'CREATE TABLE page (url TEXT PRIMARY KEY, html TEXT, hits INT) WITHOUT ROWID',
        `CREATE TRIGGER evict AFTER INSERT ON request BEGIN
           DELETE FROM page WHERE url IN ('/', '/a') AND hits > 0; REPLACE INTO page VALUES ('/z', 1, 1); END`,
        `INSERT INTO page VALUES ('/b', ${filler(100_000)}, 1), ('/c', '', 1), ('/d', ${filler(480)}, 1), ('/e', ${filler(480)}, 1)`,
        ...Array.from({ length: 5 }, () => [
          `INSERT INTO page VALUES ('/a', ${filler(2000)}, 1 << 30)`,
          'INSERT INTO request VALUES (1)',
        ]).flat(),
        "SELECT group_concat(url, '') FROM page",
      ],
      expected: '/b/c/d/e/z',
    },
  ],
  windowSkip: [
    { statements: [...READINGS, `SELECT sum(n) FILTER (WHERE isValid) ${LATER_DAYS} FROM reading`], expected: '28' },
    {
      statements: [
        ...READINGS,
        `CREATE VIEW later AS SELECT count(*) FILTER (WHERE isValid) ${LATER_DAYS} AS n FROM reading`,
        'SELECT group_concat(n) FROM later',
      ],
      expected: '3,2,1,0',
    },
  ],
  negativeZero: [
    {
      statements: ['CREATE TABLE t (n INTEGER) STRICT', 'INSERT INTO t VALUES (0 * -1.5)', 'SELECT n FROM t'],
      expected: '0',
    },
    {
      statements: ['CREATE TABLE t (n DECIMAL)', "INSERT INTO t VALUES ('-0.00')", 'SELECT typeof(n) FROM t'],
      expected: 'integer',
    },
  ],
  subqueryOrder: [
    {
      statements: [
        'CREATE TABLE score (player, points)',
        "INSERT INTO score VALUES ('ann', 1), ('bob', 9), ('cy', 4)",
        `WITH ranked AS (SELECT DISTINCT player, points FROM score ORDER BY points DESC)
         SELECT player FROM ranked WHERE points = (SELECT max(points) FROM ranked) ORDER BY player`,
      ],
      expected: 'bob',
    },
  ],
  distinctFilter: [
    {
      statements: [
        'CREATE TABLE login (account INT, failed INT, note)',
        'CREATE INDEX login_account ON login (account, failed)',
        `${numbers(400)} INSERT INTO login SELECT i % 4, i > 390, '' FROM n`,
        'ANALYZE',
        'SELECT count(DISTINCT account) FILTER (WHERE failed) FROM login',
      ],
      expected: '4',
    },
  ],
};

function instanceWith(names: readonly PatchName[]): WasmInstance {
  const bytes = readFileSync(createRequire(import.meta.url).resolve('@sqlite.org/sqlite-wasm/sqlite3.wasm'));
  for (const name of names) applyPatch(bytes, PATCHES[name]);
  return new WasmInstance(new wasm.Module(bytes));
}

/** Returns the result of a case, or the message of the statement that fails. */
function resultOf(instance: WasmInstance, { statements }: Case): string {
  const { exports, heap, outPointer } = instance;
  exports.sqlite3_open_v2(instance.allocateText(':memory:'), outPointer, OPEN_READWRITE_CREATE, 0);
  const db = heap.uint32(outPointer);
  let result = '';
  for (const sql of ['PRAGMA page_size = 4096', ...statements]) {
    assert.equal(exports.sqlite3_prepare_v3(db, instance.allocateText(sql), -1, 0, outPointer, 0), SQLITE_OK, sql);
    const statement = heap.uint32(outPointer);
    const code = exports.sqlite3_step(statement);
    if (code === SQLITE_ROW) result = heap.string(exports.sqlite3_column_text(statement, 0)) ?? 'NULL';
    else if (code !== SQLITE_DONE) return heap.string(exports.sqlite3_errmsg(db))!;
    exports.sqlite3_finalize(statement);
  }
  return result;
}

for (const [name, cases] of Object.entries(CASES) as [PatchName, readonly Case[]][]) {
  test(`SQLite's original bytes have the fault that the patch ${name} avoids`, () => {
    for (const each of cases) assert.notEqual(resultOf(instanceWith([]), each), each.expected, each.statements.at(-1));
  });

  test(`the patch ${name} gives the right results, alone and in the module that a node loads`, () => {
    for (const each of cases) {
      assert.equal(resultOf(instanceWith([name]), each), each.expected);
      assert.equal(resultOf(new WasmInstance(), each), each.expected);
    }
  });
}
