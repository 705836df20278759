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
