/**
 * Reads in a transaction of a client that has not written, although it may have the write lock. If one takes a long
 * time, it starts again on a runner, at the version that the transaction reads.
 */

import { STMT_LONG, HARMLESS_FLAGS, type SqlStatement } from '../../sqlite/index.ts';
import type { ClientState } from './client-state.ts';
import { maxValueOf } from '../rows/fast-read.ts';
import type { ExecutionRequest } from '../request.ts';
import type { ReadMove } from '../rows/move.ts';
import { readJobOf } from '../runners/read-job.ts';
import { DatabaseImage } from '../database/database-image.ts';

/** Returns how a slow read continues on a runner, or undefined if it can only run here. Throws SqlError. */
export function moveOf(statement: SqlStatement, request: ExecutionRequest, client: ClientState): ReadMove | undefined {
  const { engine, database, inTransaction, isBound, storedValues } = client;
  const { connection, sqlFlags } = statement;
  const { readRunners, options, clock } = engine;
  // Temporary tables and some settings are on this connection only.
  if (!inTransaction || isBound || readRunners?.isAvailable !== true) return undefined;
  const hasPrivatePages = client.mayHaveWritten && (client.ownsWriteLock || client.optimistic !== undefined);
  if ((sqlFlags & ~HARMLESS_FLAGS) !== 0 || hasPrivatePages) return undefined;
  const { file } = connection;
  const { store } = database;
  const { maxFastMs } = options;
  const isAlwaysLong = (sqlFlags & STMT_LONG) !== 0;
  // A runner needs the version that the transaction reads. If the transaction has not read anything yet, this statement
  // fixes its version.
  if (isAlwaysLong && file.pin === undefined) connection.execute('SELECT 1 FROM sqlite_schema LIMIT 1');
  if (maxFastMs === 0 && file.pin === undefined) return undefined;
  // An uncommitted version could be undone while a runner reads it.
  if (file.version > store.committed) return undefined;
  return {
    maxMs: isAlwaysLong ? 0 : maxFastMs,
    maxValueBytes: maxValueOf(statement),
    keepsTransaction: true,
    run: () => {
      const version = new DatabaseImage(database, undefined, file.pin?.version ?? store.committed);
      return readRunners.start(
        { ...readJobOf(request, storedValues, clock.wallMs()), flags: connection.flags },
        version,
        client.meter,
      );
    },
  };
}
