/** A dumped database, read without the code of an online build. */

import { PAGE_SIZE } from '../../../src/core/pages/index.ts';
import { resultOf } from '../../../src/core/engine/online-index/private-database.ts';
import { BtreeFile, decodeRecord } from '../../../src/core/row-diff/index.ts';
import { TreeCursor } from '../../../src/core/row-diff/cursor.ts';
import { SourceDatabase } from '../../../src/recovery/index.ts';
import { inMemoryFile } from '../../../src/recovery/transfer/wal-overlay.ts';

export interface DatabaseContent {
  readonly bytes: Uint8Array;
  readonly ledger: ReadonlySet<number>;
  /** The numbers of the builds that have a record. */
  readonly records: readonly number[];
  /** The entries of each index that a build has added, by name. */
  readonly indexes: ReadonlyMap<string, readonly unknown[][]>;
}

const BUILT_INDEXES_SQL = `SELECT name, rootpage FROM sqlite_schema
  WHERE type = 'index' AND sql IS NOT NULL AND name NOT IN ('existing', 'blocking') ORDER BY name`;

export async function withSource<T>(bytes: Uint8Array, work: (source: SourceDatabase) => T): Promise<Awaited<T>> {
  const source = await SourceDatabase.open({ main: inMemoryFile(bytes) });
  try {
    return await work(source);
  } finally {
    source.close();
  }
}

export function contentOf(bytes: Uint8Array): Promise<DatabaseContent> {
  return withSource(bytes, source => {
    const numbers = (sql: string): number[] => source.queryStrings(sql).map(([value]) => Number(value));
    const indexes = source.queryStrings(BUILT_INDEXES_SQL);
    return {
      bytes,
      ledger: new Set(numbers('SELECT id FROM ledger NOT INDEXED')),
      records: numbers('SELECT number FROM build'),
      indexes: new Map(indexes.map(([name, root]) => [name!, entriesOf(bytes, Number(root))])),
    };
  });
}

function entriesOf(bytes: Uint8Array, root: number): unknown[][] {
  const page = (number: number): Uint8Array => bytes.subarray((number - 1) * PAGE_SIZE, number * PAGE_SIZE);
  const cursor = new TreeCursor(resultOf(BtreeFile.open({ size: bytes.length / PAGE_SIZE, page })), root, false);
  const entries: unknown[][] = [];
  while (cursor.item !== undefined) {
    if (typeof cursor.item === 'number') resultOf(cursor.descend());
    else entries.push(decodeRecord(resultOf(cursor.takeRecord()))!.map(withoutEncoding));
  }
  return entries;
}

/** SQLite's own UPDATE can store a row's 3.0 as 3, and leave the index entry as it is. */
function withoutEncoding(field: unknown): unknown {
  return Number.isInteger(field) ? BigInt(field as number) : field;
}
