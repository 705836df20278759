/**
 * Lets an application that makes one call at a time use the state of a connection through the pool: `last_insert_rowid()`,
 * `changes()` and temporary tables. The pool reuses the last connection, so such calls see that state. A statement that
 * would see the state of another connection, or of a concurrent caller, is rejected.
 */

import { DqliteError } from '../../lib/errors.ts';
import { mentions, TEMPORARY_HINT, type ConnectionUse, type Defect } from './connection-state.ts';
import type { Plan } from '../query/plan.ts';

/** The parts of a session that this class uses. */
interface Connection {
  readonly isBroken: boolean;
  /** The temporary objects that statements on it have created. */
  readonly temporary: ConnectionUse['created'];
  readonly isResumed: boolean;
}

export class SoleCaller {
  #isOverlapping = false;
  /** The connection of the last write. `unknown` if calls have overlapped since that write began. */
  #writer: Connection | 'none' | 'unknown' = 'none';
  /** The connection that holds the temporary objects created through the pool. */
  #home: Connection | undefined = undefined;
  /** Maps the lowercase name of each temporary object to whether it is a trigger. */
  readonly #temporary = new Map<string, boolean>();

  /** Must be called when a call begins, with the number of other calls that are running. */
  begin(others: number): void {
    this.#isOverlapping = others > 0;
    if (this.#isOverlapping) this.#writer = 'unknown';
  }

  /** Returns whether the pool must keep this connection, and prefer it. */
  isHome(connection: Connection): boolean {
    return connection === this.#home;
  }

  /**
   * Must be called when a statement fails. `leftover` is the connection that the pool last set aside because it held
   * temporary objects. If the statement needs one of them, makes `leftover` the home connection and returns true.
   */
  claims(leftover: Connection, error: unknown): boolean {
    if (!(error instanceof DqliteError) || this.#isOverlapping || this.#home?.isBroken === false) return false;
    const missing = /^no such table: (?:temp\.)?(.*)$/i.exec(error.message)?.[1]!.toLowerCase();
    if (!leftover.temporary.some(({ name }) => name === missing)) return false;
    this.#adopt(leftover, leftover.temporary);
    return true;
  }

  /** Makes this the home connection, unless `objects` is empty. */
  #adopt(connection: Connection, objects: ConnectionUse['created']): void {
    if (objects.length === 0) return;
    if (connection !== this.#home) this.#forget();
    this.#home = connection;
    for (const { name, isTrigger } of objects) this.#temporary.set(name, isTrigger);
  }

  /** Must be called before a statement outside of a transaction runs on a pooled connection. Throws DqliteError USAGE. */
  admit(connection: Connection, { connectionUse: { defect, created }, sql }: Plan): void {
    if (defect?.state === 'counters') {
      if (this.#writer !== connection && this.#writer !== 'none') throw rejection(defect, sql);
    } else if (defect?.state === 'temporary') {
      if (this.#home?.isBroken === true) this.#forget();
      if (this.#isOverlapping || (this.#home ?? connection) !== connection) throw rejection(defect, sql);
      this.#home = connection;
    }
    if (connection === this.#home) for (const { name, isTrigger } of created) this.#temporary.set(name, isTrigger);
  }

  /** Must be called before every statement. Throws DqliteError USAGE if it needs temporary objects that it cannot see. */
  running(connection: Connection, plan: Plan): void {
    if (this.#home !== undefined) this.#checkTemporary(connection, plan);
    if (connection.isResumed) this.#adopt(connection, plan.connectionUse.created);
    if (plan.changesRows) this.#writer = this.#isOverlapping ? 'unknown' : connection;
  }

  #checkTemporary(connection: Connection, { sql, changesRows, connectionUse }: Plan): void {
    const temporary = this.#temporary;
    if (connection === this.#home) {
      if (connectionUse.dropped !== undefined) temporary.delete(connectionUse.dropped);
      return;
    }
    if (connection.temporary.length > 0 || connectionUse.created.length > 0) return;
    // Without this check the statement would use a permanent table of the same name, or skip a trigger.
    const [name] = [...temporary].find(([name, isTrigger]) => (isTrigger ? changesRows : mentions(sql, name))) ?? [];
    if (name === undefined) return;
    const isLost = this.#home!.isBroken;
    if (isLost) this.#forget();
    const message = isLost
      ? `the temporary object ${name} was lost with its connection`
      : `the temporary object ${name} belongs to a single connection, but calls share a connection pool`;
    throw rejection({ message, hint: isLost ? 'create it again' : TEMPORARY_HINT }, sql);
  }

  #forget(): void {
    this.#home = undefined;
    this.#temporary.clear();
  }
}

export const rejection = ({ message, hint }: Pick<Defect, 'message' | 'hint'>, sql: string): DqliteError =>
  new DqliteError('USAGE', message, { hint, sql });
