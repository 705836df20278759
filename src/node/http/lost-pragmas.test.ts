import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LOST_PRAGMA_MS, LostPragmas, MAX_LOST_PRAGMAS } from './lost-pragmas.ts';

test('a record lasts ten minutes, whatever streams that use their setting do meanwhile', () => {
  let nowMs = 0;
  const pragmas = new LostPragmas({ wallMs: () => nowMs });
  pragmas.of('ada', 'app').turnedOff();
  nowMs = LOST_PRAGMA_MS - 1;
  const writer = pragmas.of('ada', 'app');
  writer.turnedOff();
  writer.wrote();
  assert.equal(writer.isActive, true);
  nowMs++;
  assert.equal(writer.isActive, false);
});

test('the oldest record is evicted at the limit', () => {
  const pragmas = new LostPragmas({ wallMs: () => 0 });
  for (let i = 0; i <= MAX_LOST_PRAGMAS; i++) pragmas.of('ada', String(i)).turnedOff();
  assert.deepEqual([pragmas.of('ada', '0').isActive, pragmas.of('ada', '1').isActive], [false, true]);
});

test('a record stays active until each of its streams has written', () => {
  const pragmas = new LostPragmas({ wallMs: () => 0 });
  const [first, second] = [pragmas.of('ada', 'app'), pragmas.of('ada', 'app')];
  for (const stream of [first, second, second]) stream.turnedOff();
  first.wrote();
  first.wrote();
  assert.equal(first.isActive, true);
  second.wrote();
  assert.equal(first.isActive, false);
});

test("another member's copy is adopted only if it is valid and newer, and for at most ten minutes", () => {
  const pragma = new LostPragmas({ wallMs: () => 1000 }).of('ada', 'app');
  for (const [copy, expected] of [
    [undefined, undefined],
    ['5 soon', undefined],
    ['5 2000', '5 2000'],
    ['4 0', '5 2000'],
    ['5 0', '5 2000'],
    ['6 0', '6 0'],
    ['7000 9999999', '7000 601000'],
  ]) {
    pragma.merge(copy);
    assert.equal(pragma.encode(), expected, copy);
  }
  pragma.turnedOn();
  assert.equal(pragma.encode(), '7001 0');
});
