import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Objects } from '../host/types.ts';
import { readCatalog, spansOf, type Span } from './catalog.ts';
import { formatPiece, partName } from './names.ts';

const CLUSTER = '0123456789abcdef0123456789abcdef';

function objectsWith(names: readonly string[]): Objects {
  return {
    name: 'a place',
    list: async folder =>
      names.filter(name => name.startsWith(folder)).map(name => ({ name: name.slice(folder.length), size: 1 })),
    read: async () => undefined,
    write: async () => {},
    remove: async () => {},
  };
}

const log = (first: number, last: number): string =>
  `${CLUSTER}/log/${formatPiece({ first, last, previousTerm: 1, term: 1, fromMs: first, toMs: last, node: 1n, isLate: false })}`;
const state = (index: number, parts: number, written = parts): string[] =>
  Array.from(
    { length: written },
    (_, i) => `${CLUSTER}/state/${partName({ index, term: 1, timeMs: index, node: 1n }, i + 1, i + 1 === parts)}`,
  );

async function spans(...names: string[]): Promise<[number, number][]> {
  const found = spansOf(await readCatalog(objectsWith(names), CLUSTER));
  return found.map(({ first, last }: Span) => [first, last]);
}

test('a log from the first entry on can be restored without a state, up to the first gap', async () => {
  assert.deepEqual(await spans(log(1, 10), log(5, 20), log(22, 30)), [[1, 20]]);
});

test('after a gap everything can be restored from the next whole state on', async () => {
  assert.deepEqual(await spans(log(1, 10), log(22, 30), log(31, 40), ...state(25, 2)), [
    [1, 10],
    [25, 40],
  ]);
  assert.deepEqual(await spans(log(22, 30), ...state(21, 1)), [[21, 30]]);
});

test('a state without all of its parts does not count; one without a log is a moment of its own', async () => {
  assert.deepEqual(await spans(log(22, 30), ...state(25, 3, 2)), []);
  assert.deepEqual(await spans(...state(25, 3)), [[25, 25]]);
});
