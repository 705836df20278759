import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseRestorePoint, parseTime, formatLocalTime } from './time-text.ts';

process.env['TZ'] = 'Europe/Berlin';
const NOW = '2026-12-25T19:00:30.000Z';

function parsed(text: string): string | number {
  const point = parseRestorePoint(text, '--at', Date.parse(NOW));
  return typeof point === 'number' ? point : point.toISOString();
}

test('parses common human, log and program timestamp formats', () => {
  for (const text of [
    ...[
      '2026-12-24T10:30',
      '2026-12-24 10:30:00',
      ' 2026-12-24\u00a0 10:30\r\n',
      '2026/12/24 10:30',
      '2026-12-24t09:30z',
    ],
    ...['2026-12-24 09:30:00 UTC', '2026-12-24 09:30 gmt', '2026-12-24T09:30:00.000000Z', '20261224T093000Z'],
    ...['2026-12-24 10:30:00 +0100', '2026-12-24 10:30:00 +01:00', '2026-12-24 10:30:00+01', '2026-12-24 10:30 UTC+1'],
    ...['2026-12-24T06:00-0330', '2026-12-24 10:30:00 +0100 CET', '2026-12-24 10:30 CET', '2026-12-24 4:30 AM EST'],
    ...['2026-12-24 18:30 Asia/Tokyo', '2026-12-24T10:30+01:00[Europe/Berlin]', '@1798104600', '@1798104600.000'],
    ...['Thu, 24 Dec 2026 09:30:00 GMT', 'Thu Dec 24 09:30:00 UTC 2026', '24/Dec/2026:09:30:00 +0000'],
    ...['Thu Dec 24 2026 10:30:00 GMT+0100 (Central European Standard Time)', 'December 24, 2026 10:30 am'],
  ]) {
    assert.equal(parsed(text), '2026-12-24T09:30:00.000Z', text);
    assert.equal(parseTime(text, '--until').toISOString(), '2026-12-24T09:30:00.000Z', text);
  }
});

test('parses dates and times of day in the local time zone, and bare numbers as log indexes', () => {
  for (const [text, expected] of [
    ['17', 17],
    ['1798104600', 1_798_104_600],
    ['now', NOW],
    ['10 minutes ago', '2026-12-25T18:50:30.000Z'],
    ['1h30m', '2026-12-25T17:30:30.000Z'],
    ['an hour ago', '2026-12-25T18:00:30.000Z'],
    ['1.5 days ago', '2026-12-24T07:00:30.000Z'],
    ['09:30', '2026-12-25T08:30:00.000Z'],
    ['9:30:15 UTC', '2026-12-25T09:30:15.000Z'],
    ['12:05 am', '2026-12-24T23:05:00.000Z'],
    ['2026-12-24', '2026-12-23T23:00:00.000Z'],
    ['2026-07-01', '2026-06-30T22:00:00.000Z'],
    ['2026-12-24Z', '2026-12-24T00:00:00.000Z'],
    ['2026-12-24T10:30:00,5', '2026-12-24T09:30:00.500Z'],
    ['2026-10-25 02:30 +02:00', '2026-10-25T00:30:00.000Z'],
    ['2026-10-25 03:00', '2026-10-25T02:00:00.000Z'],
  ] as const) {
    assert.equal(parsed(text), expected, text);
  }
});

test('rejects ambiguous, impossible and future times with an explanation', () => {
  for (const [texts, message] of [
    [['05.12.2025 09:30', '12/05/2025', '5-12-25'], /the order of day and month in ".*" is ambiguous/],
    [['2026-10-25 02:30', '2026-11-01 01:30 America/New_York'], /occurs twice because .* add [+-]0\d:00 or [+-]0\d:00/],
    [['2026-03-29 02:30'], /does not exist/],
    [
      ['2026-12-24 09:30 CST', '2026-12-24 09:30 IST', '09:30 Mars/Olympus'],
      /the time zone ".*" is unknown or ambiguous/,
    ],
    [['20:01', '2099-01-01', '@1798104600000'], /is in the future/],
    [
      ['', 'yesterday', '25:00', '5 months ago', '2026-13-01', '2026-02-29', '-5', '2026-12-24-09', '5ms'],
      /--at must be/,
    ],
    [['Mon 09:30', '2026-12-24 13:00 pm', '@', `@${'9'.repeat(30)}`, '2026-12-24 09:30 +25', '1.5'], /--at must be/],
  ] as const) {
    for (const text of texts) assert.throws(() => parsed(text), { code: 'USAGE', message }, text);
  }
  for (const text of ['2027', '09:30', '1h'])
    assert.throws(() => parseTime(text, '--until'), /--until must be a time/, text);
});

test('prints a time with its UTC offset in a form that it can parse again', () => {
  assert.equal(formatLocalTime(new Date('2026-12-24T09:30Z')), '2026-12-24 10:30:00 +01:00');
  for (const time of ['2026-10-25T00:30:00.000Z', '2026-10-25T01:30:00.250Z']) {
    assert.equal(parsed(formatLocalTime(new Date(time))), time);
  }
});
