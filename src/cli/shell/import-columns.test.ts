import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { CsvRecord } from './csv.ts';
import {
  columnsForExistingTable,
  columnsForNewTable,
  type HeaderOptions,
  type ImportColumns,
} from './import-columns.ts';
import { toSqliteNumberText } from './import-numbers.ts';

const said: string[] = [];
const OPTIONS: HeaderOptions = { header: false, notify: text => void said.push(text) };

const record = (text: string, line = 1): CsvRecord => ({ fields: text.split(','), line, isBlank: text === '' });
const named = (text: string, options = OPTIONS): readonly string[] =>
  columnsForNewTable('t', record(text), 0, options).names;
const values = (columns: ImportColumns, text: string): readonly unknown[] => columns.valuesOf(record(text, 2));

test('appends the position to duplicate column names, as sqlite3 does', () => {
  assert.deepEqual(named('id,name,ID,x'), ['id_1', 'name', 'ID_3', 'x']);
  assert.match(said.pop()!, /"id" to "id_1", "ID" to "ID_3"/);
  assert.deepEqual(named('a,a_1,a'), ['a_01', 'a_1', 'a_03']);
  assert.match(said.pop()!, /"a" to "a_01"/);
  assert.deepEqual(named(',x'), ['', 'x']);
  assert.deepEqual(named('a, x'), ['a', ' x']);
  assert.match(said.pop()!, /--trim/);
});

test('does not mistake a title line or a line with another separator for column names', () => {
  assert.throws(() => named('id;name'), {
    message: 'line 1 has only one column name, "id;name"',
    hint: /--separator ";"$/,
  });
  assert.throws(() => named('id\tname'), { hint: /--tsv$/ });
  assert.deepEqual(named('id;name', { ...OPTIONS, separator: ',' }), ['id;name']);
  for (const title of ['Report,,', 'Report,', ',,', ',Q1,,Q2']) {
    assert.throws(() => named(title), { message: /^line 1 is missing \d+ of \d+ column names/, hint: /--skip 1;/ });
  }
  const columns = columnsForNewTable('t', record('Report'), 1, OPTIONS);
  assert.throws(() => values(columns, 'id,name'), {
    message: 'line 2 has 2 fields, but t expects 1',
    hint: /--skip 2$/,
  });
});

test('a trailing separator does not add a column', () => {
  const columns = columnsForNewTable('t', record('id,name,'), 0, OPTIONS);
  assert.deepEqual(columns.names, ['id', 'name']);
  assert.deepEqual(values(columns, '1,Ada,'), ['1', 'Ada']);
  assert.deepEqual(values(columns, '1,'), ['1', '']);
  assert.throws(() => values(columns, '1,Ada,x'), /line 2 has 3 fields, but t expects 2/);
  assert.throws(() => values(columns, '1'), /line 2 has 1 field, but t expects 2/);
});

const TABLE = [
  { name: 'id', type: 'INTEGER' },
  { name: 'name', type: 'VARCHAR(9)' },
  { name: 'price', type: 'DECIMAL(9,2)' },
];

test('matches a header record against the columns of an existing table', () => {
  const [first, other] = [record('ID, name,price'), record('price,name,id')];
  columnsForExistingTable('t', TABLE, record('1,Ada,2.5'), undefined, OPTIONS);
  assert.deepEqual(said, []);
  columnsForExistingTable('t', TABLE, record('1,Ada,2.5'), first, OPTIONS);
  assert.deepEqual(said, []);
  columnsForExistingTable('t', TABLE, first, undefined, OPTIONS);
  assert.match(said.pop()!, /line 1 was imported as a row/);
  const refusal = { message: 'line 1 lists the columns in a different order than t', hint: /^use --header/ };
  assert.throws(() => columnsForExistingTable('t', TABLE, other, undefined, OPTIONS), refusal);
  assert.throws(() => columnsForExistingTable('t', TABLE, record('2.5,Ada,1', 2), other, OPTIONS), refusal);

  const options = { ...OPTIONS, header: true };
  assert.deepEqual(columnsForExistingTable('t', TABLE, record('Price,id'), undefined, options).names, ['price', 'id']);
  assert.throws(() => columnsForExistingTable('t', TABLE, record('id,x'), undefined, options), /t has no column "x"/);
  assert.throws(
    () => columnsForExistingTable('t', TABLE, record('id,ID'), undefined, options),
    /the column "id" twice/,
  );
});

test('parses values for numeric columns with the specified decimal separator', () => {
  const fields = { fields: ['1', '2,50', '2,50'], line: 2, isBlank: false };
  assert.throws(() => columnsForExistingTable('t', TABLE, fields, undefined, OPTIONS).valuesOf(fields), {
    message: 'line 2: SQLite would store "2,50" as text in a numeric column',
    hint: '--decimal , parses it as 2.50',
  });
  const columns = columnsForExistingTable('t', TABLE, fields, undefined, { ...OPTIONS, decimal: ',' });
  assert.deepEqual(columns.valuesOf(fields), ['1', '2,50', '2.50']);

  for (const [text, comma, point] of [
    ['1.250,75', '1250.75', undefined],
    ['1,250.75', undefined, '1250.75'],
    ['-1\u00a0250,5', '-1250.5', undefined],
    ['1,234', '1.234', '1234'],
    ['1.234', '1234', '1.234'],
    ['2.50', undefined, '2.50'],
    ['n/a, 1', 'n/a, 1', 'n/a, 1'],
    ['7', '7', '7'],
    ['', '', ''],
  ] as const) {
    for (const [sign, right] of [[',', comma] as const, ['.', point] as const]) {
      if (right === undefined)
        assert.throws(() => toSqliteNumberText(text, sign), /is not a valid number with --decimal/, text);
      else assert.equal(toSqliteNumberText(text, sign), right);
    }
  }
  assert.throws(() => toSqliteNumberText('1,234', undefined), { hint: /parses it as 1\.234, .* parses it as 1234$/ });
  for (const text of ['1.234', '1e3', 'a,b', '1,2,3', '']) assert.equal(toSqliteNumberText(text, undefined), text);
});
