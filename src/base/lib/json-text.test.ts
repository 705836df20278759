import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import { decodeUtf8, ByteWriter } from './bytes.ts';
import { writeInteger, writeReal } from './json-text.ts';

function written(write: (writer: ByteWriter) => void): string {
  const writer = new ByteWriter(1);
  write(writer);
  return decodeUtf8(writer.written());
}

test('formats a REAL as the shortest JSON number that round-trips, and never as an integer', async () => {
  const check = (value: number): void => {
    const text = written(writer => writeReal(writer, value));
    assert.ok(Object.is(JSON.parse(text), value), `${value}: ${text}`);
    assert.match(text, /[.e]/);
    assert.equal(text.replace(/\.0$/, ''), Object.is(value, -0) ? '-0' : String(value));
  };
  for (const value of [0, -0, 0.1, 0.01, 0.005, -0.07, 1.1, 19.99, -1e15 - 0.5, 2 ** 53, 1e20, 1e21, 1e300, 5e-324]) {
    check(value);
  }
  await fc.assert(fc.property(fc.double({ noNaN: true, noDefaultInfinity: true }), check));
  await fc.assert(
    fc.property(fc.integer(), fc.integer({ min: 0, max: 4 }), (value, places) => check(value / 10 ** places)),
  );
  assert.equal(
    written(writer => writeReal(writer, -Infinity)),
    '-1e999',
  );
});

test('formats a safe integer with the same digits as JavaScript', async () => {
  await fc.assert(
    fc.property(fc.maxSafeInteger(), value => written(writer => writeInteger(writer, value)) === String(value)),
  );
});
