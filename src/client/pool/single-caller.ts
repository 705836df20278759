/**
 * Allows `last_insert_rowid()`, `changes()` and temporary tables on pooled connections, as long as the application
 * makes one call at a time. This works because the pool reuses the most recent connection. A statement is rejected if
 * it would see the state of another connection or of a concurrent caller.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import { fold } from '../../base/sql/quote.ts';
import { poolHazardError } from '../plan/connection-state.ts';
import type { TempOwner, TemporaryObjects } from './temporary-objects.ts';
import type { Plan } from '../plan/plan.ts';

export class SingleCaller {
  #isOverlapping = false;
  /** The connection of the last write. `unknown` if calls have overlapped since that write began. */
  #lastWriter: TempOwner | 'none' | 'unknown' = 'none';
  readonly #temporaryObjects: TemporaryObjects;

  constructor(temporary: TemporaryObjects) {
    this.#temporaryObjects = temporary;
  }

  /** Records the start of every call. `others` is the number of calls that are already running. */
  begin(others: number): void {
    this.#isOverlapping = others > 0;
    if (this.#isOverlapping) this.#lastWriter = 'unknown';
  }

  /** Returns whether this is the home connection, which holds the client's temporary objects. */
  isHome(connection: TempOwner): boolean {
    return connection === this.#temporaryObjects.home;
  }

  /**
   * Must be called when a statement fails. `parked` is the connection that the pool last set aside because it held
   * temporary objects. If the statement needs one of those objects, this method makes `parked` the connection for
   * temporary objects and returns true.
   */
  tryAdopt(parked: TempOwner, error: unknown): boolean {
    if (!(error instanceof DqliteError) || this.#isOverlapping || this.#temporaryObjects.home !== undefined)
      return false;
    const missing = /^no such table: (?:temp\.)?(.*)$/s.exec(fold(error.message))?.[1];
    if (!parked.temporary.some(({ name }) => name === missing)) return false;
    this.#temporaryObjects.adopt(parked, parked.temporary);
    return true;
  }

  /** Must be called before a statement outside of a transaction runs on a pooled connection. Throws DqliteError USAGE. */
  checkStatement(connection: TempOwner, { connectionUse: { hazard }, sql }: Plan): void {
    const { home } = this.#temporaryObjects;
    const isTemporary = hazard?.state === 'temporary';
    if (hazard?.state === 'counters' && this.#lastWriter !== connection && this.#lastWriter !== 'none') {
      throw poolHazardError(hazard, sql);
    }
    if (isTemporary && (this.#isOverlapping || (home ?? connection) !== connection)) throw poolHazardError(hazard, sql);
    if (isTemporary) this.#temporaryObjects.adopt(connection);
  }

  /** Must be called before every statement. */
  recordStatement(connection: TempOwner, plan: Plan): void {
    if (plan.changesRows) this.#lastWriter = this.#isOverlapping ? 'unknown' : connection;
  }
}
