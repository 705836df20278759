import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MIB } from '../../base/lib/bytes.ts';
import { PAGE_SIZE } from '../pages/index.ts';
import {
  budgetOf,
  canSpareRetainedLog,
  measure,
  pageFileSettings,
  reserveForSnapshot,
  reserveGrowth,
  shouldStartSnapshot,
  UNMEASURED,
  type SpaceFacts,
  type SpaceMeasurement,
} from './space-policy.ts';

type Facts = Partial<SpaceFacts>;

/** The tables give all sizes in MiB. */
function scaled<T extends object>(values: T, scale: (size: number) => number): T {
  const entries = Object.entries(values).map(([key, value]) => [
    key,
    /(Bytes|Slots)$/.test(key) ? scale(value) : value,
  ]);
  return Object.fromEntries(entries) as T;
}
const inBytes = <T extends object>(values: T): T => scaled(values, mib => mib * MIB);

/** By default, a leader has flushed a database of 512 MiB, whose page tables take 1 MiB, and has an empty log. */
const factsOf = (facts: Facts): SpaceFacts =>
  inBytes({
    databaseBytes: 512,
    databaseCount: 0,
    imageBytes: 0,
    hasSplitTransaction: false,
    fileBytes: 513,
    freeSlotBytes: 0,
    reserveBytes: 4,
    logBytes: 0,
    newLogBytes: 0,
    unappliedBytes: 0,
    recentlyStoredBytes: 0,
    isOldestSegmentSplit: false,
    areAllPagesLogged: true,
    isReplayed: true,
    hasUnappliedEntries: false,
    isLeading: true,
    hasWitness: false,
    isWriting: false,
    isFlushing: false,
    ...facts,
  });

const space = (afterSnapshotBytes: number, availableBytes = afterSnapshotBytes, hasSnapshotFit = true) =>
  inBytes<SpaceMeasurement>({ afterSnapshotBytes, availableBytes, hasSnapshotFit });
const written = (mib: number): Facts => ({ imageBytes: mib, logBytes: mib, newLogBytes: mib });
const freeSlots = (mib: number): Facts => ({ freeSlotBytes: mib, fileBytes: 513 + mib });
const SMALL = { databaseBytes: 4, imageBytes: 10, areAllPagesLogged: false };

/** Each row has the free space, the facts, and what remains after a snapshot. The previous result was 20, before 1 was stored. */
for (const [name, freeMib, facts, expected] of [
  ['includes the reserve', 30, {}, 34],
  ['counts negative free space as none', -1, {}, 4],
  ['is unlimited if the file system reports nothing', Infinity, written(10), Infinity],
  ['excludes the changed pages and their page tables', 30, written(10), 23],
  ['lets a flush use free slots first', 30, { ...written(10), ...freeSlots(6) }, 29],
  ['does not count unneeded free slots', 30, freeSlots(6), 34],
  ['bounds the changed pages by the log', 30, { ...written(10), imageBytes: 25 }, 23],
  ['does not trust the log after a fork', 30, { ...written(10), imageBytes: 25, areAllPagesLogged: false }, 8],
  ['bounds the changed pages by the databases', 30, SMALL, 30 - 4 / 512],
  ['counts all pages of an unfinished transaction', 30, { ...SMALL, hasSplitTransaction: true }, 24 - 4 / 512],
  ['counts both versions of a page during a flush', 30, { ...SMALL, isFlushing: true }, 24 - 4 / 512],
  ["counts a follower's unapplied entries", 30, { newLogBytes: 5, unappliedBytes: 5, isLeading: false }, 28],
  ['continues from the previous result during a snapshot', 20, { ...written(10), isWriting: true }, 18],
  ['notices during a snapshot that the disk has filled', 6, { ...written(10), isWriting: true }, 10],
  ['notices during a snapshot that space was freed', 30, { ...written(10), isWriting: true }, 23],
] as const) {
  test(`a measurement ${name}`, () => {
    const result = measure(space(20), factsOf(facts), { freeBytes: freeMib * MIB, storedBytes: MIB });
    assert.equal(result.afterSnapshotBytes / MIB, expected);
  });
}

for (const [name, previous, facts, expected] of [
  ['once one fits', UNMEASURED, {}, true],
  ['only after the replay', UNMEASURED, { isReplayed: false }, false],
  ['only if one fits', UNMEASURED, written(20), false],
  ['also when none fits any more', space(20), written(20), true],
] as const) {
  test(`the room for a snapshot is protected ${name}`, () => {
    assert.equal(measure(previous, factsOf(facts), { freeBytes: 10 * MIB, storedBytes: 0 }).hasSnapshotFit, expected);
  });
}

for (const [name, measurement, facts, expected] of [
  ['ignores free slots while space is plentiful', space(100), freeSlots(9), { spareBytes: 100, spareSlotBytes: 0 }],
  ['reports the slots that no flush needs', space(20), { ...written(2), ...freeSlots(9) }, { spareSlotBytes: 6 }],
  ['keeps half of a small database as working space', space(20), { databaseBytes: 6 }, { workingBytes: 3 }],
  ['reports what growth is missing', space(9), {}, { workingBytes: 8, missingBytes: 3, isExhausted: false }],
  ['misses nothing while a compaction is due', space(9), written(1), { missingBytes: 0 }],
  ['misses nothing during a snapshot', space(9), { isWriting: true }, { missingBytes: 0 }],
  ['is exhausted with nothing to compact', space(6), {}, { spareBytes: 6, isExhausted: true }],
  ['is not exhausted if its snapshot is only late', space(2, 9), written(6), { spareBytes: 2, isExhausted: false }],
  ['is not exhausted if the page file can shrink', space(5), freeSlots(3), { isExhausted: false }],
  ['is not exhausted if retained entries can go', space(-1, 5), { logBytes: 9 }, { spareBytes: 0, isExhausted: false }],
  [
    'spends only the reserve if no snapshot can fit again',
    space(-9, 6),
    written(14),
    { spareBytes: 4, isExhausted: true },
  ],
  [
    'spends everything if no snapshot has ever fit',
    space(-9, 30, false),
    written(38),
    { spareBytes: 30, missingBytes: 0 },
  ],
] as const) {
  test(`the budget ${name}`, () => {
    const budget = scaled(budgetOf(measurement, factsOf(facts)), bytes => bytes / MIB);
    assert.deepEqual(budget, { ...budget, ...expected });
  });
}

for (const [name, measurement, facts, expected] of [
  ['does not start while space is plentiful', space(64), written(60), false],
  ['starts when the log reaches half of the usable space', space(32), written(10), true],
  ['does not start before that', space(32), written(9), false],
  ['starts earlier with less space', space(12), written(0.5), true],
  ['starts early in a pair, whose writes stop at 18 MiB', space(17), { ...written(2), hasWitness: true }, true],
  ['does not start early in a pair that cannot regain those', space(17), { ...written(1), hasWitness: true }, false],
  ['does not start early without a witness', space(17), written(2), false],
  ['is not worth a tiny log', space(5), written(0.25), false],
  ['does not start if it cannot fit', space(0.5), written(10), false],
  ['does not start beside another', space(12), { ...written(10), isWriting: true }, false],
  ['does not count unapplied entries of the last one', space(32), { ...written(10), unappliedBytes: 1 }, false],
  ['counts entries that were stored since the last one', space(32), { recentlyStoredBytes: 10 }, true],
  ['counts a segment that the last one split', space(32), { logBytes: 10, isOldestSegmentSplit: true }, true],
  [
    'waits for unapplied entries if it needs the reserve',
    space(3),
    { ...written(2), hasUnappliedEntries: true },
    false,
  ],
  ['does not wait for them otherwise', space(4), { ...written(2), hasUnappliedEntries: true }, true],
  ['waits until the log is replayed', space(12), { ...written(10), isReplayed: false }, false],
] as const) {
  test(`a snapshot ${name}`, () => assert.equal(shouldStartSnapshot(measurement, factsOf(facts)), expected));
}

for (const [name, afterSnapshotMib, isRetry, expected] of [
  ['nothing if it fits without', 5, false, 0],
  ['all but the part for elections', 4.5, false, 3],
  ['everything if it barely fits', 1.5, false, 4],
  ['nothing if that would not help', 0, true, 0],
  ['space after a failure', 30, true, 3],
] as const) {
  test(`from the reserve, a snapshot takes ${name}`, () => {
    assert.equal(reserveForSnapshot(space(afterSnapshotMib), 4 * MIB, isRetry) / MIB, expected);
  });
}

for (const [name, measurement, facts, expected] of [
  ['leaves room for a snapshot and elections', space(3, 10), { reserveBytes: 0 }, 2],
  ['takes the room of a snapshot that cannot fit', space(-5, 4), { reserveBytes: 1 }, 2],
  ['does not grow during a snapshot on a full disk', space(10), { reserveBytes: 0, isWriting: true }, 0],
] as const) {
  test(`the reserve ${name}`, () => assert.equal(reserveGrowth(measurement, factsOf(facts)) / MIB, expected));
}

for (const [afterSnapshotMib, retainedMib, expected] of [
  [16, 80, true],
  [15, 80, false],
  [10, 6, true],
  [10, 7, false],
] as const) {
  test(`${afterSnapshotMib} MiB ${expected ? 'can' : 'cannot'} spare a retained log of ${retainedMib} MiB`, () => {
    assert.equal(canSpareRetainedLog(space(afterSnapshotMib), factsOf({ logBytes: retainedMib })), expected);
  });
}

for (const [name, measurement, facts, expected] of [
  ['is unrestricted while space is plentiful', space(64), freeSlots(20), { savesSpace: false, movableSlots: Infinity }],
  ['keeps its slots while the log has space', space(12), freeSlots(20), { savesSpace: true, excessSlots: 0 }],
  ['shares its free slots equally with a short log', space(6), freeSlots(20), { excessSlots: 9, movableSlots: 10 }],
  ['shrinks at the higher floor of a pair', space(17), { ...freeSlots(6), hasWitness: true }, { excessSlots: 3 }],
  ['does not shrink for a few slots', space(4), freeSlots(0.25), { excessSlots: 0 }],
  ['does not shrink if no snapshot fits', space(0.5), freeSlots(20), { savesSpace: false, excessSlots: 0 }],
  [
    'waits for a snapshot',
    space(6),
    { ...freeSlots(20), isWriting: true },
    { movableSlots: 0, waitsForSnapshot: true },
  ],
  ['starts no flush that needs the reserve', space(4.5), written(5), { waitsForSnapshot: true }],
  ['starts a flush that fits without the reserve', space(5), written(5), { waitsForSnapshot: false }],
  ['does not wait for a snapshot that cannot fit', space(0.5), written(5), { waitsForSnapshot: false }],
  [
    "does not keep a follower's long backlog in memory",
    space(3),
    { ...written(5), isLeading: false, unappliedBytes: 100 },
    { waitsForSnapshot: false },
  ],
] as const) {
  test(`the page file ${name}`, () => {
    const settings = scaled(pageFileSettings(measurement, factsOf(facts)), slots => (slots * PAGE_SIZE) / MIB);
    assert.deepEqual(settings, { ...settings, ...expected });
  });
}
