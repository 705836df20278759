/** The errors of an online index build. None has a code that makes `migrate` retry. */

import { SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { FAILURES } from '../../../protocol/wire/index.ts';
import { SqlError } from '../../sqlite/index.ts';

export const buildError = (reason: string): SqlError =>
  new SqlError(SQLITE_ERROR, FAILURES.cannotBuildOnline.text(reason));

export const schemaChangedError = (): SqlError =>
  buildError('the schema or the whole database was changed during the build. Run the migration again');

/** The checker has rejected a commit. */
export const checkError = (problem: string): SqlError =>
  buildError(
    `its check failed, so it was not published: ${problem}. Run PRAGMA integrity_check, and report a bug if it passes`,
  );
