import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { RaftEntry } from '../raft/index.ts';
import { SnapshotTurns } from './snapshot-turns.ts';

/** Returns the indexes at which a member of three has its turn, with 30 entries in a cycle. */
function turnsOf(rank: number, first: number, last: number, termAt = (_index: number): number => 1): number[] {
  const turns = new SnapshotTurns(300);
  const entryAt = (index: number): RaftEntry => ({ term: termAt(index), data: new Uint8Array(10) }) as RaftEntry;
  const indexes = Array.from({ length: last - first + 1 }, (_, i) => first + i);
  return indexes.filter(index => turns.advance([entryAt(index)], index, rank, 3));
}

test('the members take turns at equal distances', () => {
  assert.deepEqual(
    [2, 1, 0].map(rank => turnsOf(rank, 1, 60)),
    [
      [10, 40],
      [20, 50],
      [30, 60],
    ],
  );
});

test('a member that starts late falls into step, with or without a new term', () => {
  const termAt = (index: number): number => (index < 25 ? 1 : 2);
  assert.deepEqual(turnsOf(0, 7, 60, termAt), turnsOf(0, 1, 60, termAt));
  assert.equal(turnsOf(0, 7, 140_000).at(-1), turnsOf(0, 1, 140_000).at(-1));
});
