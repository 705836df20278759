/** Writes the rows of a plan, with triggers and foreign keys disabled. */

import { quoteName } from '../../base/sql/quote.ts';
import type { TransferConnection } from '../transfer/server-connection.ts';
import { assertNoTriggers, assertSparesExisting } from './invariants.ts';
import type { UndoPlan } from './plan.ts';
import type { RowReader, UndoRow } from './reader.ts';
import { RowIds, type RowId } from './row-ids.ts';
import { batches, readRows, rowsById, rowsByIdSql, scanRows, highestRowid } from './rows.ts';
import { columnsOf, type UndoTable } from './schema.ts';

/** The current ids of the written rows, keyed by case-folded table name. */
export type WrittenRows = ReadonlyMap<string, RowIds>;

async function deleteRows(server: TransferConnection, table: UndoTable, ids: RowIds): Promise<void> {
  if (ids.length > 0) await assertNoTriggers(server, table);
  for (const batch of batches(ids)) await server.exec(`DELETE FROM ${rowsByIdSql(table, batch)}`);
}

/** Removes the rows that are newer than the restore point or have changed. */
export async function deleteStaleRows(
  server: TransferConnection,
  { exactTables, reverted, scope, comparison }: UndoPlan,
): Promise<void> {
  for (const { table, idsToDelete } of reverted) await deleteRows(server, table, idsToDelete);
  for (const table of exactTables.filter(other => !scope.created.has(other))) {
    const { inserted, updated } = await comparison.changes(table.owner);
    await deleteRows(server, table, RowIds.of(inserted, updated));
  }
}

export async function writeRows(server: TransferConnection, plan: UndoPlan): Promise<WrittenRows> {
  const { comparison, scope, missingRows } = plan;
  const { live } = comparison;
  const written = new Map<string, RowIds>();
  for (const reversal of plan.reverted) {
    for await (const rows of reversal.rows()) await insertRows(server, reversal.table, 'ABORT', rows, reversal.columns);
    written.set(reversal.table.owner, reversal.idsToInsert);
  }
  for (const table of plan.exactTables) {
    const { deleted, updated } = await comparison.changes(table.owner);
    written.set(table.owner, RowIds.of(deleted, updated));
    if (!scope.created.has(table)) await copyRows(server, plan, table, written.get(table.owner)!, 'ABORT');
    else await copyTable(server, plan, table);
  }
  const targets = new Map<UndoTable, (id: RowId) => RowId>();
  const existing = new Map<UndoTable, RowIds>();
  const tried = new Map(plan.missingRowTables.map(table => [table, RowIds.of(missingRows.restorableIds(table))]));
  for (const [table, ids] of tried) {
    const target = await rowidMappingFor(plan, table, ids);
    targets.set(table, target);
    existing.set(table, await existingIds(live.reader, table, ids, target));
    if (table.key.length === 0) await copyTable(server, plan, table);
    else await copyRows(server, plan, table, ids, 'IGNORE', target);
    for (const batch of batches(ids)) {
      const stored = await rowsById(live.reader, table, [], batch.map(target));
      for (const id of batch) if (!stored.has(target(id))) missingRows.skipDuplicate(table, id);
    }
  }
  // Delete the rows that were inserted but must now be skipped, because a unique index rejected their parent row.
  for (const [table, ids] of tried) {
    const target = targets.get(table)!;
    const [kept, rejected] = [new RowIds(), new RowIds()];
    for (const id of ids) (missingRows.restorableIds(table).has(id) ? kept : rejected).add(target(id));
    await assertSparesExisting(server, table, rejected, existing.get(table)!);
    await deleteRows(server, table, rejected);
    written.set(table.owner, kept);
  }
  return written;
}

/** Returns the keys of the live rows that occupy the targets of `ids`. */
async function existingIds(
  live: RowReader,
  table: UndoTable,
  ids: RowIds,
  target: (id: RowId) => RowId,
): Promise<RowIds> {
  const existing = new RowIds();
  for (const batch of batches(ids)) {
    for (const id of (await rowsById(live, table, [], batch.map(target))).keys()) existing.add(id);
  }
  return existing;
}

/** Maps old rowids to new ones. Missing rows keep their hidden rowids if all are free, and are otherwise appended in order. */
async function rowidMappingFor({ comparison }: UndoPlan, table: UndoTable, ids: RowIds): Promise<(id: RowId) => RowId> {
  const { updated: taken } = await comparison.changes(table.owner);
  const all = table.hasImplicitRowid && taken.length > 0 ? [...ids] : [];
  if (!all.some(id => taken.has(id))) return id => id;
  const last = (await highestRowid(comparison.live.reader, table))!;
  const rowids = new Map(all.map((id, position) => [id, String(last + BigInt(position + 1))]));
  return id => rowids.get(id)!;
}

async function insertRows(
  server: TransferConnection,
  table: UndoTable,
  onConflict: string,
  rows: readonly UndoRow[],
  columns: readonly string[] = columnsOf(table),
): Promise<void> {
  // An explicit conflict clause overrides ON CONFLICT REPLACE in the table's definition, which would delete rows.
  const insert = `INSERT OR ${onConflict} INTO ${quoteName(table.name)} (${columns.map(quoteName).join(', ')})`;
  await server.insert(insert, columns.length, rows);
}

async function copyRows(
  server: TransferConnection,
  { comparison }: UndoPlan,
  table: UndoTable,
  ids: RowIds,
  onConflict: 'ABORT' | 'IGNORE',
  target: (id: RowId) => RowId = id => id,
): Promise<void> {
  for await (const rows of readRows(comparison.historical.reader, table, columnsOf(table), ids)) {
    const moved = rows.map(({ id, values }) => (target(id) === id ? values : values.with(0, BigInt(target(id)))));
    await insertRows(server, table, onConflict, moved);
  }
}

async function copyTable(server: TransferConnection, { comparison }: UndoPlan, table: UndoTable): Promise<void> {
  const { reader } = comparison.historical;
  if (table.key.length === 0) {
    const rows = await reader.select(table.columns.map(quoteName), `FROM ${quoteName(table.name)}`);
    return insertRows(server, table, 'ABORT', rows);
  }
  for await (const page of scanRows(reader, table, columnsOf(table))) {
    const rows = page.map(({ values }) => values);
    await insertRows(server, table, 'ABORT', rows);
  }
}
