/**
 * A failed statement has the same effect as in stock SQLite in autocommit mode, whether it runs in a write group, with
 * RETURNING, or inside a transaction. Compares random statements that fail partway with a plain connection of the same build.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defaultEngineOptions } from '../../../src/core/engine/index.ts';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import { StockDatabase } from '../../../src/core/sqlite/sqlite.test.helpers.ts';
import { EngineWorld, type EngineClient, type Outcome } from '../../support/engine/engine-world.ts';
import { FIRST_SEED, seedCount, USES_DEFAULT_SEEDS } from '../../support/seeds.ts';

const SEEDS = seedCount(80);
const ROUNDS = 12;
const MAX_VALUE_BYTES = 100_000;

const trigger = (time: string, action: string): string =>
  `CREATE TABLE t (id INTEGER PRIMARY KEY, a, b); CREATE TRIGGER look ${time} UPDATE ON t BEGIN
     INSERT INTO log VALUES (new.id); SELECT ${action} WHERE new.a = 13; END;
   CREATE TRIGGER look2 ${time} INSERT ON t BEGIN INSERT INTO log VALUES (new.id); SELECT ${action} WHERE new.a = 13; END`;

/** Tables with the columns id, a and b. */
const TABLES = [
  'CREATE TABLE t (id INTEGER PRIMARY KEY, a, b)',
  'CREATE TABLE t (id INTEGER PRIMARY KEY, a INT, b ANY) STRICT',
  'CREATE TABLE t (id INTEGER PRIMARY KEY, a TEXT, b INT, g INT AS (a) STORED) STRICT',
  'CREATE TABLE t (id INTEGER PRIMARY KEY, a INT, b) WITHOUT ROWID',
  'CREATE TABLE t (id INTEGER PRIMARY KEY, a UNIQUE, b NOT NULL)',
  'CREATE TABLE t (id INTEGER PRIMARY KEY, a CHECK (a <> 13), b NOT NULL ON CONFLICT IGNORE)',
  'CREATE TABLE t (id INTEGER PRIMARY KEY, a INT, b INT, g INT AS (a + b) CHECK (abs(a) < 90)); CREATE INDEX i ON t (g, abs(b))',
  'CREATE TABLE t (id INTEGER PRIMARY KEY, a REFERENCES p, b)',
  'CREATE TABLE t (id INTEGER PRIMARY KEY, a REFERENCES p DEFERRABLE INITIALLY DEFERRED, b)',
  'CREATE VIRTUAL TABLE t USING rtree_i32(id, a, b)',
  'CREATE VIRTUAL TABLE t USING fts5(id, a, b)',
  ...['AFTER', 'BEFORE'].flatMap(time =>
    ["RAISE(ABORT, 'no')", "RAISE(FAIL, 'no')", "RAISE(ROLLBACK, 'no')", 'RAISE(IGNORE)', "json('{')"].map(action =>
      trigger(time, action),
    ),
  ),
] as const;

/** Many of these values make a statement fail on some table. */
const CONSTANTS = [
  'NULL',
  "'x'",
  '1',
  '3',
  '13',
  '99',
  '-9223372036854775807 - 1',
  'abs(-9223372036854775807 - 1)',
  "json('{')",
  "(SELECT value FROM json_each('{'))",
  '(SELECT sum(x) FROM (SELECT 9223372036854775807 AS x UNION ALL SELECT 1))',
  '(SELECT x || x FROM long)',
  'zeroblob(3000000)',
  "'a' LIKE 'b' ESCAPE 'cd'",
] as const;
const VALUES = ['a', 'b', 'id + 1', "'x'", 'NULL', '13', ...CONSTANTS] as const;

const CONFLICTS = ['', '', '', '', ' OR ABORT', ' OR FAIL', ' OR IGNORE', ' OR REPLACE', ' OR ROLLBACK'] as const;

const SETUP = `CREATE TABLE log (id); CREATE TABLE other (a); CREATE TABLE p (id INTEGER PRIMARY KEY);
  INSERT INTO p VALUES (1), (2), (3), (4), (5); CREATE TABLE long AS SELECT hex(zeroblob(30000)) AS x`;
const ROWS = 'INSERT INTO t (id, a, b) VALUES (1, 1, 1), (2, 2, 2), (3, 3, 3), (4, 4, 4), (5, 5, 5)';
const CONTENTS = ['SELECT id, a, b FROM t ORDER BY id, a, b', 'SELECT id FROM log', 'SELECT a FROM other'] as const;

/** A statement that may fail after it has changed some rows. */
function statement(random: SeededRandom): string {
  const conflict = random.pick(CONFLICTS);
  const sometimes = `CASE id WHEN ${1 + random.below(5)} THEN ${random.pick(VALUES)} ELSE ${random.pick(['a', 'b', 'id + 9', ...VALUES])} END`;
  const target = random.pick(['a', 'a', 'b', 'id']);
  switch (random.below(5)) {
    case 0: {
      const first = 6 + random.below(3);
      return `INSERT${conflict} INTO t (id, a, b) VALUES (${first}, 6, 6), (${random.pick(CONSTANTS)}, 7, 7)`;
    }
    case 1:
      return `INSERT${conflict} INTO t (id, a, b) SELECT id + ${random.below(7)}, ${sometimes}, b FROM t`;
    case 2:
      return `DELETE FROM t WHERE ${sometimes}`;
    default:
      return `UPDATE${conflict} t SET ${target} = ${sometimes}`;
  }
}

const describe = (outcome: Outcome): string =>
  outcome.kind === 'failure' ? `${outcome.code} ${outcome.message}` : 'done';

/** SQLITE_TOOBIG rolls back the whole transaction if SQLite keeps no journal for the statement. Changes nothing. */
function endsTransaction(stock: StockDatabase, sql: string): boolean {
  stock.attempt('BEGIN');
  stock.attempt(sql);
  return stock.attempt('ROLLBACK').code !== undefined;
}

type Mode = 'group' | 'returning' | 'transaction';

test('a statement that fails midway leaves the same data as in stock SQLite', async t => {
  const sqlite = { ...defaultEngineOptions.sqlite, maxValueBytes: MAX_VALUE_BYTES };
  const world = await EngineWorld.create({ sqlite });
  const failures = new Map<string, number>();
  for (let seed = FIRST_SEED; seed < FIRST_SEED + SEEDS; seed++) {
    const random = new SeededRandom(seed);
    const table = random.pick(TABLES);
    const mode = random.pick<Mode>(['group', 'group', 'returning', 'transaction']);
    const stock = new StockDatabase(world.engine.sqlite, MAX_VALUE_BYTES);
    const name = `seed ${seed}`;
    const [client, before, after] = world.connectMany(name, 3) as [EngineClient, EngineClient, EngineClient];
    for (const sql of [SETUP, table, ROWS]) {
      assert.equal(describe(world.exec(client, sql)), 'done', sql);
      assert.equal(stock.attempt(sql).message, undefined);
    }
    const isVirtual = table.includes('VIRTUAL');
    for (let round = 0; round < ROUNDS; round++) {
      let sql = statement(random);
      // These end a transaction, or fail when it ends.
      if (mode === 'transaction' && /ROLLBACK|DEFERRED/.test(sql + table)) continue;
      if (mode === 'transaction' && endsTransaction(stock, sql)) {
        world.exec(client, 'BEGIN; INSERT INTO other VALUES (1)');
        assert.match(describe(world.exec(client, sql)), /^18 /, sql);
        assert.match(describe(world.exec(client, 'INSERT INTO other VALUES (2)')), /^516 .* rolled back/, sql);
        assert.equal(describe(world.exec(client, 'ROLLBACK')), 'done');
        assert.deepEqual(world.query(client, CONTENTS[2]), stock.attempt(CONTENTS[2]).rows, sql);
        continue;
      }
      if (mode === 'returning' && !isVirtual) sql += ' RETURNING id';
      const texts = ['INSERT INTO other VALUES (1)', sql, 'INSERT INTO other VALUES (2)'];
      const theirs = texts.map(text => stock.attempt(text))[1]!;
      let ours: Outcome;
      if (mode === 'transaction') {
        world.exec(client, `BEGIN; ${texts[0]}`);
        ours = world.exec(client, sql);
        assert.equal(describe(world.exec(client, `${texts[2]}; COMMIT`)), 'done');
      } else {
        const clients = [before, client, after] as const;
        for (const [index, text] of texts.entries()) {
          if (text.endsWith('RETURNING id')) clients[index]!.query(text);
          else clients[index]!.exec(text);
        }
        world.settle();
        const [first, second, third] = clients.map(one => one.take());
        assert.equal(describe(first!), 'done');
        assert.equal(describe(third!), 'done');
        ours = second!;
      }
      const where = `SEED=${seed}, ${mode}\n${table}\n${sql}`;
      const wanted = theirs.code === undefined ? 'done' : `${theirs.code} ${theirs.message}`;
      assert.equal(describe(ours), wanted, where);
      for (const content of CONTENTS) {
        assert.deepEqual(world.query(client, content), stock.attempt(content).rows, `${where}\n${wanted}\n${content}`);
      }
      if (theirs.code !== undefined) failures.set(wanted, (failures.get(wanted) ?? 0) + 1);
    }
    stock.close();
    for (const one of [client, before, after]) one.close();
  }
  t.diagnostic(`${SEEDS} seeds; failures: ${JSON.stringify(Object.fromEntries(failures))}`);
  world.close();
  if (!USES_DEFAULT_SEEDS) return;
  const codes = new Set([...failures.keys()].map(failure => Number.parseInt(failure, 10)));
  for (const code of [1, 18, 19, 20, 275, 787, 1299, 1555, 1811, 2067, 3091]) {
    assert.ok(codes.has(code), `no statement failed with ${code}`);
  }
});
