/** What a client needs from an embedded node to run transactions in the application's thread (design rules, "Lock grants"). */

import type { ChangesRequest, GrantResponse, MoveReason, TransactionPlacement } from '../protocol/wire/index.ts';
import type { ParameterTuple, ReplayRequest } from '../protocol/wire/index.ts';

/** See `core/engine/granted/transaction.ts`. */
export interface GrantedExecutor {
  readonly writes: readonly ReplayRequest[];
  run(
    sql: Uint8Array,
    strictNames: boolean,
    parameters: ParameterTuple,
    isQuery: boolean,
  ): { readonly messages: Uint8Array; readonly mustWait: boolean } | MoveReason;
  versionCommitted(waitedMs: number): void;
  commit(): ChangesRequest | MoveReason | undefined;
  counters(): ChangesRequest | undefined;
  end(): void;
}

/** A transaction with fewer statements gains nothing from a grant if the leader runs in the same process. */
export const LONG_TRANSACTION_STATEMENTS = 4;

/** See `node/grant-receiver.ts`. Each method takes the name of a database. */
export interface GrantReceiver {
  /** Returns the fields of GRANT. Returns undefined, and counts the transaction, if it must begin on the leader instead. */
  request(
    database: string,
  ): { readonly member: bigint; readonly runtime: string; readonly wantsEvidence: boolean } | undefined;
  /** Resolves with undefined, and counts the transaction, if the leader must run its statements. Never rejects. */
  begin(database: string, grant: GrantResponse): Promise<GrantedExecutor | undefined>;
  count(database: string, placement: TransactionPlacement): void;
  /** Called when a transaction reaches `LONG_TRANSACTION_STATEMENTS`, wherever it runs. */
  recordLongTransaction(database: string): void;
  /** Returns when the oldest unreported transaction was counted, on the monotonic clock. */
  unreportedSinceMs(database: string): number | undefined;
  /** Returns the JSON of GRANT_REPORT, and starts a new report. */
  takeReport(database: string): string;
}
