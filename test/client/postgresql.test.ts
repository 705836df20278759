/** SQL and CSV files that come from PostgreSQL. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect, sql as tag } from '../../src/client/index.ts';
import type { Finished } from '../support/child.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { workspace } from '../support/client/migrations.ts';

const { address, database, directory } = workspace();
const ARRAYS = { rows: 'array' } as const;

test('an array binds $n by number in every kind of call', async () => {
  await using db = await connect({ servers: [address()], database: 'numbered' });
  await db.exec('CREATE TABLE t (a, b, c)');
  const sql = 'INSERT INTO t VALUES ($2, $1, $2)';
  await db.exec(sql, [1, 2]);
  await db.query(sql, { 1: 1, 2: 2 });
  await db.prepare(sql).run([1, 2]);
  await db.batch([{ sql, parameters: [1, 2] }, db.query(sql, [1, 2])]);
  await db.transaction(tx => tx.exec(sql, [1, 2]));
  assert.deepEqual(await db.query('SELECT *, count(*) FROM t GROUP BY a, b, c', [], ARRAYS), [[2, 1, 2, 6]]);
  assert.deepEqual(await db.query("SELECT $3, '$2', $1", [1, 2, 3], ARRAYS), [[3, '$2', 1]]);
  await assert.rejects(db.query('SELECT $2', [1]), /last parameter is \$2/);
  for (const other of ['?', '?1', ':a', '$0'])
    await assert.rejects(db.query(`SELECT $2, ${other}`, [1, 2]), /other forms/);
  await assert.rejects(db.query('SELECT $2::integer, $1', [1, 2]), { hint: /CAST/ });
});

test('$n can be mixed with other parameters if each number matches its position', async () => {
  await using db = await database();
  assert.deepEqual(await db.query('SELECT $1, ?, $3, $1', [1, 2, 3], ARRAYS), [[1, 2, 3, 1]]);
  assert.deepEqual(await db.query('SELECT $1::integer', [1], ARRAYS), [[1]]);
});

test("copies of a query's sql and parameters bind the same values in another call", async () => {
  await using db = await database();
  // A swap would hide a second reordering.
  const query = db.query('SELECT $2, $3, $1', [1, 2, 3]);
  const named = db.query(query.sql, { 1: 1, 2: 2, 3: 3 });
  const prepared = db.prepare(query.sql).query([1, 2, 3]);
  const embedded = [db.sql`${query} LIMIT 1`, tag`${tag`${named}`}`, tag.join([query]), tag.list([prepared])];
  for (const fragment of [query, named, prepared, query.with({}), ...embedded]) {
    assert.deepEqual(fragment.parameters, [1, 2, 3]);
    const { sql, parameters } = JSON.parse(JSON.stringify(fragment)) as typeof fragment;
    assert.deepEqual(await db.query(sql, parameters, ARRAYS), [[2, 3, 1]]);
    assert.deepEqual(await db.sql`${fragment}`.with(ARRAYS), [[2, 3, 1]]);
    assert.deepEqual(await db.sql`SELECT *, ${4} FROM (${fragment})`.with(ARRAYS), [[2, 3, 1, 4]]);
  }
  for await (const rows of query.with(ARRAYS).live()) {
    assert.deepEqual(rows, [[2, 3, 1]]);
    break;
  }
  await db.exec('CREATE TABLE copied (a, b, c)');
  await db.transaction(async tx => {
    const write = tx.query('INSERT INTO copied VALUES ($2, $3, $1)', [1, 2, 3]);
    await tx.exec(write.sql, write.parameters);
  });
  assert.deepEqual(await db.query('SELECT * FROM copied', [], ARRAYS), [[2, 3, 1]]);
});

test('numberedParameters: false binds $n in order of appearance', async () => {
  await using db = await connect({ servers: [address()], database: 'numbered', numberedParameters: false });
  const cycle = db.query('SELECT $2, $3, $1', [1, 2, 3], ARRAYS);
  assert.deepEqual([cycle.parameters, await cycle], [[1, 2, 3], [[1, 2, 3]]]);
  for (const sql of ['SELECT $2, $1', 'SELECT $3, ?']) assert.deepEqual(await db.query(sql, [1, 2], ARRAYS), [[1, 2]]);
});

test('ILIKE, now() and :: get a hint', async () => {
  await using db = await database();
  for (const [sql, hint] of [
    ["SELECT 1 FROM log WHERE n NOT ilike 'a'", /use LIKE/],
    ["SELECT n ILIKE 'a' FROM log", /use LIKE/],
    ['SELECT NOW()', /CURRENT_TIMESTAMP/],
    ['CREATE TABLE t (at TEXT DEFAULT now())', /CURRENT_TIMESTAMP/],
    ['SELECT n::text FROM log', /CAST/],
    ['SELECT n :: text FROM log', /CAST/],
    ["SELECT 'ilike now() ::' FROM FROM", undefined],
  ] as const) {
    await assert.rejects(db.query(sql), error => {
      assert.match(String((error as { hint?: string }).hint), hint ?? /^undefined$/, sql);
      return true;
    });
  }
  await assert.rejects(db.sql`SELECT ${1}::text`, { hint: /CAST/ });
});

test('.import --postgresql reads NULL, booleans and bytea, and is suggested when it is missing', async t => {
  const commandLine = new CommandLine(t);
  await using db = await connect({ servers: [address()], database: 'csv' });
  const load = (options: string, table: string, text: string): Promise<Finished> =>
    commandLine.run(['sql', '-s', address(), 'csv', `.import ${options} t.csv ${table}`], {
      cwd: directory({ 't.csv': text }),
    });
  await db.exec(
    `CREATE TABLE typed (a TEXT, b INTEGER, c BLOB) STRICT; CREATE TABLE loose (c BLOB); CREATE TABLE line (a TEXT UNIQUE)`,
  );
  const text = 't,t,\\x00ff\n"",f,\\x\n,,\n\n';
  assert.match((await load('', 'typed', text)).stderr, /line 1, column "b": .*nothing was imported\n.*--postgresql/);
  assert.match((await load('', 'line', 'x\n\n\ny\n')).stderr, /UNIQUE.*\n.*--null ''/);
  assert.match((await load('', 'loose', '\\x00\n')).stderr, /--postgresql/);
  assert.match((await load('--postgresql', 'typed', 'a,t,\\x0\n')).stderr, /line 1, column "c": .* hex format/);
  assert.match((await load('--postgresql', 'typed', ',,,x\n')).stderr, /has 4 fields/);
  assert.match((await load('--postgresql --trim', 'typed', text)).stderr, /cannot be combined/);
  assert.equal((await load('--postgresql', 'typed', text)).stderr, '');
  assert.deepEqual(await db.query('SELECT a, b, quote(c) FROM typed', [], ARRAYS), [
    ['t', 1, "X'00FF'"],
    ['', 0, "X''"],
    [null, null, 'NULL'],
  ]);
  await load('--postgresql', 'line', '\n \n""\n\n');
  assert.deepEqual((await db.query('SELECT a FROM line ORDER BY rowid', [], ARRAYS)).flat(), [null, ' ', '', null]);
});

test('.import --postgresql converts vectors, and reports the text format', async t => {
  const commandLine = new CommandLine(t);
  await using db = await connect({ servers: [address()], database: 'vectors' });
  const load = async (text: string): Promise<string> => {
    const args = ['sql', '-s', address(), 'vectors', '.import --postgresql --tsv t.tsv t'];
    return (await commandLine.run(args, { cwd: directory({ 't.tsv': text }) })).stderr;
  };
  await db.exec('CREATE TABLE t (a TEXT, b BLOB, c vector(1))');
  assert.equal(await load('[1]\t[1,-2e0]\t[2]\n"\\N"\t\t\n'), '');
  assert.match(await load('a\t[1e99]\t\n'), /line 1, column "b": element 1 of a vector is Infinity/);
  const detected = ['sql', '-s', address(), 'vectors', '.import --postgresql t.tsv t'];
  assert.match((await commandLine.run(detected, { cwd: directory({ 't.tsv': 'a\t\t\n' }) })).stderr, /FORMAT csv/);
  assert.match(await load('a\\nb\t\t\n\\N\t\t\n'), /line 1: \\n is stored as written.*\n.*line 2: \\N is a NULL/);
  assert.deepEqual(await db.query('SELECT a, hex(b), hex(c) FROM t', [], ARRAYS), [
    ['[1]', '0000803F000000C0', '00000040'],
    ['\\N', '', ''],
  ]);
});
