/** The console's CSV download, which is opened in spreadsheets. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { ROOT } from '../../support/paths.ts';

const { csvOf } = (await import(pathToFileURL(path.join(ROOT, 'src/node/console/page/table.js')).href)) as {
  readonly csvOf: (columns: readonly string[], rows: readonly (readonly unknown[])[]) => string;
};

const fieldOf = (value: unknown): string => csvOf(['a'], [[value]]).slice('a\r\n'.length, -'\r\n'.length);

test('CSV export prevents values and column names from becoming spreadsheet formulas', () => {
  for (const text of ['=1+1', '+A1', '-2+3', '@SUM(A1)', '  =1', '＝1']) assert.equal(fieldOf(text), `'${text}`);
  assert.equal(fieldOf('=IF(A1,"x")'), `"'=IF(A1,""x"")"`);
  assert.equal(fieldOf('\t=1'), `"'\t'=1"`);
  assert.equal(fieldOf('a;=1\n@b'), `"a;'=1\n'@b"`);
  assert.equal(fieldOf({ base64: '+A1/' }), "'+A1/");
  assert.equal(csvOf(['=1'], []), "'=1\r\n");
});

test('CSV export leaves numbers and ordinary text unchanged', () => {
  const values = [-5, -1.5e-7, { integer: '-9007199254740993' }, '-5', 'a=b', 'ada@example.com', '', null];
  assert.deepEqual(values.map(fieldOf), ['-5', '-1.5e-7', '-9007199254740993', '-5', 'a=b', 'ada@example.com', '', '']);
});

test('CSV export quotes the texts that an import would take for NULL', () => {
  assert.deepEqual(['NULL', String.raw`\N`, 'NULLS'].map(fieldOf), ['"NULL"', String.raw`"\N"`, 'NULLS']);
});
