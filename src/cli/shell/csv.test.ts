import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import type { DqliteError } from '../../base/lib/errors.ts';
import { csvRecords, type CsvOptions } from './csv.ts';
import { createFormatter } from './modes.ts';

async function* pieces(texts: readonly string[]): AsyncGenerator<string> {
  yield* texts;
}

/** Returns the records without those of empty lines. */
async function read(texts: readonly string[], options?: CsvOptions): Promise<string[][]> {
  const records: string[][] = [];
  for await (const { fields, isBlank } of csvRecords(pieces(texts), options)) if (!isBlank) records.push([...fields]);
  return records;
}

test('parses CSV records, quoted fields and line endings', async () => {
  assert.deepEqual(await read(['a,b\r\n1,"x,""y""\nz"\n\n,\n"",last']), [
    ['a', 'b'],
    ['1', 'x,"y"\nz'],
    ['', ''],
    ['', 'last'],
  ]);
  assert.deepEqual(await read(['a\tb"c\rd\t'], { separator: '\t' }), [
    ['a', 'b"c'],
    ['d', ''],
  ]);
  assert.deepEqual(await read([]), []);
});

test('each CSV record carries its line number', async () => {
  const lines: (readonly [number, boolean])[] = [];
  for await (const { line, isBlank } of csvRecords(pieces(['a\n"b\n\nc"\r\n \nd']))) lines.push([line, isBlank]);
  assert.deepEqual(lines, [
    [1, false],
    [2, false],
    [5, true],
    [6, false],
  ]);
});

test('rejects invalid CSV and reports the line number', async () => {
  const refusal = (line: number, what: string) => (error: DqliteError) =>
    error.code === 'USAGE' && error.message === `line ${line}: ${what}`;
  await assert.rejects(read(['a\n"b" c\n']), refusal(2, 'unexpected text after a closing quote'));
  await assert.rejects(read(['a\n\n"b\nc\n']), refusal(3, 'unterminated quoted field'));
});

test('an Excel "sep=" line sets the separator unless the caller specifies one', async () => {
  const rows = [
    ['a', 'b'],
    ['1,5', '2'],
  ];
  assert.deepEqual(await read(['se', 'p=;\r\na;b\r\n1,5;2']), rows);
  assert.deepEqual(await read(['"sep=\t"\na\tb\n1,5\t2\n']), rows);
  assert.deepEqual(await read(['sep=;\na;b\n'], { separator: ',' }), [['a;b']]);
  assert.deepEqual(await read(['sep=\n1']), [['sep='], ['1']]);
});

test('quotes can be parsed as ordinary characters', async () => {
  const text = 'a\tb\n"Big" Bob\t "x"\n5" nail\t"\n';
  assert.deepEqual(await read([text], { separator: '\t', noQuotes: true }), [
    ['a', 'b'],
    ['"Big" Bob', ' "x"'],
    ['5" nail', '"'],
  ]);
  await assert.rejects(read([text], { separator: '\t' }), { hint: /^use --no-quotes / });
});

test('optionally trims whitespace around fields, and does not guess the meaning of a quote after whitespace', async () => {
  const text = 'id, name \n1 , " Ada, B" \n';
  for (const texts of [[text], text.split('')]) {
    assert.deepEqual(await read(texts, { trim: true }), [
      ['id', 'name'],
      ['1', ' Ada, B'],
    ]);
    await assert.rejects(read(texts), { message: 'line 2: unexpected space before an opening quote', hint: /--trim/ });
  }
});

test('parses the output of csv mode, however the input is split into chunks', async () => {
  const field = fc.string({ unit: fc.constantFrom('a', '"', ',', '\n', '\r', ' ', 'é', ';'), maxLength: 6 });
  await fc.assert(
    fc.property(
      fc.array(fc.tuple(field, field), { minLength: 1 }),
      fc.integer({ min: 1, max: 5 }),
      async (rows, size) => {
        const format = createFormatter(['x', 'y'], {
          mode: 'csv',
          headers: undefined,
          nullText: undefined,
        });
        const text = format.rows(rows) + format.end();
        const cut = text.match(new RegExp(`[^]{1,${size}}`, 'g')) ?? [];
        assert.deepEqual(await read(cut), [['x', 'y'], ...rows]);
      },
    ),
  );
});
