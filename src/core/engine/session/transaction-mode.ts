/**
 * The modes of a client's transaction, and the allowed transitions (design rules, "Transaction modes"). The write lock records
 * its owner itself, because a client also holds it for an autocommit write, and while its optimistic transaction is replayed.
 */

import { AssertionError } from '../../../base/lib/assert.ts';
import type { SqlError } from '../../sqlite/index.ts';
import type { LongTransaction } from './long-transaction.ts';
import type { OptimisticTransaction } from './optimistic-transaction.ts';
import type { TransactionRecord } from './transaction-record.ts';

export type ClientTransactionMode =
  | { readonly kind: 'idle' }
  | OpenMode
  /** `freeze` is set if the database was frozen when the server aborted the transaction. */
  | { readonly kind: 'aborted'; readonly cause: string; readonly freeze: SqlError | undefined }
  | { readonly kind: 'rolledBack'; readonly cause: string };

/** `sinceMs` is when the transaction began, on the monotonic clock. */
type OpenMode = { readonly sinceMs: number } & (
  | { readonly kind: 'local' | 'shipped'; record: TransactionRecord | undefined }
  | { readonly kind: 'optimistic'; readonly optimistic: OptimisticTransaction }
  | { readonly kind: 'moved'; readonly record: TransactionRecord; readonly long: LongTransaction }
);

type Kind = ClientTransactionMode['kind'];

const TRANSITIONS: Readonly<Record<Kind, readonly Kind[]>> = {
  /** No transaction is open. A failed BEGIN CONCURRENT aborts, because the client may have pipelined further statements. */
  idle: ['local', 'optimistic', 'aborted'],
  /** An ordinary transaction on the client's dedicated connection. */
  local: ['moved', 'shipped', 'idle', 'aborted', 'rolledBack'],
  /** The transaction writes private pages, until it commits in a group or has been replayed under the lock. */
  optimistic: ['local', 'idle', 'aborted', 'rolledBack'],
  /** The transaction is on a runner (`moved-transaction.ts`). */
  moved: ['local', 'idle', 'aborted', 'rolledBack'],
  /** The client has shipped pages (`shipped-pages.ts`), and may ship more. */
  shipped: ['shipped', 'idle', 'aborted', 'rolledBack'],
  /** Statements fail until ROLLBACK. An abort first ends the client's result stream, which can itself abort. */
  aborted: ['idle', 'aborted'],
  /** The client's own statement has rolled back its transaction. Writes fail until ROLLBACK, BEGIN or COMMIT. */
  rolledBack: ['idle', 'local', 'optimistic'],
};

export const IDLE: ClientTransactionMode = { kind: 'idle' };

export const isOpen = (mode: ClientTransactionMode): mode is OpenMode =>
  mode.kind !== 'idle' && mode.kind !== 'aborted' && mode.kind !== 'rolledBack';

export function assertTransition(from: Kind, to: Kind): void {
  // Do not use `assert`: it would build the message on every call.
  if (!TRANSITIONS[from].includes(to)) throw new AssertionError(`a transaction went from ${from} to ${to}`);
}
