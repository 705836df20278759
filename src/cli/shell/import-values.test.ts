import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { DqliteError } from '../../base/lib/errors.ts';
import { converterFor, type ValueOptions } from './import-values.ts';

/** A pattern is the expected error with its hint. */
function check(type: string, options: ValueOptions, cases: Record<string, unknown>): void {
  const convert = converterFor({ name: 'c', type }, options);
  for (const [field, expected] of Object.entries(cases)) {
    const matches = ({ message, hint }: DqliteError): boolean => (expected as RegExp).test(`${message}: ${hint}`);
    if (expected instanceof RegExp) assert.throws(() => convert(field, false), matches, field);
    else assert.deepEqual(convert(field, false), expected, field);
  }
}

test('a numeric column takes numbers, booleans and empty fields', () => {
  for (const type of ['INTEGER', 'unsigned big int', 'BOOLEAN', 'DECIMAL(9,2)', 'DOUBLE PRECISION']) {
    check(type, {}, { ' ': null, TRUE: 1, false: 0, ' 4e1 ': 40, '2.50': 2.5, '0.250': 0.25, '-Inf': -Infinity });
    check(type, {}, { '9007199254740993': '9007199254740993', '1,234': /as 1\.234, .* as 1234$/, t: /--postgresql/ });
    for (const text of ['€ 3.50', '(12)', '5%', 'n/a', '1,2,3', '0x10', 'yes']) check(type, {}, { [text]: /--null/ });
  }
  check('INTEGER', {}, { '1.000': /--decimal , parses it as 1000/ });
  check('REAL', {}, { '1.000': 1, inf: Infinity, '-inf': -Infinity });
  assert.equal(converterFor({ name: 'c', type: 'REAL' }, { nullText: 'n/a' })('n/a', true), null);
});

test('--decimal decides the number format', () => {
  const wrong = /is not a number with --decimal/;
  check('INT', { decimal: ',' }, { '1.250,75': 1250.75, '-1\u00a0250,5': -1250.5, '1.234': '1234', '1,5E-3': 0.0015 });
  check('INT', { decimal: ',' }, { '1,250.75': wrong, '2.50': wrong, '0.250': wrong, ',5': 0.5 });
  check('INT', { decimal: '.' }, { '1,250.75': 1250.75, "1'250": '1250', '1.234': 1.234, '1.250,75': wrong });
});

test('a date column takes what SQLite reads, and converts other unambiguous numeric dates', () => {
  for (const text of ['2025-03-04', '2025-03-04T05:06:07.890Z', '2025-03-04 05:06+01:00', '1741064767000'])
    check('DATETIME', {}, { [text]: text });
  check('DATE', {}, { '': null, '2025/3/4': '2025-03-04', '31.12.2025': '2025-12-31', '4/4/2025': '2025-04-04' });
  check('DATE', {}, { '12/31/2025 12:05 AM': '2025-12-31 00:05', '31-12-2025, 1:05:09 pm': '2025-12-31 13:05:09' });
  check('TIMESTAMP', {}, { '2025-03-04 05:06:07+02': '2025-03-04 05:06:07+02:00' });
  check('DATE', {}, { '03/04/2025': /--date-order dmy parses it as 2025-04-03/, '31.12.25': /century/ });
  for (const text of ['May', 'TRUE', '0000-00-00', '30.02.2025', '2025-13-01', '1/1/2025 13:00 PM'])
    check('DATE', {}, { [text]: /is not a/ });
  check('DATE', { dateOrder: 'dmy' }, { '3/4/2025': '2025-04-03', '2025/3/4': '2025-03-04', '4/13/2025': /dmy/ });
  check('DATE', {}, { 45720: /may be a date/, 20251231: /may be a date/ });
  for (const text of ['31122025', '01022025', '311225', '12.2025', '31.12', '2025', '20251231120000'])
    check('DATE', {}, { [text]: /may be a date/ });
  check('DATE', {}, { 0: '0', '2460739.5': 2460739.5, 946684800: '946684800', '2019.04.19.': '2019-04-19' });
  check('DATE', { nullText: '' }, { 45720: '45720' });
  check('DATE', { dateOrder: 'mdy' }, { '3/4/2025': '2025-03-04' });
});

test('other types take what the file has', () => {
  for (const type of ['', 'TEXT', 'UUID', 'JSON', 'POINT', 'INTERVAL', 'TIME', 'DECIMAL TEXT'])
    for (const text of ['', ' TRUE', '1,5', '03/04/2025', "x'00'"]) check(type, { decimal: ',' }, { [text]: text });
  check('BLOB', {}, { "x'00ff'": Buffer.from([0, 255]), "x'0'": "x'0'", '\\x00': /--postgresql/ });
});
