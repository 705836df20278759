/** Checks commands that other nodes have put into the log, before this node stores them. */

import { DecodeError } from '../../../base/lib/bytes.ts';
import { PAGE_SIZE, statedSize } from '../../pages/index.ts';
import { decodeCommand, MAX_UNWRITTEN_PAGES } from '../../disk-format/index.ts';
import { bytesKey } from '../text/sql-text.ts';

/**
 * Returns why a command from another node could not be applied, or undefined. Must be called before the command is
 * stored. `pendingBytes` is an upper bound on the size of earlier unapplied entries.
 */
export function commandError(
  data: Uint8Array,
  pendingBytes: number,
  databases: { growingSizeOf(key: string): number },
): string | undefined {
  let command;
  try {
    command = decodeCommand(data);
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    return error.message;
  }
  if (command.kind !== 'frames') return undefined;
  const { firstPageIndex, lastPage } = command;
  const stated = firstPageIndex === -1 ? undefined : statedSize(command.pageData(firstPageIndex));
  const size = Math.max(lastPage, stated ?? 0);
  const maxGrowth = MAX_UNWRITTEN_PAGES + (pendingBytes + data.length) / PAGE_SIZE;
  if (size <= maxGrowth || size <= maxGrowth + databases.growingSizeOf(bytesKey(command.name))) return undefined;
  return `it would grow a database to ${size} pages without writing them`;
}
