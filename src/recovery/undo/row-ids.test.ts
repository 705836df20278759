import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../base/lib/random.ts';
import { RowIds } from './row-ids.ts';
import { FIRST_SEED } from '../../../test/support/seeds.ts';

test('a row ID set behaves like a Set and yields integers in order', () => {
  const [random, ids, model] = [new SeededRandom(FIRST_SEED), new RowIds(), new Set<string>()];
  for (let step = 0; step < 5000; step++) {
    const near = random.pick([0, 4096, -4096, 10 ** 14]) + random.below(20) - 10;
    const id = random.below(10) === 0 ? random.pick(['1.0', "X'00'", '1, 2', '9223372036854775807']) : String(near);
    assert.equal(ids.has(id), model.has(id));
    if (random.below(2) === 0) assert.equal(ids.delete(id), model.delete(id));
    else assert.equal(ids.add(id).length, model.add(id).size);
  }
  assert.deepEqual(new Set(ids), model);
  const integers = [...ids].filter(id => /^-?\d{1,15}$/.test(id)).map(Number);
  assert.deepEqual(
    integers,
    integers.toSorted((a, b) => a - b),
  );
});
