/**
 * The log of a data directory, read as at startup but without locking or changing any file. This works while a node uses the
 * directory, and yields a consistent recent state of the log.
 */

import type { SnapshotSink } from '../disk-format/index.ts';
import { messageOf } from '../../base/lib/errors.ts';
import { decodeConfiguration, type Configuration, type RaftEntry, type LogIndex, type Term } from '../raft/index.ts';
import { CapturedFiles } from './captured-files.ts';
import { loadDirectory, type LoadedDirectory, type LoadOptions } from './load-directory.ts';
import { isLoadedAtStartup } from './file-names.ts';
import { findSegment, type SegmentLayout } from './segment-layout.ts';
import { SegmentReader } from './segment-reader.ts';
import { discardingSink, type Snapshot } from './snapshot-store.ts';

/** Reads the newest snapshot and all entries on disk, even those that it covers. `Log` also has this shape. */
export interface LogContent {
  /** The newest snapshot. */
  readonly snapshot: Snapshot | undefined;
  readonly lastIndex: LogIndex;
  readSnapshot(sink: SnapshotSink): Promise<void>;
  /** Reads at least one entry, then as many as fit in `maxBytes` of data. */
  readEntries(first: LogIndex, last: LogIndex, maxBytes: number): Promise<RaftEntry[]>;
  /** Returns the total size in bytes of the data of all entries after `index`. */
  bytesAfter(index: LogIndex): number;
}

/**
 * Maximum attempts to read the directory. An intact directory can look damaged while a node writes to it, so an error is reported
 * only if it occurs twice in a row.
 */
const MAX_ATTEMPTS = 20;

export class ReadOnlyLog implements LogContent {
  readonly #capturedFiles: CapturedFiles;
  readonly #loaded: LoadedDirectory;
  readonly #segments: readonly SegmentLayout[];
  readonly #reader: SegmentReader;

  private constructor(frozenFiles: CapturedFiles, directory: string, loaded: LoadedDirectory) {
    this.#capturedFiles = frozenFiles;
    this.#loaded = loaded;
    this.#segments = loaded.segments.segments;
    this.#reader = new SegmentReader(frozenFiles, directory);
  }

  /** Rejects with DqliteError DAMAGED, with LOCKED if a node replaces the snapshot meanwhile, or with `FileError`. */
  static async open(options: LoadOptions): Promise<ReadOnlyLog> {
    let lastMessage: string | undefined;
    for (let attempt = 1; ; attempt++) {
      const frozen = await CapturedFiles.capture(options.files, options.directory, isLoadedAtStartup);
      try {
        return new ReadOnlyLog(
          frozen,
          options.directory,
          await loadDirectory({ restore: discardingSink, ...options, files: frozen }),
        );
      } catch (error) {
        await frozen.release();
        const message = messageOf(error);
        if (message === lastMessage || attempt === MAX_ATTEMPTS) throw error;
        lastMessage = message;
      }
    }
  }

  get snapshot(): Snapshot | undefined {
    return this.#loaded.snapshot;
  }

  /** The index of the oldest entry on disk; `lastIndex + 1` if there is none. */
  get firstIndex(): LogIndex {
    return this.#loaded.segments.firstIndex;
  }

  get lastIndex(): LogIndex {
    return this.#segments[this.#segments.length - 1]?.lastIndex ?? this.firstIndex - 1;
  }

  /** The error message of a damaged snapshot that startup could rebuild from the log; undefined if there is none. */
  get damagedSnapshot(): string | undefined {
    return this.#loaded.damaged[0]?.error.message;
  }

  get term(): number {
    return this.#loaded.metadata.term;
  }

  /** The term of the last entry, which can be lower than `term`. */
  get lastTerm(): Term {
    return this.#segments.at(-1)?.locate(this.lastIndex).term ?? this.snapshot?.term ?? 0;
  }

  /** Returns the term of the last entry and the newest configuration, committed or not. Rejects with DecodeError. */
  async readTail(): Promise<{ readonly lastTerm: Term; readonly configuration: Configuration | undefined }> {
    const { snapshot, lastIndex, lastTerm } = this;
    for (let index = lastIndex; index > (snapshot?.configurationIndex ?? 0) && index >= this.firstIndex; index--) {
      if (findSegment(this.#segments, index).locate(index).type !== 'change') continue;
      const [entry] = await this.readEntries(index, index, 1);
      return { lastTerm, configuration: decodeConfiguration(entry!.data) };
    }
    return { lastTerm, configuration: snapshot?.configuration };
  }

  readSnapshot(sink: SnapshotSink): Promise<void> {
    return this.#loaded.snapshots.read(this.snapshot!, sink);
  }

  readEntries(first: LogIndex, last: LogIndex, maxBytes: number): Promise<RaftEntry[]> {
    return this.#reader.readRange(index => findSegment(this.#segments, index), first, last, maxBytes);
  }

  bytesAfter(index: LogIndex): number {
    return this.#segments.reduce((sum, segment) => sum + segment.bytesFrom(index + 1), 0);
  }

  async close(): Promise<void> {
    await this.#reader.close();
    await this.#capturedFiles.release();
  }
}
