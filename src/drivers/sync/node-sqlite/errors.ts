/** The errors of the node:sqlite API: built-in error classes with a `code` property. */

import { withClusterChange } from '../../../base/lib/errors.ts';
import { SqlFailure, runTranslatingErrors } from '../connection.ts';
import { memorySqlite } from '../memory/connection.ts';

type ErrorClass = new (message: string) => Error;

export function codedError(kind: ErrorClass, code: string, message: string): Error {
  return Object.assign(new kind(message), { code });
}

export const invalidTypeError = (message: string): Error => codedError(TypeError, 'ERR_INVALID_ARG_TYPE', message);
export const invalidStateError = (message: string): Error => codedError(Error, 'ERR_INVALID_STATE', message);

export const withApiErrors = <T>(work: () => T): T => runTranslatingErrors(work, translateError);

export function translateError(error: unknown): unknown {
  if (!(error instanceof SqlFailure)) return error;
  const { message, code, sqliteCode, committed } = error;
  const effect = withClusterChange(committed === undefined ? {} : { committed }, error);
  if (sqliteCode === undefined) return Object.assign(codedError(Error, code, message), effect);
  const { exports: c, heap } = memorySqlite();
  const errstr = heap.string(c.sqlite3_errstr(sqliteCode));
  return Object.assign(codedError(Error, 'ERR_SQLITE_ERROR', message), { errcode: sqliteCode, errstr }, effect);
}
