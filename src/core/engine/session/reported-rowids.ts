/** The rowids in the RESULT responses of an optimistic transaction, and which of them the application has read. */

import { ROWID_BITS_PER_WORD } from '../../../protocol/wire/index.ts';
import type { ExecutionRequest } from '../request.ts';
import { leadingIntegersOf } from '../rows/bind.ts';
import type { RecordedStatement } from '../runners/write-messages.ts';

export interface RowidEntry extends RecordedStatement {
  /** `last_insert_rowid()` after the first run, and after the latest replay. */
  readonly rowid: bigint;
  replayedRowid: bigint;
}

export class ReportedRowids {
  /** The last statement of each request whose response was RESULT. */
  readonly #results: RowidEntry[] = [];
  /** The requests whose rowid the application has read. Undefined unless the client has declared them. */
  #readRequests: ReadonlySet<object> | undefined = undefined;

  add(entry: RowidEntry): void {
    this.#results.push(entry);
    this.#readRequests = undefined;
  }

  /** Reads the parameters of COMMIT (wire spec section 3.2.1). They are ignored if the client has counted other results. */
  declare({ parameters }: ExecutionRequest): void {
    const [count, seen, ...unread] = leadingIntegersOf(parameters);
    if (count !== this.#results.length || seen === undefined || seen < 0) return;
    const isRead = (_: RowidEntry, i: number): boolean =>
      ((unread[Math.floor(i / ROWID_BITS_PER_WORD)] ?? 0) & (1 << (i % ROWID_BITS_PER_WORD))) === 0;
    const read = this.#results.slice(0, seen).filter(isRead);
    this.#readRequests = new Set(read.map(({ input }) => input.job));
  }

  /** Whether the application may have read the statement's rowid, which a replay then must not change. */
  isSeen({ input }: RowidEntry): boolean {
    return this.#readRequests?.has(input.job) ?? true;
  }

  /** The final rowids of the results that the application has not read; undefined if the replay has changed none. */
  get reassigned(): bigint[] | undefined {
    const unseen = this.#results.filter(entry => !this.isSeen(entry));
    const isSame = unseen.every(({ rowid, replayedRowid }) => rowid === replayedRowid);
    return isSame ? undefined : unseen.map(({ replayedRowid }) => replayedRowid);
  }
}
