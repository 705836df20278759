import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AssertionError } from '../../base/lib/assert.ts';
import { crc32 } from '../../base/lib/crc32.ts';
import { assertTotal, readFixture } from './format.test.helpers.ts';
import { decodeSnapshotMeta, encodeSnapshotMeta, type SnapshotMeta } from './snapshot-meta.ts';

const ofC = readFixture('installed-snapshot-node/snapshot-1-96-1052647.meta');
const meta: SnapshotMeta = {
  configurationIndex: 1,
  configuration: { servers: [{ id: 1n, address: '127.0.0.1:29004', role: 'voter' }] },
};

/** Returns a copy of `ofC` with one changed byte and a matching CRC. */
function patched(offset: number, byte: number): Buffer {
  const copy = Buffer.from(ofC);
  copy[offset] = byte;
  copy.writeUInt32LE(crc32(copy.subarray(16)), 8);
  return copy;
}

test('snapshot metadata matches Raft and disk spec section 8.14', () => {
  assert.equal(ofC.readUInt32LE(8), 0xe3a631cb);
  assert.deepEqual(decodeSnapshotMeta(ofC), meta);
  assert.deepEqual(Buffer.from(encodeSnapshotMeta(meta)), ofC);
});

test('rejects malformed snapshot metadata', () => {
  const cases: [string, Uint8Array, RegExp][] = [
    ['format', patched(0, 2), /format 2 at offset 0/],
    ['checksum', Buffer.concat([ofC.subarray(0, 8), Buffer.of(0), ofC.subarray(9)]), /checksum .* at offset 8/],
    ['upper half of the checksum', patched(15, 1), /checksum .* at offset 8/],
    ['size', patched(24, 0x30), /invalid configuration size 48 \(40 bytes remain\) at offset 24/],
    ['more bytes', Buffer.concat([ofC, Buffer.of(0)]), /invalid configuration size 40 \(41 bytes remain\)/],
    ['configuration', patched(32 + 33, 9), /role 9 at offset 65/],
  ];
  for (const [name, bytes, message] of cases) {
    assert.throws(() => decodeSnapshotMeta(bytes), { name: 'DecodeError', message }, name);
  }
});

test('refuses to write a configuration larger than 1 MiB', () => {
  const servers = [{ id: 1n, address: 'x'.repeat(1024 * 1024), role: 'voter' as const }];
  assert.throws(() => encodeSnapshotMeta({ configurationIndex: 1, configuration: { servers } }), AssertionError);
});

test('decoding arbitrary bytes returns snapshot metadata or throws a DecodeError', async () => {
  await assertTotal(decodeSnapshotMeta, ofC);
});
