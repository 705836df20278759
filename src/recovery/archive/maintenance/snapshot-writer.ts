/** Decides when a base snapshot is due, and uploads the node's local snapshot as one, without the engine and in little memory. */

import { ARCHIVE_RESERVE_BYTES } from '../../../base/lib/disk-limits.ts';
import { freeBuffers, findLargeBuffers } from '../../../base/host/index.ts';
import type { Timer } from '../../../base/host/types.ts';
import { assert } from '../../../base/lib/assert.ts';
import { DqliteError, messageOf } from '../../../base/lib/errors.ts';
import type { SnapshotStream } from '../../../core/log/index.ts';
import { PAGE_SIZE } from '../../../core/pages/index.ts';
import { SnapshotContentReader, type SnapshotSink } from '../../../core/disk-format/index.ts';
import { HOUR_MS, DAY_MS, type ArchiverOptions } from '../archived-node.ts';
import { formatPartName, formatBaseSnapshotName } from '../format/names.ts';
import type { BaseSnapshotName } from '../format/names.ts';
import { encodeSnapshotIndex, SLOTS_PER_PART, type SnapshotDatabase } from '../format/snapshot.ts';
import { assertPartsPrecede, assertUnfinished } from '../invariants.ts';
import type { RunJob } from '../jobs.ts';
import type { SnapshotAndLog } from '../read/archived-log.ts';
import type { StoredObject } from '../read/sorted-listing.ts';
import type { Timeline } from '../read/timeline.ts';
import type { InvariantViolations } from '../violations.ts';

const PART_BYTES = SLOTS_PER_PART * PAGE_SIZE;
/** Level 3 takes three times the CPU time, and saves less than a tenth of the size. */
const BROTLI_QUALITY = 1;
/** A paused upload is abandoned after this long, because its open snapshot holds disk space even once it is replaced. */
const MAX_UPLOAD_STALL_MS = HOUR_MS;
const PAUSED_CHECK_INTERVAL_MS = 2000;
/** How many of the newest snapshots are checked for abandoned uploads. Retention removes older ones. */
const ABANDONED_SCAN_LIMIT = 8;

export interface SnapshotUpload {
  readonly timeline: Timeline;
  readonly run: RunJob;
  readonly key: Uint8Array | undefined;
}

interface UploadPart {
  readonly number: number;
  readonly kind: 'pages' | 'index';
  readonly content: Uint8Array;
}

interface UploadProgress {
  readonly timeline: Timeline;
  readonly name: BaseSnapshotName;
  readonly stream: SnapshotStream;
  readonly parts: AsyncIterator<UploadPart, void>;
  /** The parts that the archive had when the snapshot was opened. */
  readonly existingParts: ReadonlySet<string>;
  /** The numbers of the parts that this upload has written or read back. */
  readonly storedParts: Set<number>;
  /** The part whose request has not succeeded yet. Its content is already packed, unless the part is listed in `existingParts`. */
  unsentPart: UploadPart | undefined;
  /** The monotonic time of the last successful write. */
  lastWriteMs: number | undefined;
}

export class SnapshotWriter {
  readonly #options: ArchiverOptions;
  readonly #violations: InvariantViolations;
  /** An upload that a failed write has interrupted. It keeps its snapshot open, even if the node takes newer ones. */
  #pausedUpload: { readonly progress: UploadProgress; readonly timer: Timer } | undefined = undefined;
  /** The directory of an unfinished upload that cannot be resumed, because its parts differ from the local snapshot. */
  #unusableDirectory: string | undefined = undefined;

  constructor(options: ArchiverOptions, violations: InvariantViolations) {
    this.#options = options;
    this.#violations = violations;
  }

  /** Resumes the paused upload, or uploads the newest local snapshot. The completion marker is written last. Calls must not overlap. */
  async upload(upload: SnapshotUpload): Promise<BaseSnapshotName> {
    const { logger } = this.#options;
    const paused = this.#pausedUpload?.progress;
    if (paused?.timeline !== upload.timeline) await this.close();
    const progress = this.#takePausedUpload() ?? (await this.#beginUpload(upload));
    const { name, stream } = progress;
    try {
      const parts = await this.#uploadParts(progress, upload);
      if (parts !== undefined) {
        logger.info({ index: name.index, bytes: stream.size, parts }, 'archived a base snapshot');
        return name;
      }
    } finally {
      if (progress.unsentPart === undefined || progress.lastWriteMs === undefined) await closeUpload(progress);
      else this.#pause(progress);
    }
    return this.upload(upload);
  }

  /** Keeps an upload until it is resumed, has waited too long, or the log needs its disk space. */
  #pause(progress: UploadProgress): void {
    const { clock, freeBytes } = this.#options;
    const check = async (): Promise<void> => {
      const free = (await freeBytes?.().catch(() => undefined)) ?? Infinity;
      if (this.#pausedUpload?.timer !== timer) return;
      if (free < ARCHIVE_RESERVE_BYTES || clock.monotonicMs() - progress.lastWriteMs! >= MAX_UPLOAD_STALL_MS)
        await this.close();
      else this.#pause(progress);
    };
    const timer = clock.setTimer(PAUSED_CHECK_INTERVAL_MS, () => void check());
    this.#pausedUpload = { progress, timer };
  }

  /** Abandons the interrupted upload, if there is one. Never rejects. */
  async close(): Promise<void> {
    const progress = this.#takePausedUpload();
    if (progress !== undefined) await closeUpload(progress);
  }

  #takePausedUpload(): UploadProgress | undefined {
    const paused = this.#pausedUpload;
    this.#pausedUpload = undefined;
    paused?.timer.cancel();
    return paused?.progress;
  }

  /** Reuses the parts of an earlier upload of the same snapshot, such as one from before a restart. */
  async #beginUpload({ timeline }: SnapshotUpload): Promise<UploadProgress> {
    const { objects, node, clock, logger } = this.#options;
    const { index, term } = node.log.snapshot!;
    const stream = await node.log.openSnapshot();
    try {
      if (node.log.snapshot?.index !== index)
        throw new DqliteError('IO', 'a newer snapshot replaced the one that was being archived');
      const listed = await timeline.snapshots.listAround(name => name.index <= index);
      const begun = listed.findLast(name => name.index === index && name.term === term && name.node === node.id);
      const isResumed =
        begun !== undefined &&
        begun.path !== this.#unusableDirectory &&
        (await timeline.snapshotIfComplete(begun)) === undefined;
      const name = isResumed ? begun : { index, term, timeMs: Math.floor(clock.wallMs()), node: node.id };
      const existingParts = new Set(isResumed ? (await objects.list(begun.path)).map(part => part.name) : []);
      const earlier = listed.filter(other => other.index < index).slice(-ABANDONED_SCAN_LIMIT);
      // Only warn on failure, because the node may not have permission to delete.
      await this.#violations
        .guard(() => this.#removeAbandoned(timeline, earlier))
        .catch((error: unknown) =>
          logger.warn({ error: messageOf(error) }, 'an unfinished base snapshot could not be removed'),
        );
      const parts = splitIntoParts(stream);
      return {
        timeline,
        name,
        stream,
        parts,
        existingParts,
        storedParts: new Set(),
        unsentPart: undefined,
        lastWriteMs: undefined,
      };
    } catch (error) {
      await stream.close();
      throw error;
    }
  }

  /** Returns the number of parts, or undefined if the upload must start over. */
  async #uploadParts(progress: UploadProgress, upload: SnapshotUpload): Promise<number | undefined> {
    const { run, key } = upload;
    const { objects, clock } = this.#options;
    const directory = progress.timeline.snapshots.path + formatBaseSnapshotName(progress.name);
    for (;;) {
      const part = progress.unsentPart ?? (await progress.parts.next()).value!;
      const { number, kind, content } = part;
      assertPartsPrecede(number, kind, progress.storedParts);
      if (!progress.existingParts.has(formatPartName(number, kind))) {
        progress.unsentPart ??= {
          ...part,
          content: await (kind === 'pages'
            ? run('packPart', number, content, BROTLI_QUALITY, key)
            : run('pack', content, BROTLI_QUALITY, key)),
        };
        await objects.write(directory + formatPartName(number, kind), progress.unsentPart.content);
        freeBuffers(findLargeBuffers(progress.unsentPart.content));
        progress.unsentPart = undefined;
      } else if (!(await this.#isPartStored(progress, directory, part, upload))) {
        this.#unusableDirectory = directory;
        return undefined;
      }
      progress.storedParts.add(number);
      progress.lastWriteMs = clock.monotonicMs();
      if (kind === 'index') return number;
    }
  }

  /** Whether the archive has exactly this part. An earlier upload may have ordered its databases differently, or used a lost key. */
  async #isPartStored(
    progress: UploadProgress,
    directory: string,
    part: UploadPart,
    { run, key }: SnapshotUpload,
  ): Promise<boolean> {
    const { number, kind, content } = part;
    const { objects } = this.#options;
    const path = directory + formatPartName(number, kind);
    progress.unsentPart = part;
    const bytes = await objects.read(path);
    progress.unsentPart = undefined;
    if (bytes === undefined) return false;
    const packed = { source: path, bytes, keys: key === undefined ? [] : [key] };
    return run('hasContent', packed, content, kind === 'pages' ? number : undefined);
  }

  /** Removes unfinished snapshots. Another node may still be uploading its own, so that one must be a day old and superseded. */
  async #removeAbandoned(timeline: Timeline, names: readonly StoredObject<BaseSnapshotName>[]): Promise<void> {
    const { objects, node, clock } = this.#options;
    let isSuperseded = false;
    for (const { path, node: writer, timeMs } of names.toReversed()) {
      const parts = (await objects.list(path)).map(({ name }) => name);
      if (parts.some(part => /\.(?:index|last)$/.test(part))) isSuperseded = true;
      else if (writer === node.id || (isSuperseded && timeMs < clock.wallMs() - DAY_MS)) {
        const last = parts.reduce((max, part) => Math.max(max, Number.parseInt(part, 10) || 0), 0);
        const paths = parts.map(part => path + part);
        if (last > 0 && (await isLastPart(timeline, path, last))) await removeUnfinished(timeline, paths);
      }
    }
  }
}

async function removeUnfinished(timeline: Timeline, paths: readonly string[]): Promise<void> {
  assertUnfinished(timeline, paths);
  await timeline.objects.remove(paths);
}

/** Returns whether part `number` is the last stored part. A listing can lag, so this reads the possible successors by name. */
async function isLastPart({ objects }: Timeline, directory: string, number: number): Promise<boolean> {
  const next = (['pages', 'part', 'last'] as const).map(kind => formatPartName(number + 1, kind));
  for (const name of [formatPartName(number, 'index'), ...next]) {
    if ((await objects.read(directory + name, { offset: 0, size: 1 })) !== undefined) return false;
  }
  return true;
}

async function closeUpload({ parts, stream }: UploadProgress): Promise<void> {
  // The snapshot was only read, so a failure to close it loses nothing.
  await parts.return!().catch(() => {});
  await stream.close().catch(() => {});
}

/** Splits a local snapshot into parts to upload. The final part has the kind `index`. */
async function* splitIntoParts(stream: SnapshotStream): AsyncGenerator<UploadPart, void> {
  const parts = new PartSplitter(stream.size);
  const slots = new SlotWriter(parts);
  const reader = new SnapshotContentReader(slots);
  let number = 0;
  for await (const chunk of stream.chunks()) {
    reader.push(chunk);
    for (const content of parts.fullParts.splice(0)) yield { number: ++number, kind: 'pages', content };
  }
  reader.finish();
  if (parts.lastPart.length > 0) yield { number: ++number, kind: 'pages', content: parts.lastPart };
  yield { number, kind: 'index', content: encodeSnapshotIndex(slots.databases) };
}

/** Splits bytes into parts. A part is emitted only once more bytes follow, so the last part stays in `lastPart`. */
class PartSplitter {
  readonly fullParts: Uint8Array[] = [];
  #part: Uint8Array;
  #usedBytes = 0;

  constructor(maxSize: number) {
    this.#part = new Uint8Array(Math.min(PART_BYTES, maxSize));
  }

  get lastPart(): Uint8Array {
    return this.#part.subarray(0, this.#usedBytes);
  }

  push(bytes: Uint8Array): void {
    for (let offset = 0; offset < bytes.length;) {
      if (this.#usedBytes === PART_BYTES) {
        this.fullParts.push(this.#part);
        [this.#part, this.#usedBytes] = [new Uint8Array(PART_BYTES), 0];
      }
      const taken = bytes.subarray(offset, offset + this.#part.length - this.#usedBytes);
      assert(taken.length > 0, 'a snapshot has its announced size');
      this.#part.set(taken, this.#usedBytes);
      this.#usedBytes += taken.length;
      offset += taken.length;
    }
  }
}

class SlotWriter implements SnapshotSink {
  readonly databases: SnapshotDatabase[] = [];
  readonly #parts: PartSplitter;
  #current = { name: new Uint8Array(), mainPages: 0, walPages: [] as number[] };
  #writtenPages = 0;

  constructor(parts: PartSplitter) {
    this.#parts = parts;
  }

  beginDatabase(name: Uint8Array, mainPages: number): void {
    [this.#current, this.#writtenPages] = [{ name: new Uint8Array(name), mainPages, walPages: [] }, 0];
  }

  page(page: number, bytes: Uint8Array): void {
    if (this.#writtenPages++ >= this.#current.mainPages) this.#current.walPages.push(page);
    this.#parts.push(bytes);
  }

  endDatabase(pageCount: number): void {
    this.databases.push({ ...this.#current, pageCount });
  }
}

/** A smaller log does not trigger a snapshot by its size: it restores quickly, however small the databases are. */
const MIN_LOG_BYTES = 32 * 1024 * 1024;
/** Limits the number of objects that a restore must list and fetch if chunks are not being merged. */
const MAX_LOG_OBJECTS = 20_000;
/** A snapshot up to this size is cheap enough to write on every day that has a change. */
const SMALL_SNAPSHOT_BYTES = 4 * 1024 * 1024;
/** A larger snapshot is written daily only if the log has grown to this fraction of its size. */
const DAILY_SNAPSHOT_LOG_RATIO = 1 / 8;

/**
 * A snapshot is due when the log since the last snapshot is larger than that snapshot, as stored in the archive. This
 * bounds restore time. Retention can remove only objects that precede a snapshot, so one is also due daily if that is
 * cheap or follows an erasure, and otherwise once per retention period. Daily snapshots can take eight times the space of the log.
 */
export function isSnapshotDue(
  { snapshot, chain }: SnapshotAndLog,
  nowMs: number,
  days: number,
  erasedIndex: number,
): boolean {
  if (chain.length === 0) return false;
  const size = snapshot?.size ?? 0;
  const logBytes = chain.reduce(
    (sum, { object, first, last }) => sum + (object.size * (last - first + 1)) / (object.last - object.first + 1),
    0,
  );
  if (logBytes >= Math.max(MIN_LOG_BYTES, size) || chain.length >= MAX_LOG_OBJECTS) return true;
  // A future timestamp comes from a wrong clock, and must not postpone the next snapshot indefinitely.
  const ageMs = Math.abs(nowMs - (snapshot?.timeMs ?? chain[0]!.object.fromMs));
  const isCheap = size <= SMALL_SNAPSHOT_BYTES || logBytes >= DAILY_SNAPSHOT_LOG_RATIO * size;
  // An object that begins before the snapshot and ends after it stays as long as the snapshot does.
  const keepsErasedData = chain[0]!.object.first <= erasedIndex;
  return ageMs >= (isCheap || keepsErasedData ? 1 : days) * DAY_MS;
}
