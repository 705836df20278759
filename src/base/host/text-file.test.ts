import assert from 'node:assert/strict';
import { test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { fc } from '../../../test/support/fast-check.ts';
import { decodeTextFile } from './text-file.ts';

const SAMPLE = 'id;name\r\n1;Zoë 🙂\r\n';
const CHUNK_SIZES = [1, 2, 3, 7, 1000];

const utf16 = (text: string): Buffer => Buffer.from(text, 'utf16le');

async function decode(bytes: Uint8Array, size: number, encoding?: string): Promise<string> {
  const chunks = Array.from({ length: Math.ceil(bytes.length / size) }, (_, i) =>
    bytes.subarray(i * size, (i + 1) * size),
  );
  let text = '';
  for await (const piece of decodeTextFile(chunks, { name: 'x.csv', encoding, hint: 'convert it' })) text += piece;
  return text;
}

const MARKED: Readonly<Record<string, Buffer>> = {
  'UTF-8': Buffer.from(`\uFEFF${SAMPLE}`),
  'UTF-16 from PowerShell': utf16(`\uFEFF${SAMPLE}`),
  'big-endian UTF-16': utf16(`\uFEFF${SAMPLE}`).swap16(),
};

for (const [name, bytes] of Object.entries(MARKED)) {
  test(`a byte-order mark selects ${name}, even if another encoding is named`, async () => {
    for (const size of CHUNK_SIZES) {
      assert.equal(await decode(bytes, size), SAMPLE, `chunks of ${size}`);
      assert.equal(await decode(bytes, size, 'windows-1252'), SAMPLE, `chunks of ${size}`);
    }
  });
}

test('any UTF-8 text without NULs round-trips, in chunks of any size', () =>
  fc.assert(
    fc.property(fc.string({ unit: 'binary' }), fc.integer({ min: 1, max: 4 }), async (text, size) => {
      fc.pre(!text.includes('\0') && !text.startsWith('\uFEFF'));
      assert.equal(await decode(Buffer.from(text), size), text);
    }),
  ));

test('decodes a named encoding, including the Windows extensions to ISO 8859-1', async () => {
  const bytes = Buffer.from([0x5a, 0x6f, 0xeb, 0x20, 0x80, 0x20, 0x93, 0x78, 0x94]);
  assert.equal(await decode(bytes, 4, 'windows-1252'), 'Zoë € “x”');
  assert.equal(await decode(Buffer.from([0xb1]), 1, 'ISO-8859-2'), 'ą');
  assert.equal(await decode(Buffer.from([0x93, 0x8c, 0x8b, 0x9e]), 3, 'shift_jis'), '東京');
  assert.equal(await decode(utf16(SAMPLE), 5, 'utf-16le'), SAMPLE);
  for (const label of ['cp850', 'iso-2022-kr'])
    await assert.rejects(decode(bytes, 4, label), { code: 'USAGE', message: `unknown encoding "${label}"` });
});

const NOT_UTF8: Readonly<Record<string, Buffer>> = {
  'windows-1252': Buffer.from('a\nZoë\n', 'latin1'),
  'a file that ends within a character': Buffer.from('a\nä').subarray(0, 3),
  'UTF-16 without a byte-order mark': utf16('id;name'),
  'a compressed file': gzipSync(SAMPLE),
  'an SQLite database': Buffer.from('SQLite format 3\0\x10'),
};

for (const [name, bytes] of Object.entries(NOT_UTF8)) {
  test(`rejects ${name}, and names the file and the encoding`, async () => {
    const error = { code: 'USAGE', message: /^x\.csv is not UTF-8 text: .* another encoding/, hint: 'convert it' };
    for (const size of CHUNK_SIZES) await assert.rejects(decode(bytes, size), error, `chunks of ${size}`);
  });
}

test('yields the text before an invalid byte, and names its line', async () => {
  for (const end of ['\n', '\r\n', '\r']) {
    const valid = ['ä', '\uFFFD', '', 'caf'].join(end);
    const bytes = Buffer.concat([Buffer.from(valid), Buffer.from(`é${end}x${end}`, 'latin1')]);
    for (const size of CHUNK_SIZES) await assert.rejects(decode(bytes, size), /line 4 has invalid bytes/);
    assert.equal((await decodeTextFile([bytes], { name: '', hint: '' }).next()).value, valid);
  }
});
