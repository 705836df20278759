import assert from 'node:assert/strict';
import { test } from 'node:test';
import { onOneLine, escapeControls } from '../../base/lib/terminal-text.ts';
import type { ShellValue } from './session.ts';
import { valueText } from '../../base/lib/value-text.ts';
import { createFormatter, type OutputMode, valueJson } from './modes.ts';
import { displayWidth, padEnd } from './width.ts';

const settings = (mode: OutputMode) => ({ mode, headers: undefined, nullText: undefined });

test('computes the terminal width of wide characters, combining marks and emoji', () => {
  const widths: [string, number][] = [
    ['plain', 5],
    ['täble', 5],
    ['e\u0301', 1],
    ['日本', 4],
    ['한글', 4],
    ['ｗｉｄｅ', 8],
    ['👍', 2],
    ['👍🏽', 2],
    ['👩‍👩‍👧', 2],
    ['🇩🇪', 2],
    ['❤️', 2],
    ['a\u200bb', 2],
  ];
  for (const [text, width] of widths) assert.equal(displayWidth(text), width, text);
  assert.equal(padEnd('日本', 6), '日本  ');
});

test('escapes control characters instead of sending them to the terminal', () => {
  assert.equal(onOneLine('a\x1b[31mred\x07\x7f\n\u009b\u202e'), 'a^[[31mred^G^?^J\\u009b\\u202e');
  assert.equal(escapeControls('a\tb\nc\x1b'), 'a\tb\nc^[');
});

test('formats each type of SQL value as text and as JSON', () => {
  const values: [ShellValue, string, string][] = [
    [null, 'NULL', 'null'],
    [9223372036854775807n, '9223372036854775807', '9223372036854775807'],
    [5, '5.0', '5.0'],
    [-0, '-0.0', '-0.0'],
    [1e21, '1.0e+21', '1.0e+21'],
    [1.5e-7, '1.5e-7', '1.5e-7'],
    [Infinity, 'Inf', '1e999'],
    [-Infinity, '-Inf', '-1e999'],
    ['a"\n', 'a"\n', '"a\\"\\n"'],
    [new Uint8Array([0, 255]), "x'00ff'", '"x\'00ff\'"'],
    [new Uint8Array(), "x''", '"x\'\'"'],
  ];
  for (const [value, text, json] of values) {
    assert.equal(valueText(value, 'NULL'), text);
    assert.equal(valueJson(value), json);
  }
});

test('prints rows as they arrive, with column widths taken from the first rows', () => {
  const format = createFormatter(['n'], settings('table'));
  assert.equal(format.rows(Array.from({ length: 99 }, (_, row) => [BigInt(row)])), '', 'widths are open');
  const first = format.rows([['abc'], ['wider than all before']]);
  assert.match(first, /^\+-----\+\n\| n {3}\|\n/);
  assert.match(first, /\| abc \|\n\| wider than all before \|\n$/, 'whole, whatever it does to the line');
  assert.equal(format.rows([[7n]]), '|   7 |\n', 'at once');
  assert.equal(format.end(), '+-----+\n');
  const slow = createFormatter(['n'], settings('table'));
  slow.rows([[1n]]);
  assert.match(slow.flush(), /\| 1 \|\n$/);
  assert.equal(slow.rows([[2n]]), '| 2 |\n');
});

test('JSON mode prints valid JSON for any rows', () => {
  for (const count of [0, 1, 3]) {
    const format = createFormatter(['a"', 'a"'], settings('json'));
    const rows = Array.from({ length: count }, (_, row) => [BigInt(row), 'x\u2028']);
    const text = rows.map(row => format.rows([row])).join('') + format.end();
    assert.equal((JSON.parse(text) as unknown[]).length, count);
  }
});

test('insert mode names its columns if headers are on', () => {
  const formatter = createFormatter(['id', 'order'], { ...settings('insert'), headers: true, table: 'sale' });
  assert.equal(formatter.rows([[1n, null]]), 'INSERT INTO sale(id,"order") VALUES(1,NULL);\n');
});
