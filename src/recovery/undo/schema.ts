/** The schema information that undo needs: objects, keys, and the source tables of each virtual table. */

import { COPYABLE_MODULES, moduleOf, fts5OptionOf, tableClassifier } from '../../base/sql/virtual-table.ts';
import { wordsOf, type Word } from '../../base/sql/words.ts';
import { foldCase, quoteName, quoteText } from '../../base/sql/quote.ts';
import { sqlLiteral } from '../transfer/insert.ts';
import { textOf } from '../transfer/source-database.ts';
import { countRows, selectStrings, type RowReader } from './reader.ts';
import { isSameSql, namesRead, parseTrigger, type TriggerBody } from '../../base/sql/definitions.ts';

interface ObjectDefinition {
  readonly name: string;
  /** The case-folded name of the table or view: the object itself, or the one that an index or trigger belongs to. */
  readonly owner: string;
  readonly sql: string;
}

export interface KeyColumn {
  readonly name: string;
  /** Set if an index specifies a collation. */
  readonly collation?: string;
}

export interface ForeignKey {
  readonly columns: readonly string[];
  /** The case-folded name of the parent table. */
  readonly parent: string;
  /** Empty if the foreign key implicitly references the parent's primary key. */
  readonly parentColumns: readonly string[];
}

export interface UndoTable extends ObjectDefinition {
  readonly type: 'table';
  /**
   * All kinds but `ordinary` are virtual tables. `stored`: holds its rows (R-Tree, plain FTS5). `external` and
   * `contentless`: FTS5 indexes that store no rows. `opaque`: any other module.
   */
  readonly kind: 'ordinary' | 'stored' | 'external' | 'contentless' | 'opaque';
  /** The columns that an INSERT can set. */
  readonly columns: readonly string[];
  readonly generatedColumns: readonly string[];
  /** The number of columns of an R-Tree that are neither its id nor coordinates. */
  readonly auxiliaryColumns: number;
  /** What identifies a row: the rowid, or a WITHOUT ROWID table's primary key. Empty if columns shadow all rowid names. */
  readonly key: readonly KeyColumn[];
  /** Whether `key` is a rowid without an alias column. Such a rowid is not a stable identity. */
  readonly hasImplicitRowid: boolean;
  readonly primaryKey: readonly KeyColumn[];
  /** The columns of each unique index, except partial and expression indexes. An INTEGER PRIMARY KEY has no index. */
  readonly uniqueKeys: readonly (readonly KeyColumn[])[];
  readonly foreignKeys: readonly ForeignKey[];
  /** The statements that set the options of an FTS5 table, such as `rank`. */
  readonly settings: readonly string[];
}

export interface Trigger extends ObjectDefinition {
  readonly type: 'trigger';
  readonly body: TriggerBody;
}

export type UndoSchemaObject = UndoTable | Trigger | (ObjectDefinition & { readonly type: 'index' | 'view' });

/** Returns an object's lookup key. Triggers have a separate namespace from tables, views and indexes. */
const lookupKey = ({ type, name }: Pick<UndoSchemaObject, 'type' | 'name'>): string =>
  `${type === 'trigger' ? 'trigger' : 'object'} ${foldCase(name)}`;

export function isSameDefinition(a: UndoSchemaObject, b: UndoSchemaObject): boolean {
  if (a.type === 'table' && b.type === 'table' && a.settings.join() !== b.settings.join()) return false;
  return a.type === b.type && isSameSql(a.sql, b.sql);
}

export const storesRows = ({ kind }: UndoTable): boolean => kind === 'ordinary' || kind === 'stored';

const ROWID_NAMES = ['rowid', '_rowid_', 'oid'];

/** Returns whether a SELECT can read a column with this name. */
export function hasColumn({ columns, generatedColumns, key, hasImplicitRowid }: UndoTable, name: string): boolean {
  const isRowid =
    ROWID_NAMES.includes(foldCase(name)) && (hasImplicitRowid || ROWID_NAMES.includes(key[0]?.name ?? ''));
  return isRowid || [...columns, ...generatedColumns].some(column => foldCase(column) === foldCase(name));
}

/** Returns the parent columns that a foreign key references, or undefined if they are missing or differ in number. */
export function referencedKey(
  parent: UndoTable,
  { columns, parentColumns }: ForeignKey,
): readonly KeyColumn[] | undefined {
  const key = parentColumns.length > 0 ? parentColumns.map(name => ({ name })) : parent.primaryKey;
  return key.length === columns.length && key.every(({ name }) => hasColumn(parent, name)) ? key : undefined;
}

/** Returns the columns to insert in order to reproduce a row. They include the rowid unless a column aliases it. */
export function columnsOf({ columns, key, primaryKey, hasImplicitRowid }: UndoTable): string[] {
  const needsRowid = hasImplicitRowid || primaryKey.some(({ name }) => !columns.includes(name));
  return [...(needsRowid ? key.map(({ name }) => name) : []), ...columns];
}

export class UndoSchema {
  /** In the order of creation, without SQLite's internal tables and the shadow tables of known modules. */
  readonly objects: readonly UndoSchemaObject[];
  readonly tables: readonly UndoTable[];
  readonly triggers: readonly Trigger[];
  readonly #byKey: ReadonlyMap<string, UndoSchemaObject>;

  constructor(objects: readonly UndoSchemaObject[]) {
    this.objects = objects;
    this.tables = objects.filter(object => object.type === 'table');
    this.triggers = objects.filter(object => object.type === 'trigger');
    this.#byKey = new Map(objects.map(object => [lookupKey(object), object]));
  }

  /** Returns the object with the same name as `other`. Its type may differ. */
  counterpart(other: Pick<UndoSchemaObject, 'type' | 'name'>): UndoSchemaObject | undefined {
    return this.#byKey.get(lookupKey(other));
  }

  objectByName(name: string): UndoSchemaObject | undefined {
    return this.counterpart({ type: 'table', name });
  }

  table(name: string): UndoTable | undefined {
    const object = this.objectByName(name);
    return object?.type === 'table' ? object : undefined;
  }

  /** Returns the indexes and triggers of a table or view. */
  dependents(parent: UndoSchemaObject): UndoSchemaObject[] {
    return this.objects.filter(object => object.owner === foldCase(parent.name) && object !== parent);
  }

  /** Returns the triggers that write to a virtual table, excluding triggers on views. */
  writingTriggers(index: UndoTable): Trigger[] {
    return this.triggers.filter(
      trigger => this.table(trigger.owner) !== undefined && this.indexStatementsOf(index, trigger).length > 0,
    );
  }

  /** Returns the statements of a trigger that write to a virtual table, directly or through a view that does nothing else. */
  indexStatementsOf(index: UndoTable, { body }: Trigger): TriggerBody['statements'] {
    return body.statements.filter(({ target }) => this.#writesOnlyToIndex(index, target, []));
  }

  /** Whether a write to `name` affects only the index. A view must use no other table, or the write cannot be replayed. */
  #writesOnlyToIndex(index: UndoTable, name: string | undefined, views: readonly string[]): boolean {
    if (name === index.owner) return true;
    if (name === undefined || views.includes(name) || this.objectByName(name)?.type !== 'view') return false;
    const bodies = this.triggers.filter(({ owner }) => owner === name).map(({ body }) => body);
    const statements = bodies.flatMap(body => body.statements);
    const texts = [...bodies.map(({ condition }) => condition), ...statements.map(({ words }) => words)];
    const isSelfContained = (words: readonly Word[]): boolean =>
      !words.some(({ keyword }) => keyword === 'last_insert_rowid') &&
      namesRead(words).every(read => read === index.owner || this.objectByName(read)?.owner !== read);
    return (
      statements.length > 0 &&
      statements.every(({ target }) => this.#writesOnlyToIndex(index, target, [...views, name])) &&
      texts.every(isSelfContained) &&
      // An UPDATE or DELETE also reads the view.
      (bodies.every(({ event }) => event === 'insert') || isSelfContained(wordsOf(this.objectByName(name)!.sql)))
    );
  }

  /** Returns the case-folded names of all objects that a table's triggers write to, including through views. */
  triggerTargets(table: string): string[] {
    const targetsOf = (name: string): string[] =>
      this.triggers.flatMap(({ owner, body }) =>
        owner === name ? body.statements.flatMap(({ target }) => target ?? []) : [],
      );
    const targets = new Set(targetsOf(table));
    for (const name of targets)
      if (this.objectByName(name)?.type === 'view') for (const next of targetsOf(name)) targets.add(next);
    return [...targets];
  }

  /** Returns the case-folded names of the tables whose rows a virtual table indexes. */
  sourceTablesOf(table: UndoTable): string[] {
    const names = new Set(table.kind === 'external' ? [fts5OptionOf(table.sql, 'content')!] : []);
    for (const name of names) for (const read of this.namesReadByView(this.objectByName(name))) names.add(read);
    for (const { owner } of this.writingTriggers(table)) names.add(owner);
    return [...names].filter(name => this.objectByName(name)?.type !== 'view');
  }

  /** Returns the case-folded names of the tables and views that a view reads. */
  namesReadByView(view: UndoSchemaObject | undefined): string[] {
    if (view?.type !== 'view') return [];
    return namesRead(wordsOf(view.sql)).filter(name => name !== view.owner && this.objectByName(name)?.owner === name);
  }
}

/** One version of the database: the restore point, the live database, or the state after a reverted entry. */
export interface DatabaseVersion {
  readonly reader: RowReader;
  readonly schema: UndoSchema;
}

/** Rejects with DqliteError. */
export async function readSchema(reader: RowReader): Promise<UndoSchema> {
  const rows = await selectStrings(
    reader,
    ['type', 'name', 'tbl_name', 'sql'],
    "FROM sqlite_schema WHERE sql IS NOT NULL AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' ORDER BY rowid",
  );
  // The shadow tables of an opaque table are restored like ordinary tables, because its rows cannot be copied.
  const definitions = rows.map(([, name, , sql]) => ({ name: name!, sql: sql! }));
  const kindOf = tableClassifier(definitions.filter(({ sql }) => tableKindOf(sql) !== 'opaque'));
  const objects: UndoSchemaObject[] = [];
  for (const [type, name, owner, sql] of rows as [UndoSchemaObject['type'], string, string, string][]) {
    const definition = { name, owner: foldCase(owner), sql };
    if (type === 'trigger') objects.push({ ...definition, type, body: parseTrigger(sql) });
    else if (type !== 'table') objects.push({ ...definition, type });
    else if (kindOf(name) !== 'shadow') objects.push(await readTable(reader, definition));
  }
  return new UndoSchema(objects);
}

function tableKindOf(sql: string): UndoTable['kind'] {
  const module = moduleOf(sql);
  if (module === undefined) return 'ordinary';
  if (!Object.hasOwn(COPYABLE_MODULES, module)) return 'opaque';
  const content = fts5OptionOf(sql, 'content');
  if (content === undefined) return 'stored';
  return content === '' ? 'contentless' : 'external';
}

async function readTable(reader: RowReader, definition: ObjectDefinition): Promise<UndoTable> {
  const { name, sql } = definition;
  const kind = tableKindOf(sql);
  // The module of an opaque table may be unavailable, in which case any access to the table fails.
  const all =
    kind === 'opaque'
      ? []
      : await selectStrings(
          reader,
          ['name', 'hidden', 'pk'],
          `FROM pragma_table_xinfo(${quoteText(name)}) ORDER BY cid`,
        );
  const named = (test: (column: string[]) => boolean): string[] => all.filter(test).map(([column]) => column!);
  const rowid = ROWID_NAMES.find(candidate => !all.some(([column]) => foldCase(column!) === candidate));
  const columns = named(([, hidden]) => hidden === '0');
  const table = {
    ...definition,
    ...{ type: 'table' as const, kind, columns, generatedColumns: named(([, hidden]) => Number(hidden) > 1) },
    ...{ key: rowid === undefined ? [] : [{ name: rowid }], uniqueKeys: [], foreignKeys: [], settings: [] },
    auxiliaryColumns: 0,
  };
  if (kind === 'ordinary') {
    const { primaryIndex, isWithoutRowid, uniqueKeys } = await readUniqueKeys(reader, name);
    const primaryKey = primaryIndex ?? named(([, , part]) => part !== '0').map(column => ({ name: column }));
    const isAlias = primaryIndex === undefined && primaryKey.length > 0;
    const key = isWithoutRowid || (isAlias && rowid === undefined) ? primaryKey : table.key;
    const foreignKeys = await readForeignKeys(reader, name);
    return { ...table, key, hasImplicitRowid: !isAlias && !isWithoutRowid, primaryKey, uniqueKeys, foreignKeys };
  }
  if (moduleOf(sql) !== 'fts5') {
    // The `_rowid` shadow table of an R-Tree has two fixed columns (id and node), followed by the auxiliary columns.
    const stored = kind === 'opaque' ? 2 : await countRows(reader, `pragma_table_info(${quoteText(`${name}_rowid`)})`);
    const primaryKey = columns.slice(0, 1).map(column => ({ name: column }));
    return { ...table, hasImplicitRowid: false, primaryKey, auxiliaryColumns: stored - 2 };
  }
  const options = await reader.select(
    ['k', 'v'],
    `FROM ${quoteName(`${name}_config`)} WHERE k <> 'version' ORDER BY k`,
  );
  const settings = options.map(
    ([k, v]) =>
      `INSERT INTO ${quoteName(name)} (${quoteName(name)}, rank) VALUES (${quoteText(textOf(k!))}, ${sqlLiteral(v!)})`,
  );
  // Applications join FTS5 tables by rowid, so it counts as a primary key.
  return { ...table, hasImplicitRowid: false, primaryKey: table.key, settings };
}

async function readUniqueKeys(
  reader: RowReader,
  table: string,
): Promise<{ primaryIndex: KeyColumn[] | undefined; isWithoutRowid: boolean; uniqueKeys: KeyColumn[][] }> {
  const rows = await selectStrings(
    reader,
    ['i.name', 'i.origin', 'c.cid', 'c.key', 'c.name', 'c.coll'],
    `FROM pragma_index_list(${quoteText(table)}) AS i, pragma_index_xinfo(i.name) AS c
     WHERE i."unique" AND NOT i.partial ORDER BY i.name, c.seqno`,
  );
  const columnsOf = (parts: string[][]): KeyColumn[] =>
    parts.filter(part => part[3] === '1').map(part => ({ name: part[4]!, collation: part[5]! }));
  const indexes = groupByFirstValue(rows).filter(parts => parts.every(([, , cid]) => cid !== '-2'));
  const primary = indexes.find(parts => parts[0]![1] === 'pk');
  return {
    primaryIndex: primary && columnsOf(primary),
    // In a rowid table, every index ends with the rowid, whose column number is -1.
    isWithoutRowid: primary?.every(([, , cid]) => cid !== '-1') ?? false,
    uniqueKeys: indexes.map(columnsOf),
  };
}

async function readForeignKeys(reader: RowReader, table: string): Promise<ForeignKey[]> {
  const from = `FROM pragma_foreign_key_list(${quoteText(table)}) AS k ORDER BY id, seq`;
  return groupByFirstValue(await selectStrings(reader, ['id', 'k."table"', 'k."from"', 'k."to"'], from)).map(parts => ({
    parent: foldCase(parts[0]![1]!),
    columns: parts.map(part => part[2]!),
    parentColumns: parts.map(part => part[3]!).filter(column => column !== ''),
  }));
}

function groupByFirstValue(rows: readonly string[][]): string[][][] {
  const all: string[][][] = [];
  for (const row of rows) {
    if (all.at(-1)?.[0]![0] === row[0]) all.at(-1)!.push(row);
    else all.push([row]);
  }
  return all;
}
