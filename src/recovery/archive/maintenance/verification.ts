/**
 * Verifies the archive: replays it up to an entry, and compares each page's checksum with this node's databases at the
 * same entry. This needs no disk space and, unlike an integrity check, proves that the archive matches the live data.
 *
 * A scheduled verification lists every object that a restore needs, but reads only the log since the base snapshot and
 * a sample of that snapshot. It keeps no state, so a restart does not make it more expensive.
 */

import { sleep } from '../../../base/host/index.ts';
import type { Clock } from '../../../base/host/types.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import { SnapshotContentReader } from '../../../core/disk-format/index.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import type { PinnedDatabases } from '../archived-node.ts';
import { readClusterRecord } from '../cluster-record.ts';
import { withDamageErrors } from '../jobs.ts';
import { PageChecksums } from '../page-sums.ts';
import { ArchivedLog } from '../read/archived-log.ts';
import { checksumSnapshot } from '../read/base-snapshot.ts';
import { isConfigurationError, type ArchiveReader } from '../read/reader.ts';
import { oldestObjects } from '../read/spans.ts';
import { readTimelines, type BaseSnapshot, type SnapshotPart, type Timeline } from '../read/timeline.ts';

/** Checksum this many bytes at a time (about a millisecond of work), then pause for `SLICE_PAUSE_MS`. */
const SLICE_BYTES = 1024 * 1024;
const SLICE_PAUSE_MS = 10;
/** How long to wait for the entry to be archived. The polling interval doubles up to `MAX_POLL_MS`. */
const ARCHIVE_WAIT_MS = 120_000;
const MIN_POLL_MS = 500;
const MAX_POLL_MS = 8000;
/** A sample covers about this many stored bytes of the base snapshot, or 1/`MAX_SAMPLES` of it if that is more. */
const SAMPLE_BYTES = 32 * 1024 * 1024;
const MAX_SAMPLES = 30;

export interface VerificationOptions {
  readonly reader: ArchiveReader;
  readonly cluster: string;
  readonly clock: Clock;
  /** Consecutive numbers select different samples of the base snapshot. If undefined, all of it is read. */
  readonly sampleNumber: number | undefined;
  readonly isStopped: () => boolean;
  readonly isOnTimeline: () => boolean;
  /** Called on each poll while the entry to verify is not in the archive yet. */
  readonly onEntryMissing: () => void;
}

export interface VerificationResult {
  readonly pages: number;
  /** A description of the first difference, or undefined if the archive matches the databases. */
  readonly difference: string | undefined;
}

/** Rejects with DqliteError if the archive cannot be read or is damaged. */
export async function verifyRestore(
  options: VerificationOptions,
  pinned: PinnedDatabases,
): Promise<VerificationResult> {
  const { index } = pinned;
  let size = 0;
  const paced = (bytes: number): Promise<void> | void => {
    if ((size += bytes) < SLICE_BYTES) return;
    size = 0;
    return pause(options, SLICE_PAUSE_MS);
  };
  const own = new PageChecksums();
  try {
    const reader = new SnapshotContentReader(own);
    for (const piece of pinned.pieces()) {
      reader.push(piece);
      await paced(piece.length);
    }
    reader.finish();
  } finally {
    pinned.release();
  }
  const archived = await checksumArchive(options, index);
  return { pages: own.pageCount, difference: own.firstDifference(archived) };
}

/** Computes the archive's page checksums. It sends the worker one object at a time, so pages do not pile up on a busy machine. */
async function checksumArchive(options: VerificationOptions, index: LogIndex): Promise<PageChecksums> {
  const { reader, sampleNumber } = options;
  const sums = new PageChecksums();
  const log = await openLog(reader, await waitForEntry(options, index), index);
  const { snapshot } = log;
  if (snapshot !== undefined)
    await checksumSnapshot(reader, snapshot, sums, sampleFilter(snapshot, sampleNumber), () => pause(options, 1));
  for await (const [{ object }, commands] of log.decodeObjects((packed, slice) =>
    reader.run('sumLog', packed, slice),
  )) {
    withDamageErrors(`${reader.objects.name}/${object.path}`, () =>
      commands.forEach(command => sums.applyChecksums(command)),
    );
    await pause(options, 0);
  }
  return sums;
}

function sampleFilter({ size, parts }: BaseSnapshot, sample: number | undefined): (part: SnapshotPart) => boolean {
  const count = Math.min(MAX_SAMPLES, parts.length, Math.ceil(size / SAMPLE_BYTES));
  return ({ number }) => sample === undefined || (number + sample) % count === 0;
}

function pause({ clock, isStopped }: VerificationOptions, ms: number): Promise<void> {
  if (isStopped()) throw new DqliteError('CLOSED', 'the node is shutting down');
  return sleep(clock, ms);
}

/** Waits until the current timeline has the entry. */
async function waitForEntry(options: VerificationOptions, index: LogIndex): Promise<Timeline> {
  const { reader, cluster, clock, isOnTimeline, onEntryMissing } = options;
  const endMs = clock.monotonicMs() + ARCHIVE_WAIT_MS;
  for (let pollMs = MIN_POLL_MS; ; pollMs = Math.min(MAX_POLL_MS, 2 * pollMs)) {
    const timeline = isOnTimeline() ? (await readTimelines(reader.objects, cluster)).at(-1) : undefined;
    const isReady =
      timeline !== undefined && (await hasEntry(timeline, index)) && !(await awaitsFirstSnapshot(timeline));
    if (isReady) return timeline;
    if (clock.monotonicMs() > endMs) {
      throw new DqliteError('TIMEOUT', `entry ${index} has not been archived yet: "dqlite-node status" shows why`);
    }
    onEntryMissing();
    await pause(options, pollMs);
  }
}

/** Whether the first base snapshot is still being uploaded. A restored cluster already archives entries during that upload. */
async function awaitsFirstSnapshot(timeline: Timeline): Promise<boolean> {
  if ((await timeline.newestSnapshot()) !== undefined) return false;
  const [[oldest], record] = await Promise.all([
    oldestObjects(timeline),
    readClusterRecord(timeline.objects, timeline.cluster),
  ]);
  // The leader writes the cluster record just before the upload, so without a record the upload is still pending.
  return oldest?.first !== 1 && (record === undefined || record.origin?.kind === 'restored');
}

async function hasEntry(timeline: Timeline, index: LogIndex): Promise<boolean> {
  if (((await timeline.newestLogObject(index))?.last ?? 0) >= index) return true;
  return (await timeline.newestSnapshot(index))?.index === index;
}

/** Opens the log up to `index`. That entry is known to be archived, so a missing base snapshot is reported as damage. */
async function openLog(reader: ArchiveReader, timeline: Timeline, index: LogIndex): Promise<ArchivedLog> {
  try {
    return await ArchivedLog.open(reader, timeline, index);
  } catch (error) {
    if (!isConfigurationError(error)) throw error;
    // Only complete snapshots count, because a leader can die while it uploads the first one.
    if ((await timeline.newestSnapshot(index)) === undefined && (await timeline.newestSnapshot()) !== undefined) {
      throw new DqliteError('IO', `the first base snapshot was taken after entry ${index}: try again`);
    }
    throw new DqliteError('DAMAGED', `no base snapshot precedes entry ${index}`, { cause: error });
  }
}
