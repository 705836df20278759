/**
 * The invariants that protect live data from an undo (design rules, "Destructive steps"). They compare the plan with the caller's
 * request and with what the leader returns, never with the cached comparison. Each function throws `AssertionError`.
 */

import { assertInvariant } from '../../base/lib/assert.ts';
import { foldCase, quoteText } from '../../base/sql/quote.ts';
import type { TransferConnection } from '../transfer/server-connection.ts';
import type { UndoPlan } from './plan.ts';
import { countRows, serverReader } from './reader.ts';
import type { TableReversal } from './reversal.ts';
import type { RowIds } from './row-ids.ts';
import { isSameValue, readRows, rowsById } from './rows.ts';
import type { UndoTable } from './schema.ts';
import type { UndoOptions } from './scope.ts';

export async function assertNoCascades(server: TransferConnection): Promise<void> {
  const [row] = await server.rows('PRAGMA foreign_keys');
  assertInvariant(Number(row?.[0]) === 0, 'an undo runs no foreign key actions');
}

export async function assertNoTriggers(server: TransferConnection, { name }: UndoTable): Promise<void> {
  const triggers = `sqlite_schema WHERE type = 'trigger' AND tbl_name = ${quoteText(name)} COLLATE NOCASE`;
  assertInvariant((await countRows(serverReader(server), triggers)) === 0, `an undo fires no triggers: ${name}`);
}

/** Virtual tables are exempt, because they follow the tables that they index. */
export function assertWithinRequest(
  { scope, exactTables, reverted }: UndoPlan,
  { tables, missing }: UndoOptions,
): void {
  if (tables === undefined) return;
  const requested = new Set(tables.map(foldCase));
  for (const object of [...scope.dropped, ...exactTables, ...reverted.map(({ table }) => table)]) {
    if (object.type !== 'table' || object.kind !== 'ordinary') continue;
    const { name } = object;
    assertInvariant(missing !== true, `restoring missing rows overwrites no table: ${name}`);
    assertInvariant(requested.has(foldCase(name)), `an undo overwrites only the requested tables: ${name}`);
  }
}

/** Each value that a revert deletes must be as the entry left it, or be written back. Requires the write lock. */
export async function assertKeepsLaterWrites(server: TransferConnection, reversal: TableReversal): Promise<void> {
  const { table, afterReader, idsToDelete } = reversal;
  const { name, columns } = table;
  for await (const rows of readRows(serverReader(server), table, columns, idsToDelete)) {
    const afterEntry = await rowsById(
      afterReader,
      table,
      columns,
      rows.map(({ id }) => id),
    );
    for (const { id, values } of rows) {
      const after = afterEntry.get(id);
      assertInvariant(after !== undefined, `a revert deletes no newer row: ${name}`);
      const later = [...values.keys()].filter(i => !isSameValue(values[i]!, after[i]!));
      if (later.length === 0) continue;
      const merged = reversal.revertedValues(id, columns, after);
      const isKept = reversal.willWrite(id) && later.every(i => isSameValue(values[i]!, merged[i]!));
      assertInvariant(isKept, `a revert keeps later writes: ${name}`);
    }
  }
}

/** No row that `ids` select may be one of `existing`, which the table had before the undo. A collation can select another key. */
export async function assertSparesExisting(
  server: TransferConnection,
  table: UndoTable,
  ids: RowIds,
  existing: RowIds,
): Promise<void> {
  for await (const rows of readRows(serverReader(server), table, [], ids)) {
    assertInvariant(
      !rows.some(({ id }) => existing.has(id)),
      `restoring missing rows deletes no existing row: ${table.name}`,
    );
  }
}
