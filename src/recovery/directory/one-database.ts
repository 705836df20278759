/** A view of a log that omits all but one database, so that replaying it needs no space for the others. */

import { decodeUtf8, encodeUtf8 } from '../../base/lib/bytes.ts';
import { bytesToKey } from '../../core/engine/index.ts';
import type { LogContent, Snapshot } from '../../core/log/index.ts';
import { rawPageCount } from '../../core/pages/index.ts';
import { isForkCommand, type SnapshotSink } from '../../core/disk-format/index.ts';
import type { RaftEntry, LogIndex } from '../../core/raft/index.ts';
import { tryDecodeFrames } from '../archive/format/chunk.ts';

const READ_BYTES = 4 * 1024 * 1024;

export class SingleDatabaseLog implements LogContent {
  readonly snapshot: Snapshot | undefined;
  readonly lastIndex: LogIndex;
  /** The names of the other databases that were read so far, unless they were deleted. */
  readonly otherDatabases: Set<string> = new Set();
  readonly #log: LogContent;
  readonly #databaseKey: string;
  /** The requested database, and the databases that it was forked from. */
  readonly #neededDatabases: ReadonlySet<string>;

  static async of(log: LogContent, database: string): Promise<SingleDatabaseLog> {
    const forks: (readonly [target: string, source: string])[] = [];
    for (let index = (log.snapshot?.index ?? 0) + 1; index <= log.lastIndex;) {
      for (const entry of await log.readEntries(index, log.lastIndex, READ_BYTES)) {
        const fork = isForkCommand(entry.data) ? tryDecodeFrames(entry) : undefined;
        if (fork !== undefined) forks.push([bytesToKey(fork.name), bytesToKey(fork.source!)]);
        index++;
      }
    }
    const key = bytesToKey(encodeUtf8(database));
    const needed = new Set([key]);
    // Iterating a Set also visits added elements, so this finds the sources of sources too.
    for (const known of needed) for (const [target, source] of forks) if (target === known) needed.add(source);
    return new SingleDatabaseLog(log, key, needed);
  }

  private constructor(log: LogContent, databaseKey: string, neededDatabases: ReadonlySet<string>) {
    this.snapshot = log.snapshot;
    this.lastIndex = log.lastIndex;
    this.#log = log;
    this.#databaseKey = databaseKey;
    this.#neededDatabases = neededDatabases;
  }

  readSnapshot(sink: SnapshotSink): Promise<void> {
    let current: SnapshotSink | undefined;
    return this.#log.readSnapshot({
      beginDatabase: (name, pages) => {
        current = this.#neededDatabases.has(bytesToKey(name)) ? sink : undefined;
        if (bytesToKey(name) !== this.#databaseKey) this.otherDatabases.add(decodeUtf8(name));
        current?.beginDatabase(name, pages);
      },
      page: (page, bytes) => current?.page(page, bytes),
      endDatabase: pages => current?.endDatabase(pages),
    });
  }

  /** Reads entries like the underlying log, but replaces those that the database does not depend on with barriers. */
  async readEntries(first: LogIndex, last: LogIndex, maxBytes: number): Promise<RaftEntry[]> {
    const entries = await this.#log.readEntries(first, last, maxBytes);
    return entries.map(entry => (this.#isUnneeded(entry) ? { ...entry, type: 'barrier' } : entry));
  }

  bytesAfter(index: LogIndex): number {
    return this.#log.bytesAfter(index);
  }

  #isUnneeded(entry: RaftEntry): boolean {
    const command = tryDecodeFrames(entry);
    // An undecodable entry is kept, so that the replay reports it.
    if (command === undefined || bytesToKey(command.name) === this.#databaseKey) return false;
    const isDeletion = command.count === 1 && command.pageNumber(0) === 1 && rawPageCount(command.pageData(0)) === 0;
    this.otherDatabases[isDeletion ? 'delete' : 'add'](decodeUtf8(command.name));
    return !this.#neededDatabases.has(bytesToKey(command.name));
  }
}
