/**
 * Reads in a transaction of a client that has not written, although it may have the write lock. If one takes long, it
 * starts again on a runner, at the version that the transaction reads.
 */

import { FACT_LONG, HARMLESS_FACTS, type Statement } from '../../sqlite/index.ts';
import type { ClientState } from './client-state.ts';
import { maxValueOf } from '../rows/quick-read.ts';
import type { ExecutionRequest } from '../request.ts';
import type { Move } from '../rows/move.ts';
import { readJobOf } from '../runners/read-job.ts';
import { DatabaseImage } from '../database/database-image.ts';

/** Returns how a read goes on if it takes long; undefined if it can only run here. Throws SqliteError. */
export function moveOf(statement: Statement, request: ExecutionRequest, client: ClientState): Move | undefined {
  const { engine, database, inTransaction, isBound, storedValues } = client;
  const { connection, facts } = statement;
  const { readRunners, options, clock } = engine;
  // Temporary tables and some settings are on this connection only.
  if (!inTransaction || isBound || readRunners?.isAvailable !== true) return undefined;
  const hasOwnPages = client.mayHaveWritten && (client.ownsWriteLock || client.concurrent !== undefined);
  if ((facts & ~HARMLESS_FACTS) !== 0 || hasOwnPages) return undefined;
  const { file } = connection;
  const { store } = database;
  const { maxFastMs } = options;
  const isAlwaysLong = (facts & FACT_LONG) !== 0;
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
