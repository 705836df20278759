/** Plans an undo without writing anything: schema changes, rows, indexes, counters and warnings. */

import { quoteName } from '../../base/sql/quote.ts';
import { addedColumnNotes } from './added-columns.ts';
import { isUnchanged, type DatabaseComparison } from './comparison.ts';
import { cascadeNotes, checkReferences, type UndoFindings } from './foreign-keys.ts';
import { MissingRows } from './missing-rows.ts';
import { PRAGMAS, readCounters } from './reader.ts';
import type { TableReversal } from './reversal.ts';
import type { UndoTable } from './schema.ts';
import { scopeOf, type UndoScope, type UndoOptions } from './scope.ts';
import { planSearchIndexes, type SearchIndexStep } from './virtual-tables.ts';

export interface UndoPlan extends UndoFindings {
  readonly comparison: DatabaseComparison;
  readonly scope: UndoScope;
  /** The tables whose rows are restored to exactly their state at the restore point. */
  readonly exactTables: readonly UndoTable[];
  /** The tables in which only missing rows are restored, and those rows. */
  readonly missingRowTables: readonly UndoTable[];
  readonly missingRows: MissingRows;
  /** The tables in which the rows of one log entry are reverted. */
  readonly reverted: readonly TableReversal[];
  /** Like `reverted`, plus the tables that have only conflicts. */
  readonly allReversals: readonly TableReversal[];
  /** The case-folded names of the tables that the undo was asked to restore. Undefined means the whole database. */
  readonly requestedTables: readonly string[] | undefined;
  readonly indexes: readonly SearchIndexStep[];
  /** The AUTOINCREMENT counters to set. An undefined value removes the counter. */
  readonly sequences: ReadonlyMap<UndoTable, bigint | undefined>;
  readonly pragmas: ReadonlyMap<string, number>;
}

/** Rejects with DqliteError CONFIGURATION before reading any rows if the schemas make the undo impossible. */
export async function planUndo(comparison: DatabaseComparison, options: UndoOptions): Promise<UndoPlan> {
  const { missing = false } = options;
  const isWholeDatabase = options.tables === undefined;
  const scope = scopeOf(comparison.historical.schema, comparison.live.schema, options, comparison.advice);
  const findings: UndoFindings = { notes: [...scope.notes], blockers: [] };
  const tables = [...scope.requested].filter(
    (object): object is UndoTable => object.type === 'table' && object.kind === 'ordinary',
  );
  const names = new Set(tables.map(({ owner }) => owner));
  const missingRows = await MissingRows.find(comparison, missing ? tables : [], options);

  const exact = new Set<string>();
  const changed = new Set<string>();
  for (const table of tables) {
    const isCreated = scope.created.has(table);
    const hasWrites = missing
      ? missingRows.restorableIds(table).length > 0
      : !isUnchanged(await comparison.changes(table.owner));
    if (missing && hasWrites) findings.notes.push(...addedColumnNotes(table, comparison.live.schema.table(table.name)));
    if (hasWrites || isCreated) changed.add(table.owner);
    if (!missing || (isCreated && missingRows.skippedCount(table) === 0)) exact.add(table.owner);
  }
  if (!isWholeDatabase) {
    if (!missing) await checkReferences(comparison, names, options, findings);
    findings.notes.push(
      ...(await cascadeNotes(comparison, names, missing)),
      ...triggerNotes(comparison, scope, changed),
      ...droppedViewNotes(comparison, scope, changed),
    );
  }

  const indexes = await planSearchIndexes(comparison, scope, { missing, isWholeDatabase, exact, changed }, findings);
  const indexesBy = (method: SearchIndexStep['method']): UndoTable[] =>
    indexes.filter(step => step.method === method).map(({ table }) => comparison.historical.schema.table(table.name)!);
  await missingRows.addTables(indexesBy('complete'));
  return {
    ...{ ...findings, comparison, scope, indexes, missingRows, reverted: [], allReversals: [] },
    requestedTables: isWholeDatabase ? undefined : [...scope.requested, ...scope.created].map(({ owner }) => owner),
    exactTables: [...(missing ? [] : tables), ...indexesBy('copy')],
    missingRowTables: [...(missing ? tables : []), ...indexesBy('complete')],
    ...(await planCounters(comparison, scope, tables, options, findings)),
  };
}

/** Returns notes on data that triggers maintain in other tables, such as totals or audit logs. Triggers do not fire during an undo. */
export function triggerNotes(
  { historical }: DatabaseComparison,
  { result, requested }: UndoScope,
  changed: ReadonlySet<string>,
): string[] {
  const views = result.objects.filter(({ type }) => type === 'view').map(({ owner }) => owner);
  return [...changed].flatMap(owner => {
    const isLeft = (table: UndoTable | undefined): table is UndoTable =>
      table !== undefined &&
      !requested.has(historical.schema.objectByName(table.name)!) &&
      (table.kind === 'ordinary' || !result.sourceTablesOf(table).includes(owner));
    // Include views that write to the table, because the application may update a table and its search index through one.
    const writers = [owner, ...views.filter(view => result.triggerTargets(view).includes(owner))];
    return writers.flatMap(writer =>
      result
        .triggerTargets(writer)
        .map(name => result.table(name))
        .filter(isLeft)
        .filter(({ kind }) => writer === owner || kind !== 'ordinary')
        .map(
          table =>
            `the triggers on ${writer} will not fire, so ${table.owner} will not be updated${searchIndexAdvice(table)}`,
        ),
    );
  });
}

/** Returns notes on triggers that write to a missing view. Without the view, the undo cannot tell which index they update. */
function droppedViewNotes(
  { historical }: DatabaseComparison,
  { result }: UndoScope,
  changed: ReadonlySet<string>,
): string[] {
  return [...changed].flatMap(owner =>
    result
      .triggerTargets(owner)
      .filter(name => result.objectByName(name) === undefined && historical.schema.objectByName(name)?.type === 'view')
      .map(
        view =>
          `the triggers on ${owner} write to the view ${view}, which is missing: restore ${owner} and ${view} together`,
      ),
  );
}

function searchIndexAdvice({ name, kind }: UndoTable): string {
  if (kind === 'ordinary' || kind === 'opaque') return '';
  if (kind === 'external') return ` (run INSERT INTO ${quoteName(name)} (${quoteName(name)}) VALUES ('rebuild'))`;
  return kind === 'stored' ? ` (restore ${name} too)` : ' (reindex the restored rows, or restore the whole database)';
}

async function planCounters(
  { historical, live }: DatabaseComparison,
  { created }: UndoScope,
  tables: readonly UndoTable[],
  options: UndoOptions,
  { notes }: UndoFindings,
): Promise<Pick<UndoPlan, 'sequences' | 'pragmas'>> {
  const isWhole = options.tables === undefined;
  const [then, now] = [await readCounters(historical.reader), await readCounters(live.reader)];
  const sequences = new Map<UndoTable, bigint | undefined>();
  for (const table of tables) {
    const [before, after] = [then.sequences.get(table.owner), now.sequences.get(table.owner)];
    // Other tables or systems may still hold keys assigned after the restore point, so never lower a counter.
    const keepsCounter = !isWhole && after !== undefined && after > (before ?? 0n);
    const wanted = keepsCounter ? after : before;
    if (wanted !== after || (created.has(table) && wanted !== undefined)) sequences.set(table, wanted);
    if (keepsCounter && options.missing !== true) {
      notes.push(`the AUTOINCREMENT counter of ${table.name} stays at ${after}, so that no key is reused`);
    }
  }
  const differing = PRAGMAS.filter(name => then.pragmas[name] !== now.pragmas[name]);
  if (isWhole) return { sequences, pragmas: new Map(differing.map(name => [name, then.pragmas[name]!])) };
  for (const name of differing)
    notes.push(`${name} stays at ${now.pragmas[name]}; it was ${then.pragmas[name]} at the restore point`);
  return { sequences, pragmas: new Map() };
}
