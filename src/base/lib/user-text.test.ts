import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import { decodeAscii, decodeText, StreamingTextDecoder, parseValueLines, withoutQuotes } from './user-text.ts';

const SAMPLE = 'id;name\r\n1;Zoë 🙂\r\n';

const utf16 = (text: string, isBig = false): Buffer => {
  const bytes = Buffer.from(text, 'utf16le');
  return isBig ? bytes.swap16() : bytes;
};

/** The sample in the encodings that common programs write. */
const SAVED: Readonly<Record<string, Buffer>> = {
  'UTF-8': Buffer.from(SAMPLE),
  'UTF-8 with a byte-order mark': Buffer.from(`\uFEFF${SAMPLE}`),
  'UTF-16 from PowerShell': utf16(`\uFEFF${SAMPLE}`),
  'UTF-16, big endian': utf16(`\uFEFF${SAMPLE}`, true),
  'UTF-16 without a byte-order mark': utf16(SAMPLE),
  'UTF-16, big endian, without a byte-order mark': utf16(SAMPLE, true),
};

function inPieces(bytes: Uint8Array, size: number, encoding?: string): string {
  const stream = new StreamingTextDecoder({ name: 'x.csv', encoding });
  let text = '';
  for (let i = 0; i < bytes.length; i += size) text += stream.push(bytes.subarray(i, i + size));
  return text + stream.end();
}

for (const [name, bytes] of Object.entries(SAVED)) {
  test(`decodes ${name}, whole and in chunks`, () => {
    assert.equal(decodeText(bytes, { name: 'x.csv' }), SAMPLE);
    assert.equal(decodeAscii(bytes), SAMPLE);
    for (const size of [1, 2, 3, 7]) assert.equal(inPieces(bytes, size), SAMPLE, `pieces of ${size}`);
    // A byte-order mark, or a NUL next to the first character, takes precedence over the option.
    if (name !== 'UTF-8') assert.equal(inPieces(bytes, 5, 'windows-1252'), SAMPLE);
  });
}

test('any UTF-8 text round-trips, whole and in chunks', () => {
  fc.assert(
    fc.property(fc.string({ unit: 'binary' }), fc.integer({ min: 1, max: 4 }), (text, size) => {
      fc.pre(!text.slice(0, 2).includes('\0') && !text.startsWith('\uFEFF'));
      assert.equal(inPieces(Buffer.from(text), size), text);
      assert.equal(decodeText(Buffer.from(text), { name: 'x' }), text);
    }),
  );
});

test('decodes an explicitly named encoding, including the Windows extensions to ISO 8859-1', () => {
  const bytes = Buffer.from([0x5a, 0x6f, 0xeb, 0x20, 0x80, 0x20, 0x93, 0x78, 0x94]);
  assert.equal(inPieces(bytes, 4, 'windows-1252'), 'Zoë € “x”');
  assert.equal(decodeText(Buffer.from([0xb1]), { name: 'x', encoding: 'iso-8859-2' }), 'ą');
  assert.throws(() => decodeText(bytes, { name: 'x', encoding: 'cp850' }), { code: 'USAGE', message: /"cp850"/ });
});

test('rejects invalid UTF-8 with its line number, wherever the chunks are split', () => {
  const bytes = Buffer.concat([Buffer.from('ä\nö\nZo'), Buffer.from([0xeb]), Buffer.from('\nü\n')]);
  const refusal = { code: 'USAGE', message: 'x.csv, line 3: invalid UTF-8', hint: 'convert it' };
  assert.throws(() => decodeText(bytes, { name: 'x.csv', hint: 'convert it' }), refusal);
  for (let size = 1; size <= bytes.length; size++) {
    assert.throws(() => inPieces(bytes, size), { message: refusal.message }, `pieces of ${size}`);
  }
  assert.throws(() => inPieces(Buffer.from('a\nä').subarray(0, 3), 1), { message: 'x.csv, line 2: invalid UTF-8' });
});

test('reads ASCII values from a file whose comments use another encoding', () => {
  const bytes = Buffer.concat([Buffer.from('# f'), Buffer.from([0xfc]), Buffer.from('r\nsecret')]);
  assert.deepEqual(parseValueLines(decodeAscii(bytes)), [{ text: 'secret', line: 2 }]);
});

test('reads one value per line, ignoring comments, blank lines and whitespace, with any line ending', () => {
  assert.deepEqual(parseValueLines('# web\r\n a \r\r\n"b"  # not c\n\t\n  #c\nd#d'), [
    { text: 'a', line: 2 },
    { text: '"b"', line: 4 },
    { text: 'd#d', line: 7 },
  ]);
});

test('strips a pair of quotes around a value', () => {
  for (const text of [` 'x' `, '"x"', '“x ”', '‘x’', 'x']) assert.equal(withoutQuotes(text), 'x');
  assert.equal(withoutQuotes('"a\nb"'), 'a\nb');
  for (const text of ['"a" or "b"', '"', `"a'`, 'a"']) assert.equal(withoutQuotes(text), text);
  assert.equal(withoutQuotes('""'), '');
});

test('rejects compressed files, spreadsheets and SQLite databases, and names the file type', () => {
  const files = {
    '\x1f\x8b\x08': /^a is compressed$/,
    'PK\x03\x04': /spreadsheet/,
    'SQLite format 3\0\x10': /SQLite database/,
  };
  for (const [start, message] of Object.entries(files)) {
    const bytes = Buffer.from(start, 'latin1');
    assert.throws(() => decodeText(bytes, { name: 'a' }), { code: 'USAGE', message });
    assert.throws(() => new StreamingTextDecoder({ name: 'a' }).push(bytes), { code: 'USAGE', message });
  }
  assert.equal(decodeText(Buffer.from('PK,name'), { name: 'a' }), 'PK,name');
});
