/** Applies a client's `HistoryLimit` to reads of the archive (design rules, "Access to history"). */

import { DqliteError } from '../../base/lib/errors.ts';
import type { HistoryLimit } from '../../core/engine/index.ts';
import type { Change } from '../archive/index.ts';
import { locateArchive, type PastOptions } from './locate.ts';

const MAX_CHECKED_RANGES = 1000;

/** The start of each range of entries that has no deletion, by its end and database. Later pages of a listing continue there. */
export type CheckedRanges = Map<string, number>;

/** Methods reject with DqliteError. */
export class HistoryGuard {
  readonly #options: PastOptions;
  readonly #database: string;
  readonly #limit: HistoryLimit | undefined;
  readonly #checked: CheckedRanges;

  constructor(options: PastOptions, database: string, limit: HistoryLimit | undefined, checked: CheckedRanges) {
    this.#options = options;
    this.#database = database;
    this.#limit = limit;
    this.#checked = checked;
  }

  /** Rejects if a state is closed. `at` is a time only in an abandoned history, whose indexes cannot be compared with a grant's. */
  async check(at: number | Date): Promise<void> {
    if (this.#limit === undefined) return;
    if (typeof at === 'number' && (await this.#firstOpenIndex(this.#limit, at)) === at) return;
    const message = `this client has no right to read this part of the history of ${JSON.stringify(this.#database)}`;
    throw new DqliteError('CONFIGURATION', message, { hint: 'choose a later restore point, or ask an administrator' });
  }

  /** Returns a predicate for the commits that the client may see. It is valid for `oldest` and later commits. */
  async filterFrom(oldest: Change): Promise<(change: Change) => boolean> {
    if (this.#limit === undefined) return () => true;
    const first = await this.#firstOpenIndex(this.#limit, oldest.entry - 1);
    return ({ entry, isAbandoned }) => entry > first && isAbandoned !== true;
  }

  /** Returns the first open state at or after `index`. */
  async #firstOpenIndex({ closedBefore, uncheckedBefore }: HistoryLimit, index: number): Promise<number> {
    const wanted = Math.max(index, closedBefore);
    const id = `${uncheckedBefore} ${this.#database}`;
    const known = this.#checked.get(id) ?? uncheckedBefore;
    if (wanted >= known) return wanted;
    const { archive } = await locateArchive({ ...this.#options, at: known });
    const first = await archive.undeletedSince(this.#database, wanted, known);
    if (this.#checked.size >= MAX_CHECKED_RANGES) this.#checked.clear();
    this.#checked.set(id, first);
    return first;
  }
}
