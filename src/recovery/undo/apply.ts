/** Applies an undo plan. The caller must have begun a write transaction with foreign keys off. */

import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { quoteName, quoteText } from '../../base/sql/quote.ts';
import type { TransferConnection } from '../transfer/server-connection.ts';
import { isUnchanged } from './comparison.ts';
import { clearIndex, fillFromContent, isSameIndex } from './fts5.ts';
import type { UndoPlan } from './plan.ts';
import { hasInternalTable } from './reader.ts';
import { RowIds } from './row-ids.ts';
import type { UndoSchema, UndoSchemaObject, UndoTable, Trigger } from './schema.ts';
import { prepareSchemaCheck } from './schema-check.ts';
import { tablesRead, TriggerReplay } from './trigger-replay.ts';
import { isFilledByTriggers, type SearchIndexStep } from './virtual-tables.ts';
import { deleteStaleRows, writeRows, type WrittenRows } from './write-rows.ts';

export interface ApplyOptions {
  /** Whether to leave out a unique index that newer rows violate. */
  readonly mayOmitIndexes: boolean;
  /** Indexes that the caller creates after the commit. */
  readonly deferredIndexes: ReadonlySet<string>;
  /** Called with each index before it is created, and with undefined afterwards. */
  readonly onCreateIndex: (index: UndoSchemaObject | undefined) => void;
}

/** Applies the plan, and adds any problems that it finds to `plan.notes` and `plan.blockers`. Rejects with DqliteError. */
export async function applyPlan(server: TransferConnection, plan: UndoPlan, options: ApplyOptions): Promise<void> {
  const { comparison, scope } = plan;
  const { created, dropped, result } = scope;
  const checkSchema = await prepareSchemaCheck(server, scope);
  const replays = await prepareTriggerReplays(server, plan);

  // Recreate all triggers of a table, because creation order determines firing order.
  const touched = new Set([...(await tablesWithWrites(plan)), ...[...created].map(({ owner }) => owner)]);
  const suspended = comparison.live.schema.triggers.filter(({ owner }) => touched.has(owner));
  const isVirtual = (object: UndoSchemaObject): boolean => object.type === 'table' && object.kind !== 'ordinary';
  for (const { type, name } of [...suspended, ...[...dropped].filter(isVirtual), ...dropped]) {
    await server.exec(`DROP ${type} IF EXISTS ${quoteName(name)}`);
  }
  for (const object of created) {
    if (object.type === 'view') await server.exec(object.sql);
    if (object.type === 'table') for (const sql of [object.sql, ...object.settings]) await server.exec(sql);
  }
  await deleteStaleRows(server, plan);
  await createIndexes(server, plan, options);
  const written = await writeRows(server, plan);
  await writeCounters(server, plan);
  await writeStatistics(server, plan);

  const triggers = result.triggers.filter(({ owner }) => touched.has(owner));
  // Recreate the triggers on views first, because a replayed trigger statement may write to a search index through a view.
  for (const { owner, sql } of triggers) if (result.table(owner) === undefined) await server.exec(sql);
  for (const [replay, source] of replays) {
    const hasGap = result
      .writingTriggers(replay.index)
      .some(trigger => trigger.owner === source && created.has(trigger));
    await replay[hasGap && replay.index.kind === 'stored' ? 'resync' : 'run'](written.get(source) ?? new RowIds());
  }
  for (const step of plan.indexes) {
    if (step.method === 'rebuild') await rebuildSearchIndex(server, plan, step);
    else if (step.method === 'copy' && !step.isExact) await reindexChangedRows(server, plan, step.table, written);
  }
  for (const { owner, sql } of triggers) if (result.table(owner) !== undefined) await server.exec(sql);
  await checkSchema(plan);
}

async function tablesWithWrites(plan: UndoPlan): Promise<string[]> {
  const { exactTables, missingRowTables, reverted, comparison, missingRows } = plan;
  const names = missingRowTables.filter(table => missingRows.restorableIds(table).length > 0).map(({ owner }) => owner);
  for (const { owner } of exactTables) if (!isUnchanged(await comparison.changes(owner))) names.push(owner);
  return [...names, ...reverted.map(({ table }) => table.owner)];
}

/** Creates indexes before the rows are written, to keep each statement short and let unique indexes reject conflicting rows. */
async function createIndexes(
  server: TransferConnection,
  { scope, notes }: UndoPlan,
  options: ApplyOptions,
): Promise<void> {
  for (const index of scope.created) {
    if (index.type !== 'index' || options.deferredIndexes.has(index.name)) continue;
    options.onCreateIndex(index);
    try {
      await server.exec(index.sql);
    } catch (error) {
      if (!options.mayOmitIndexes || !(error instanceof DqliteError) || error.sqliteName !== 'SQLITE_CONSTRAINT_UNIQUE')
        throw error;
      notes.push(
        `the index ${index.name} was not restored because newer rows violate its constraint: ${messageOf(error)}`,
      );
    }
    options.onCreateIndex(undefined);
  }
}

async function writeCounters(server: TransferConnection, { sequences, pragmas }: UndoPlan): Promise<void> {
  for (const [{ name }, value] of sequences) {
    await server.exec(`DELETE FROM sqlite_sequence WHERE name = ${quoteText(name)} COLLATE NOCASE`);
    if (value !== undefined) await server.exec('INSERT INTO sqlite_sequence VALUES (?, ?)', [name, value]);
  }
  for (const [name, value] of pragmas) await server.exec(`PRAGMA ${name} = ${value}`);
}

/** Restores the ANALYZE statistics of recreated tables and indexes, which DROP has removed. */
async function writeStatistics(
  server: TransferConnection,
  { comparison: { historical, live }, scope }: UndoPlan,
): Promise<void> {
  const names = [...scope.created].map(({ name }) => quoteText(name)).join(', ');
  for (const { reader } of [historical, live])
    if (names === '' || !(await hasInternalTable(reader, 'sqlite_stat1'))) return;
  const from = `FROM sqlite_stat1 WHERE tbl IN (${names}) OR idx IN (${names})`;
  await server.exec(`DELETE ${from}`);
  const rows = await historical.reader.select(['tbl', 'idx', 'stat'], from);
  await server.insert('INSERT INTO sqlite_stat1', 3, rows);
}

function createTriggerReplays(
  server: TransferConnection,
  { comparison, reverted, scope: { result } }: UndoPlan,
  index: UndoTable,
): [TriggerReplay, string][] {
  const triggers = result.writingTriggers(index);
  // Unless foreign keys dictate the order, start with the table whose trigger creates index entries from that table's rows.
  const createsEntries = (trigger: Trigger): boolean =>
    trigger.body.event === 'insert' &&
    tablesRead(result, index, trigger).every(name => name === trigger.owner) &&
    result.indexStatementsOf(index, trigger).some(({ words }) => /^(?:insert|replace)$/.test(words[0]!.keyword ?? ''));
  const owners = [...triggers.filter(createsEntries), ...triggers].map(({ owner }) => owner);
  const sources = parentsFirst(result, owners);
  const { reader } = comparison.live;
  const tableOf = (name: string): UndoTable =>
    reverted.find(({ table }) => table.owner === name)?.table ?? result.table(name)!;
  return sources.map(name => [new TriggerReplay(server, reader, result, index, tableOf(name)), name]);
}

/** Orders parent tables first, because a child table's triggers may extend the parent row's entry in a search index. */
function parentsFirst(schema: UndoSchema, names: readonly string[]): string[] {
  const seen = new Set<string>();
  const withAncestors = (name: string): string[] => {
    if (seen.has(name)) return [];
    seen.add(name);
    return [...(schema.table(name)?.foreignKeys ?? []).flatMap(({ parent }) => withAncestors(parent)), name];
  };
  return names.flatMap(withAncestors).filter(name => names.includes(name));
}

async function prepareTriggerReplays(server: TransferConnection, plan: UndoPlan): Promise<[TriggerReplay, string][]> {
  const { comparison, exactTables, indexes } = plan;
  const { reader, schema } = comparison.live;
  const replays = indexes.flatMap(({ table, method }) =>
    method === 'replay' ? createTriggerReplays(server, plan, table) : [],
  );
  for (const [replay, source] of replays) {
    const reversal = plan.reverted.find(({ table }) => table.owner === source);
    if (reversal !== undefined) await replay.saveOldValues(reader, reversal.table, reversal.idsToDelete);
    if (!exactTables.some(({ owner }) => owner === source)) continue;
    const { inserted, updated } = await comparison.changes(source);
    await replay.saveOldValues(reader, schema.table(source), RowIds.of(inserted, updated));
  }
  return replays;
}

/** After a search index was copied from the restore point, reindexes the source rows that have changed since that point. */
async function reindexChangedRows(
  server: TransferConnection,
  plan: UndoPlan,
  index: UndoTable,
  written: WrittenRows,
): Promise<void> {
  const { comparison, scope } = plan;
  const { historical } = comparison;
  for (const [replay, source] of createTriggerReplays(server, plan, index)) {
    const { inserted, deleted, updated } = await comparison.changesAfterWrite(
      scope.result,
      source,
      written.get(source) ?? [],
    );
    await replay.saveOldValues(historical.reader, historical.schema.table(source), RowIds.of(deleted, updated));
    await replay.run(RowIds.of(inserted, updated));
  }
}

async function rebuildSearchIndex(
  server: TransferConnection,
  plan: UndoPlan,
  { table, isExact }: SearchIndexStep,
): Promise<void> {
  const { historical, live, advice } = plan.comparison;
  await clearIndex(server, table);
  if (!isFilledByTriggers(plan.scope.result, table)) await fillFromContent(server, table);
  else for (const [replay] of createTriggerReplays(server, plan, table)) await replay.fill();
  if (!isExact || (await isSameIndex(historical.reader, live.reader, table))) return;
  const message = `the rebuilt index ${table.name} differs from the restore point: the index was out of sync with its source tables at that point`;
  if (table.kind === 'external' || plan.scope.created.has(table)) plan.notes.push(message);
  else {
    const remedy = `use ${advice.wording.missing} or restore the whole database`;
    plan.blockers.push({ message, hint: advice.withForce(remedy, 'keeps the rebuilt index') });
  }
}
