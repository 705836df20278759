/** Streams rows in batches with their column names, for printing. */

import { DecodeError } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { Cancellation } from '../transport/cancellation.ts';
import type { BoundSql } from '../parsing/parsed-sql.ts';
import type { RowFormat } from '../values/row-decoder.ts';
import type { RowStream } from '../transport/row-stream.ts';
import type { LeaderSession } from '../transport/session.ts';

export interface RowBatches {
  readonly columns: readonly string[];
  /**
   * Each batch holds the rows that arrived since the previous one, and is never empty. Read all batches or break out of
   * the loop, which stops the statement on the server. Rejects with DqliteError. Cancellation discards unread rows.
   */
  readonly batches: AsyncGenerator<unknown[]>;
}

/** Starts a query and resolves once its first rows arrive, so most errors reject here. Ends `cancellation` with the query. */
export async function openBatches(
  session: LeaderSession,
  bound: BoundSql,
  format: RowFormat,
  cancellation: Cancellation,
): Promise<RowBatches> {
  let stream: RowStream;
  try {
    stream = await session.stream(bound, format, cancellation);
  } catch (error) {
    cancellation.end();
    throw error;
  }
  const unwatch = session.interruptOnCancel(stream, cancellation);
  const finish = async (): Promise<void> => {
    const end = await stream.ended;
    unwatch();
    cancellation.end();
    const wasDropped = stream.isStopped && cancellation.error === undefined;
    if (end.kind !== 'done' && !wasDropped) throw session.errorOf(bound.plan, end, cancellation);
    // Report a cancellation even if all rows have arrived, because the unread rows are discarded.
    if (cancellation.error !== undefined && stream.hasRows) throw cancellation.error;
  };
  await stream.waitForFirstRows();
  if (stream.end !== undefined && !stream.hasRows) await finish();
  return { columns: stream.columns.map(({ name }) => name), batches: batches(stream, cancellation, finish) };
}

async function* batches(
  stream: RowStream,
  cancellation: Cancellation,
  finish: () => Promise<void>,
): AsyncGenerator<unknown[]> {
  try {
    for (;;) {
      const rows = cancellation.error === undefined ? takeBufferedRows(stream) : [];
      if (rows.length > 0) yield rows;
      else if (stream.end !== undefined) break;
      else await stream.waitForRows();
    }
    await finish();
  } finally {
    if (stream.end === undefined) {
      stream.stop();
      await finish().catch(() => {});
    }
  }
}

function takeBufferedRows(stream: RowStream): unknown[] {
  const rows: unknown[] = [];
  try {
    for (let row = stream.takeRow(); row !== undefined; row = stream.takeRow()) rows.push(row);
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    throw new DqliteError('PROTOCOL', 'the server sent invalid rows', { cause: error });
  }
  return rows;
}
