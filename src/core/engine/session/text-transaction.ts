/**
 * A transaction whose BEGIN and COMMIT are in the same SQL string. The client sees none of it before the COMMIT, so the
 * whole transaction can restart on a runner if one statement is slow.
 */

import type { StatementKind } from '../../../base/sql/statements.ts';
import type { ClientCounters, SqlConnection } from '../../sqlite/index.ts';
import type { ClientState } from './client-state.ts';
import { countersOf } from '../rows/run-statement.ts';
import { findEnd } from '../text/sql-text.ts';

export class ScriptTransaction {
  readonly #client: ClientState;
  readonly #sql: Uint8Array;
  /** Position of its BEGIN in the text. */
  readonly offset: number;
  /** The number of parameters that earlier statements consumed. */
  readonly usedParameters: number;
  /** The client's counters at BEGIN. */
  readonly #counters: ClientCounters;
  /** The settings of the client's connection at BEGIN. */
  readonly #flags: number;
  /** The offset of the next keyword that could end the transaction. */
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

  /** Whether the transaction may move to a runner if the statement at `offset` is slow. */
  mayMove(kind: StatementKind, offset: number): boolean {
    const { isBound, ownsWriteLock, engine } = this.#client;
    if (isBound || !ownsWriteLock || engine.writeRunners?.isAvailable !== true) return false;
    if (kind !== 'change' && kind !== 'other') return false;
    if (this.#end <= offset) this.#end = findEnd(this.#sql, offset);
    return this.#end < this.#sql.length;
  }

  /** Rolls the transaction back on the client's connection. The client keeps the write lock. */
  rollBack(connection: SqlConnection): void {
    connection.rollBack();
    connection.flags = this.#flags;
    this.#client.takeCounters(this.#counters);
  }
}
