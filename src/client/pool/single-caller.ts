/**
 * Allows `last_insert_rowid()`, `changes()` and temporary tables on pooled connections, as long as the application
 * makes one call at a time. This works because the pool reuses the most recent connection. A statement is rejected if
 * it would see the state of another connection or of a concurrent caller.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import { foldCase } from '../../base/sql/quote.ts';
import { poolHazardError } from '../parsing/connection-state.ts';
import type { TempObjectOwner, TemporaryObjects } from './temporary-objects.ts';
import type { ParsedSql } from '../parsing/parsed-sql.ts';

export class SingleCallerGuard {
  #hasOverlappingCalls = false;
  /** The connection of the last write. `unknown` if calls have overlapped since that write began. */
  #lastWriter: TempObjectOwner | 'none' | 'unknown' = 'none';
  readonly #temporaryObjects: TemporaryObjects;

  constructor(temporary: TemporaryObjects) {
    this.#temporaryObjects = temporary;
  }

  /** Records the start of every call. `others` is the number of calls that are already running. */
  recordCallStart(others: number): void {
    this.#hasOverlappingCalls = others > 0;
    if (this.#hasOverlappingCalls) this.#lastWriter = 'unknown';
  }

  isLastWriter(connection: TempObjectOwner): boolean {
    return connection === this.#lastWriter;
  }

  holdsTempObjects(connection: TempObjectOwner): boolean {
    return connection === this.#temporaryObjects.ownerConnection;
  }

  /**
   * If a statement failed because it needs a temporary object on the `parked` connection, makes `parked` the owner of the
   * temporary objects and returns true. `parked` is the connection that the pool last set aside.
   */
  tryAdoptParked(parked: TempObjectOwner, error: unknown): boolean {
    if (
      !(error instanceof DqliteError) ||
      this.#hasOverlappingCalls ||
      this.#temporaryObjects.ownerConnection !== undefined
    )
      return false;
    const missing = /^no such table: (?:temp\.)?(.*)$/s.exec(foldCase(error.message))?.[1];
    if (!parked.createdTempObjects.some(({ name }) => name === missing)) return false;
    this.#temporaryObjects.adopt(parked, parked.createdTempObjects);
    return true;
  }

  /** Call before each statement outside a transaction. Throws DqliteError USAGE if it would see another caller's state. */
  checkStatement(connection: TempObjectOwner, { stateUse: { hazard }, sql }: ParsedSql): void {
    const { ownerConnection } = this.#temporaryObjects;
    const isTemporary = hazard?.state === 'temporary';
    if (hazard?.state === 'counters' && this.#lastWriter !== connection && this.#lastWriter !== 'none') {
      throw poolHazardError(hazard, sql);
    }
    if (isTemporary && (this.#hasOverlappingCalls || (ownerConnection ?? connection) !== connection))
      throw poolHazardError(hazard, sql);
    if (isTemporary) this.#temporaryObjects.adopt(connection);
  }

  /** Tracks which connection wrote last. Call this before every statement. */
  recordStatement(connection: TempObjectOwner, plan: ParsedSql): void {
    if (plan.changesRows) this.#lastWriter = this.#hasOverlappingCalls ? 'unknown' : connection;
  }
}
