/**
 * The `lastInsertId` values of an optimistic transaction (design rules, "Optimistic transactions").
 *
 * Rowids increase in commit order, so another transaction may take an INSERT's rowid before this one commits. That is a
 * conflict only if the application has read the rowid. Otherwise the server assigns a new one, which the result reports
 * after the COMMIT.
 */

import { DqliteError } from '../../base/lib/errors.ts';

export class ProvisionalRowids {
  /** The rowid of each RESULT in the transaction. */
  readonly #ids: bigint[] = [];
  /** The number of leading rowids that the application may have read, and that COMMIT must not change. */
  #pinnedCount = 0;
  #state: 'open' | 'committing' | 'unknown' | 'final' = 'open';
  /** Whether the application has read a provisional rowid. If so, an optimistic retry would probably conflict again. */
  wasRead = false;

  /** Adds the rowid of the next RESULT. Returns a getter for the application. */
  add(id: bigint): () => bigint {
    const position = this.#ids.push(id) - 1;
    return () => this.#readAndPin(position);
  }

  /** Treats all rowids as read, including future ones. */
  pinAll(): void {
    this.#pinnedCount = Infinity;
  }

  /** Returns the parameters of COMMIT (wire spec section 3.2.1). */
  startCommit(): [count: number, seen: number] {
    this.#state = 'committing';
    return [this.#ids.length, Math.min(this.#pinnedCount, this.#ids.length)];
  }

  /** Stores the rowids that COMMIT assigned, or that its outcome is unknown. Call this when the COMMIT has ended. */
  settle(assigned: readonly bigint[] | 'unknown'): void {
    this.#state = assigned === 'unknown' ? 'unknown' : 'final';
    if (assigned !== 'unknown') for (const [i, id] of assigned.entries()) this.#ids[this.#pinnedCount + i] = id;
  }

  #readAndPin(position: number): bigint {
    if (position >= this.#pinnedCount && this.#state !== 'final') {
      if (this.#state !== 'open') throw unassignedError(this.#state === 'unknown');
      this.#pinnedCount = position + 1;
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
