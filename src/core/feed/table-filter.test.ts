import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { DiffTable } from '../row-diff/index.ts';
import { TableFilter } from './table-filter.ts';

const selected = (...names: string[]): string[] =>
  ['a', 'B', ' b', 'c'].filter(name => TableFilter.of(names).has({ name, kind: 'ordinary' } as DiffTable));

test('no part of a table list is ignored because of spaces, commas, quotes or a schema name', () => {
  assert.deepEqual(selected('a', ' b'), ['a', 'B', ' b']);
  assert.deepEqual(selected('a, b'), ['a', 'B']);
  assert.deepEqual(selected('"a"', 'main.c'), ['a', 'c']);
});
