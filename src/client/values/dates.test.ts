import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import { checkParameters } from './parameters.ts';
import { isDateType, parseDate, formatSqliteDate, numberToEpochMs } from './dates.ts';

test("a Date round-trips through SQLite's date format", async () => {
  assert.equal(formatSqliteDate(new Date('2026-05-05T12:00:00Z')), '2026-05-05 12:00:00');
  assert.equal(formatSqliteDate(new Date('2026-05-05T12:00:00.050Z')), '2026-05-05 12:00:00.050');
  const [min, max] = [new Date('0000-01-01T00:00:00Z'), new Date('9999-12-31T23:59:59.999Z')];
  const date = fc.date({ min, max, noInvalidDate: true });
  await fc.assert(fc.property(date, one => parseDate(formatSqliteDate(one)) === one.getTime()));
  const isSorted = (a: Date, b: Date): boolean => formatSqliteDate(a) < formatSqliteDate(b) === a < b;
  await fc.assert(fc.property(date, date, isSorted));
});

test('parses time zone offsets in all common forms', () => {
  const noon = Date.parse('2026-05-05T12:00:00Z');
  const forms = [
    '12:00:00Z',
    '12:00 UTC',
    '12:00:00+00',
    '14:00:00.000000+02',
    '07:00-0500',
    '17:30:00 +05:30',
    '12:00z',
  ];
  for (const form of forms) assert.equal(parseDate(`2026-05-05 ${form}`), noon, form);
  for (const text of ['2026-05-05-07', '2026-05-05+0200', '2026-05', '2026-05-05 12'])
    assert.ok(Number.isNaN(parseDate(text)), text);
});

test('recognizes the declared column types that hold dates', () => {
  const types = ['date', 'DATETIME(6)', 'TIMESTAMP (3)', 'timestamptz', 'TIMESTAMP(6) WITH TIME ZONE', 'datetime2(7)'];
  for (const type of types) assert.ok(isDateType(type), type);
  for (const type of [undefined, '', 'TEXT', 'INTEGER', 'dates', 'update', 'DATE TEXT']) assert.ok(!isDateType(type));
});

test('infers the unit of a numeric date from its magnitude', () => {
  const cases: readonly (readonly [stored: number, date: string])[] = [
    [0, '1970-01-01'],
    [1000, '1970-01-01T00:16:40'],
    [-86_400, '1969-12-31'],
    [1_709_640_000, '2024-03-05T12:00:00'],
    [1_709_640_000.25, '2024-03-05T12:00:00.250'],
    [1_709_640_000_123, '2024-03-05T12:00:00.123'],
    [1_709_640_000_123_456, '2024-03-05T12:00:00.123'],
    [Number(1_709_640_000_123_456_789n), '2024-03-05T12:00:00.123'],
    [20_240_305, '2024-03-05'],
    [20_240_305_123_456, '2024-03-05T12:34:56'],
    [202_403, '2024-03-01'],
    [1994, '1994-01-01'],
    [2_460_374.5, '2024-03-05'],
    // Birthdays in milliseconds.
    [Date.parse('1975-02-28'), '1975-02-28'],
    [Date.parse('1978-01-11'), '1978-01-11'],
    [Date.parse('1931-06-01'), '1931-06-01'],
    // "Never", in seconds.
    [32_503_680_000, '3000-01-01'],
    [253_402_300_799, '9999-12-31T23:59:59'],
  ];
  for (const [stored, date] of cases) {
    const expected = Date.parse(date.includes('T') ? `${date}Z` : date);
    assert.equal(Math.trunc(numberToEpochMs(stored)), expected, `${stored} is ${date}`);
  }
  assert.equal(numberToEpochMs(20_241_399), 20_241_399_000, 'there is no month 13');
  assert.ok(Number.isNaN(numberToEpochMs(NaN)));
});

test('rejects a Date whose text SQLite would sort before all other dates', () => {
  const never = new Date(8_640_000_000_000_000);
  const message = /^parameter 2 is a Date in the year 275760, .* use null or 9999-12-31 for "never"$/;
  assert.throws(() => checkParameters([1, never], 'sqlite'), { code: 'USAGE', message });
  assert.throws(() => checkParameters([new Date('-000044-03-15T00:00:00Z')], 'sqlite'), { code: 'USAGE' });
  checkParameters([new Date('9999-12-31T23:59:59.999Z'), new Date('0000-01-01T00:00:00Z')], 'sqlite');
  checkParameters([never], 'iso');
});
