/**
 * Allows `last_insert_rowid()`, `changes()` and temporary tables on pooled connections, as long as the application
 * makes one call at a time. This works because the pool reuses the most recent connection. A statement is rejected if
 * it would see the state of another connection or of a concurrent caller.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import { fold } from '../../base/sql/quote.ts';
import { poolHazardError } from '../query/connection-state.ts';
import type { TempOwner, TemporaryObjects } from './temporary-objects.ts';
import type { Plan } from '../query/plan.ts';

export class SingleCaller {
  #isOverlapping = false;
  /** The connection of the last write. `unknown` if calls have overlapped since that write began. */
  #writer: TempOwner | 'none' | 'unknown' = 'none';
  readonly #temporary: TemporaryObjects;

  constructor(temporary: TemporaryObjects) {
    this.#temporary = temporary;
  }

  /** Records the start of every call. `others` is the number of calls that are already running. */
  begin(others: number): void {
    this.#isOverlapping = others > 0;
    if (this.#isOverlapping) this.#writer = 'unknown';
  }

  /** Returns whether this is the home connection, which holds the client's temporary objects. */
  isHome(connection: TempOwner): boolean {
    return connection === this.#temporary.home;
  }

  /**
   * Must be called when a statement fails. `parked` is the connection that the pool last set aside because it held
   * temporary objects. If the statement needs one of those objects, this method makes `parked` the connection for
   * temporary objects and returns true.
   */
  claims(parked: TempOwner, error: unknown): boolean {
    if (!(error instanceof DqliteError) || this.#isOverlapping || this.#temporary.home !== undefined) return false;
    const missing = /^no such table: (?:temp\.)?(.*)$/s.exec(fold(error.message))?.[1];
    if (!parked.temporary.some(({ name }) => name === missing)) return false;
    this.#temporary.adopt(parked, parked.temporary);
    return true;
  }

  /** Must be called before a statement outside of a transaction runs on a pooled connection. Throws DqliteError USAGE. */
  admit(connection: TempOwner, { connectionUse: { hazard }, sql }: Plan): void {
    const { home } = this.#temporary;
    const isTemporary = hazard?.state === 'temporary';
    if (hazard?.state === 'counters' && this.#writer !== connection && this.#writer !== 'none') {
      throw poolHazardError(hazard, sql);
    }
    if (isTemporary && (this.#isOverlapping || (home ?? connection) !== connection)) throw poolHazardError(hazard, sql);
    if (isTemporary) this.#temporary.adopt(connection);
  }

  /** Must be called before every statement. */
  running(connection: TempOwner, plan: Plan): void {
    if (plan.changesRows) this.#writer = this.#isOverlapping ? 'unknown' : connection;
  }
}
