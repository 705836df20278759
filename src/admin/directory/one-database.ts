/** Leaves the other databases out of a log, so that replaying it needs no space for them. */

import { DecodeError, decodeUtf8, encodeUtf8 } from '../../lib/bytes.ts';
import { bytesKey } from '../../engine/index.ts';
import type { LogContent, Snapshot } from '../../log/index.ts';
import { sizeField } from '../../pages/index.ts';
import { decodeCommand, type SnapshotSink } from '../../protocol/disk/index.ts';
import type { Entry, Index } from '../../raft/index.ts';

export class OneDatabase implements LogContent {
  readonly snapshot: Snapshot | undefined;
  readonly lastIndex: Index;
  /** The names of the other databases that were read so far, unless they were deleted. */
  readonly others: Set<string> = new Set();
  readonly #log: LogContent;
  readonly #key: string;

  constructor(log: LogContent, database: string) {
    this.snapshot = log.snapshot;
    this.lastIndex = log.lastIndex;
    this.#log = log;
    this.#key = bytesKey(encodeUtf8(database));
  }

  readSnapshot(sink: SnapshotSink): Promise<void> {
    let current: SnapshotSink | undefined;
    return this.#log.readSnapshot({
      beginDatabase: (name, pages) => {
        current = bytesKey(name) === this.#key ? sink : undefined;
        if (current === undefined) this.others.add(decodeUtf8(name));
        current?.beginDatabase(name, pages);
      },
      page: (page, bytes) => current?.page(page, bytes),
      endDatabase: pages => current?.endDatabase(pages),
    });
  }

  /** Returns barriers in place of the entries of other databases. */
  async readEntries(first: Index, last: Index, maxBytes: number): Promise<Entry[]> {
    const entries = await this.#log.readEntries(first, last, maxBytes);
    return entries.map(entry => (this.#isOther(entry) ? { ...entry, type: 'barrier' } : entry));
  }

  bytesAfter(index: Index): number {
    return this.#log.bytesAfter(index);
  }

  #isOther({ type, data }: Entry): boolean {
    try {
      const command = type === 'command' ? decodeCommand(data) : undefined;
      if (command?.kind !== 'frames' || bytesKey(command.name) === this.#key) return false;
      const isDeletion = command.count === 1 && command.pageNumber(0) === 1 && sizeField(command.pageData(0)) === 0;
      this.others[isDeletion ? 'delete' : 'add'](decodeUtf8(command.name));
      return true;
    } catch (error) {
      // The replay reports this entry.
      if (error instanceof DecodeError) return false;
      throw error;
    }
  }
}
