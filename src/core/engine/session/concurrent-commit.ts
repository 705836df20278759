/**
 * The COMMIT of an optimistic transaction in a write group. Its record is replayed without interruption, between the
 * writes of other clients, and commits together with them.
 */

import type { GroupOutcome, GroupStatements } from '../database/group-statements.ts';
import { commitRefusal } from '../text/refusal.ts';
import type { ClientState } from './client-state.ts';
import type { OptimisticTransaction } from './optimistic-transaction.ts';
import { GroupRequest } from './group-request.ts';
import type { PendingResponse } from './response.ts';

export class OptimisticCommit extends GroupRequest {
  readonly #transaction: OptimisticTransaction;

  constructor(
    client: ClientState,
    transaction: OptimisticTransaction,
    response: PendingResponse,
    runAlone: () => void,
  ) {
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

  groupCommitted({ error, ...counters }: GroupOutcome, version: number, isCreator: boolean): void {
    const client = this.client;
    if (error === undefined) client.takeCounters(counters);
    if (client.optimistic === this.#transaction) {
      // Drop the private pages.
      client.connection().rollBack();
      client.statementEnded('commit', error);
    }
    this.response.groupPublished(version, isCreator && error === undefined);
    if (error !== undefined) return this.response.fail(error);
    this.response.newRowids = this.#transaction.newRowids;
    this.response.succeed(false);
  }
}
