/**
 * Applies a committed transaction straight to the page file. A database whose page 1 is unreadable cannot be woken, but
 * its log entries must not block those of the other databases (design rules, "Damage").
 */

import { DecodeError } from '../../../base/lib/bytes.ts';
import { LOCK_BYTE_PAGE, sizeField, sortedPages, statedSize, VersionWriter } from '../../pages/index.ts';
import type { PageFile, StoredVersion } from '../../pages/index.ts';
import type { FramesCommand } from '../../disk-format/index.ts';

export class DormantWrite {
  readonly #writer: VersionWriter;
  #pageCount = 0;
  /** The size that page 1 has set. */
  #statedSize: number | undefined = undefined;
  /** The size so far, in pages. */
  size: number;

  /** `close` must be called. */
  constructor(file: PageFile, base: StoredVersion) {
    this.#writer = new VersionWriter(file, base);
    this.size = base.size;
  }

  /**
   * Follows the rules of `ReplicatedDatabase.apply`. Returns the new version after the last part. Throws DecodeError, or
   * like `PageFile`. The same command can then be added again.
   */
  add(command: FramesCommand): StoredVersion | undefined {
    const { part, count, lastPage, firstPageIndex } = command;
    if ((part?.pagesBefore ?? 0) !== this.#pageCount) throw new DecodeError('parts of a transaction are missing', 0);
    const positions = new Map(Array.from({ length: count }, (_, i) => [command.pageNumber(i), i]));
    positions.delete(LOCK_BYTE_PAGE);
    this.size = Math.max(this.size, lastPage);
    this.#writer.resize(this.size);
    this.#writer.write(sortedPages(positions.keys()), page => command.pageData(positions.get(page)!));
    if (firstPageIndex !== -1) {
      const first = command.pageData(firstPageIndex);
      this.#statedSize = sizeField(first) === 0 && this.#pageCount + positions.size === 1 ? 1 : statedSize(first);
    }
    if (part?.isLast === false) return void (this.#pageCount += positions.size);
    this.#writer.resize(this.#statedSize ?? this.size);
    return this.#writer.finish();
  }

  close(): void {
    this.#writer.close();
  }
}
