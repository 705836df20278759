/** Shared helpers for the tests in this directory: arbitrary values and messages, and the check that a decoder is total. */

import assert from 'node:assert/strict';
import { fc } from '../../../test/support/fast-check.ts';
import { DecodeError, ByteWriter } from '../../base/lib/bytes.ts';
import type { ReadEvidence } from './fields.ts';
import { ParameterCursor, ParameterTuple, type ParameterValue } from './parameters.ts';
import type { WireRequest } from './requests.ts';
import type { WireResponse } from './responses.ts';
import { RowsReader } from './rows-reader.ts';
import { writeColumns, writeRow, writeRowsEnd } from './rows.ts';
import { type WireValue } from './values.ts';
import { valueType } from './codes.ts';

/** Objects with the same prototype as the decoders' results, because `deepEqual` compares prototypes. */
function record<T>(fields: { readonly [Name in keyof T]: fc.Arbitrary<T[Name]> }): fc.Arbitrary<T> {
  return fc.record<T>(fields, { noNullPrototype: true });
}

const uint32 = fc.integer({ min: 0, max: 0xffffffff });
const uint64 = fc.bigInt({ min: 0n, max: 2n ** 64n - 1n });
const int64 = fc.bigInt({ min: -(2n ** 63n), max: 2n ** 63n - 1n });
const word = fc.maxSafeNat();
// Every code point but NUL and the surrogates. (The string units of fast-check take 0.7 s to set up.)
const codePoint = fc.oneof(
  fc.integer({ min: 1, max: 0x7f }),
  fc.integer({ min: 0x80, max: 0xd7ff }),
  fc.integer({ min: 0xe000, max: 0x10ffff }),
);
export const text: fc.Arbitrary<string> = fc
  .array(codePoint)
  .map(points => points.map(point => String.fromCodePoint(point)).join(''));
/** Not necessarily UTF-8. */
export const textBytes: fc.Arbitrary<Uint8Array> = fc
  .uint8Array({ maxLength: 40 })
  .map(bytes => bytes.filter(byte => byte !== 0));
const clusterId = fc.uint8Array({ minLength: 16, maxLength: 16 }).map(bytes => Buffer.from(bytes).toString('hex'));
const blob = fc.uint8Array({ maxLength: 40 });
const wholeWords = fc.integer({ min: 0, max: 4 }).map(words => new Uint8Array(words * 8).fill(words));

export const parameterValue: fc.Arbitrary<ParameterValue> = fc.oneof(
  record({ type: fc.constant(valueType.integer), value: int64 }),
  record({ type: fc.constant(valueType.float), value: fc.double() }),
  record({ type: fc.constant(valueType.text), value: text }),
  record({ type: fc.constant(valueType.blob), value: blob }),
  fc.constant({ type: valueType.null, value: null }),
  record({ type: fc.constant(valueType.iso8601), value: text.map(value => (value === '' ? null : value)) }),
  record({ type: fc.constant(valueType.boolean), value: fc.boolean() }),
);

export const wireValue: fc.Arbitrary<WireValue> = fc.oneof(
  { arbitrary: parameterValue, weight: 7 },
  { arbitrary: record({ type: fc.constant(valueType.unixtime), value: int64 }), weight: 1 },
);

const schema = fc.constantFrom(0, 1);
const parameters = fc
  .tuple(fc.array(parameterValue, { maxLength: 20 }), schema)
  .map(([values, schema]) => ParameterTuple.of(values, schema));

function message<Kind extends string, Fields>(
  kind: Kind,
  fields: { readonly [Name in keyof Fields]: fc.Arbitrary<Fields[Name]> },
): fc.Arbitrary<Fields & { readonly kind: Kind }> {
  return record(fields).map(values => ({ kind, ...values }));
}

export const evidence: fc.Arbitrary<ReadEvidence> = record({
  cluster: clusterId,
  voter: uint64,
  leader: uint64,
  term: word,
  configurationIndex: word,
});

export const request: fc.Arbitrary<WireRequest> = fc.oneof(
  message('leader', {}),
  message('client', { id: uint64, features: fc.option(word, { nil: undefined }) }),
  message('open', { name: textBytes, flags: uint64, vfs: textBytes }),
  message('prepare', { schema, database: word, sql: textBytes }),
  message('exec', { database: uint32, statement: uint32, parameters }),
  message('query', { database: uint32, statement: uint32, parameters }),
  message('finalize', { database: uint32, statement: uint32 }),
  message('execSql', { database: word, sql: textBytes, parameters }),
  message('querySql', { database: word, sql: textBytes, parameters }),
  message('interrupt', { database: word }),
  message('connect', { id: uint64, address: text, cluster: fc.option(clusterId, { nil: undefined }) }),
  message('add', { id: uint64, address: text }),
  message('assign', { id: uint64, role: fc.option(word, { nil: undefined }) }),
  message('remove', { id: uint64 }),
  message('dump', { name: textBytes }),
  message('cluster', { format: word }),
  message('transfer', { id: uint64 }),
  message('describe', { format: word }),
  message('weight', { weight: uint64 }),
  message('epoch', { epoch: text }),
  message('witness', { location: text }),
  message('witnessSync', { json: text }),
  message('lease', { json: text }),
  message('multiplex', {}),
  message('log', { cluster: text, index: word, term: word, name: textBytes }),
  message('found', { isQuestion: word }),
  message('report', {}),
  message('http', {}),
  message('readIndex', { id: uint64 }),
  message('evidence', {}),
  message('databases', {}),
  message('statistics', { json: text }),
  message('prove', {}),
  message('rights', { change: text }),
  message('upload', { name: textBytes, options: word, base: fc.option(word, { nil: undefined }), content: wholeWords }),
  message('changes', {
    database: word,
    size: word,
    lastInsertId: int64,
    changes: word,
    totalChanges: word,
    base: fc.option(word, { nil: undefined }),
    pages: wholeWords,
  }),
  message('grant', { member: uint64, writer: uint64, sequence: word, runtime: text }),
  message('hold', { waitsForCommit: word }),
  message('replay', {
    isQuery: word,
    wallMs: word,
    seed: fc.uint8Array({ minLength: 44, maxLength: 44 }),
    lastInsertId: int64,
    changes: word,
    totalChanges: word,
    resultDigest: text,
    changesDigest: text,
    sql: textBytes,
    parameters,
  }),
  message('grantReport', { json: text }),
  message('follow', { name: textBytes, maxBytes: word }),
  message('timeZone', { name: text }),
  message('session', { options: word, lastInsertId: int64, changes: word }),
  message('fork', { name: textBytes, source: textBytes }),
  message('tag', { writer: uint64, sequence: word, scope: fc.option(word, { nil: undefined }) }),
  message('outcome', { writer: uint64, sequence: word, since: word }),
  message('watch', { name: textBytes, notBefore: word, json: text }),
  message('retain', { json: text }),
  message('live', { action: word, id: word, name: textBytes, after: text, digest: text, sql: textBytes, parameters }),
);

export interface RowsPart {
  readonly columns: readonly string[];
  readonly rows: readonly (readonly WireValue[])[];
  readonly done: boolean;
}

export const rowsPart: fc.Arbitrary<RowsPart> = fc.array(text, { maxLength: 35 }).chain(columns =>
  record({
    columns: fc.constant(columns),
    rows: fc.array(fc.array(wireValue, { minLength: columns.length, maxLength: columns.length }), {
      maxLength: columns.length === 0 ? 0 : 5,
    }),
    done: fc.boolean(),
  }),
);

export function encodeRows({ columns, rows, done }: RowsPart): Uint8Array {
  const writer = new ByteWriter();
  writeColumns(
    writer,
    columns.map(name => new TextEncoder().encode(name)),
  );
  for (const row of rows) writeRow(writer, row);
  writeRowsEnd(writer, done);
  return writer.copy();
}

export function decodeRows(body: Uint8Array): RowsPart {
  const reader = new RowsReader(body);
  const rows: WireValue[][] = [];
  for (let row = reader.row(); row !== undefined; row = reader.row()) rows.push(row);
  return { columns: reader.columnNames(), rows, done: reader.done };
}

const file = record({ name: textBytes, content: wholeWords });

export const response: fc.Arbitrary<WireResponse> = fc.oneof(
  message('failure', { code: word, message: text }),
  message('server', { id: uint64, address: text }),
  message('legacyServer', { address: text }),
  fc.oneof(
    message('welcome', { heartbeatTimeoutMs: word, features: fc.constant(undefined), cluster: fc.constant(undefined) }),
    message('welcome', { heartbeatTimeoutMs: word, features: word, cluster: fc.option(clusterId, { nil: undefined }) }),
  ),
  message('servers', { servers: fc.array(record({ id: uint64, address: text, role: word })) }),
  message('serversV0', { servers: fc.array(record({ id: uint64, address: text })) }),
  message('db', { database: uint32 }),
  message('stmt', {
    database: uint32,
    statement: uint32,
    parameterCount: word,
    tailOffset: fc.option(word, { nil: undefined }),
  }),
  message('grant', {
    ...{ declined: text, cluster: text, term: word, commitIndex: word, wallMs: word, waiting: word },
    ...{ lastInsertId: int64, changes: word, totalChanges: word },
    ...{ isCommitted: word, index: word, lastIndex: word, size: word, pages: wholeWords },
  }),
  message('result', { lastInsertId: int64, rowsAffected: word }),
  message('rows', { body: rowsPart.map(encodeRows) }),
  message('empty', {}),
  message('files', { files: fc.array(file) }),
  message('metadata', { failureDomain: uint64, weight: uint64 }),
  message('report', { json: text }),
  message('log', { index: word, term: word, committed: word, commands: wholeWords }),
  message('readIndex', { index: word, term: word }),
  message('evidence', { evidence }),
);

export function parameterValues(tuple: ParameterTuple): WireValue[] {
  const values: WireValue[] = [];
  const cursor = new ParameterCursor(tuple);
  while (cursor.next()) values.push(cursor.value());
  return values;
}

/** Makes a request comparable: parameters become values, regardless of where their bytes are stored. */
export function withValues(request: WireRequest): object {
  if (!('parameters' in request)) return request;
  const { schema } = request.parameters;
  return { ...request, parameters: { schema, values: parameterValues(request.parameters) } };
}

/** Valid input with a few bytes changed, cut off or appended, or sometimes entirely random bytes. */
export function damaged(valid: fc.Arbitrary<Uint8Array>): fc.Arbitrary<Uint8Array> {
  const changes = fc.array(fc.tuple(fc.nat(), fc.constantFrom(0, 1, 9, 0x7f, 0xee, 0xff)), { maxLength: 4 });
  const mutated = fc
    .tuple(valid, changes, fc.nat(), fc.uint8Array({ maxLength: 9 }))
    .map(([bytes, changes, cut, tail]) => {
      const kept = bytes.slice(0, cut % 2 === 0 ? bytes.length : cut % (bytes.length + 1));
      for (const [position, value] of changes) if (kept.length > 0) kept[position % kept.length] = value;
      return new Uint8Array([...kept, ...tail]);
    });
  return fc.oneof({ arbitrary: mutated, weight: 9 }, { arbitrary: fc.uint8Array({ maxLength: 80 }), weight: 1 });
}

/** The value that `decode` returns, or the message of its DecodeError. Any other error fails the test. */
function outcome(decode: (bytes: Uint8Array) => unknown, bytes: Uint8Array): unknown {
  try {
    return { value: decode(bytes) };
  } catch (error) {
    assert.ok(error instanceof DecodeError, String(error));
    return { error: error.message };
  }
}

/** Asserts that `decode` returns a value or throws DecodeError, and that the surrounding bytes do not affect the outcome. */
export function assertTotal(decode: (bytes: Uint8Array) => unknown, bytes: Uint8Array): void {
  const expected = outcome(decode, bytes);
  for (const around of [0, 1, 0xff]) {
    const memory = new Uint8Array(bytes.length + 128).fill(around);
    memory.set(bytes, 64);
    const view = memory.subarray(64, 64 + bytes.length);
    assert.deepEqual(outcome(decode, view), expected);
    assert.deepEqual(memory.subarray(0, 64), new Uint8Array(64).fill(around));
  }
}
