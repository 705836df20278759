/**
 * The snapshots on disk (raft and disk spec section 5.8). Each has a `.meta` file with the configuration, and a data
 * file, which is an LZ4 frame of stored blocks. Both are written to a temporary file first. The two newest snapshots
 * are kept.
 */

import {
  decodeSnapshotMeta,
  encodeSnapshotMeta,
  formatFileName,
  parseFileName,
  SnapshotContentReader,
  type SnapshotMeta,
  type SnapshotName,
  type SnapshotSink,
  isLz4Frame,
  lz4ContentSize,
  Lz4FrameDecoder,
} from '../protocol/disk/index.ts';
import { readExactly, readSmallFile, type Clock, type File, type Files, type Logger } from '../host/index.ts';
import { DecodeError } from '../lib/bytes.ts';
import { DqliteError, messageOf } from '../lib/errors.ts';
import type { Index } from '../raft/index.ts';
import { damaged } from './damage.ts';
import { removeIfThere } from './remove.ts';
import { SnapshotFile } from './snapshot-file.ts';

/** The number of snapshots that stay on disk. */
const KEPT = 2;
const META_SUFFIX = '.meta';
const DAMAGED_PREFIX = 'damaged-';
/** Bytes that are read and decoded at once, which takes a few milliseconds. */
const READ_SIZE = 1024 * 1024;
/** The first bytes of a file: they show whether it is an LZ4 frame, and the size of its content. */
const FRAME_START_SIZE = 32;

export interface Snapshot extends SnapshotName, SnapshotMeta {}

/** Content of a new snapshot. A piece has at most one page, and is valid until the next one is requested. */
export interface SnapshotContent {
  readonly size: number;
  pieces(): Iterable<Uint8Array>;
}

/** A snapshot that is read to be sent to another node. */
export interface SnapshotStream {
  /** The size of the uncompressed content. */
  readonly size: number;
  /** Returns the content in order, uncompressed. Rejects with DqliteError DAMAGED. */
  chunks(): AsyncIterable<Uint8Array>;
  close(): Promise<void>;
}

/** A snapshot from another node. It is in a temporary file until it is published or discarded. */
export interface ReceivedSnapshot {
  readonly snapshot: Snapshot;
  /**
   * Writes the next bytes. The caller can reuse them when it resolves. Rejects with DecodeError if they are invalid.
   */
  push(bytes: Uint8Array): Promise<void>;
  /** Must be called after the last byte. Rejects like `push`. */
  finish(): Promise<void>;
  /** Removes the temporary file. */
  discard(): Promise<void>;
}

interface Leftovers {
  /** Single files of incomplete snapshots, to be removed. */
  readonly leftovers: readonly string[];
  /** The highest index of a snapshot that was not finished; 0 if there is none. */
  readonly unfinishedIndex: Index;
}

/** A snapshot that cannot be read. */
export interface DamagedSnapshot extends SnapshotName {
  /** Its files: the `.meta` file, unless it is missing, and then the data file. */
  readonly files: readonly string[];
  readonly error: DqliteError;
}

export interface Latest extends Leftovers {
  /** The newest snapshot that can be read. */
  readonly snapshot: Snapshot | undefined;
  /** The damaged snapshots that are newer, the newest first. */
  readonly damaged: readonly DamagedSnapshot[];
}

/** Returns a new sink for the content of a snapshot. Data that an earlier sink received was damaged: forget it. */
export type Restore = () => SnapshotSink | Promise<SnapshotSink>;

/** A sink that ignores the content, to check a snapshot only. */
export const checkOnly: Restore = () => ({ beginDatabase() {}, page() {}, endDatabase() {} });

interface Inventory extends Leftovers {
  /** The snapshots with both files, oldest first. */
  readonly complete: SnapshotName[];
  /** Data files without a `.meta` file that are newer than all complete snapshots. */
  readonly damaged: DamagedSnapshot[];
}

export class SnapshotStore {
  readonly #files: Files;
  readonly #directory: string;
  readonly #logger: Logger;
  readonly #clock: Clock;
  #lastTimestampMs = 0;

  constructor(files: Files, directory: string, clock: Clock, logger: Logger) {
    this.#files = files;
    this.#directory = directory;
    this.#clock = clock;
    this.#logger = logger;
  }

  /**
   * Finds the newest readable snapshot. With `restore`, its content goes to the sink. Without `restore`, the content is
   * not read, except to check an older snapshot when a newer one is damaged. Changes no file.
   */
  async latest(names: readonly string[], restore: Restore | undefined): Promise<Latest> {
    const { complete, damaged: found, leftovers, unfinishedIndex } = this.#inventory(names);
    // The name of a snapshot contains a time. A newer snapshot must have a later one, even if the clock was set back.
    this.#lastTimestampMs = Math.max(0, ...[...complete, ...found].map(({ timestampMs }) => timestampMs));
    for (const name of complete.toReversed()) {
      try {
        const meta = await this.#readMeta(name);
        if (restore !== undefined || found.length > 0) await this.read(name, await (restore ?? checkOnly)());
        return { snapshot: { ...name, ...meta }, damaged: found, leftovers, unfinishedIndex };
      } catch (error) {
        if (!(error instanceof DqliteError) || error.code !== 'DAMAGED') throw error;
        const files = (['snapshotMeta', 'snapshot'] as const).map(kind => formatFileName({ kind, ...name }));
        found.push({ ...name, files, error });
      }
    }
    // No snapshot is readable, so the log must have all entries. Forget what a damaged snapshot has restored.
    if (found.length > 0) await restore?.();
    return { snapshot: undefined, damaged: found, leftovers, unfinishedIndex };
  }

  async #readMeta(snapshot: SnapshotName): Promise<SnapshotMeta> {
    const file = formatFileName({ kind: 'snapshotMeta', ...snapshot });
    const bytes = await readSmallFile(this.#files, this.#path(file));
    try {
      return decodeSnapshotMeta(bytes ?? new Uint8Array(0));
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error;
      const { offset, message: what } = error;
      throw damaged({ directory: this.#directory, file, offset, what, lost: lostOf(snapshot) }, error);
    }
  }

  /** Renames damaged snapshots, so that a start ignores them. Returns the new names. */
  async moveAside(snapshots: readonly DamagedSnapshot[]): Promise<string[]> {
    const names: string[] = [];
    for (const name of snapshots.flatMap(({ files }) => files)) {
      const aside = `${DAMAGED_PREFIX}${name}`;
      await this.#files.rename(this.#path(name), this.#path(aside));
      // Rename the `.meta` file first, durably. Alone it would look like an unfinished snapshot.
      await this.#files.syncDirectory(this.#directory);
      names.push(aside);
    }
    return names;
  }

  /** Passes the content of a snapshot to a sink. Other work can run in between. */
  async read(snapshot: SnapshotName, sink: SnapshotSink): Promise<void> {
    const stream = await this.open(snapshot);
    try {
      const reader = new SnapshotContentReader(sink);
      for await (const chunk of stream.chunks()) this.#checked(snapshot, () => reader.push(chunk));
      this.#checked(snapshot, () => reader.finish());
    } finally {
      await stream.close();
    }
  }

  /** Opens a snapshot. Its content stays readable even if the snapshot is removed meanwhile. */
  async open(snapshot: SnapshotName): Promise<SnapshotStream> {
    const name = formatFileName({ kind: 'snapshot', ...snapshot });
    const file = await this.#files.open(this.#path(name), { mode: 'read' });
    try {
      const fileSize = await file.size();
      const start = await readExactly(file, 0, Math.min(fileSize, FRAME_START_SIZE));
      const isFrame = isLz4Frame(start);
      const size = isFrame ? this.#checked(snapshot, () => lz4ContentSize(start)) : fileSize;
      return {
        size,
        chunks: () => this.#chunks(snapshot, file, fileSize, isFrame),
        close: () => file.close(),
      };
    } catch (error) {
      await file.close();
      throw error;
    }
  }

  async *#chunks(snapshot: SnapshotName, file: File, fileSize: number, isFrame: boolean): AsyncGenerator<Uint8Array> {
    const content: Uint8Array[] = [];
    // The decoder reuses its memory, so copy the pieces.
    const decoder = isFrame ? new Lz4FrameDecoder(piece => content.push(piece.slice())) : undefined;
    for (let offset = 0; offset < fileSize; offset += READ_SIZE) {
      const bytes = await readExactly(file, offset, Math.min(fileSize - offset, READ_SIZE));
      if (decoder === undefined) {
        yield bytes;
        continue;
      }
      this.#checked(snapshot, () => decoder.push(bytes));
      yield* content.splice(0);
    }
    this.#checked(snapshot, () => decoder?.finish());
    yield* content.splice(0);
  }

  #checked<Result>(snapshot: SnapshotName, work: () => Result): Result {
    try {
      return work();
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error;
      const file = formatFileName({ kind: 'snapshot', ...snapshot });
      throw damaged({ directory: this.#directory, file, what: error.message, lost: lostOf(snapshot) }, error);
    }
  }

  /**
   * Writes a snapshot and then removes the oldest ones. When it resolves, the snapshot is durable and the newest one.
   */
  async write(meta: Omit<Snapshot, 'timestampMs'>, content: SnapshotContent): Promise<Snapshot> {
    const snapshot = this.#named(meta);
    const file = await this.#createTemporary(snapshot, content.size);
    try {
      for (const piece of content.pieces()) await file.push(piece);
      await file.finish();
      await this.#publish(snapshot);
    } catch (error) {
      await file.abandon();
      await this.#removeUnfinished(snapshot);
      throw error;
    }
    // Outside of the `try`: the snapshot is complete now, and `#removeUnfinished` would remove its `.meta` file.
    await this.settle();
    return snapshot;
  }

  /** Starts to receive a snapshot of `size` bytes. */
  async receive(meta: Omit<Snapshot, 'timestampMs'>, size: number): Promise<ReceivedSnapshot> {
    const snapshot = this.#named(meta);
    const file = await this.#createTemporary(snapshot, size);
    const reader = new SnapshotContentReader({ beginDatabase() {}, page() {}, endDatabase() {} });
    return {
      snapshot,
      push: async bytes => {
        reader.push(bytes);
        await file.push(bytes);
      },
      finish: async () => {
        reader.finish();
        await file.finish();
      },
      discard: async () => {
        await file.abandon();
        await this.#removeUnfinished(snapshot);
      },
    };
  }

  /** Gives a received snapshot its final name. Call `settle` next, or `unpublish` if this rejects. */
  publish({ snapshot }: ReceivedSnapshot): Promise<void> {
    return this.#publish(snapshot);
  }

  /** Removes a snapshot whose `publish` has rejected; durable when it resolves. Can be called again after a failure. */
  async unpublish({ snapshot }: ReceivedSnapshot): Promise<void> {
    const name = formatFileName({ kind: 'snapshot', ...snapshot });
    const metaName = formatFileName({ kind: 'snapshotMeta', ...snapshot });
    // Remove the data file first: without its `.meta` file it would count as damage.
    for (const path of [this.#path(name), this.#path(metaName)]) {
      await removeIfThere(this.#files, path);
      await this.#files.syncDirectory(this.#directory);
    }
    await this.#removeUnfinished(snapshot);
  }

  /** Makes a new snapshot's name durable, and then removes the oldest ones. Can be called again after a failure. */
  async settle(): Promise<void> {
    await this.#files.syncDirectory(this.#directory);
    await this.#removeOld();
  }

  /** Adds a time that is later than that of every older snapshot. */
  #named(snapshot: Omit<Snapshot, 'timestampMs'>): Snapshot {
    this.#lastTimestampMs = Math.max(this.#lastTimestampMs + 1, Math.floor(this.#clock.wallMs()));
    return { ...snapshot, timestampMs: this.#lastTimestampMs };
  }

  async #createTemporary(snapshot: Snapshot, size: number): Promise<SnapshotFile> {
    const path = this.#temporaryPath(formatFileName({ kind: 'snapshot', ...snapshot }));
    return SnapshotFile.create(await this.#files.open(path, { mode: 'create', durable: true }), size);
  }

  /** Writes the `.meta` file and then renames the data file, which is complete in its temporary file. */
  async #publish(snapshot: Snapshot): Promise<void> {
    const name = formatFileName({ kind: 'snapshot', ...snapshot });
    const metaName = formatFileName({ kind: 'snapshotMeta', ...snapshot });
    const meta = await this.#files.open(this.#temporaryPath(metaName), { mode: 'create', durable: true });
    try {
      await meta.write([encodeSnapshotMeta(snapshot)], 0);
      await meta.sync();
    } finally {
      await meta.close();
    }
    await this.#files.rename(this.#temporaryPath(metaName), this.#path(metaName));
    await this.#files.syncDirectory(this.#directory);
    await this.#files.rename(this.#temporaryPath(name), this.#path(name));
  }

  async #removeUnfinished(snapshot: Snapshot): Promise<void> {
    const name = formatFileName({ kind: 'snapshot', ...snapshot });
    const metaName = formatFileName({ kind: 'snapshotMeta', ...snapshot });
    await this.#removeQuietly(this.#temporaryPath(name), this.#temporaryPath(metaName), this.#path(metaName));
  }

  async #removeOld(): Promise<void> {
    try {
      const names = await this.#files.list(this.#directory);
      for (const { term, index, timestampMs } of this.#inventory(names).complete.slice(0, -KEPT)) {
        const name = formatFileName({ kind: 'snapshot', term, index, timestampMs });
        await this.#removeQuietly(this.#path(name), this.#path(`${name}${META_SUFFIX}`));
      }
    } catch (error) {
      // The new snapshot is complete, so this is only a warning.
      this.#logger.warn({ error: messageOf(error) }, 'older snapshots could not be removed');
    }
  }

  /**
   * Sorts the files into complete snapshots, leftovers and damaged ones. A `.meta` file alone is left from a snapshot
   * that was not finished. A data file alone is left from the removal of an old snapshot, if there is a newer complete
   * one; otherwise it is damage.
   */
  #inventory(names: readonly string[]): Inventory {
    const all = new Set(names);
    const complete: SnapshotName[] = [];
    const dataOnly: { name: string; snapshot: SnapshotName }[] = [];
    const leftovers: string[] = [];
    let unfinishedIndex = 0;
    for (const name of names) {
      const parsed = parseFileName(name);
      if (parsed?.kind === 'snapshot') {
        const { term, index, timestampMs } = parsed;
        const snapshot = { term, index, timestampMs };
        if (all.has(`${name}${META_SUFFIX}`)) complete.push(snapshot);
        else dataOnly.push({ name, snapshot });
      } else if (parsed?.kind === 'snapshotMeta' && !all.has(name.slice(0, -META_SUFFIX.length))) {
        leftovers.push(name);
        unfinishedIndex = Math.max(unfinishedIndex, parsed.index);
      }
    }
    complete.sort(compareAge);
    const newest = complete[complete.length - 1];
    const damagedOnes: DamagedSnapshot[] = [];
    for (const { name, snapshot } of dataOnly) {
      if (newest === undefined || compareAge(snapshot, newest) > 0) {
        const what = `its ${META_SUFFIX} file is missing`;
        const error = damaged({ directory: this.#directory, file: name, what, lost: lostOf(snapshot) });
        damagedOnes.push({ ...snapshot, files: [name], error });
      } else leftovers.push(name);
    }
    damagedOnes.sort((a, b) => compareAge(b, a));
    return { complete, damaged: damagedOnes, leftovers, unfinishedIndex };
  }

  /** Removes unneeded files. If that fails, it only logs a warning. */
  async #removeQuietly(...paths: string[]): Promise<void> {
    for (const path of paths) {
      try {
        await removeIfThere(this.#files, path);
      } catch (error) {
        this.#logger.warn({ file: path, error: messageOf(error) }, 'an obsolete file could not be removed');
      }
    }
  }

  #temporaryPath(name: string): string {
    return this.#path(formatFileName({ kind: 'temporary', of: name }));
  }

  #path(name: string): string {
    return this.#files.join(this.#directory, name);
  }
}

function compareAge(a: SnapshotName, b: SnapshotName): number {
  return a.term - b.term || a.index - b.index || a.timestampMs - b.timestampMs;
}

function lostOf({ term, index }: SnapshotName): string {
  return `it holds the state up to entry ${index} of term ${term}`;
}
