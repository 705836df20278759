/**
 * Damaged directories. After any flipped, missing or added bytes, one of two things happens. Either the log refuses to
 * open, names the file, and changes nothing. Or it has all acknowledged entries, except what looks like a write that a
 * power failure interrupted: then it logs that, and keeps the bytes.
 */

import assert from 'node:assert/strict';
import { before, test } from 'node:test';
import { DqliteError } from '../../base/lib/errors.ts';
import { SeededRandom } from '../../base/lib/random.ts';
import type { SnapshotSink } from '../disk-format/index.ts';
import type { RaftEntry } from '../raft/index.ts';
import { SimulatedFiles } from '../../base/simulation/index.ts';
import { discardingSink } from './snapshot-store.ts';
import {
  assertDamaged,
  assertEntries,
  backgroundDone,
  contentsOf,
  DIRECTORY,
  entryOf,
  listDirectory,
  metaOf,
  newLog,
  openLog,
  readAll,
  readFile,
  readSnapshotOf,
  RecordingLogger,
  snapshotOf,
  writeFile,
} from './log.test.helpers.ts';

/**
 * The directory of a killed process: two snapshots, closed segments around them, an open segment with three batches.
 */
interface Example {
  readonly files: SimulatedFiles;
  readonly first: number;
  readonly entries: readonly RaftEntry[];
  /** The offsets of the batches in the open segment, and the end of the last one. */
  readonly openBatches: readonly number[];
  readonly openName: string;
}

const SEGMENT_SIZE = 1024;
let example: Example;
/** The same directory, but the log begins after the newest snapshot. */
let withoutHistory: Example;

before(async () => {
  example = await makeExample(100);
  withoutHistory = await makeExample(0);
});

/** `kept`: the number of entries that stay in the log before the newest snapshot. */
async function makeExample(kept: number): Promise<Example> {
  const files = new SimulatedFiles();
  const log = await newLog(files, { segmentSize: SEGMENT_SIZE });
  const append = async (...sizes: number[]): Promise<void> => {
    await log.append(sizes.map((size, i) => entryOf(log.lastIndex + 1 + i, size)));
  };
  for (let i = 0; i < 8; i++) await append(96);
  await log.writeSnapshot(metaOf(4), snapshotOf(1, 1), { entries: 3, bytes: 1e9 });
  await log.storeTermAndVote(2, 3n);
  await log.writeSnapshot(metaOf(8), snapshotOf(2, 1), { entries: kept, bytes: 1e9 });
  for (let i = 0; i < 14; i++) await append(96);
  await log.storeTermAndVote(3, undefined);
  await append(8, 24);
  await append(40);
  await backgroundDone();
  const openName = (await listDirectory(files)).find(name => name.startsWith('open-'))!;
  const { length } = await readFile(files, openName);
  assert.equal(length, SEGMENT_SIZE);
  const entries = await readAll(log);
  const batchEnd = { last: 32 + 40, middle: 48 + 8 + 24 };
  const bytes = await readFile(files, openName);
  const end = bytes.findLastIndex(byte => byte !== 0) + 1;
  const used = Math.ceil(end / 8) * 8;
  const openBatches = [used - batchEnd.last - batchEnd.middle, used - batchEnd.last, used];
  return { files: killed(files), first: log.firstIndex, entries, openBatches, openName };
}

function killed(files: SimulatedFiles): SimulatedFiles {
  return files.snapshot();
}

type Outcome =
  | { readonly kind: 'refused'; readonly message: string }
  | {
      readonly kind: 'opened';
      readonly entries: RaftEntry[];
      /** The index of the loaded snapshot, and the name of its database. */
      readonly snapshotIndex: number;
      readonly database: string;
      readonly firstIndex: number;
      readonly lines: readonly string[];
    };

/** Opens a copy of the example with one changed file. */
async function openWith(
  name: string,
  change: (bytes: Buffer) => Uint8Array | undefined,
  of: Example = example,
): Promise<Outcome> {
  const files = killed(of.files);
  const changed = change(await readFile(files, name));
  if (changed === undefined) await files.remove(files.join(DIRECTORY, name));
  else await writeFile(files, name, changed);
  const before = await contentsOf(files);
  const logger = new RecordingLogger();
  let database = '';
  const restore = (): SnapshotSink => ({
    beginDatabase: bytes => (database = Buffer.from(bytes).toString()),
    page() {},
    endDatabase() {},
  });
  try {
    const log = await openLog(files, { segmentSize: SEGMENT_SIZE, logger, restore });
    assert.equal((await readSnapshotOf(log)).name, database);
    const entries = await readAll(log);
    const { firstIndex, snapshot } = log;
    await log.close();
    if (logger.lines.join().includes('moved aside')) await assertMovedAside(files, name, before);
    return { kind: 'opened', entries, firstIndex, snapshotIndex: snapshot!.index, database, lines: logger.lines };
  } catch (error) {
    assert.ok(error instanceof DqliteError && error.code === 'DAMAGED', String(error));
    assert.ok(error.hint !== undefined);
    assert.deepEqual(await contentsOf(files), before, 'a refusal changes nothing');
    return { kind: 'refused', message: error.message };
  }
}

/** Checks that the damaged files were renamed, and that the next start finds no problem. */
async function assertMovedAside(files: SimulatedFiles, name: string, before: Map<string, string>): Promise<void> {
  const after = await contentsOf(files);
  assert.equal(after.get(`damaged-${name}`), before.get(name));
  assert.ok(!after.has(name));
  const logger = new RecordingLogger();
  await (await openLog(files, { logger })).close();
  assert.deepEqual(logger.lines, []);
}

async function fileNames(pattern: RegExp): Promise<string[]> {
  const names = await listDirectory(example.files);
  return names.filter(name => pattern.test(name));
}

interface Change {
  readonly what: string;
  readonly apply: (bytes: Buffer) => Uint8Array | undefined;
}

/** Returns variants of a file: with flipped bits, cuts and overwritten ranges in many places, and with added bytes. */
function changesOf(size: number, positions: number, random: SeededRandom): Change[] {
  const changes: Change[] = [];
  const step = Math.max(1, Math.floor(size / positions));
  for (let offset = random.below(step); offset < size; offset += step) {
    const bit = 1 << random.below(8);
    changes.push({ what: `bit ${bit} of byte ${offset} flipped`, apply: bytes => flipped(bytes, offset, bit) });
    changes.push({ what: `cut at ${offset}`, apply: bytes => bytes.subarray(0, offset) });
    if (offset % 3 === 0) {
      const end = Math.min(size, offset + 1 + random.below(100));
      changes.push({ what: `zeros from ${offset} to ${end}`, apply: bytes => filled(bytes, offset, end, 0) });
      changes.push({ what: `ones from ${offset} to ${end}`, apply: bytes => filled(bytes, offset, end, 0xff) });
    }
  }
  for (const count of [1, 8, 15, 16, 17, 512]) {
    const garbage = Buffer.alloc(count);
    random.fill(garbage);
    garbage[0]! |= 1;
    changes.push({ what: `${count} zeros added`, apply: bytes => Buffer.concat([bytes, new Uint8Array(count)]) });
    changes.push({ what: `${count} bytes added`, apply: bytes => Buffer.concat([bytes, garbage]) });
  }
  return changes;
}

function flipped(bytes: Buffer, offset: number, bit: number): Buffer {
  bytes[offset]! ^= bit;
  return bytes;
}

function filled(bytes: Buffer, start: number, end: number, byte: number): Buffer {
  return bytes.fill(byte, start, end);
}

async function forEachChange(
  pattern: RegExp,
  positions: number,
  check: (name: string, outcome: Outcome, unchanged: boolean, what: string) => void,
  of: Example = example,
): Promise<void> {
  const names = await fileNames(pattern);
  assert.ok(names.length > 0);
  for (const [position, name] of names.entries()) {
    const original = await readFile(of.files, name);
    for (const { what, apply } of changesOf(original.length, positions, new SeededRandom(position))) {
      const changed = apply(Buffer.from(original));
      const outcome = await openWith(name, () => changed, of);
      check(name, outcome, changed !== undefined && original.equals(changed), `${name}: ${what}`);
    }
  }
}

function assertAllThere(outcome: Outcome, what: string): void {
  assert.equal(outcome.kind, 'opened', `${what}: ${outcome.kind === 'refused' ? outcome.message : ''}`);
  const { entries, database } = outcome as Outcome & { kind: 'opened' };
  assertEntries(entries, example.entries, what);
  assert.equal(database, 'db-2', what);
}

test('the undamaged test directory opens successfully', async () => {
  assertAllThere(await openWith('metadata1', bytes => bytes), 'unchanged');
  assert.equal((await fileNames(/^\d/)).length, 4);
});

test('opening the log fails on damaged entries in a closed segment, and names the file, offset and entries', async () => {
  await forEachChange(/^\d/, 50, (name, outcome, unchanged, what) => {
    if (unchanged) return assertAllThere(outcome, what);
    if (outcome.kind === 'opened' && /zeros after the last entry/.test(outcome.lines.join())) {
      return assertAllThere(outcome, what);
    }
    if (name.endsWith('08')) {
      assert.ok(outcome.kind === 'opened', what);
      assert.match(outcome.lines.join(), /^warn: a damaged segment was moved aside; nothing is lost/, what);
      assert.deepEqual([outcome.firstIndex, outcome.database], [9, 'db-2'], what);
      return assertEntries(outcome.entries, example.entries.slice(9 - example.first), what);
    }
    assert.equal(outcome.kind, 'refused', what);
    assert.match(
      (outcome as { message: string }).message,
      new RegExp(`/data: ${name} at offset \\d+: .*entries \\d+ to`),
    );
  });
});

test('recovers the same state from the older snapshot and the log if the newest snapshot is damaged', async () => {
  await forEachChange(/^snapshot-1-8/, 50, (_name, outcome, unchanged, what) => {
    if (unchanged) return assertAllThere(outcome, what);
    assert.equal(outcome.kind, 'opened', what);
    const { entries, firstIndex, snapshotIndex, database, lines } = outcome as Outcome & { kind: 'opened' };
    assertEntries(entries, example.entries, what);
    assert.deepEqual([snapshotIndex, database], [4, 'db-1'], what);
    assert.ok(firstIndex <= snapshotIndex + 1, what);
    assert.equal(lines.length, 1, what);
    assert.match(lines[0]!, /^warn: a damaged snapshot was moved aside; nothing is lost/, what);
  });
});

test('fails to open if the newest snapshot is damaged and the log does not reach back to the older one', async () => {
  const check = (name: string, outcome: Outcome, unchanged: boolean, what: string): void => {
    if (unchanged) return;
    assert.equal(outcome.kind, 'refused', what);
    const { message } = outcome as { message: string };
    assert.ok(
      message.includes(`/data: ${name}`) &&
        /the state up to entry 8 of term 1; it cannot be rebuilt from older/.test(message),
      message,
    );
  };
  await forEachChange(/^snapshot-1-8/, 50, check, withoutHistory);
});

test('recovers the same state from a complete log if all snapshots are damaged', async () => {
  const files = new SimulatedFiles();
  const log = await newLog(files);
  for (const index of [2, 3]) {
    await log.append([entryOf(index, 96)]);
    await log.writeSnapshot(metaOf(index), snapshotOf(index), { entries: 100, bytes: 1e9 });
  }
  const entries = await readAll(log);
  await log.close();
  const damaged = (await listDirectory(files)).filter(name => name.startsWith('snapshot-'));
  for (const name of damaged) await writeFile(files, name, Buffer.from('damaged'));
  const again = await openLog(files);
  assert.equal(again.snapshot, undefined);
  assertEntries(await readAll(again), entries);
  const aside = (await files.list(DIRECTORY)).filter(name => name.startsWith('damaged-'));
  assert.deepEqual(aside.sort(), damaged.map(name => `damaged-${name}`).sort());
});

test('the log cannot replace a damaged snapshot if its entry at that index has a different term', async () => {
  const files = killed(example.files);
  for (const name of await fileNames(/^snapshot-1-8/)) {
    const { length } = name;
    await writeFile(files, name.replace('snapshot-1-8', 'snapshot-2-8'), Buffer.alloc(length));
    await files.remove(files.join(DIRECTORY, name));
  }
  await assertDamaged(openLog(files), /snapshot-2-8.*cannot be rebuilt from older snapshots and the log/);
});

test('startup can be retried after it fails while moving a damaged snapshot aside', async () => {
  const [data] = await fileNames(/^snapshot-1-8.*\d$/);
  for (let operation = 1, isReached = true; isReached; operation++) {
    const files = killed(example.files);
    await writeFile(files, data!, Buffer.from('damaged'));
    files.inject({ code: 'EIO', at: operation, repeat: true });
    const opened = await openLog(files, { restore: discardingSink }).then(
      () => true,
      (error: unknown) => assert.ok(error instanceof DqliteError && error.code === 'IO', String(error)),
    );
    isReached = files.failureCount > 0;
    assert.ok(isReached || opened === true);
    const log = await openLog(files.crash(new SeededRandom(operation)), { restore: discardingSink });
    assert.equal(log.snapshot?.index, 4, `operation ${operation}`);
    assertEntries(await readAll(log), example.entries, `operation ${operation}`);
  }
});

test('a damaged older snapshot does not prevent startup', async () => {
  await forEachChange(/^snapshot-1-4/, 10, (_name, outcome, _unchanged, what) => assertAllThere(outcome, what));
});

test('damage to an open segment is either rejected or handled as a torn write', async () => {
  const { openName, openBatches, entries } = example;
  const [, lastBatch, used] = openBatches as [number, number, number];
  await forEachChange(/^open-/, 150, (_name, outcome, unchanged, what) => {
    if (unchanged) return assertAllThere(outcome, what);
    if (outcome.kind === 'refused') {
      assert.match(outcome.message, new RegExp(`${openName} at offset \\d+: .*entries from \\d+ on`), what);
      return;
    }
    const missing = entries.length - outcome.entries.length;
    assertEntries(outcome.entries, entries.slice(0, entries.length - missing), what);
    if (missing === 0) return;
    const cut = Number(/cut at (\d+)/.exec(what)?.[1] ?? NaN);
    if (Number.isNaN(cut)) {
      // A damaged last batch looks like an interrupted write.
      const end = Number(/to (\d+)/.exec(what)?.[1] ?? Number(/byte (\d+)/.exec(what)?.[1]) + 1);
      assert.ok(end > lastBatch, what);
      assert.match(outcome.lines.join(), /the last write in the log was cut off/, what);
    } else {
      assert.ok(cut < used, what);
      // A file that is empty or ends after a batch looks complete.
      if (cut > 0 && !openBatches.includes(cut))
        assert.match(outcome.lines.join(), /the last write in the log was cut off/, what);
    }
  });
});

test('torn bytes are kept in a separate file until the next clean startup', async () => {
  const files = killed(example.files);
  const { openName, openBatches } = example;
  const bytes = await readFile(files, openName);
  const lastBatch = openBatches[1]!;
  bytes[lastBatch + 40]! ^= 0xff;
  await writeFile(files, openName, bytes);
  const torn = `torn-${openName}`;
  await writeFile(files, torn, Buffer.from('of an earlier start'));
  const logger = new RecordingLogger();
  const log = await openLog(files, { logger });
  assert.equal(logger.lines.length, 1);
  assert.match(logger.lines[0]!, new RegExp(`cut off.*"file":"${openName}","offset":${lastBatch}`));
  const kept = await readFile(files, torn);
  assert.ok(kept.equals(bytes.subarray(lastBatch)));
  assert.equal(log.lastIndex, example.first + example.entries.length - 2);
  await log.append([entryOf(log.lastIndex + 1, 8)]);
  await log.close();
  assert.ok((await files.list(DIRECTORY)).includes(torn));
  await (await openLog(files)).close();
  assert.ok(!(await files.list(DIRECTORY)).includes(torn));
});

test('recovers from a torn first write whose first sector is missing', async () => {
  const files = new SimulatedFiles();
  const log = await newLog(files);
  await log.append([entryOf(2, 2000)]);
  const bytes = await readFile(files, 'open-2002');
  bytes.fill(0, 0, 512);
  const after = killed(files);
  await writeFile(after, 'open-2002', bytes);
  const again = await openLog(after);
  assert.equal(again.lastIndex, 1);
  assert.ok((await after.list(DIRECTORY)).includes('torn-open-2002'));
});

test('a damaged batch followed by other batches is corruption, not a torn write', async () => {
  const files = new SimulatedFiles();
  const log = await newLog(files, { segmentSize: 4096 });
  for (let i = 2; i < 5; i++) await log.append([entryOf(i, 600)]);
  const inOne = killed(files);
  for (let i = 5; i < 12; i++) await log.append([entryOf(i, 600)]);
  await backgroundDone();
  // The first segment is open, as if closing it had failed.
  const closed = await readFile(files, '0000000000000002-0000000000000007');
  const inTwo = new SimulatedFiles();
  await (await newLog(inTwo)).close();
  await writeFile(inTwo, 'open-1', closed);
  await writeFile(inTwo, 'open-2', await readFile(files, 'open-4003'));
  const whole = await openLog(killed(inTwo));
  assert.equal(whole.lastIndex, 11);

  const damage = async (target: SimulatedFiles, name: string, offset: number): Promise<SimulatedFiles> => {
    const copy = killed(target);
    const bytes = await readFile(copy, name);
    bytes[offset]! ^= 1;
    await writeFile(copy, name, bytes);
    return copy;
  };
  await assertDamaged(
    openLog(await damage(inOne, 'open-2002', 8 + 40)),
    /open-2002 at offset 8: .*valid one follows at offset 640/,
  );
  await assertDamaged(openLog(await damage(inOne, 'open-2002', 8)), /open-2002 at offset 8: .*follows at offset 640/);
  await assertDamaged(
    openLog(await damage(inTwo, 'open-1', closed.length - 1)),
    /open-1 at offset 3168: the batch at this offset is damaged, but open-2 contains later batches; entries from 7 on/,
  );
});

test('rejects metadata files with detectable damage', async () => {
  let refused = 0;
  let count = 0;
  await forEachChange(/^metadata/, 32, (name, outcome, unchanged, what) => {
    if (unchanged) return assertAllThere(outcome, what);
    count++;
    if (outcome.kind === 'refused') {
      refused++;
      assert.match(outcome.message, /\/data: metadata.*: .*the current term and vote are unknown/);
      return;
    }
    // There is no checksum. A wrong vote, a higher term or a gap between versions cannot be detected.
    assertEntries(outcome.entries, example.entries, what);
    const offset = Number(/byte (\d+)/.exec(what)?.[1] ?? /from (\d+)/.exec(what)?.[1] ?? -1);
    assert.ok(offset >= 8, `${name} ${what}`);
  });
  assert.ok(refused > count * 0.6, `${refused} of ${count}`);
});

test('rejects metadata that is missing or older than the log', async () => {
  const files = killed(example.files);
  for (const name of ['metadata1', 'metadata2']) await files.remove(files.join(DIRECTORY, name));
  await assertDamaged(
    openLog(files),
    /metadata1 and metadata2: the stored term is 0, but the log has entries from term 1/,
  );
});

test('a missing file is rejected unless the remaining files contain the full state', async () => {
  const closed = await fileNames(/^\d/);
  for (const name of closed.slice(1)) {
    const outcome = await openWith(name, () => undefined);
    assert.equal(outcome.kind, 'refused', name);
  }
  // The snapshot covers all entries of the first one.
  const first = await openWith(closed[0]!, () => undefined);
  const later = example.entries.slice(-(first as { entries: RaftEntry[] }).entries.length);
  assertEntries((first as { entries: RaftEntry[] }).entries, later);
  const [data, meta] = await fileNames(/^snapshot-1-8/);
  assert.equal((await openWith(meta!, () => undefined, withoutHistory)).kind, 'refused');
  const withoutMeta = await openWith(meta!, () => undefined);
  assert.equal((withoutMeta as Outcome & { kind: 'opened' }).database, 'db-1');
  // This looks like an unfinished snapshot. The log reaches back to the one before.
  const older = await openWith(data!, () => undefined);
  assert.equal(older.kind, 'opened');
  const { entries, database, lines } = older as Outcome & { kind: 'opened' };
  assertEntries(entries, example.entries);
  assert.equal(database, 'db-1');
  assert.match(lines.join(), /warn: an unfinished snapshot was removed: the one before it is used.*snapshot-1-8/);
});

test('an open segment is reported as damaged if the snapshot that determines its first index is missing', async () => {
  const files = new SimulatedFiles();
  const log = await newLog(files);
  for (let i = 2; i < 10; i++) await log.append([entryOf(i, 8)]);
  await log.writeSnapshot(metaOf(9), snapshotOf(1, 1), { entries: 0, bytes: 0 });
  await log.append([entryOf(10, 8)]);
  const whole = await openLog(killed(files));
  assert.deepEqual([whole.firstIndex, whole.lastIndex], [10, 10]);
  const names = (await files.list(DIRECTORY)).filter(name => name.startsWith('snapshot')).sort();
  const withoutData = killed(files);
  await withoutData.remove(withoutData.join(DIRECTORY, names[0]!));
  await assertDamaged(openLog(withoutData), /open-10003: a snapshot ends at entry 9/);
  const withoutBoth = killed(files);
  for (const name of names) await withoutBoth.remove(withoutBoth.join(DIRECTORY, name));
  await assertDamaged(
    openLog(withoutBoth),
    /open-10003: it is the first segment but does not start with a configuration/,
  );
});

test('detects a missing segment before an open segment, regardless of its entry count', async () => {
  for (const count of [1, 3, 4096, 8192]) {
    const lost = `${String(2).padStart(16, '0')}-${String(count + 1).padStart(16, '0')}`;
    const entries = Array.from({ length: count }, (_, position) => entryOf(position, 8));
    for (const isPrepared of [true, false]) {
      const files = new SimulatedFiles();
      let log = await newLog(files, { segmentSize: 64 });
      await log.append(entries);
      if (!isPrepared) {
        await log.close();
        log = await openLog(files);
      }
      await log.append([entryOf(0, 8)]);
      await backgroundDone();
      assert.equal((await openLog(killed(files))).lastIndex, count + 2);
      const without = killed(files);
      await without.remove(without.join(DIRECTORY, lost));
      await assertDamaged(openLog(without), /open-\d+: the preceding files end at entry 1, but .*a segment is missing/);
    }
  }
});

test('rejects an open segment file that was restored from a copy after the segment had been closed', async () => {
  for (const laterSegments of [0, 1, 3]) {
    const files = new SimulatedFiles();
    let log = await newLog(files);
    await log.append([entryOf(2, 8)]);
    const name = (await listDirectory(files)).find(other => other.startsWith('open-'))!;
    const copy = await readFile(files, name);
    await log.append([entryOf(3, 8)]);
    for (let i = 0; i < laterSegments; i++) {
      await log.close();
      log = await openLog(files);
      await log.append([entryOf(4 + i, 8)]);
    }
    await log.close();
    await writeFile(files, name, copy);
    await assertDamaged(openLog(files), /open-\d+: it is an old copy of a segment that was closed/);
    await files.remove(files.join(DIRECTORY, name));
    assert.equal((await openLog(files)).lastIndex, 3 + laterSegments);
  }
});

test('a segment file that was preallocated before a log truncation is not used afterwards', async () => {
  const files = new SimulatedFiles();
  const log = await newLog(files, { segmentSize: 512 });
  for (let i = 2; i <= 4; i++) await log.append([entryOf(i, 104)]);
  await backgroundDone();
  await log.truncate(2);
  await log.append([entryOf(7, 104)]);
  const again = await openLog(killed(files));
  assert.equal(again.lastIndex, 2);
  assertEntries((await readAll(again)).slice(1), [entryOf(7, 104)]);
});

test('rejects segments that overlap or leave a gap', async () => {
  const files = new SimulatedFiles();
  const log = await newLog(files, { segmentSize: 100 });
  for (let i = 2; i < 6; i++) await log.append([entryOf(i, 80)]);
  await log.close();
  const names = await fileNamesIn(files);
  assert.equal(names.length, 5);
  const gap = killed(files);
  await gap.remove(gap.join(DIRECTORY, names[2]!));
  await assertDamaged(openLog(gap), /0000000000000004-0000000000000004: entry 3 is missing from all segments/);
  const late = killed(files);
  await late.remove(late.join(DIRECTORY, names[0]!));
  await assertDamaged(openLog(late), /the log does not begin at entry 1/);
  const overlap = killed(files);
  await writeFile(overlap, '0000000000000003-0000000000000004', Buffer.alloc(8));
  await assertDamaged(openLog(overlap), /0000000000000003-0000000000000004: it overlaps/);
});

async function fileNamesIn(files: SimulatedFiles): Promise<string[]> {
  return (await listDirectory(files)).filter(name => /^\d/.test(name));
}
