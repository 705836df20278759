import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SlotAllocator } from './slots.ts';

test('a sweep keeps the slots that a runner allocates under an open claim, and frees the garbage of the main thread', () => {
  const slots = new SlotAllocator(1);
  const runner = new SlotAllocator(slots.openClaim());
  const [claimed, reserved] = [runner.openReservation(), slots.openReservation()];
  const [kept, garbage] = [new Set<number>(), [] as number[]];
  for (let i = 0; i < 1000; i++) {
    kept.add(runner.take(claimed));
    garbage.push(slots.take(reserved));
  }
  slots.closeReservation(reserved);
  assert.equal(slots.sweep().next().done, true);
  assert.deepEqual([...slots.freeSlots], garbage);
  for (let i = 0; i < 1000; i++) kept.add(runner.take(claimed));
  assert.equal(kept.size, 2000);
  assert.ok(!garbage.some(slot => kept.has(slot)));
});
