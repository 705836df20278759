/** Plans the reversal of one log entry (design rules, "Undo"). */

import type { VersionPair } from '../archive/index.ts';
import { crc32 } from '../../base/lib/crc32.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { HELPER_TABLES, JOB_TABLE, LOCK_TABLE, MESSAGE_TABLE } from '../../base/lib/helper-tables.ts';
import { foldCase } from '../../base/sql/quote.ts';
import { SEPARATE_ENTRY_ROWS } from '../../core/engine/index.ts';
import { tableFilter } from '../history/history.ts';
import { CommitDiffer, tableOf } from '../history/commit-differ.ts';
import { acceptsRowsOf, addedColumnNotes, withAddedColumns } from './added-columns.ts';
import type { Advice, Blocker } from './advice.ts';
import type { TableDifference } from './difference.ts';
import { affectedIds, keyValues, owningTableName } from './changed-rows.ts';
import type { DatabaseComparison } from './comparison.ts';
import type { UndoFindings } from './foreign-keys.ts';
import { LostValues } from './lost-values.ts';
import { MissingRows } from './missing-rows.ts';
import { triggerNotes, type UndoPlan } from './plan.ts';
import { PRAGMAS, readCounters, selectStrings } from './reader.ts';
import { TableReversal, type ReversalOptions } from './reversal.ts';
import { RevertConstraints, type UnrestoredData } from './revert-constraints.ts';
import { RowIds } from './row-ids.ts';
import { describeRows, toRowId } from './rows.ts';
import { storesRows, isSameDefinition } from './schema.ts';
import type { UndoSchema, UndoSchemaObject, DatabaseVersion } from './schema.ts';
import { isSameSql } from '../../base/sql/definitions.ts';
import { planSearchIndexes } from './virtual-tables.ts';
import type { UndoWording } from './wording.ts';

export interface RevertOptions {
  /** Revert only the rows of these tables. Default: all tables that the entry changed, except `dqlite_job`, `dqlite_lock` and `dqlite_message`. */
  readonly tables?: readonly string[] | undefined;
  /** Also revert an updated row if later writes changed only other columns of it. Those columns keep their values. */
  readonly merge?: boolean | undefined;
  /** Assume that a row with the same key or rowid is the same row, even if its other values have changed. */
  readonly trustKeys?: boolean | undefined;
  /**
   * Leave out the tables and search indexes that cannot be reverted, and skip conflicting rows. Also revert an entry of a deleted
   * database whose name was granted to other clients later.
   */
  readonly force?: boolean | undefined;
  /** Whether any conflict makes the revert fail and change nothing. With `false`, the other rows are reverted. Default: true, unless `force` is set. */
  readonly allOrNothing?: boolean | undefined;
  /**
   * The `differences` of a preview that the user has confirmed. If the revert would now change other rows, it changes
   * nothing and rejects with DqliteError CONFIGURATION.
   */
  readonly confirmed?: readonly TableDifference[] | undefined;
  /** Default: the names of these options. @internal */
  readonly wording?: UndoWording | undefined;
  /** Makes a preview faster if nobody will confirm it. @internal */
  readonly omitsDigests?: boolean | undefined;
}

/** The keys of the rows that an entry may have changed in one table. */
interface ChangedKeys {
  readonly rowids: RowIds;
  /** The primary keys of the rows. Set only if the table has both a primary key and a hidden rowid, and no key contains NULL. */
  primaryKeys: RowIds | undefined;
  /** The sum of the new records' checksums minus that of the old records. It is 0 if only rowids changed. */
  checksumDelta: number;
}

export interface RevertedEntry {
  readonly index: number;
  readonly after: DatabaseVersion;
  /** The keys that the entry changed, by case-folded name of the table or virtual table. */
  readonly tables: ReadonlyMap<string, ChangedKeys>;
}

/** Tables that are not reverted by default: a message cannot be recalled, a lock's holder would not notice, and a finished job would run again. */
const UNREVERTED_TABLES = new Set([MESSAGE_TABLE, LOCK_TABLE, JOB_TABLE]);

const onlyRowsBlocker = (message: string, { wording }: Advice): Blocker => ({
  message,
  hint: `${wording.skipConflicts} to revert only the rows`,
  option: 'allOrNothing',
});

export async function readRevertedEntry(
  index: number,
  versions: VersionPair,
  after: DatabaseVersion,
): Promise<RevertedEntry> {
  const diff = await new CommitDiffer().diff(versions);
  const mayBeVacuum = diff.before.schema.cookie !== diff.after.schema.cookie;
  const tables = new Map<string, ChangedKeys>();
  // Rebuilding a table can change its SQL without changing its definition, such as the quotes around its name.
  const hasOneDefinition = (name: string): boolean => {
    const [a, b] = [diff.before, diff.after].map(({ schema }) => schema.tables.get(name)?.sql);
    return a !== undefined && b !== undefined && isSameSql(a, b);
  };
  for await (const batch of diff.rows(({ kind, name }) => kind !== 'internal' && hasOneDefinition(name))) {
    const table = after.schema.table(owningTableName(tableOf(batch[0]!)));
    if (table === undefined) continue;
    const primaryKeys = table.hasImplicitRowid && table.primaryKey.length > 0 ? new RowIds() : undefined;
    const keys = tables.getOrInsertComputed(table.owner, () => ({
      rowids: new RowIds(),
      primaryKeys,
      checksumDelta: 0,
    }));
    for (const change of storesRows(table) && table.key.length > 0 ? batch : []) {
      for (const id of affectedIds(change, table)) keys.rowids.add(id);
      for (const [row, sign] of [
        [change.before, -1],
        [change.after, 1],
      ] as const) {
        if (row === undefined) continue;
        if (mayBeVacuum) keys.checksumDelta += sign * crc32(row.record);
        const key = keys.primaryKeys && keyValues(row, table.primaryKey);
        if (key?.includes(null) === false) keys.primaryKeys!.add(toRowId(key));
        else keys.primaryKeys = undefined;
      }
    }
  }
  // Ignore the tables in which a VACUUM only gave the same records new hidden rowids.
  for (const [name, { checksumDelta, primaryKeys: primary }] of tables) {
    if (mayBeVacuum && checksumDelta === 0 && primary === undefined && after.schema.table(name)!.hasImplicitRowid)
      tables.delete(name);
  }
  return { index, after, tables };
}

/** `comparison.historical` is the state before the entry. Rejects with DqliteError CONFIGURATION. */
export async function planRevert(
  comparison: DatabaseComparison,
  entry: RevertedEntry,
  options: RevertOptions,
): Promise<UndoPlan> {
  const { historical, live } = comparison;
  const findings: UndoFindings = { notes: [], blockers: [] };
  const requestedTables = selectTables(comparison, entry, options, findings);
  if (options.allOrNothing === true) findings.blockers.push(...(await pragmaBlockers(comparison, entry)));
  const all: TableReversal[] = [];
  // VACUUM changes the schema version, so an unchanged version rules it out.
  const mayBeVacuumed =
    options.trustKeys !== true && (await schemaVersion(entry.after)) !== (await schemaVersion(live));
  const after = withAddedColumns(entry.after, live.schema);
  const shared = { comparison, after, merge: options.merge === true, mayBeVacuumed };
  for (const name of requestedTables) all.push(await reversalOf(name, entry, shared));
  const trustKeys = options.trustKeys === true;
  const mayRemoveMoved = !trustKeys && all.some(({ inserted, updated }) => inserted.length + updated.length > 0);
  const unrestored = mayRemoveMoved ? await findUnrestored(entry, requestedTables, shared) : { overwritten: [] };
  findings.notes.push(...(await RevertConstraints.enforce(comparison, all, { after, trustKeys, unrestored })));
  for (const reversal of all.toReversed()) findings.notes.unshift(...(await reversal.notes()));

  const reverted = all.filter(
    ({ inserted, deleted, updated }) => inserted.length + deleted.length + updated.length > 0,
  );
  for (const { table, deleted } of reverted)
    if (deleted.length > 0)
      findings.notes.push(...addedColumnNotes(historical.schema.table(table.name)!, live.schema.table(table.name)));
  const changed = new Set(
    reverted.map(({ table }) => table.owner).filter(name => live.schema.table(name)!.kind === 'ordinary'),
  );
  const scopeOf = (names: Iterable<string>): UndoPlan['scope'] => ({
    requested: new Set([...names].map(name => historical.schema.objectByName(name)!)),
    ...{ dropped: new Set(), created: new Set(), result: live.schema, notes: [] },
  });
  const scope = scopeOf(changed);
  // Omit ordinary tables from the trigger notes, because what triggers wrote to them is part of the reverted entry.
  const ordinary = historical.schema.tables.filter(({ kind }) => kind === 'ordinary').map(({ owner }) => owner);
  findings.notes.push(...triggerNotes(comparison, scopeOf([...requestedTables, ...ordinary]), changed));
  const effects = { missing: false, isWholeDatabase: false, isRevert: true, exact: new Set<string>(), changed };
  const indexes = await planSearchIndexes(comparison, scope, effects, findings);
  return {
    ...{ ...findings, comparison, scope, indexes, reverted, requestedTables, exactTables: [], missingRowTables: [] },
    ...{ missingRows: await MissingRows.find(comparison, [], {}), sequences: new Map(), pragmas: new Map() },
    allReversals: all,
  };
}

/** An entry does not record how many transactions it holds, so every revert that changes rows gets these warnings. */
export async function sharedEntryWarnings({ reverted }: UndoPlan): Promise<string[]> {
  if (reverted.length === 0) return [];
  const warnings = [
    `any other transactions in this entry are reverted too. A transaction normally has its own entry if it changes ${SEPARATE_ENTRY_ROWS} or more rows, or comes from the shell or the console`,
  ];
  for (const { table, inserted, afterReader } of reverted) {
    if (inserted.length === 0) continue;
    const names = await describeRows(afterReader, table, inserted);
    warnings.push(`${table.name}: these rows will be deleted, so check that no other client inserted them: ${names}`);
  }
  return warnings;
}

function reversalOf(name: string, entry: RevertedEntry, options: ReversalOptions): Promise<TableReversal> {
  const { rowids, primaryKeys } = entry.tables.get(name)!;
  const table = options.comparison.live.schema.table(name)!;
  return TableReversal.of({ table, ids: primaryKeys ?? rowids, isKeyed: primaryKeys !== undefined }, options);
}

/** Examines the tables that are not reverted for rows which the entry deleted or overwrote, and which are still missing. */
async function findUnrestored(
  entry: RevertedEntry,
  revertedTables: readonly string[],
  options: ReversalOptions,
): Promise<UnrestoredData> {
  const { historical, live } = options.comparison;
  const overwritten: LostValues[] = [];
  let missing: string | undefined;
  for (const table of historical.schema.tables.filter(storesRows)) {
    const { name, owner } = table;
    const isDerived =
      table.kind !== 'ordinary' && historical.schema.sourceTablesOf(table).some(source => entry.tables.has(source));
    if (revertedTables.includes(owner) || HELPER_TABLES.has(owner) || isDerived) continue;
    const afterEntry = entry.after.schema.table(owner);
    const isKept = afterEntry !== undefined && isSameDefinition(table, afterEntry);
    if (isKept && !entry.tables.has(owner)) continue;
    if (!isKept || !acceptsRowsOf(table, live.schema.table(owner)) || table.key.length === 0) {
      missing ??= name;
      continue;
    }
    const reversal = await reversalOf(owner, entry, options);
    const ids = RowIds.of(reversal.deleted, reversal.updated, reversal.takeUnrestored());
    for (const id of ids) if (reversal.originalChanges.deleted.has(id)) missing ??= name;
    overwritten.push(await LostValues.of(reversal, ids, { before: historical.reader, after: options.after }));
  }
  return { missing, overwritten };
}

async function pragmaBlockers(
  { historical, advice }: DatabaseComparison,
  { index, after }: RevertedEntry,
): Promise<Blocker[]> {
  const [then, now] = [await readCounters(historical.reader), await readCounters(after.reader)];
  return PRAGMAS.filter(name => then.pragmas[name] !== now.pragmas[name]).map(name =>
    onlyRowsBlocker(`entry ${index} changed ${name}, and only rows can be reverted`, advice),
  );
}

async function schemaVersion({ reader }: DatabaseVersion): Promise<string> {
  return (await selectStrings(reader, ['schema_version'], 'FROM pragma_schema_version'))[0]![0]!;
}

/** Returns the tables whose rows will be reverted. Adds a note or blocker to `findings` for the entry's other changes. */
function selectTables(
  { historical, live, advice }: DatabaseComparison,
  entry: RevertedEntry,
  { tables, allOrNothing }: RevertOptions,
  findings: UndoFindings,
): string[] {
  const { schema: after } = entry.after;
  const isWanted = tables === undefined ? (name: string): boolean => !UNREVERTED_TABLES.has(name) : tableFilter(tables);
  const redefined = redefinedObjects(historical.schema, after);
  const unknown = tables?.find(
    name => !entry.tables.has(foldCase(name)) && !redefined.some(({ owner }) => owner === foldCase(name)),
  );
  if (unknown !== undefined) {
    const hint = `the tables that it changed: ${[...entry.tables.keys()].join(', ') || 'none'}`;
    throw new DqliteError('CONFIGURATION', `entry ${entry.index} did not change the table "${unknown}"`, { hint });
  }
  const { blockers } = findings;
  const forceEffect = 'reverts the rest of the entry';
  const hint = advice.withForce(
    `restore the table to the state before the entry, which is entry ${entry.index - 1}`,
    forceEffect,
  );
  for (const { type, name } of redefined.filter(({ owner }) => isWanted(owner))) {
    const message = `entry ${entry.index} created, altered or dropped the ${type} ${name}, and only rows can be reverted`;
    if (type === 'table') blockers.push({ message, hint });
    else if (allOrNothing === true) blockers.push(onlyRowsBlocker(message, advice));
    else findings.notes.push(message);
  }
  const revertedTables: string[] = [];
  for (const name of entry.tables.keys()) {
    const [table, now] = [after.table(name)!, live.schema.table(name)];
    // Skip a search index whose source tables changed too, because it is updated along with them.
    const isDerived = table.kind !== 'ordinary' && after.sourceTablesOf(table).some(source => entry.tables.has(source));
    if (isDerived || redefined.some(other => other.type === 'table' && other.owner === name)) continue;
    if (!isWanted(name)) {
      if (!UNREVERTED_TABLES.has(name))
        findings.notes.push(`the entry also changed ${table.name}, which is not reverted`);
    } else if (!storesRows(table) || table.key.length === 0)
      blockers.push({ message: `the rows of ${table.name} cannot be read by key`, hint });
    else if (!acceptsRowsOf(table, now)) {
      const message = `${table.name} was altered or dropped after entry ${entry.index}`;
      blockers.push({ message, hint: advice.copyRowsHint(table.name, forceEffect) });
    } else revertedTables.push(name);
  }
  return revertedTables;
}

function redefinedObjects(before: UndoSchema, after: UndoSchema): UndoSchemaObject[] {
  const isKept = (object: UndoSchemaObject): boolean => {
    const other = after.counterpart(object);
    return other !== undefined && isSameDefinition(object, other);
  };
  return [
    ...before.objects.filter(object => !isKept(object)),
    ...after.objects.filter(object => !before.counterpart(object)),
  ];
}
