/** Finds the `MergeBoundary` commands of one database. It tracks the database size as `ReplicatedDatabase.apply` does. */

import { rawPageCount, headerPageCount } from '../../../core/pages/index.ts';
import type { FramesCommand } from '../../../core/disk-format/index.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import type { MergeBoundary } from './merged-index.ts';

export class BoundaryFinder {
  /** The database size in pages, if it is known from an earlier command. */
  #pageCount: number | undefined = undefined;

  /** Returns undefined if the command only overwrites pages and grows its database. */
  boundaryOf(entry: LogIndex, command: FramesCommand): MergeBoundary | undefined {
    const { part, count, lastPage, firstPageIndex, source } = command;
    const header = firstPageIndex < 0 ? undefined : command.pageData(firstPageIndex);
    const isDeletion = header !== undefined && part === undefined && count === 1 && rawPageCount(header) === 0;
    const stated = header && headerPageCount(header);
    const known = this.#pageCount;
    const isPlain =
      header === undefined
        ? lastPage <= (known ?? Infinity)
        : stated !== undefined && stated >= Math.max(known ?? Infinity, lastPage);
    if (isPlain && part === undefined && source === undefined) {
      this.#pageCount = stated ?? known;
      return undefined;
    }
    this.#pageCount = part === undefined ? stated : undefined;
    const [isFirst, isLast] = [(part?.pagesBefore ?? 0) === 0, part?.isLast ?? true];
    return {
      entry,
      isFirst,
      isLast,
      size: isDeletion ? 1 : (stated ?? 0),
      ...(source && { source: new Uint8Array(source) }),
    };
  }
}
