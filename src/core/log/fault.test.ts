/**
 * Injects disk errors at every operation in the life of a log: the disk is full or fails, once or permanently. No acknowledged
 * entry may be lost, the log must resume once a full disk has space, and the directory must stay usable. A failure reports the
 * operation, which is also the seed. The test tries one in FAULT_STRIDE operations, from a different offset each time, and the
 * first operation of each kind.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FileError, type Logger } from '../../base/host/types.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { SeededRandom } from '../../base/lib/random.ts';
import { needsSpace, SimulatedFiles, type DiskFault } from '../../base/simulation/index.ts';
import type { Log } from './index.ts';
import {
  assertEntries,
  backgroundDone,
  entryOf,
  keepNothing,
  listDirectory,
  metaOf,
  newLog,
  openLog,
  readAll,
  RecordingLogger,
  snapshotOf,
} from './log.test.helpers.ts';
import { checkAgain, checkDirectory, ended, life, Model, sample, SEGMENT_SIZE } from './scenario.test.helpers.ts';
import { seeds, USES_DEFAULT_SEEDS } from '../../../test/support/seeds.ts';

type Code = DiskFault['code'];

const STRIDE = Number(process.env['FAULT_STRIDE'] ?? 4);
/** A permanent fault has much the same effect at neighbouring operations, so fewer of them are tried. */
const REPEATED_STRIDE = 2 * STRIDE;

/** Returns the code of an error that an injected fault caused. Any other error is a bug and is rethrown. */
function codeOf(error: unknown): Code {
  const cause = error instanceof DqliteError && error.code === 'IO' ? error.cause : error;
  if (cause instanceof FileError && (cause.code === 'ENOSPC' || cause.code === 'EIO')) return cause.code;
  if (cause === undefined && error instanceof DqliteError) return 'EIO';
  throw error;
}

/** Opens a log. If that fails, the next attempt must succeed. */
async function openHealed(files: SimulatedFiles, model: Model, logger: Logger): Promise<Log> {
  try {
    return await openLog(files, { segmentSize: SEGMENT_SIZE, logger });
  } catch (error) {
    assert.ok(error instanceof DqliteError && error.code === 'IO', String(error));
    codeOf(error);
    files.heal();
    const log = await openLog(files, { segmentSize: SEGMENT_SIZE, logger });
    if (model.acknowledged > 0) await model.check(log, 'after an open that failed');
    return log;
  }
}

/** Uses a log as a node does when the disk fails. Returns the log; undefined if it cannot be written any more. */
async function liveWithFaults(
  files: SimulatedFiles,
  model: Model,
  logger: Logger = new RecordingLogger(),
): Promise<Log | undefined> {
  let log = await openHealed(files, model, logger);
  for (let position = 0; position < life.length; position++) {
    try {
      await life[position]!(log, model);
    } catch (error) {
      const code = codeOf(error);
      if (position === 0) {
        // A node that cannot create its cluster does not start.
        await log.close().catch(codeOf);
        files.heal();
        model.appendFailed = false;
        log = await openLog(files, { segmentSize: SEGMENT_SIZE, logger });
        await model.check(log, 'after a bootstrap that failed');
        if (!log.isNew) continue;
      } else if (code === 'ENOSPC') {
        files.heal();
        await model.recover(log);
      } else {
        if (model.appendFailed || model.stored !== model.storing) {
          await log.close().catch(codeOf);
          return undefined;
        }
        // The node continues without a snapshot that could not be written.
        continue;
      }
      position--;
    }
  }
  return log;
}

async function sweep(code: Code, repeat: boolean): Promise<void> {
  const stride = repeat ? REPEATED_STRIDE : STRIDE;
  const isTried = await sample(stride, kind => code !== 'ENOSPC' || needsSpace(kind));
  let operation = 0;
  let stopped = 0;
  for (let reached = true; reached;) {
    operation++;
    if (!isTried(operation)) continue;
    const files = new SimulatedFiles({ random: new SeededRandom(operation) });
    const model = new Model();
    files.inject({ code, at: operation, repeat });
    const what = `${code} at operation ${operation}${repeat ? ' and later' : ''}`;
    try {
      const logger = new RecordingLogger();
      const log = await liveWithFaults(files, model, logger);
      reached = files.failureCount > 0;
      // A segment whose sync failed stays open until the next start, but a truncation needs it closed.
      if (log === undefined && !logger.lines.some(line => line.includes('could not be closed'))) stopped++;
      const random = new SeededRandom(operation);
      await checkDirectory(ended(files.snapshot(), random), model.clone(), random, what);
      await log?.close().catch(codeOf);
      if (code === 'ENOSPC' && logger.lines.length === 0) {
        const names = await listDirectory(files);
        assert.ok(!names.some(name => name.startsWith('open-')), `left by a clean close: ${names.join()}`);
      }
      files.heal();
      await checkAgain(files, model, `${what}, no crash`);
    } catch (error) {
      throw new Error(`${what}: ${messageOf(error)}`, { cause: error });
    }
  }
  assert.ok(operation > 60, `${operation} operations`);
  if (code === 'ENOSPC') assert.equal(stopped, 0, 'a full disk is got over');
}

for (const code of ['ENOSPC', 'EIO'] as const) {
  test(`the log handles a single ${code} at 1 in ${STRIDE} file operations and at each kind of operation`, () =>
    sweep(code, false));
  test(`the log handles persistent ${code} errors that start at 1 in ${REPEATED_STRIDE} file operations`, () =>
    sweep(code, true));
}

test('acknowledged entries survive on a disk of any capacity', async () => {
  for (let capacity = 0; capacity < 20_000; capacity += 700) {
    const files = new SimulatedFiles();
    files.disk.capacity = capacity;
    const model = new Model();
    const log = await liveWithFaults(files, model);
    assert.ok(log !== undefined);
    await log.close();
    await checkAgain(files, model, `capacity ${capacity}`);
  }
});

test('a batch whose sync failed is written again by the next process', async () => {
  let found = 0;
  for (const seed of seeds(40)) {
    const files = new SimulatedFiles({ random: new SeededRandom(seed) });
    const log = await newLog(files);
    await log.append([entryOf(2, 40)]);
    files.inject({ code: 'EIO', at: 1, kinds: ['write'] });
    await assert.rejects(log.append([entryOf(3, 40)]), FileError);
    const second = files.kill(new SeededRandom(seed));
    const again = await openLog(second);
    if (again.lastIndex === 2) continue;
    found++;
    const third = await openLog(second.crash(new SeededRandom(seed)));
    assertEntries(await third.readEntries(3, 3, 1), [entryOf(3, 40)], `seed ${seed}`);
  }
  if (USES_DEFAULT_SEEDS) assert.ok(found > 5, `${found}`);
});

test('a batch that failed on a full disk does not reappear, even if only its trailing zeros did not fit', async () => {
  for (const seed of seeds(40)) {
    const files = new SimulatedFiles({ random: new SeededRandom(seed) });
    const log = await newLog(files);
    await log.append([entryOf(2, 40)]);
    // This nearly fills the allocated part, so the next batch adds zeros.
    await log.append([entryOf(3, 261_000)]);
    files.disk.capacity = files.disk.usedBytes + 200_000;
    await assert.rejects(log.append([entryOf(4, 2000)]), FileError);
    assert.ok(log.isFailedBatchRemoved);
    const again = await openLog(ended(files, new SeededRandom(seed)));
    assert.equal(again.lastIndex, 3, `seed ${seed}`);
  }
});

test('the log rejects further writes after a failure that it could not repair', async () => {
  const files = new SimulatedFiles({ random: new SeededRandom(3) });
  const log = await newLog(files);
  files.inject({ code: 'ENOSPC', at: 2, kinds: ['write'] });
  await assert.rejects(log.append([entryOf(2, 2000)]), FileError);
  assert.ok(log.isFailedBatchRemoved);
  assert.throws(() => log.append([entryOf(2, 8)]), /an append has failed/);
  await assert.rejects(log.writeSnapshot(metaOf(2), snapshotOf(1), keepNothing), /entries that are on disk/);
  files.inject({ code: 'EIO', at: 1, kinds: ['truncate'] });
  await assert.rejects(log.recover(), FileError);
  assert.throws(() => log.append([entryOf(2, 8)]), /an append has failed/);
  await log.recover();
  await log.append([entryOf(2, 8)]);
  await log.close();
  assertEntries((await readAll(await openLog(files))).slice(1), [entryOf(2, 8)]);
});

test('a segment whose sync failed stays open until the next startup, as do all later segments', async () => {
  const files = new SimulatedFiles();
  const logger = new RecordingLogger();
  const log = await newLog(files, { segmentSize: 512, logger });
  await log.append([entryOf(2, 400)]);
  files.inject({ code: 'EIO', at: 1, kinds: ['sync'] });
  for (let i = 3; i <= 6; i++) await log.append([entryOf(i, 400)]);
  await backgroundDone();
  // The last segment was only prepared.
  const open = ['open-2002', 'open-3003', 'open-4004', 'open-5005', 'open-6006', 'open-7007'];
  assert.deepEqual((await listDirectory(files)).slice(3), open);
  assert.equal(logger.lines.length, 1);
  assert.match(log.segmentCloseFailure!, /open-2002: input\/output error/);
  const snapshot = log.writeSnapshot(metaOf(5), snapshotOf(1), keepNothing);
  await assert.rejects(snapshot, /open-2002 could not be closed/);
  assertEntries(
    (await readAll(log)).slice(1),
    [2, 3, 4, 5, 6].map(i => entryOf(i, 400)),
  );
  await log.close();
  const again = await openLog(files);
  await again.writeSnapshot(metaOf(5), snapshotOf(1), keepNothing);
  assertEntries(await readAll(again), [entryOf(6, 400)]);
});

test('a segment that could not be closed on a full disk is closed once there is space', async () => {
  const files = new SimulatedFiles();
  const log = await newLog(files, { segmentSize: 512 });
  files.inject({ code: 'ENOSPC', at: 1, kinds: ['rename'] });
  for (let i = 2; i <= 3; i++) await log.append([entryOf(i, 400)]);
  await backgroundDone();
  assert.ok((await listDirectory(files)).includes('open-2002'));
  await log.writeSnapshot(metaOf(3), snapshotOf(1), { entries: 100, bytes: 1e9 });
  assert.ok(!(await listDirectory(files)).includes('open-2002'));
  await log.close();
});

/** Returns a log with one entry in its open segment. */
async function logWithReserve(reserveBytes: number): Promise<{ files: SimulatedFiles; log: Log }> {
  const files = new SimulatedFiles();
  const log = await newLog(files);
  await log.append([entryOf(2, 40)]);
  await log.reserve.grow(reserveBytes);
  return { files, log };
}

test('an append that fails while a snapshot releases the reserve is retried', async () => {
  const { files, log } = await logWithReserve(1_000_000);
  files.inject({ code: 'ENOSPC', at: 1, kinds: ['write'] });
  files.delay({ kinds: ['truncate'], file: /open-/, ms: Infinity });
  const appended = log.append([entryOf(3, 40)]);
  await backgroundDone();
  assert.equal(files.failureCount, 1);
  await log.reserve.release(Infinity);
  files.heal();
  await appended;
  assertEntries((await readAll(log)).slice(1), [entryOf(2, 40), entryOf(3, 40)]);
});

test('an append larger than the reserve waits for a running release before it is repaired and retried', async () => {
  const { files, log } = await logWithReserve(1000);
  files.delay({ kinds: ['remove'], ms: Infinity });
  files.inject({ code: 'ENOSPC', at: 1, kinds: ['write', 'sync'], repeat: true });
  const released = log.reserve.release(Infinity);
  const appended = log.append([entryOf(3, 2000)]);
  await backgroundDone();
  files.heal();
  await Promise.all([released, appended]);
  assertEntries((await readAll(log)).slice(2), [entryOf(3, 2000)]);
});

test('a segment is not synced while the reserve is being released', async () => {
  const { files, log } = await logWithReserve(1_000_000);
  files.delay({ kinds: ['remove'], ms: Infinity });
  files.inject({ code: 'ENOSPC', at: 1, kinds: ['sync'], repeat: true });
  const released = log.reserve.release(Infinity);
  log.endSegment();
  await backgroundDone();
  files.heal();
  await released;
  await log.writeSnapshot(metaOf(2), snapshotOf(1), keepNothing);
  assert.equal(log.firstIndex, 3);
});

/** Lets the delayed truncation end after a slow release has begun. Until the release ends, there is no space for a sync. */
async function releaseDuringTruncation(files: SimulatedFiles, log: Log): Promise<void> {
  await backgroundDone();
  files.heal();
  files.delay({ kinds: ['remove'], ms: Infinity });
  files.inject({ code: 'ENOSPC', at: 1, kinds: ['sync'], repeat: true });
  const released = log.reserve.release(Infinity);
  await backgroundDone();
  files.heal();
  await released;
}

test('closing a segment waits for a release that begins during the truncation', async () => {
  const { files, log } = await logWithReserve(1_000_000);
  files.delay({ kinds: ['truncate'], file: /open-/, ms: Infinity });
  log.endSegment();
  await releaseDuringTruncation(files, log);
  await log.writeSnapshot(metaOf(2), snapshotOf(1), keepNothing);
  assert.equal(log.firstIndex, 3);
});

test('repairing a segment waits for a release that begins during the truncation', async () => {
  const { files, log } = await logWithReserve(1_000_000);
  files.inject({ code: 'ENOSPC', at: 1, kinds: ['write'] });
  files.delay({ kinds: ['truncate'], file: /open-/, ms: Infinity });
  await Promise.all([log.append([entryOf(3, 40)]), releaseDuringTruncation(files, log)]);
  assertEntries((await readAll(log)).slice(1), [entryOf(2, 40), entryOf(3, 40)]);
});

test('waiting for the reserve includes a release that is requested meanwhile', async () => {
  const log = await newLog();
  await log.reserve.grow(1_000_000);
  const first = log.reserve.release(1000);
  const idle = log.reserve.waitUntilIdle();
  const second = log.reserve.release(1000);
  await idle;
  assert.equal(log.reserve.bytes, 998_000);
  await Promise.all([first, second]);
});

test('an append that has not begun to write does not join an ended segment', async () => {
  const log = await newLog();
  await log.append([entryOf(2, 40)]);
  const appended = log.append([entryOf(3, 40)]);
  log.endSegment();
  await appended;
  await log.writeSnapshot(metaOf(2), snapshotOf(1), keepNothing);
  assert.equal(log.firstIndex, 3);
  assertEntries(await readAll(log), [entryOf(3, 40)]);
});

test('failing to delete old files does not affect the log', async () => {
  const files = new SimulatedFiles();
  const logger = new RecordingLogger();
  const log = await newLog(files, { segmentSize: 512, logger });
  for (let i = 2; i <= 5; i++) await log.append([entryOf(i, 400)]);
  files.inject({ code: 'EIO', at: 1, kinds: ['remove'], repeat: true });
  for (const index of [2, 4, 5]) await log.writeSnapshot(metaOf(index), snapshotOf(index), keepNothing);
  assert.ok(logger.lines.length > 0 && logger.lines.every(line => line.startsWith('warn')), logger.lines.join());
  await log.append([entryOf(6, 8)]);
  files.heal();
  const again = await openLog(files.snapshot());
  assert.equal(again.snapshot?.index, 5);
  assertEntries(await again.readEntries(6, 6, 1), [entryOf(6, 8)]);
  await log.writeSnapshot(metaOf(6), snapshotOf(6), keepNothing);
  await log.close();
  const names = await listDirectory(files);
  assert.equal(names.filter(name => name.startsWith('snapshot')).length, 4, names.join());
  assert.equal(names.filter(name => /^\d/.test(name)).length, 0, names.join());
});

test('a failed open reports the cause and releases the directory lock', async () => {
  const files = new SimulatedFiles();
  await (await newLog(files)).close();
  files.inject({ code: 'EIO', at: 1, kinds: ['read'] });
  await assert.rejects(openLog(files), (error: unknown) => {
    assert.ok(error instanceof DqliteError && error.code === 'IO', String(error));
    assert.match(error.message, /^\/data cannot be opened: \/data\/.*input\/output error/);
    return true;
  });
  await (await openLog(files)).close();
});
