/**
 * The COMMIT of a concurrent transaction, as a member of a write group: its record runs again in one piece, between the
 * writes of other clients, and is committed together with them.
 */

import type { GroupOutcome, GroupStatements } from '../database/group-statements.ts';
import { commitRefusal } from '../text/refusal.ts';
import type { ClientState } from './client-state.ts';
import type { ConcurrentTransaction } from './concurrent-transaction.ts';
import { GroupRequest } from './group-request.ts';
import type { Response } from './response.ts';

export class ConcurrentCommit extends GroupRequest {
  readonly #transaction: ConcurrentTransaction;

  constructor(client: ClientState, transaction: ConcurrentTransaction, response: Response, runAlone: () => void) {
    super(client, response, runAlone);
    this.#transaction = transaction;
  }

  /** Runs the record in the open group, or begins one. Returns false if the transaction needs the lock for itself. */
  join(): boolean {
    return this.#transaction.mayJoin && commitRefusal(this.client) === undefined && this.joinGroup();
  }

  run(statements: GroupStatements): GroupOutcome | undefined {
    return this.response.meter.timed(this.client.engine.sqlite, () => this.#transaction.runInGroup(statements));
  }

  groupCommitted({ error, ...counters }: GroupOutcome, version: number, isOwn: boolean): void {
    const client = this.client;
    if (error === undefined) client.takeCounters(counters);
    if (client.concurrent === this.#transaction) {
      // Drop the private pages.
      client.connection().rollBack();
      client.statementEnded('commit', error);
    }
    this.response.groupPublished(version, isOwn && error === undefined);
    if (error !== undefined) return this.response.fail(error);
    this.response.newRowids = this.#transaction.newRowids;
    this.response.succeed(false);
  }
}
