import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { pack, unpack } from '../../../base/host/index.ts';
import { DecodeError, ByteReader, ByteWriter } from '../../../base/lib/bytes.ts';
import { decodeChunk, encodeChunk, type Chunk } from './chunk.ts';
import { applyDelta, writeDelta } from './delta.ts';
import {
  formatChunkName,
  formatMergedName,
  formatBaseSnapshotName,
  FORMAT_MARKER_NAME,
  parseChunkName,
  parseMergedName,
  parseBaseSnapshotName,
} from './names.ts';
import { readDeltaList, writeDeltaList } from './varint.ts';

const index = fc.integer({ min: 1, max: 2 ** 50 });
const record = { noNullPrototype: true };
const entry = fc.record(
  {
    term: index,
    type: fc.constantFrom('command', 'barrier', 'change'),
    data: fc.uint8Array({ maxLength: 100 }),
  },
  record,
);
const chunk: fc.Arbitrary<Chunk> = fc.record(
  {
    first: index,
    previousTerm: index,
    times: fc.array(fc.record({ index, ms: index }, record), { maxLength: 5 }),
    entries: fc.array(entry, { maxLength: 5 }),
  },
  record,
);

test('a log chunk round-trips, and decoding invalid bytes throws a DecodeError', async () => {
  await fc.assert(
    fc.property(chunk, value => {
      const bytes = encodeChunk(value);
      assert.deepEqual(decodeChunk(bytes), value);
      for (let size = 0; size < bytes.length; size += 7) {
        assert.throws(() => decodeChunk(bytes.subarray(0, size)), DecodeError);
      }
    }),
  );
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 200 }), bytes => {
      try {
        decodeChunk(bytes);
      } catch (error) {
        assert.ok(error instanceof DecodeError);
      }
    }),
  );
});

test('object names encode their metadata and sort by log index', () => {
  const range = { first: 9, last: 100, previousTerm: 1, term: 2, fromMs: 1000, toMs: 2000, isLate: true };
  const chunk = { kind: 'chunk', ...range, node: 2n ** 64n - 1n } as const;
  const merged = { ...chunk, kind: 'merged', writtenMs: 3000, load: 7, indexSize: 120 } as const;
  const text = formatChunkName(chunk);
  assert.deepEqual([parseChunkName(text), parseMergedName(formatMergedName(merged))], [chunk, merged]);
  assert.ok(text < formatChunkName({ ...chunk, first: 10 }));
  assert.ok(formatMergedName(merged) < formatMergedName({ ...merged, first: 1, last: 101 }));
  for (const other of [
    '',
    'x.log',
    text.replace('.late', '.gone'),
    text.slice(1),
    formatMergedName(merged),
    FORMAT_MARKER_NAME,
  ]) {
    assert.equal(parseChunkName(other), undefined);
  }
  const snapshot = { index: 7, term: 2, timeMs: 3000, node: 4n };
  assert.deepEqual(parseBaseSnapshotName(formatBaseSnapshotName(snapshot)), snapshot);
  assert.equal(parseBaseSnapshotName('7-2/'), undefined);
});

test('a series of integers round-trips', async () => {
  await fc.assert(
    fc.property(fc.array(fc.integer({ min: 0, max: 2 ** 51 })), values => {
      const writer = new ByteWriter();
      writeDeltaList(writer, values);
      assert.deepEqual(readDeltaList(new ByteReader(writer.written()), 'values'), values);
    }),
  );
});

test('applying a delta reproduces the target bytes, and a small change encodes to a few bytes', async () => {
  const pairs = fc.array(fc.tuple(fc.nat(2), fc.nat(2)), { maxLength: 300 });
  await fc.assert(
    fc.property(pairs, bytes => {
      const [before, after] = [0, 1].map(side => Uint8Array.from(bytes, pair => pair[side]!)) as [
        Uint8Array,
        Uint8Array,
      ];
      const writer = new ByteWriter();
      writeDelta(writer, before.slice(), after);
      applyDelta(new ByteReader(writer.written()), before);
      assert.deepEqual(before, after);
    }),
  );
  const writer = new ByteWriter();
  writeDelta(writer, new Uint8Array(4096), new Uint8Array(4096).fill(1, 4000, 4010));
  assert.equal(writer.offset, 14);
});

test('a delta encodes an insertion or removal in an array as a move', async () => {
  const pointers = fc.uniqueArray(fc.nat(65_535), { minLength: 100, maxLength: 200 });
  await fc.assert(
    fc.property(pointers, fc.nat(99), fc.boolean(), (values, position, isInsert) => {
      const bytesOf = (array: number[]): Uint8Array =>
        new Uint8Array(Uint16Array.from({ length: 200 }, (_, i) => array[i] ?? 0).buffer);
      const [longer, shorter] = [bytesOf(values), bytesOf(values.toSpliced(position, 1))];
      const [before, after] = isInsert ? [shorter, longer] : [longer, shorter];
      const writer = new ByteWriter();
      writeDelta(writer, before.slice(), after);
      applyDelta(new ByteReader(writer.written()), before);
      assert.deepEqual(before, after);
      assert.ok(writer.offset < 30, `${writer.offset} bytes`);
    }),
  );
});

test('unpacking detects any changed byte, with or without encryption, and rejects a wrong key', () => {
  const content = Buffer.from('page '.repeat(1000));
  const [key, other] = [Buffer.alloc(32, 1), Buffer.alloc(32, 2)];
  for (const keys of [[], [key]]) {
    const packed = pack(content, 3, keys[0]);
    assert.ok(packed.length < 150, `${packed.length} bytes`);
    assert.deepEqual(Buffer.from(unpack(packed, 'a', [other, ...keys])), content);
    // The seven bytes after the encryption flag are unused.
    for (let i = 0; i < packed.length; i = i === 8 ? 16 : i + 1) {
      const changed = packed.slice();
      changed[i]! ^= 1;
      assert.throws(() => unpack(changed, 'a', keys), /^DqliteError: a is (damaged|encrypted)/);
    }
  }
  assert.throws(
    () => unpack(pack(content, 3, key), 'a', [other]),
    /a is encrypted, and none of the supplied secrets can decrypt it/,
  );
});

test('the delta encoder joins two long changed ranges across a few unchanged bytes, but not two short ranges', () => {
  const isWhole = (run: number): boolean => {
    const cell = Buffer.concat([Buffer.alloc(run, 1), Buffer.alloc(8), Buffer.alloc(run, 2)]);
    const writer = new ByteWriter();
    writeDelta(writer, new Uint8Array(cell.length), cell);
    return Buffer.from(writer.written()).includes(cell);
  };
  assert.deepEqual([isWhole(4), isWhole(20)], [false, true]);
});
