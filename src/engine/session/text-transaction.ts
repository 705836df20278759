/**
 * A transaction that is a part of one text, from its BEGIN to its COMMIT. Nobody has seen anything of it before the
 * COMMIT. So if one of its statements takes long, it can start again on another thread, as a whole.
 */

import type { StatementKind } from '../../lib/sql/statements.ts';
import type { ClientCounters, Connection } from '../../sqlite/index.ts';
import type { ClientState } from './client-state.ts';
import { countersOf } from '../rows/run-statement.ts';
import { findEnd } from '../text/sql-text.ts';

export class TextTransaction {
  readonly #client: ClientState;
  readonly #sql: Uint8Array;
  /** Position of its BEGIN in the text. */
  readonly offset: number;
  /** How many parameters the statements before it have taken. */
  readonly usedParameters: number;
  /** The client's counters before it. */
  readonly #counters: ClientCounters;
  /** The settings of the client's connection before it. */
  readonly #flags: number;
  /** Position of the next word that can end it. */
  #end: number;

  constructor(client: ClientState, sql: Uint8Array, offset: number, usedParameters: number) {
    this.#client = client;
    this.#sql = sql;
    this.offset = offset;
    this.usedParameters = usedParameters;
    this.#counters = countersOf(client);
    this.#flags = client.connection().flags;
    this.#end = offset;
  }

  /** Whether the transaction moves if the statement at `offset` takes long. */
  mayMove(kind: StatementKind, offset: number): boolean {
    const { isBound, ownsWriteLock, engine } = this.#client;
    if (isBound || !ownsWriteLock || engine.writeRunners?.isAvailable !== true) return false;
    if (kind !== 'change' && kind !== 'other') return false;
    if (this.#end <= offset) this.#end = findEnd(this.#sql, offset);
    return this.#end < this.#sql.length;
  }

  /** Rolls the transaction back on the client's connection. The client keeps the write lock. */
  rollBack(connection: Connection): void {
    connection.rollBack();
    connection.flags = this.#flags;
    this.#client.takeCounters(this.#counters);
  }
}
