/** Describes to the user what an undo plan would change. */

import { quoteName } from '../../base/sql/quote.ts';
import { isUnchanged } from './comparison.ts';
import type { UndoPlan } from './plan.ts';
import { countRows } from './reader.ts';
import type { TableDifference } from './difference.ts';
import type { TableReversal } from './reversal.ts';
import { storesRows, type UndoSchema, type UndoSchemaObject, type UndoTable } from './schema.ts';

const NO_ROWS = { added: 0, removed: 0, changed: 0 };

function typeOf(object: UndoSchemaObject): Pick<TableDifference, 'type'> {
  if (object.type !== 'table') return { type: object.type };
  return object.kind === 'external' || object.kind === 'contentless' ? { type: 'fts5' } : {};
}

/** Ignores an object that only has the same name. A table that has replaced a view must be listed with its rows. */
function counterpartIn(schema: UndoSchema, object: UndoSchemaObject): UndoSchemaObject | undefined {
  const other = schema.counterpart(object);
  return other?.owner === object.owner && typeOf(other).type === typeOf(object).type ? other : undefined;
}

export async function differencesOf(plan: UndoPlan): Promise<TableDifference[]> {
  const { scope, comparison, indexes, sequences, pragmas } = plan;
  const { historical, live } = comparison;
  const found = plan.allReversals
    .map(differenceOf)
    .filter(one => one.added + one.removed + one.changed + one.conflicts! > 0);
  const rowsOf = async ({ reader }: typeof historical, object: UndoSchemaObject | undefined): Promise<number> =>
    object?.type === 'table' && storesRows(object) ? countRows(reader, quoteName(object.name)) : 0;
  /** Indexes and triggers are not listed if their table is created or dropped. */
  const isImplied = (
    object: UndoSchemaObject,
    all: ReadonlySet<UndoSchemaObject>,
    { schema }: typeof historical,
  ): boolean => schema.objectByName(object.owner) !== object && all.has(schema.objectByName(object.owner)!);

  for (const object of historical.schema.objects) {
    const now = counterpartIn(live.schema, object);
    if (!scope.created.has(object)) {
      if (object.type === 'table') found.push(...(await rowDifference(plan, object)));
    } else if (!isImplied(object, scope.created, historical)) {
      const skipped =
        object.type === 'table' && plan.missingRowTables.includes(object) ? plan.missingRows.skippedCount(object) : 0;
      found.push({
        ...{ table: object.name, ...typeOf(object), state: now === undefined ? 'gone' : 'other' },
        ...{ added: await rowsOf(live, now), removed: (await rowsOf(historical, object)) - skipped, changed: skipped },
      });
    }
  }
  for (const object of scope.dropped) {
    const isReplaced = counterpartIn(scope.result, object) !== undefined;
    const goesWithTable =
      isImplied(object, scope.dropped, live) && scope.result.objectByName(object.owner) === undefined;
    if (isReplaced || goesWithTable) continue;
    found.push({
      table: object.name,
      ...typeOf(object),
      state: 'new',
      ...NO_ROWS,
      added: await rowsOf(live, object),
    });
  }
  const changed = (table: string, type: NonNullable<TableDifference['type']>): number =>
    found.push({ table, type, state: 'other', ...NO_ROWS });
  for (const { table, method } of indexes) {
    if ((method === 'rebuild' || method === 'none') && !storesRows(table) && !scope.created.has(table))
      changed(table.name, 'fts5');
  }
  for (const table of sequences.keys()) {
    if (!found.some(other => other.table === table.name && other.type === undefined)) changed(table.name, 'sequence');
  }
  for (const name of pragmas.keys()) changed(name, 'pragma');
  return found;
}

function differenceOf({ table, inserted, deleted, updated, conflicts }: TableReversal): TableDifference {
  return {
    ...{ table: table.name, state: 'same', added: inserted.length, removed: deleted.length, changed: updated.length },
    conflicts: conflicts.count,
  };
}

async function rowDifference(plan: UndoPlan, table: UndoTable): Promise<TableDifference[]> {
  const same = { table: table.name, state: 'same' } as const;
  if (plan.exactTables.includes(table)) {
    const changes = await plan.comparison.changes(table.owner);
    if (isUnchanged(changes)) return [];
    return [
      { ...same, added: changes.inserted.length, removed: changes.deleted.length, changed: changes.updated.length },
    ];
  }
  if (!plan.missingRowTables.includes(table)) return [];
  const [removed, changed] = [plan.missingRows.restorableIds(table).length, plan.missingRows.skippedCount(table)];
  return removed + changed === 0 ? [] : [{ ...same, added: 0, removed, changed }];
}
