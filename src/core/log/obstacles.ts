/**
 * Finds the log entries that some versions of dqlite cannot apply:
 *
 * - shrink: makes a database smaller or deletes it. C dqlite before 1.18.3 and cowsql keep the larger file, and then
 *   crash or stop taking snapshots (raft and disk spec section 4.4).
 * - part: a part of a large transaction. C dqlite cannot apply it (section 4.5).
 * - fork: C dqlite cannot apply it (section 4.7).
 */

import { decodeUtf8 } from '../../base/lib/bytes.ts';
import { tryDecodeFrames, type FramesCommand } from '../disk-format/index.ts';
import type { RaftEntry, LogIndex } from '../raft/index.ts';
import type { LogContent } from './read-only-log.ts';
import { rawPageCount } from '../pages/index.ts';

const READ_BYTES = 4 * 1024 * 1024;

export interface EntryIncompatibility {
  readonly kind: 'shrink' | 'part' | 'fork';
  readonly database: string;
}

export class DatabaseSizes {
  readonly #pageCounts = new Map<string, number>();

  /** Sets the size of a database, as it is in a snapshot. */
  set(name: string, pages: number): void {
    this.#pageCounts.set(name, pages);
  }

  /** Updates the sizes with the next log entry. Returns why some dqlite versions cannot apply the entry, or undefined if all can. */
  apply({ type, data }: Pick<RaftEntry, 'type' | 'data'>): EntryIncompatibility | undefined {
    const command = type === 'command' ? tryDecodeFrames(data) : undefined;
    if (command === undefined) return undefined;
    const database = decodeUtf8(command.name);
    const before = this.#pageCounts.get(database) ?? 0;
    const size = databaseSizeOf(command);
    if (size !== undefined) this.#pageCounts.set(database, size);
    if (command.source !== undefined) return { kind: 'fork', database };
    if (size !== undefined && (size < before || size === 0)) return { kind: 'shrink', database };
    return command.part === undefined ? undefined : { kind: 'part', database };
  }
}

/** Returns the database size in the command's last image of page 1. Undefined if it has no page 1, and so cannot shrink. */
function databaseSizeOf(command: FramesCommand): number | undefined {
  for (let page = command.count - 1; page >= 0; page--) {
    if (command.pageNumber(page) === 1) return rawPageCount(command.pageData(page));
  }
  return undefined;
}

/** Returns the index of the last incompatible entry from `first` to `last`; 0 if there is none. */
export async function findLastIncompatibleEntry(log: LogContent, first: LogIndex, last: LogIndex): Promise<LogIndex> {
  const sizes = new DatabaseSizes();
  let found = 0;
  for (let index = first; index <= last;) {
    for (const entry of await log.readEntries(index, last, READ_BYTES)) {
      if (sizes.apply(entry) !== undefined) found = index;
      index++;
    }
  }
  return found;
}
