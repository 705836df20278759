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
  /** Like `#temporary`, for objects lost with their connection. Each is kept until it is reported or recreated. */
  readonly #lost = new Map<string, boolean>();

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
    if (this.#home?.isBroken === true) this.#forget();
    if (this.#lost.size > 0) this.#checkLost(connection, plan);
    if (this.#home !== undefined) this.#checkTemporary(connection, plan);
    if (connection.isResumed) this.#adopt(connection, plan.connectionUse.created);
    if (plan.changesRows) this.#writer = this.#isOverlapping ? 'unknown' : connection;
  }

  #checkLost(connection: Connection, plan: Plan): void {
    const isOwn = (name: string): boolean =>
      [...connection.temporary, ...plan.connectionUse.created].some(object => object.name === name);
    for (const name of this.#lost.keys()) if (isOwn(name)) this.#lost.delete(name);
    const names = neededBy(plan, this.#lost);
    if (names.length === 0) return;
    for (const name of names) this.#lost.delete(name);
    const message = `the temporary object ${names[0]} was lost with its connection`;
    throw rejection({ message, hint: 'create it again' }, plan.sql);
  }

  #checkTemporary(connection: Connection, plan: Plan): void {
    const { created, dropped } = plan.connectionUse;
    if (connection === this.#home) {
      if (dropped !== undefined) this.#temporary.delete(dropped);
      return;
    }
    if (connection.temporary.length > 0 || created.length > 0) return;
    const [name] = neededBy(plan, this.#temporary);
    if (name === undefined) return;
    const message = `the temporary object ${name} belongs to a single connection, but calls share a connection pool`;
    throw rejection({ message, hint: TEMPORARY_HINT }, plan.sql);
  }

  #forget(): void {
    for (const [name, isTrigger] of this.#temporary) this.#lost.set(name, isTrigger);
    this.#home = undefined;
    this.#temporary.clear();
  }
}

/** Returns the objects that a statement needs. Without them, it could use a permanent table or skip a trigger. */
const neededBy = ({ sql, changesRows }: Plan, objects: ReadonlyMap<string, boolean>): string[] =>
  [...objects].filter(([name, isTrigger]) => (isTrigger ? changesRows : mentions(sql, name))).map(([name]) => name);

export const rejection = ({ message, hint }: Pick<Defect, 'message' | 'hint'>, sql: string): DqliteError =>
  new DqliteError('USAGE', message, { hint, sql });
