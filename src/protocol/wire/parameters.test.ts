import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import { DecodeError, ByteReader, ByteWriter } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { assertTotal, damaged, parameterValue, parameterValues } from './arbitraries.test.helpers.ts';
import { valueType } from './codes.ts';
import { ParameterCursor, ParameterHeaderError, ParameterTuple, type ParameterValue } from './parameters.ts';

function encoded(tuple: ParameterTuple): Uint8Array {
  const writer = new ByteWriter();
  tuple.encode(writer);
  return writer.copy();
}

function decoded(bytes: Uint8Array, schema: number): ParameterTuple {
  return ParameterTuple.decode(new ByteReader(bytes), schema);
}

function nulls(count: number): ParameterValue[] {
  return Array.from({ length: count }, () => ({ type: valueType.null, value: null }));
}

test('every parameter tuple round-trips in both schemas', async () => {
  await fc.assert(
    fc.property(fc.array(parameterValue), fc.constantFrom(0, 1), (values, schema) => {
      const bytes = encoded(ParameterTuple.of(values, schema));
      assert.deepEqual(parameterValues(decoded(bytes, schema)), values);
    }),
    { numRuns: 300 },
  );
});

test('decoding a corrupt tuple returns values or throws a DecodeError', async () => {
  const bytes = fc
    .tuple(fc.array(parameterValue, { minLength: 1, maxLength: 10 }), fc.constantFrom(0, 1))
    .map(([values, schema]) => encoded(ParameterTuple.of(values, schema)));
  await fc.assert(
    fc.property(damaged(bytes), fc.constantFrom(0, 1), (bytes, schema) => {
      assertTotal(bytes => parameterValues(decoded(bytes, schema)), bytes);
    }),
    { numRuns: 500 },
  );
});

test('tuple header padding includes the count field', () => {
  const sizes = (schema: number, counts: number[]): number[] =>
    counts.map(count => ParameterTuple.of(nulls(count), schema).valuesOffset);
  assert.deepEqual(sizes(0, [0, 1, 7, 8, 15, 16, 255]), [0, 8, 8, 16, 16, 24, 256]);
  assert.deepEqual(sizes(1, [0, 1, 4, 5, 12, 13, 255]), [0, 8, 8, 16, 16, 24, 264]);
});

test('uses schema 0 for up to 255 parameters and schema 1 for more', () => {
  assert.equal(ParameterTuple.of(nulls(255)).schema, 0);
  const tuple = ParameterTuple.of(nulls(256));
  assert.equal(tuple.schema, 1);
  assert.equal(parameterValues(decoded(encoded(tuple), 1)).length, 256);
});

test('an empty parameter list encodes to no bytes, and a header with count 0 decodes to an empty list', () => {
  assert.equal(encoded(ParameterTuple.of([])).length, 0);
  assert.deepEqual(parameterValues(decoded(new Uint8Array(0), 1)), []);
  assert.deepEqual(parameterValues(decoded(new Uint8Array(8), 0)), []);
});

test('the parameter cursor returns the offset of each payload in the message', () => {
  const tuple = ParameterTuple.of([
    { type: valueType.text, value: 'abcdefgh' },
    { type: valueType.blob, value: new Uint8Array([1, 2, 3]) },
    { type: valueType.boolean, value: true },
  ]);
  const writer = new ByteWriter();
  writer.zeros(16);
  tuple.encode(writer);
  const message = writer.copy();
  const reader = new ByteReader(message, 16);
  const cursor = new ParameterCursor(ParameterTuple.decode(reader, 0));
  const places: number[][] = [];
  while (cursor.next()) places.push([cursor.type, cursor.offset, cursor.length]);
  assert.deepEqual(places, [
    [valueType.text, 24, 8],
    [valueType.blob, 48, 3],
    [valueType.boolean, 56, 8],
  ]);
});

test('any nonzero word decodes as the boolean true', () => {
  const bytes = new Uint8Array([1, valueType.boolean, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2]);
  assert.deepEqual(parameterValues(decoded(bytes, 0)), [{ type: valueType.boolean, value: true }]);
});

test('UNIXTIME, unknown type codes and truncated values cause value errors, not header errors', () => {
  const bytes = encoded(ParameterTuple.of([{ type: valueType.integer, value: 1n }]));
  for (const type of [0, 6, 7, 8, 9, 12, 255]) {
    bytes[1] = type;
    const tuple = decoded(bytes, 0);
    assert.throws(() => new ParameterCursor(tuple).next(), DecodeError);
  }
  bytes[1] = valueType.integer;
  const truncated = decoded(bytes.subarray(0, 8), 0);
  assert.throws(
    () => new ParameterCursor(truncated).next(),
    (error: unknown) => error instanceof DecodeError && !(error instanceof ParameterHeaderError),
  );
});

test('a blob with the maximum 64-bit length is reported as truncated without allocating it', () => {
  const bytes = new Uint8Array(16).fill(255);
  bytes.set([1, valueType.blob, 0, 0, 0, 0, 0, 0]);
  assert.throws(() => parameterValues(decoded(bytes, 0)), DecodeError);
});

test('a truncated header, or one that claims 2^32 - 1 parameters, is reported as an overrun', () => {
  assert.throws(() => decoded(new Uint8Array(64).fill(255), 1), ParameterHeaderError);
  assert.throws(() => decoded(new Uint8Array(2), 1), ParameterHeaderError);
});

test('a decoded blob is a copy, even if the source is a Node.js Buffer', () => {
  const bytes = Buffer.from(encoded(ParameterTuple.of([{ type: valueType.blob, value: new Uint8Array([7]) }])));
  const values = parameterValues(decoded(bytes, 0));
  bytes.fill(0);
  assert.deepEqual(values, [{ type: valueType.blob, value: new Uint8Array([7]) }]);
});

test('a byte order mark in a text parameter is preserved', () => {
  const values = [{ type: valueType.text, value: '\ufeffa' }];
  assert.deepEqual(parameterValues(ParameterTuple.of(values)), values);
});

test('rejects a text parameter with an embedded NUL', () => {
  assert.throws(() => ParameterTuple.of([{ type: valueType.text, value: 'a\0b' }]), DqliteError);
});
