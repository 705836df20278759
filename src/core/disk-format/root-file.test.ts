import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DecodeError, encodeUtf8 } from '../../base/lib/bytes.ts';
import { decodeRootFile, encodeRootFile, isRootFile } from './root-file.ts';

const DATABASES = [
  { name: encodeUtf8('a'), stored: { size: 512, root: Int32Array.of(7, -2) } },
  { name: encodeUtf8('eight.db'), stored: { size: 513, root: Int32Array.of(0, 0, 0x01020304, 5) } },
];

test('a root file has the documented format', () => {
  const words = [
    ['6471726f6f74310a', '0200000000000000'],
    ['6100000000000000', '0002000000000000', '07000000feffffff'],
    ['65696768742e6462', '0000000000000000', '0102000000000000', '0000000000000000', '0403020105000000'],
    ['ad459a7400000000'],
  ];
  const bytes = Buffer.from(words.flat().join(''), 'hex');
  assert.deepEqual(Buffer.from(encodeRootFile(DATABASES)), bytes);
  assert.ok(isRootFile(bytes));
  assert.deepEqual(decodeRootFile(new Uint8Array(bytes)), DATABASES);
  assert.deepEqual(decodeRootFile(encodeRootFile([])), []);
});

test('rejects a root file with any flipped bit, missing end or extra byte', () => {
  const bytes = encodeRootFile(DATABASES);
  for (let offset = 0; offset < bytes.length; offset++) {
    for (let bit = 0; bit < 8; bit++) {
      const flipped = bytes.with(offset, bytes[offset]! ^ (1 << bit));
      assert.throws(() => decodeRootFile(flipped), DecodeError, `bit ${bit} at offset ${offset}`);
    }
    assert.throws(() => decodeRootFile(bytes.subarray(0, offset)), DecodeError, `${offset} bytes`);
  }
  assert.throws(() => decodeRootFile(Uint8Array.of(...bytes, 0)), DecodeError);
});
