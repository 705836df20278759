/** The rowids in the RESULT responses of an optimistic transaction, and which of them the application has read. */

import { ROWID_BITS_PER_WORD } from '../../../protocol/wire/index.ts';
import type { ExecutionRequest } from '../rows/request.ts';
import { leadingIntegersOf } from '../rows/bind.ts';

export interface RowidEntry {
  /** `last_insert_rowid()` after the first run, and after the latest replay. */
  readonly rowid: bigint;
  replayedRowid: bigint;
}

export class ReportedRowids {
  /** The last statement of each request whose response was RESULT. */
  readonly #results: RowidEntry[] = [];
  /** The results whose rowids must not change. Undefined, for all statements, unless the client has declared them. */
  #pinned: ReadonlySet<RowidEntry> | undefined = undefined;
  #read: ReadonlySet<RowidEntry> | undefined = undefined;

  add(entry: RowidEntry): void {
    this.#results.push(entry);
    this.#pinned = undefined;
  }

  /** Reads the parameters of COMMIT (wire spec section 3.2.1). They are ignored if the client has counted other results. */
  declare({ parameters }: ExecutionRequest): void {
    const [count, seen, ...unread] = leadingIntegersOf(parameters);
    if (count !== this.#results.length || seen === undefined || seen < 0) return;
    const isPinned = (_: RowidEntry, i: number): boolean =>
      ((unread[Math.floor(i / ROWID_BITS_PER_WORD)] ?? 0) & (1 << (i % ROWID_BITS_PER_WORD))) === 0;
    const pinned = this.#results.slice(0, seen).filter(isPinned);
    this.#pinned = new Set(pinned);
    // A client that sends no masks also pins the results before one that was read.
    this.#read = unread.length > 0 ? this.#pinned : new Set(pinned.slice(-1));
  }

  /** Whether the application may have read the statement's rowid, which a replay then must not change. */
  isPinned(entry: RowidEntry): boolean {
    return this.#pinned?.has(entry) ?? true;
  }

  /** Whether the client has declared that the application has read the statement's rowid. */
  wasRead(entry: RowidEntry): boolean {
    return this.#read?.has(entry) ?? false;
  }

  /** The final rowids of the results that the application has not read; undefined if the replay has changed none. */
  get reassigned(): bigint[] | undefined {
    const unseen = this.#results.filter(entry => !this.isPinned(entry));
    const isSame = unseen.every(({ rowid, replayedRowid }) => rowid === replayedRowid);
    return isSame ? undefined : unseen.map(({ replayedRowid }) => replayedRowid);
  }
}
