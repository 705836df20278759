/**
 * Finds the log entries that some versions of dqlite cannot apply:
 *
 * - shrink: makes a database smaller or deletes it. When C dqlite 1.11.1 applies one, it keeps the larger file, and never
 *   takes a snapshot again (raft and disk spec section 4.4).
 * - part: a part of a large transaction. C dqlite cannot apply it (section 4.5).
 * - fork: C dqlite and earlier versions of dqlite-node cannot apply it (section 4.7).
 */

import { DecodeError, decodeUtf8 } from '../../base/lib/bytes.ts';
import { decodeCommand, type FramesCommand } from '../disk-format/index.ts';
import type { RaftEntry, Index } from '../raft/index.ts';
import type { LogContent } from './read-only-log.ts';

/** The offset in page 1 of the number of pages, big-endian. */
const SIZE_OFFSET = 28;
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

  /** Updates the sizes with the next log entry. Returns a description if the entry is an obstacle, otherwise undefined. */
  apply({ type, data }: Pick<RaftEntry, 'type' | 'data'>): EntryIncompatibility | undefined {
    const command = type === 'command' ? framesOf(data) : undefined;
    if (command === undefined) return undefined;
    const database = decodeUtf8(command.name);
    const before = this.#pageCounts.get(database) ?? 0;
    const size = headerPageCount(command);
    if (size !== undefined) this.#pageCounts.set(database, size);
    if (command.source !== undefined) return { kind: 'fork', database };
    if (size !== undefined && (size < before || size === 0)) return { kind: 'shrink', database };
    return command.part === undefined ? undefined : { kind: 'part', database };
  }
}

function framesOf(data: Uint8Array): FramesCommand | undefined {
  try {
    const command = decodeCommand(data);
    return command.kind === 'frames' ? command : undefined;
  } catch (error) {
    if (error instanceof DecodeError) return undefined;
    throw error;
  }
}

/** Returns the database size in the command's last image of page 1. Undefined if it has no page 1, and so cannot shrink. */
function headerPageCount(command: FramesCommand): number | undefined {
  for (let page = command.count - 1; page >= 0; page--) {
    if (command.pageNumber(page) !== 1) continue;
    const data = command.pageData(page);
    return new DataView(data.buffer, data.byteOffset).getUint32(SIZE_OFFSET);
  }
  return undefined;
}

/** Returns the index of the last obstacle from `first` to `last`; 0 if there is none. */
export async function findLastIncompatibleEntry(log: LogContent, first: Index, last: Index): Promise<Index> {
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
