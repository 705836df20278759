/**
 * `.import` of one table as saved by spreadsheets, on Windows or by hand. Each file loads correctly, or the error names the
 * option to use.
 */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { open } from 'node:fs/promises';
import path from 'node:path';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from '../../src/client/index.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { serve } from '../support/cluster/serve.ts';
import { SteadyWriter } from '../support/cluster/steady-writer.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const commandLine = new CommandLine({ after });
const folder = temporaryDirectory({ after });
const file = path.join(folder, 'people.csv');
const node = serve({ after }, { directory: temporaryDirectory({ after }) });
node.catch(() => {});
let count = 0;

const SAMPLE = 'id,name,paid\n1,"Lovelace, Ada",2.50\n2,Zoë,1250.75\n';
const RIGHT = [
  { id: '1', name: 'Lovelace, Ada', paid: '2.50' },
  { id: '2', name: 'Zoë', paid: '1250.75' },
];
const SEMICOLONS = 'id;name;paid\n1;Lovelace, Ada;2,50\n2;Zoë;1.250,75\n';

/** Imports a file into the table `t` of a new database. Returns what the shell printed about it, and the rows. */
async function load(
  content: string | Uint8Array,
  options = '',
  schema = '',
): Promise<{ readonly stderr: string; readonly rows: unknown }> {
  writeFileSync(file, content);
  const { address } = await node;
  const args = ['sql', '-s', address, `saved${count++}.db`, '--json'];
  const input = `${schema}\n.import ${options} ${file} t\nSELECT * FROM t;\n`;
  const { stdout, stderr, code } = await commandLine.run(args, { input });
  assert.equal(code, stdout === '' ? 1 : 0, stderr);
  return { stderr, rows: stdout === '' ? undefined : JSON.parse(stdout) };
}

const windows1252 = Buffer.from(SAMPLE, 'latin1');

/** The sample in other forms, with the options that it needs. */
const LOADED: readonly (readonly [name: string, content: string | Uint8Array, options?: string])[] = [
  ['the unmodified sample', SAMPLE],
  ['a file with CRLF and a byte-order mark', `\uFEFF${SAMPLE.replaceAll('\n', '\r\n')}`],
  ['a file saved as Unicode Text by Excel', Buffer.from(`\uFEFF${SAMPLE.replaceAll(/,(?! )/g, '\t')}`, 'utf16le')],
  ['quoted fields between semicolons', '"id";"name";"paid"\n"1";"Lovelace, Ada";"2.50"\n"2";"Zoë";"1250.75"\n'],
  ['pipes', SAMPLE.replaceAll(/,(?! )/g, '|')],
  ['a title with quotes, and an empty line', `"People" in May\n\n${SAMPLE}`, '--skip 2'],
  ['tabs', SAMPLE.replaceAll(/,(?! )/g, '\t'), String.raw`--separator "\t"`],
  ['windows-1252', windows1252, '--encoding windows-1252'],
  ['a file with a sep= line for Excel', `sep=;\r\n${SAMPLE.replaceAll(/,(?! )/g, ';')}`],
  ['a title', `Report,,\n,,\n${SAMPLE}`, '--skip 2'],
  ['a file with trailing separators', SAMPLE.replaceAll('\n', ',\n')],
  ['a file with a line of spaces', SAMPLE.replace('\n', '\n   \n')],
  ['a file with spaces around fields', SAMPLE.replaceAll(/,(?! )/g, ' , '), '--trim'],
];

for (const [name, content, options] of LOADED) {
  test(`loads ${name}`, async () => {
    assert.deepEqual(await load(content, options), { stderr: '', rows: RIGHT });
  });
}

const REFUSED: readonly (readonly [name: string, content: string | Uint8Array, message: RegExp, schema?: string])[] = [
  ['windows-1252', windows1252, /people\.csv is not UTF-8 text: line 3 .*\n.*--encoding windows-1252/],
  [
    'two possible separators',
    'bolt;2,50\nnut;0,75\n',
    /line 1: .* "," or ";".*\n.*--csv or --separator ";"/,
    'CREATE TABLE t (a, b);',
  ],
  [
    'an irregular line between semicolons, if decimal commas split all lines evenly',
    'bolt;2,50\nnut;0,75\nnail;M4;1,25\n3,25\n',
    /line 1: .* "," or ";".*\n.*--csv or --separator ";"/,
    'CREATE TABLE t (a, b REAL);',
  ],
  ['a total that has only a decimal comma', 'item;price, EUR\nbolt;2,50\nTotal 2,50\n', /the separator could be/],
  ['a title', `Report,,\n\n${SAMPLE}`, /line 3 has 3 fields, but t expects 1.*\n.*--skip 2;/],
  ['more fields than columns', 'bolt;M4;2,50\n', /the separator could be/, 'CREATE TABLE t (a, b);'],
  ['a title above semicolons', `Report\n${SEMICOLONS}`, /line 2 has 3 fields.*\n.*--skip 1;/],
  ['a title with gaps', `,Q1,,Q2\n${SAMPLE}`, /line 1 is missing 2 of 4 column names.*\n.*--skip 1;/],
  ['a short line between semicolons', `${SEMICOLONS}3;Grace\n`, /line 4 has 2 fields, but t expects 3/],
  [
    'a header without --header',
    SAMPLE,
    /line 1 has the column names.*\n.*--header/,
    'CREATE TABLE t (id, name, paid);',
  ],
  [
    'misplaced quotes in a value',
    SAMPLE.replace('Zoë', '"Zoë" Z.'),
    /line 3: unexpected text after a closing quote.*\n.*--no-quotes/,
  ],
  [
    'columns in a different order',
    SAMPLE,
    /line 1 lists the columns in a different order .*\n.*--header/,
    'CREATE TABLE t (paid, name, id);',
  ],
  ['a title with quotes', `"People" in May\n${SAMPLE}`, /line 1: .*\n.*hint: if this line is a title, use --skip 1;/],
  ['backslash escapes', 'id,name\n1,"a \\"b\\""\n', /line 2: .*\n.*hint: backslash escapes are not supported/],
  [
    'values below a missing last name',
    'id,name,\n1,Ada,x\n',
    /line 2 has 3 fields.*\n.*name each column in the header/,
  ],
  ['titles of different lengths', `Account,1\nPeople\n${SAMPLE}`, /line 2 has 1 field.*\n.*titles, use --skip/],
  ['nothing', '', /cannot create table t: the file has no header record/],
];

for (const [name, content, message, schema] of REFUSED) {
  test(`rejects ${name} with a helpful message`, async () =>
    assert.match((await load(content, '', schema)).stderr, message));
}

const TYPED = 'CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT, paid REAL);';

test('.import rejects decimal commas in numeric columns, and parses them with --decimal', async () => {
  const { stderr } = await load(SEMICOLONS, '--header', TYPED);
  assert.match(stderr, /line 2, column "paid": "2,50" depends on .*\n.*--decimal , parses it as 2\.50/);
  assert.deepEqual((await load(SEMICOLONS, '--header --decimal ,', TYPED)).rows, [
    { id: 1, name: 'Lovelace, Ada', paid: 2.5 },
    { id: 2, name: 'Zoë', paid: 1250.75 },
  ]);
});

test('the column names decide the separator, the line of the header and the trimming', async () => {
  assert.deepEqual(await load('Paid, in euros;;\nname\n\n; Name ; ID ;\n; Ada, L. ; 1 ;\n;;;\n', '--header', TYPED), {
    stderr:
      '(the header is on line 4, so the lines above it were skipped)\n(skipped 1 row of empty fields, starting on line 6)\n',
    rows: [{ id: 1, name: 'Ada, L.', paid: null }],
  });
  for (const [content, message] of [
    ['id;name;pad\n1;id;2\n', /line 1: t has no column "pad"/],
    ['x\n1\nid\n2\n', /line 1: t has no column "x"/],
    ['id,ID\n', /line 1 lists the column "id" twice/],
    [',id\n0,1\n', /line 2, column 1: the header has no name/],
    ['id,paid\n1,2\n,2\n', /line 3, column "id": "" is not a key.*\n.*totals/],
    ['id,paid\n1,2\nTotal,2\n', /line 3, column "id": "Total" is not a number/],
  ] as const)
    assert.match((await load(content, '--header', TYPED)).stderr, message);
});

test('a chosen separator wins over the one that the names suggest', async () => {
  for (const [options, setting, prefix] of [
    ['--csv', '', ''],
    ['', '.separator ,', ''],
    ['', '.mode tabs', ''],
    ['', '', 'sep=,\n'],
  ]) {
    const { stderr } = await load(`${prefix}id;name\n1;Ada\n`, `--header ${options}`, `${TYPED}\n${setting}`);
    assert.match(stderr, /t has no column "id;name"/);
  }
});

test('--skip counts empty lines, also far into a file, and rejects a skipped header in another order', async () => {
  assert.deepEqual((await load('Title\n\nid,name,paid\n1,Ada,2\n', '--skip 3', TYPED)).rows, [
    { id: 1, name: 'Ada', paid: 2 },
  ]);
  const lines = Array.from({ length: 20_000 }, (_, i) => `${i + 1};Ada;2\n`).join('');
  assert.deepEqual((await load(lines, '--skip 19999', TYPED)).rows, [{ id: 20_000, name: 'Ada', paid: 2 }]);
  assert.match(
    (await load('paid,name,id\n2,Ada,1\n', '--skip 1', TYPED)).stderr,
    /line 1 .* different order.*\n.*omit --skip/,
  );
});

test('a new table gets unique column names, as in sqlite3', async () => {
  const namesOf = async (header: string): Promise<string[]> =>
    Object.keys(((await load(`${header}\n1,2,3\n`)).rows as object[])[0]!);
  assert.deepEqual(await namesOf('id,name,ID'), ['id_1', 'name', 'ID_3']);
  assert.deepEqual(await namesOf('a,a_1,a'), ['a_01', 'a_1', 'a_03']);
  assert.deepEqual(await namesOf(',x, y'), ['', 'x', ' y']);
});

for (const [conflict, where] of [
  ['ABORT', 'line 301'],
  ['FAIL', 'lines 256 to 400'],
  ['ROLLBACK', 'lines 256 to 400'],
]) {
  test(`what .import says about its rows is true after a conflict with ${conflict}`, async () => {
    writeFileSync(file, Array.from({ length: 400 }, (_, i) => `${i === 300 ? 0 : i}\n`).join(''));
    const args = ['sql', '-s', (await node).address, `conflict${count++}`];
    const run = async (before: string, options: string): Promise<string> => {
      const setUp = `DROP TABLE IF EXISTS t; CREATE TABLE t (n INTEGER UNIQUE ON CONFLICT ${conflict});`;
      const input = `${setUp}\n.bail off\n${before}\n.import ${options} ${file} t\nSELECT count(*) FROM t;\n`;
      const { stdout, stderr } = await commandLine.run(args, { input });
      return /line 4: (.*) \(\d+\)\n/.exec(stderr)![1]!.replace(': UNIQUE constraint failed: t.n', '') + `: ${stdout}`;
    };
    assert.equal(await run('', ''), `${where}; nothing was imported: 0\n`);
    assert.match(await run('', '--batch 120'), /; the first 240 rows were imported, up to line 240: 240\n$/);
    const inTransaction = conflict === 'ROLLBACK' ? ', and the open transaction was rolled back: 0' : ': 1';
    assert.equal(
      await run('BEGIN; INSERT INTO t VALUES (-1);', ''),
      `${where}; nothing was imported${inTransaction}\n`,
    );
  });
}

test('.import treats an empty line as a value in a single-column table', async () => {
  assert.deepEqual((await load('name\nAda\n\nGrace\n')).rows, [{ name: 'Ada' }, { name: '' }, { name: 'Grace' }]);
});

test('imports while another client commits', async t => {
  writeFileSync(file, SAMPLE);
  const { address } = await node;
  const db = await connect({ servers: [address], database: 'busy.db' });
  t.after(() => db.close());
  const writer = await SteadyWriter.start(db);
  const input = `.import --header ${file} t\n`.repeat(20);
  const { code, stderr } = await commandLine.run(['sql', '-s', address, 'busy.db'], { input });
  await writer.stop();
  assert.equal(code, 0, stderr);
  assert.equal((await db.query('SELECT id FROM t')).length, 20 * RIGHT.length);
});

test('imports into a temporary table while another client holds the write lock', async t => {
  writeFileSync(file, SAMPLE);
  const { address } = await node;
  const db = await connect({ servers: [address], database: 'locked.db' });
  t.after(() => db.close());
  await db.exec('CREATE TABLE other (n)');
  const input = `CREATE TEMP TABLE t (id, name, paid);\n.import --header ${file} t\nSELECT count(*) FROM t;\n`;
  const { stdout, stderr } = await db.transaction(() =>
    commandLine.run(['sql', '-s', address, 'locked.db'], { input }),
  );
  assert.equal(stdout, '2\n', stderr);
});

/** Imports from a pipe that stalls for more than 2 s, and returns stderr. The shell opens it after taking the lock. */
async function loadSlowly(rows: number, options = '', schema = ''): Promise<string> {
  const name = `slow${count++}`;
  const pipe = path.join(folder, name);
  execFileSync('mkfifo', [pipe]);
  const input = `${schema}\n.import --header ${options} ${pipe} t\nSELECT count(*) FROM t;\n`;
  const finished = commandLine.run(['sql', '-s', (await node).address, name], { input });
  const writer = await open(pipe, 'w');
  await sleep(2100);
  await writer.writeFile(`a,b\n${'x,y\n'.repeat(rows)}`);
  await writer.close();
  const { stdout, stderr } = await finished;
  assert.equal(stdout, `${rows}\n`, stderr);
  return stderr;
}

test(
  'a long .import suggests --batch once, if batches would help',
  { skip: process.platform === 'win32' },
  async () => {
    const [blocking, ...others] = await Promise.all([
      loadSlowly(1500),
      loadSlowly(1000),
      loadSlowly(1500, '--batch 1000'),
      loadSlowly(1500, '', 'CREATE TEMP TABLE t (a, b);'),
    ]);
    assert.match(blocking, /^\(this import blocks the database's other writers .* --batch 1000 .*\)\n$/);
    assert.deepEqual(others, ['', '', '']);
  },
);

for (const [marker, other] of [
  [String.raw`\N`, 'NULL'],
  ['NULL', String.raw`\N`],
] as const) {
  test(`.import rejects an unquoted ${marker} unless an option says what it means`, async () => {
    const content = `id,name,paid\n1,"${marker}",${marker}\n2,${other},\n`;
    const { stderr } = await load(content);
    assert.ok(stderr.includes(`line 2, column "paid": ${marker} may mean NULL or text; nothing was imported`), stderr);
    assert.ok(stderr.includes(`use --null '${marker}'`), stderr);
    const valuesWith = async (options: string): Promise<unknown> =>
      ((await load(content, options)).rows as object[]).map(row => Object.values(row).slice(1));
    assert.deepEqual(await valuesWith(`--null '${marker}'`), [
      [marker, null],
      [other, ''],
    ]);
    assert.deepEqual(await valuesWith(`--null ''`), [
      [marker, marker],
      [other, null],
    ]);
    assert.deepEqual(await valuesWith('--postgresql'), [
      [marker, marker],
      [other, null],
    ]);
  });
}

test('CSV output imports again with the texts NULL and \\N, also beside a marker for NULL', async () => {
  const { address } = await node;
  const select = String.raw`SELECT 'NULL' AS a, '\N' AS b, '-' AS c, NULL AS d;`;
  for (const [setting, option, missing] of [
    ['', '', ''],
    ['.nullvalue -', '--null -', null],
  ] as const) {
    const { stdout } = await commandLine.run(['sql', '-s', address, 'output.db', '--csv'], {
      input: `${setting}\n${select}\n`,
    });
    assert.deepEqual(await load(stdout, option), {
      stderr: '',
      rows: [{ a: 'NULL', b: String.raw`\N`, c: '-', d: missing }],
    });
  }
});

test('.import does not take a marker whose backslash the shell has removed for another one', async () =>
  assert.match((await load('a\n\\N\n', String.raw`--null "\N"`)).stderr, /may mean NULL or text[^]*use --null '\\N'/));

test('--header finds the header below a title that is not valid CSV', async () => {
  for (const title of ['"People" in May', '"Account","1"'])
    assert.deepEqual(await load(`${title}\nid;name;paid\n1;"Ada";2\n`, '--header', TYPED), {
      stderr: '(the header is on line 2, so the lines above it were skipped)\n',
      rows: [{ id: 1, name: 'Ada', paid: 2 }],
    });
});

test('.import says what to do about an unnamed column and a generated one', async () => {
  assert.match((await load(',id\n0,1\n', '--header', TYPED)).stderr, /no name for this column.*\n.*name or remove/);
  const { stderr } = await load('a,b\n1,2\n', '--header', 'CREATE TABLE t (a, b AS (a * 2));');
  assert.match(stderr, /its writable columns are a\n/);
});

test('the error names the irregular line of a semicolon-separated file with a comma in every line', async () => {
  const { stderr } = await load('bolt;M4;2,50\nnut;0,75\n', '', 'CREATE TABLE t (a, b, c);');
  assert.match(stderr, /line 2 has 2 fields, but t expects 3/);
});
