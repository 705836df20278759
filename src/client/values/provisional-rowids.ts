/**
 * The `lastInsertId` values of an optimistic transaction (design rules, "Optimistic transactions").
 *
 * Rowids increase in commit order, so another transaction may take an INSERT's rowid before this one commits. That is a
 * conflict only if the application has read the rowid. Otherwise the server assigns a new one, which the result reports
 * after the COMMIT.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import { ROWID_BITS_PER_WORD } from '../../protocol/wire/index.ts';

export class ProvisionalRowids {
  /** The rowid of each RESULT in the transaction. */
  readonly #ids: bigint[] = [];
  /** The number of leading rowids that the application may have read, and that COMMIT must not change. */
  #pinnedCount = 0;
  /** The positions that the application has not read, if those below `#pinnedCount` may change too. */
  readonly #unread: Set<number> | undefined;
  #state: 'open' | 'committing' | 'unknown' | 'final' = 'open';
  /** Whether the application has read a provisional rowid. If so, an optimistic retry would probably conflict again. */
  wasRead = false;

  /** With sequences, a pinned rowid can end up below a later one, so only those that were read are pinned. */
  constructor(usesSequences: boolean) {
    this.#unread = usesSequences ? new Set() : undefined;
  }

  /** Adds the rowid of the next RESULT. Returns a getter for the application. */
  add(id: bigint): () => bigint {
    const position = this.#ids.push(id) - 1;
    this.#unread?.add(position);
    return () => this.#readAndPin(position);
  }

  /** Keeps COMMIT from changing any rowid, including future ones. */
  pinAll(): void {
    this.#pinnedCount = Infinity;
  }

  /** Runs `read`. A rowid that it is the first to read causes a conflict instead of ending up below another row. */
  readInCommitOrder<T>(read: () => T): T {
    const unreadCount = this.#unread?.size;
    const result = read();
    if (this.#unread?.size !== unreadCount) this.pinAll();
    return result;
  }

  /** Returns the parameters of COMMIT (wire spec section 3.2.1). */
  startCommit(): number[] {
    this.#state = 'committing';
    const seen = this.#pinnedCount;
    // Without a declaration, the server changes no rowid, and assumes of none that it was read.
    if (seen === Infinity) return [];
    if (this.#unread === undefined) return [this.#ids.length, seen];
    const masks = Array.from({ length: Math.ceil(seen / ROWID_BITS_PER_WORD) }, () => 0);
    for (const position of this.#unread) {
      if (position < seen) masks[Math.floor(position / ROWID_BITS_PER_WORD)]! += 2 ** (position % ROWID_BITS_PER_WORD);
    }
    return [this.#ids.length, seen, ...masks];
  }

  /** Stores the rowids that COMMIT assigned, or that its outcome is unknown. Call this when the COMMIT has ended. */
  settle(assigned: readonly bigint[] | 'unknown'): void {
    this.#state = assigned === 'unknown' ? 'unknown' : 'final';
    if (assigned === 'unknown' || assigned.length === 0) return;
    const positions = [...this.#ids.keys()].filter(position => !this.#isPinned(position));
    for (const [i, position] of positions.entries()) this.#ids[position] = assigned[i]!;
  }

  #isPinned(position: number): boolean {
    return this.#pinnedCount === Infinity || (position < this.#pinnedCount && this.#unread?.has(position) !== true);
  }

  #readAndPin(position: number): bigint {
    if (!this.#isPinned(position) && this.#state !== 'final') {
      if (this.#state !== 'open') throw unassignedError(this.#state === 'unknown');
      this.#pinnedCount = Math.max(this.#pinnedCount, position + 1);
      this.#unread?.delete(position);
      this.wasRead = true;
    }
    return this.#ids[position]!;
  }
}

function unassignedError(isUnknown: boolean): DqliteError {
  const reason = isUnknown ? 'the outcome of its transaction is unknown' : 'its transaction is still committing';
  return new DqliteError('USAGE', `lastInsertId is not known: ${reason}`, {
    hint: 'read lastInsertId inside the transaction function, or after the transaction has committed',
  });
}
