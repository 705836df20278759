import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseValueLines, withoutQuotes } from './user-text.ts';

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
