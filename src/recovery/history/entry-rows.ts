/** The rows that one log entry changed. */

import type { RestorePoint, VersionPair, CommitVersions } from '../archive/index.ts';
import type { Value } from '../../client/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { byPrimaryKey, valuesOf, type DiffRow } from '../../core/row-diff/index.ts';
import { tableFilter, type HistorySource } from './history.ts';
import { CommitDiffer } from './commit-differ.ts';

export interface EntryRow {
  readonly table: string;
  readonly kind: 'insert' | 'update' | 'delete';
  /** The primary key by column name, or `rowid` if the table has none. */
  readonly key: Readonly<Record<string, Value>>;
  /** The stored columns. An integer is a bigint only if a number cannot represent it. Undefined for an insert. */
  readonly before: Readonly<Record<string, Value>> | undefined;
  /** Undefined for a delete. */
  readonly after: Readonly<Record<string, Value>> | undefined;
}

export interface OpenedCommit {
  readonly step: CommitVersions;
  /** The restore point before the entry. */
  readonly point: RestorePoint;
  close(): Promise<void>;
}

/** Rejects with DqliteError CONFIGURATION if the archive has no such commit. The caller must close the result. */
export async function openCommit({ archive, database, spool }: HistorySource, entry: number): Promise<OpenedCommit> {
  for await (const [timeline, change] of archive.changesUpTo(entry, database)) {
    if (change.entry !== entry)
      throw notChangedError(entry, database, `the last change before it is entry ${change.entry}`);
    const point = { timeline, lastIndex: entry - 1 };
    const steps = archive.commitsIn(point, entry, database, spool);
    const { done, value: step } = await steps.next();
    if (done !== true) return { step, point, close: async () => void (await steps.return(undefined)) };
    const gap = await archive.gapBefore(entry);
    if (gap?.last === entry - 1) {
      throw new DqliteError('CONFIGURATION', `the state before entry ${entry} is in a gap of the archive`, {
        hint: `entry ${gap.first - 1} is the last restore point before the gap`,
      });
    }
    throw new DqliteError('CONFIGURATION', `the state before entry ${entry} is older than the archive`);
  }
  throw notChangedError(entry, database, 'the archive has no earlier change either: check the name of the database');
}

const notChangedError = (entry: number, database: string, hint: string): DqliteError =>
  new DqliteError('CONFIGURATION', `entry ${entry} did not change the database "${database}"`, { hint });

/** Yields the rows that differ between two versions, grouped by table. Every integer is a bigint. Rejects with DqliteError. */
export async function* entryRows(pair: VersionPair, tables: readonly string[] | undefined): AsyncGenerator<EntryRow> {
  const isWanted = tableFilter(tables);
  const diff = await new CommitDiffer().diff(pair);
  for await (const batch of diff.rows(({ kind, name }) => kind === 'ordinary' && isWanted(name))) {
    for (const { table, kind, key, before, after } of byPrimaryKey(batch)) {
      const { columns, key: positions } = (after ?? before)!.table;
      const names = positions.length === 0 ? ['rowid'] : positions.map(position => columns[position]!.name);
      yield { table, kind, key: recordOf(names, key), before: before && rowOf(before), after: after && rowOf(after) };
    }
  }
}

const rowOf = (row: DiffRow): Record<string, Value> =>
  recordOf(
    row.table.columns.map(({ name }) => name),
    valuesOf(row),
  );

const recordOf = (names: readonly string[], values: readonly Value[]): Record<string, Value> =>
  Object.fromEntries(names.map((name, position) => [name, values[position]!]));

/** Converts the integers that a number can represent. */
export function withNumbers({ key, before, after, ...rest }: EntryRow): EntryRow {
  const convert = (values: EntryRow['key']): EntryRow['key'] =>
    Object.fromEntries(Object.entries(values).map(([name, value]) => [name, narrowBigInt(value)]));
  return { ...rest, key: convert(key), before: before && convert(before), after: after && convert(after) };
}

const narrowBigInt = (value: Value): Value =>
  typeof value === 'bigint' && Number.isSafeInteger(Number(value)) ? Number(value) : value;
