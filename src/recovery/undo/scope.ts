/** Decides, from the two schemas alone, which objects an undo covers and which of them it drops and creates. */

import { DqliteError } from '../../base/lib/errors.ts';
import { quoteName } from '../../base/sql/quote.ts';
import { acceptsRowsOf } from './added-columns.ts';
import type { Advice } from './advice.ts';
import type { TableDifference } from './difference.ts';
import { isSameDefinition, UndoSchema, type UndoSchemaObject, type UndoTable } from './schema.ts';
import type { UndoWording } from './wording.ts';

export interface UndoOptions {
  /**
   * Tables to restore, each with its indexes, its triggers and the FTS5 and R-Tree tables that index it. The name of a view,
   * an index or a trigger works too. Default: the whole database.
   */
  readonly tables?: readonly string[] | undefined;
  /** Restore only what is missing, leaving existing rows and definitions unchanged. Requires `tables`. */
  readonly missing?: boolean | undefined;
  /**
   * Assume that a parent row with the same key is the same row, even if its other values have changed. By default, undo
   * does not attach rows to a parent whose key may have been reused.
   */
  readonly trustKeys?: boolean | undefined;
  /**
   * Commit even if this breaks foreign keys, views or triggers of other tables, or gives a deleted database to clients that were
   * granted its name later. The notes list what broke.
   */
  readonly force?: boolean | undefined;
  /** Fail and change nothing if a row or an index would be skipped. Requires `missing`, and cannot be combined with `force`. */
  readonly allOrNothing?: boolean | undefined;
  /**
   * The `differences` of a preview that the user has confirmed. If the undo would now write other rows or overwrite other
   * values, it changes nothing and rejects with DqliteError CONFIGURATION.
   */
  readonly confirmed?: readonly TableDifference[] | undefined;
  /** Default: the names of these options. @internal */
  readonly wording?: UndoWording | undefined;
  /** Makes a preview faster if nobody will confirm it. @internal */
  readonly omitsDigests?: boolean | undefined;
  /** Receives the number of deleted rows that `missing` does not restore. @internal */
  readonly onStillMissing?: ((rows: number) => void) | undefined;
}

export interface UndoScope {
  /** The requested objects as of the restore point, or all objects if the whole database is restored. */
  readonly requested: ReadonlySet<UndoSchemaObject>;
  /** The live objects to drop, including those that are dropped along with their table. */
  readonly dropped: ReadonlySet<UndoSchemaObject>;
  /** The objects to recreate from the restore point, in creation order. */
  readonly created: ReadonlySet<UndoSchemaObject>;
  /** The schema after the undo. */
  readonly result: UndoSchema;
  readonly notes: readonly string[];
}

/** Throws DqliteError CONFIGURATION. */
export function scopeOf(historical: UndoSchema, live: UndoSchema, options: UndoOptions, advice: Advice): UndoScope {
  const { tables, missing = false, allOrNothing = false } = options;
  const requested = new Set(
    tables === undefined ? historical.objects : tables.map(name => requireObject(historical, name)),
  );
  const covered = withDependents(requested, historical, live);
  const dropped = new Set(
    tables === undefined ? live.objects.filter(o => historical.counterpart(o) === undefined) : [],
  );
  const created = new Set<UndoSchemaObject>();
  const isReplaceable = (object: UndoSchemaObject): boolean =>
    requested.has(object) ||
    (object.type === 'table'
      ? historical.sourceTablesOf(object).every(name => requested.has(historical.objectByName(name)!))
      : object.type !== 'view');
  // Tables and views come first, because their indexes and triggers are dropped with them.
  for (const object of [...covered].sort((a, b) => Number(isIndexOrTrigger(a)) - Number(isIndexOrTrigger(b)))) {
    const now = live.counterpart(object);
    if (now !== undefined && !dropped.has(now)) {
      if (tables !== undefined) checkNameConflict(object, now, live);
      // Rows without any key cannot be compared, so their table is always rewritten.
      if (isSameDefinition(object, now) && (object.type !== 'table' || object.key.length > 0)) continue;
      const isRequestedTable = object.type === 'table' && requested.has(object);
      if (missing && isRequestedTable && (object.key.length === 0 || !acceptsRowsOf(object, live.table(object.name))))
        throw changedDefinitionError(object, advice);
      if (allOrNothing && object.type === 'index') throw redefinedIndexError(object, advice);
      if (missing || !isReplaceable(object)) continue;
      for (const gone of [now, ...live.dependents(now)]) dropped.add(gone);
    }
    created.add(object);
  }
  const kept = live.objects.filter(object => !dropped.has(object));
  const result = new UndoSchema([
    ...historical.objects.flatMap(object => {
      const now = live.counterpart(object);
      if (created.has(object)) return [object];
      return now === undefined || dropped.has(now) ? [] : [now];
    }),
    ...kept.filter(object => historical.counterpart(object) === undefined),
  ]);
  const scope = {
    requested,
    dropped,
    created: new Set(historical.objects.filter(object => created.has(object))),
    result,
  };
  checkDependencies(scope, historical, live);
  return { ...scope, notes: tables === undefined ? [] : remainingDifferences(scope, covered, historical) };
}

function redefinedIndexError({ name }: UndoSchemaObject, { wording }: Advice): DqliteError {
  return new DqliteError('CONFIGURATION', `the index ${name} has another definition now, and would not be restored`, {
    hint: `drop the index, or ${wording.allowSkipping} to keep it`,
  });
}

const isIndexOrTrigger = ({ type }: UndoSchemaObject): boolean => type === 'index' || type === 'trigger';

const MAX_LISTED_TABLES = 30;

function requireObject(historical: UndoSchema, name: string): UndoSchemaObject {
  const object = historical.objectByName(name) ?? historical.counterpart({ type: 'trigger', name });
  if (object !== undefined) return object;
  const names = historical.tables.map(table => table.name);
  const list = names.slice(0, MAX_LISTED_TABLES).join(', ') + (names.length > MAX_LISTED_TABLES ? ', ...' : '');
  throw new DqliteError('CONFIGURATION', `table "${name}" did not exist at the restore point`, {
    hint:
      names.length === 0
        ? 'the database had no tables: choose another restore point'
        : `the tables at that point were: ${list}`,
  });
}

/** Returns the requested objects, plus the indexes, triggers, views and virtual tables that depend on them. */
function withDependents(
  requested: ReadonlySet<UndoSchemaObject>,
  historical: UndoSchema,
  live: UndoSchema,
): Set<UndoSchemaObject> {
  const covered = new Set(requested);
  const willExist = (name: string): boolean =>
    covered.has(historical.objectByName(name)!) || live.objectByName(name) !== undefined;
  const isCovered = (name: string): boolean => covered.has(historical.objectByName(name)!);
  for (let size = 0; size !== covered.size;) {
    ({ size } = covered);
    for (const object of historical.objects) {
      if (isIndexOrTrigger(object)) {
        const owner = historical.objectByName(object.owner)!;
        if (requested.has(owner) || (covered.has(owner) && live.objectByName(object.owner) === undefined))
          covered.add(object);
        continue;
      }
      const inputs = object.type === 'table' ? historical.sourceTablesOf(object) : historical.namesReadByView(object);
      const isVirtual = object.type === 'table' && object.kind !== 'ordinary';
      if ((isVirtual || object.type === 'view') && inputs.some(isCovered) && inputs.every(willExist))
        covered.add(object);
      if (isVirtual && requested.has(object)) {
        for (const trigger of historical.writingTriggers(object)) if (willExist(trigger.owner)) covered.add(trigger);
      }
    }
  }
  return covered;
}

function checkNameConflict(object: UndoSchemaObject, now: UndoSchemaObject, live: UndoSchema): void {
  if (now.type === object.type && now.owner === object.owner) return;
  const { type, name } = object;
  if (now.type !== type) {
    throw new DqliteError(
      'CONFIGURATION',
      `cannot restore the ${type} ${name}: its name is now used by the ${now.type} ${now.name}`,
      {
        hint: `drop or rename the ${now.type} ${now.name} first, or restore the whole database`,
      },
    );
  }
  const other = live.objectByName(now.owner)!.name;
  const rename = `if the table was renamed, rename it back: ALTER TABLE ${quoteName(other)} RENAME TO ${quoteName(object.owner)}`;
  const drop = `DROP ${type.toUpperCase()} ${quoteName(name)}`;
  throw new DqliteError(
    'CONFIGURATION',
    `cannot restore ${object.owner}: its ${type} ${name} now belongs to ${other}`,
    {
      hint:
        live.objectByName(object.owner) === undefined
          ? `${rename}. Otherwise, drop the ${type}: ${drop}`
          : `drop the ${type} first: ${drop}`,
    },
  );
}

function changedDefinitionError({ name, key }: UndoTable, advice: Advice): DqliteError {
  const reason = key.length === 0 ? 'has no accessible rowid' : 'was altered after the restore point';
  return new DqliteError('CONFIGURATION', `${name} ${reason}, so individual rows cannot be restored`, {
    hint: advice.copyRowsHint(name),
  });
}

type SchemaChanges = Omit<UndoScope, 'notes'>;

function checkDependencies(
  { requested, dropped, created, result }: SchemaChanges,
  historical: UndoSchema,
  live: UndoSchema,
): void {
  for (const { type, name, owner } of created) {
    if (result.objectByName(owner) !== undefined) continue;
    throw new DqliteError('CONFIGURATION', `cannot restore the ${type} ${name}: ${owner} is missing`, {
      hint: `restore ${owner} instead`,
    });
  }
  for (const table of result.tables.filter(({ kind }) => kind !== 'ordinary')) {
    if (requested.has(historical.counterpart(table)!) || created.has(table)) continue;
    const isReplaced = (owner: string): boolean =>
      result.writingTriggers(table).some(trigger => trigger.owner === owner);
    const lost = live.writingTriggers(table).find(trigger => dropped.has(trigger) && !isReplaced(trigger.owner));
    if (lost === undefined) continue;
    const message = `restoring ${lost.owner} would remove the trigger ${lost.name}, which keeps ${table.name} up to date`;
    throw new DqliteError('CONFIGURATION', message, {
      hint: `drop ${table.name} and its triggers first, or restore the whole database`,
    });
  }
}

/** Lists the related objects that will still differ from the restore point. */
function remainingDifferences(
  { requested, result }: SchemaChanges,
  covered: ReadonlySet<UndoSchemaObject>,
  historical: UndoSchema,
): string[] {
  const isNamed = (name: string): boolean => requested.has(historical.objectByName(name)!);
  const isRelated = (object: UndoSchemaObject): boolean => {
    if (covered.has(object) || object.type !== 'table')
      return covered.has(object) || historical.namesReadByView(object).some(isNamed);
    return [...object.foreignKeys.map(({ parent }) => parent), ...historical.sourceTablesOf(object)].some(isNamed);
  };
  const notes = historical.objects.filter(isRelated).flatMap(object => {
    const { type, name } = object;
    const after = result.counterpart(object);
    if (after === undefined) return [`the ${type} ${name} is also missing and will not be restored`];
    // A requested table that is kept has only gained columns, which has its own note.
    return isSameDefinition(object, after) || (type === 'table' && requested.has(object))
      ? []
      : [`the ${type} ${name} was redefined after the restore point and will not be changed`];
  });
  const newer = result.objects.filter(object => isNamed(object.owner) && historical.counterpart(object) === undefined);
  return [
    ...notes,
    ...newer.map(
      ({ type, name, owner }) => `the ${type} ${name} on ${owner} is newer than the restore point and will be kept`,
    ),
  ];
}
