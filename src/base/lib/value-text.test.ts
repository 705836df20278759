import assert from 'node:assert/strict';
import { test } from 'node:test';
import { recordPieces } from './sliced-record.ts';
import { csvRecord, spreadsheetRecord } from './value-text.ts';

const fieldOf = (text: string): string => spreadsheetRecord([text]).slice(0, -1);

test('a record for a spreadsheet has no formulas', () => {
  for (const text of ['=1+1', '+A1', '-2+3', '@SUM(A1)', '＝1', '\t1']) assert.equal(fieldOf(text), `'${text}`);
  assert.equal(fieldOf('  =1'), "'  =1");
  assert.equal(fieldOf('=IF(A1,"x")'), `"'=IF(A1,""x"")"`);
  assert.equal(fieldOf('a;=1\n@b'), `"a;'=1\n'@b"`);
  assert.equal(fieldOf("a;-2+cmd|'/c calc'!A0"), "a;'-2+cmd|'/c calc'!A0");
  assert.equal(fieldOf('a\t+WEBSERVICE(A1)'), "a\t'+WEBSERVICE(A1)");
});

test('a record for a spreadsheet has all other values as the shell writes them', () => {
  const values = [-5n, -1.5e-7, 1, -Infinity, '-5', 'a=b', 'a;-1', 'To do:\n- tea (green)', '', null, Uint8Array.of()];
  assert.equal(spreadsheetRecord(values), csvRecord(values));
  assert.equal(csvRecord(values), `-5,-1.5e-7,1.0,-Inf,-5,a=b,a;-1,"To do:\n- tea (green)","",,x''\n`);
});

test('CSV quotes the texts that an import would take for NULL', () => {
  assert.equal(csvRecord(['NULL', String.raw`\N`, 'NULLS']), '"NULL","\\N",NULLS\n');
});

test('a text has the same CSV wherever it is sliced', () => {
  const alphabet = [';', '\n', ' ', '"', '=', '-', '1', '.', 'a', '(', '|'];
  const check = (characters: readonly string[]): void => {
    const text = characters.join('');
    const cuts = characters.slice(1).map((_, i) => [text.slice(0, i + 1), text.slice(i + 1)]);
    for (const slices of [characters, ...cuts]) {
      const csv = [...recordPieces([{ text: slices.map(slice => () => slice) }])].join('');
      if (csv !== spreadsheetRecord([text])) assert.fail(`${JSON.stringify(slices)} became ${JSON.stringify(csv)}`);
    }
  };
  const extend = (characters: readonly string[]): void => {
    if (characters.length > 0) check(characters);
    if (characters.length < 4) for (const next of alphabet) extend([...characters, next]);
  };
  extend([]);
  for (const text of ['-123.456e+789', '-1.2e+3.4e+5.6', 'a; " -b c1(', 'a;-b (', ';-b;c(', '\0 \0@', 'a,b'])
    check(text.split(''));
});
