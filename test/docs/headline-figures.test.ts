/** The README's table and the charts are derived from the performance page. `REWRITE=1` regenerates them. */

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { BENCHMARKS, PUBLISHED } from '../../scripts/bench/catalog.ts';
import { derivedFiles, sectionsOf } from '../../scripts/bench/document.ts';
import { HEADLINES, headlinesOf } from '../../scripts/bench/headlines.ts';
import { ROOT } from '../support/paths.ts';

const read = (file: string): string => readFileSync(path.join(ROOT, file), 'utf8');
const PAGE = read('docs/reference/performance.md');

test('the performance page has a section for each published benchmark', () => {
  assert.deepEqual([...sectionsOf(PAGE).keys()].toSorted(), ['machine', ...PUBLISHED].toSorted());
});

test('the README and the charts match the performance page', () => {
  for (const [file, text] of Object.entries(derivedFiles(ROOT, PAGE))) {
    if (process.env['REWRITE'] === '1') writeFileSync(path.join(ROOT, file), text);
    assert.equal(read(file), text, `${file} is outdated: run this test with REWRITE=1`);
    assert.doesNotMatch(text, /not measured/, file);
  }
});

test('every headline has both results and their ratio', () => {
  const rows = headlinesOf(sectionsOf(PAGE))
    .split('\n')
    .filter(line => /\| [\d,.]+ \|/.test(line));
  assert.deepEqual(
    rows.map(row => row.match(/\| [\d,.]+(?= \|)/g)!.length),
    HEADLINES.map(({ cells }) => cells.length + 1),
  );
});

test('the timed rounds of published benchmarks last at least 2 s', () => {
  assert.deepEqual(
    PUBLISHED.filter(name => (BENCHMARKS[name]!.defaults.seconds ?? Infinity) < 2),
    [],
  );
});

test('the production run, the transaction mixes and the sustained load lead the performance page', () => {
  const leading = ['production', 'transactions', 'sustained'];
  assert.deepEqual([...sectionsOf(PAGE).keys()].slice(0, 4), ['machine', ...leading]);
});
