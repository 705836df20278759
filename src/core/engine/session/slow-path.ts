/**
 * Decides where a statement of a dedicated connection continues if it is slow. The decision depends only on the compiled
 * statement and the connection's current state (design rules, "Same result on every thread").
 */

import { isTransactionControl, type StatementKind } from '../../../base/sql/statements.ts';
import { STMT_MAY_WRITE, STMT_THREAD_LOCAL } from '../../sqlite/index.ts';
import { isRead, type CompiledTraits } from '../rows/run-statement.ts';
import type { ClientState } from './client-state.ts';

/** With `none`, the statement stays on the main thread, where `maxStepMs` limits it. */
export type SlowPath = 'none' | 'readRunner' | 'writeRunner' | 'movedTransaction';

/** Stands for an INSERT, UPDATE or DELETE that is too long to compile on the main thread. */
export const UNCOMPILED_WRITE: CompiledTraits = { sqlFlags: 0, isReadOnly: false, columnCount: 0 };

export function slowPathOf(client: ClientState, statement: CompiledTraits, kind: StatementKind): SlowPath {
  const { readRunners, writeRunners } = client.engine;
  const { sqlFlags, isReadOnly } = statement;
  if (client.isThreadBound || (sqlFlags & STMT_THREAD_LOCAL) !== 0 || isTransactionControl({ kind })) return 'none';
  const isReading = isRead(statement, kind);
  if (isReading && !hasPrivatePages(client)) return readRunners?.isAvailable === true ? 'readRunner' : 'none';
  if (writeRunners?.isAvailable !== true) return 'none';
  if (!client.inTransaction) return isReadOnly ? 'none' : 'writeRunner';
  // Other pragmas take no time, and VACUUM fails in a transaction.
  const mayBeSlow = (isReading || !isReadOnly || (sqlFlags & STMT_MAY_WRITE) !== 0) && kind !== 'vacuum';
  return mayBeSlow && mayMoveTransaction(client) ? 'movedTransaction' : 'none';
}

const hasPrivatePages = ({ transaction, ownsWriteLock, optimistic }: ClientState): boolean =>
  transaction.mayHaveWritten && (ownsWriteLock || optimistic !== undefined);

function mayMoveTransaction(client: ClientState): boolean {
  const { database, transaction, record } = client;
  if (!client.ownsWriteLock || client.optimistic !== undefined || record?.isComplete === false) return false;
  if (client.hasShippedPages || transaction.deleteOnCommit || client.isHalfClosed) return false;
  // A transaction that has read an old version must fail, instead of starting again on the newest one.
  return client.connection().file.version === database.store.newest;
}
