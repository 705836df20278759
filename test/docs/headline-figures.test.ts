/** `npm run bench -- --update` generates the tables of the performance page, and the README's table from them. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { PUBLISHED } from '../../scripts/bench/catalog.ts';
import { HEADLINES, headlinesOf, sectionsOf } from '../../scripts/bench/document.ts';
import { ROOT } from '../support/paths.ts';

const read = (file: string): string => readFileSync(path.join(ROOT, file), 'utf8');
const PAGE = read('docs/reference/performance.md');

test('the performance page has a section for each published benchmark', () => {
  assert.deepEqual([...sectionsOf(PAGE).keys()].toSorted(), ['machine', ...PUBLISHED].toSorted());
});

test('the headline results of the README match the performance page', () => {
  const table = sectionsOf(read('README.md')).get('headlines')!;
  assert.equal(table, headlinesOf(PAGE));
  for (const [workload] of HEADLINES) assert.ok(table.includes(`| ${workload} |`), `"${workload}" was not measured`);
});

test('the production run, the transaction mixes and the sustained load lead the performance page and the headline results', () => {
  const leading = ['production', 'transactions', 'sustained'];
  assert.deepEqual([...sectionsOf(PAGE).keys()].slice(0, 4), ['machine', ...leading]);
  const sources = new Set(HEADLINES.flatMap(([, , cells]) => cells.map(([benchmark]) => benchmark)));
  assert.deepEqual([...sources].slice(0, 3), leading);
});
