/** Describes a plan for the user. */

import { quoted } from '../transfer/import-plan.ts';
import { isUnchanged } from './comparison.ts';
import type { Plan } from './plan.ts';
import { countOf } from './reader.ts';
import { hasRows, type SchemaObject, type Table } from './schema.ts';

export interface TableDifference {
  /** The name of the table, or of what `type` says. */
  readonly table: string;
  /**
   * Set for everything but the rows and definition of a table. `fts5` is the index of an FTS5 table without text of its own,
   * `sequence` the AUTOINCREMENT counter of a table, and `pragma` is `user_version` or `application_id`.
   */
  readonly type?: 'view' | 'index' | 'trigger' | 'fts5' | 'sequence' | 'pragma';
  /**
   * Whether it has the `same` definition now or an `other` one, is `gone`, or is `new`: it did not exist at the restore
   * point. A table that is gone or has another definition is written completely.
   */
  readonly state: 'same' | 'other' | 'gone' | 'new';
  /**
   * Rows that only the present table has, that only the earlier one had, and that have changed. With `missing`: 0, the rows
   * that are restored, and the rows that are left out.
   */
  readonly added: number;
  readonly removed: number;
  readonly changed: number;
}

const NO_ROWS = { added: 0, removed: 0, changed: 0 };

export async function differencesOf(plan: Plan): Promise<TableDifference[]> {
  const { scope, comparison, indexes, sequences, pragmas } = plan;
  const { past, present } = comparison;
  const found: TableDifference[] = [];
  const rowsOf = async ({ reader }: typeof past, object: SchemaObject | undefined): Promise<number> =>
    object?.type === 'table' && hasRows(object) ? countOf(reader, quoted(object.name)) : 0;
  const typeOf = (object: SchemaObject): Pick<TableDifference, 'type'> => {
    if (object.type !== 'table') return { type: object.type };
    return object.kind === 'external' || object.kind === 'contentless' ? { type: 'fts5' } : {};
  };
  /** Indexes and triggers go without saying if their table is created or dropped. */
  const isImplied = (object: SchemaObject, all: ReadonlySet<SchemaObject>, { schema }: typeof past): boolean =>
    schema.named(object.owner) !== object && all.has(schema.named(object.owner)!);

  for (const object of past.schema.objects) {
    const now = present.schema.counterpart(object);
    if (!scope.created.has(object)) {
      if (object.type === 'table') found.push(...(await rowDifference(plan, object)));
    } else if (!isImplied(object, scope.created, past)) {
      const leftOut =
        object.type === 'table' && plan.completed.includes(object) ? plan.missingRows.leftOutCount(object) : 0;
      found.push({
        ...{ table: object.name, ...typeOf(object), state: now === undefined ? 'gone' : 'other' },
        ...{ added: await rowsOf(present, now), removed: (await rowsOf(past, object)) - leftOut, changed: leftOut },
      });
    }
  }
  for (const object of scope.dropped) {
    const isReplaced = scope.result.counterpart(object) !== undefined;
    const goesWithTable = isImplied(object, scope.dropped, present) && scope.result.named(object.owner) === undefined;
    if (isReplaced || goesWithTable) continue;
    found.push({
      table: object.name,
      ...typeOf(object),
      state: 'new',
      ...NO_ROWS,
      added: await rowsOf(present, object),
    });
  }
  const changed = (table: string, type: NonNullable<TableDifference['type']>): number =>
    found.push({ table, type, state: 'other', ...NO_ROWS });
  for (const { table, method } of indexes) {
    if ((method === 'rebuild' || method === 'none') && !hasRows(table) && !scope.created.has(table))
      changed(table.name, 'fts5');
  }
  for (const table of sequences.keys()) {
    if (!found.some(other => other.table === table.name && other.type === undefined)) changed(table.name, 'sequence');
  }
  for (const name of pragmas.keys()) changed(name, 'pragma');
  return found;
}

async function rowDifference(plan: Plan, table: Table): Promise<TableDifference[]> {
  const same = { table: table.name, state: 'same' } as const;
  if (plan.copied.includes(table)) {
    const changes = await plan.comparison.changes(table.owner);
    if (isUnchanged(changes)) return [];
    return [
      { ...same, added: changes.inserted.length, removed: changes.deleted.length, changed: changes.updated.length },
    ];
  }
  if (!plan.completed.includes(table)) return [];
  const [removed, changed] = [plan.missingRows.restorable(table).length, plan.missingRows.leftOutCount(table)];
  return removed + changed === 0 ? [] : [{ ...same, added: 0, removed, changed }];
}
