/** Decides whether a failed statement can be retried. */

import { DqliteError, type ErrorCode } from '../../../base/lib/errors.ts';
import type { StatementText } from '../../../base/sql/statements.ts';
import { isBusy } from '../../../client/internal.ts';

const REPEATED: ReadonlySet<ErrorCode> = new Set(['NOT_LEADER', 'NO_LEADER', 'CONNECTION', 'LEADERSHIP_LOST']);

/** Beginning a transaction changes no data, so it is safe to retry even without a response. */
const isBeginning = (statements: readonly StatementText[]): boolean =>
  statements.every(({ kind }) => kind === 'begin' || kind === 'savepoint');

export function withoutEffect(error: DqliteError, statements: readonly StatementText[]): DqliteError {
  if (error.committed !== 'unknown' || !isBeginning(statements)) return error;
  return new DqliteError(error.code, error.message, { cause: error, committed: false });
}

export function mayRepeat(error: unknown, statements: readonly StatementText[]): boolean {
  if (!(error instanceof DqliteError)) return false;
  if (error.committed === 'unknown' && !isBeginning(statements)) return false;
  if (error.code !== 'SQLITE') return REPEATED.has(error.code);
  return isBusy(error);
}

export const hasRun = (error: unknown): boolean =>
  error instanceof DqliteError && error.code === 'SQLITE' && (!isBusy(error) || error.committed === 'unknown');
