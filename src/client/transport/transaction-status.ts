/** What a statement's outcome proves about the transaction, without a report from the server. */

import type { StatementKind } from '../../base/sql/statements.ts';
import type { TransactionStatus } from '../../protocol/wire/index.ts';
import type { Plan } from '../query/plan.ts';

/** RELEASE is absent, because it ends the transaction only if it names the savepoint that began it. */
const AFTER_SUCCESS: Readonly<Partial<Record<StatementKind, TransactionStatus>>> = {
  begin: 'open',
  savepoint: 'open',
  rollbackTo: 'open',
  commit: 'idle',
  rollback: 'idle',
};

/** Returns the status after `plan` has run, or undefined if only the server knows it. */
export function impliedStatus(
  { lastControl }: Plan,
  before: TransactionStatus | undefined,
  hasSucceeded: boolean,
): TransactionStatus | undefined {
  if (lastControl !== undefined) return hasSucceeded ? AFTER_SUCCESS[lastControl] : undefined;
  // An error can end a transaction, but cannot begin one.
  return hasSucceeded || before === 'idle' ? before : undefined;
}
