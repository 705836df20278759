/** Cursors over buffered rows, and over results that the leader streams. */

import { toNumberIfSafe } from '../change-watcher.ts';
import type { Cursor, PartialRows, RawValue } from '../connection.ts';
import type { DatabaseHandle } from './handle.ts';

/** Converts bigints in the safe integer range to numbers, in place. */
export const toSafeNumbers = (row: RawValue[]): RawValue[] => {
  for (let i = 0; i < row.length; i++) if (typeof row[i] === 'bigint') row[i] = toNumberIfSafe(row[i]!);
  return row;
};

export function bufferedCursor({ names, rows, thrown }: PartialRows): Cursor {
  let position = 0;
  const next = (): RawValue[] | undefined => {
    if (position === rows.length && thrown !== undefined) throw thrown.error;
    return rows[position++];
  };
  return { names, next, close: () => {} };
}

/** Runs a query on the leader, and returns a cursor that fetches its rows in batches. */
export function leaderCursor(
  handle: DatabaseHandle,
  names: readonly string[],
  bigints: boolean,
  statement: readonly [sql: string, values: readonly RawValue[]],
): Cursor {
  const first = handle.call('iterate', ...statement);
  const { cursor } = first;
  let { rows, isLast } = first;
  let position = 0;
  return {
    names,
    next: () => {
      if (position === rows.length && !isLast) {
        ({ rows, isLast } = handle.call('more', cursor));
        position = 0;
      }
      const row = rows[position++];
      return row === undefined || bigints ? row : toSafeNumbers(row);
    },
    close: () => {
      if (!isLast && !handle.isClosed) handle.call('stop', cursor);
      isLast = true;
    },
  };
}
