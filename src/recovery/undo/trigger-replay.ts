/**
 * Replays a table's triggers for a set of row changes, but only the statements that write to one virtual table (the index).
 * Nothing but the triggers defines what that index contains, and their other statements must not run twice.
 */

import { foldCase, quoteName } from '../../base/sql/quote.ts';
import type { Word } from '../../base/sql/words.ts';
import type { TransferConnection } from '../transfer/server-connection.ts';
import type { SourceValue } from '../transfer/source-database.ts';
import type { RowReader } from './reader.ts';
import type { RowId, RowIds } from './row-ids.ts';
import { batches, isSameValue, scanRows, rowsById } from './rows.ts';
import { hasColumn, type UndoSchema, type UndoTable, type Trigger } from './schema.ts';
import { namesRead, type TriggerBody } from '../../base/sql/definitions.ts';

/** The values of a row, keyed by case-folded column name. */
type RowValues = ReadonlyMap<string, SourceValue>;

interface TriggerRows {
  readonly old?: RowValues;
  readonly new?: RowValues;
}

/** Each trigger is copied to this view as an INSTEAD OF trigger, which reads OLD and NEW from the inserted row. */
const REPLAY_VIEW = '"dqlite-node undo"';

const triggerTokens = (schema: UndoSchema, index: UndoTable, trigger: Trigger): Word[] => [
  ...trigger.body.condition,
  ...schema.indexStatementsOf(index, trigger).flatMap(({ words }) => words),
];

/** Returns the tables that a trigger reads to compute what it writes to the index. */
export function tablesRead(schema: UndoSchema, index: UndoTable, trigger: Trigger): string[] {
  const targets = schema.indexStatementsOf(index, trigger).map(({ target }) => target);
  return namesRead(triggerTokens(schema, index, trigger)).filter(
    name => name !== index.owner && !targets.includes(name) && schema.objectByName(name)?.owner === name,
  );
}

/** Returns whether a trigger's writes to the index depend on its other statements or on the INSERT that fired it. */
export function needsOtherStatements(schema: UndoSchema, index: UndoTable, trigger: Trigger): boolean {
  const own = schema.indexStatementsOf(index, trigger);
  const others = trigger.body.statements.filter(statement => !own.includes(statement)).map(({ target }) => target);
  const usesRowid = triggerTokens(schema, index, trigger).some(({ keyword }) => keyword === 'last_insert_rowid');
  return usesRowid || tablesRead(schema, index, trigger).some(name => others.includes(name));
}

function replaceRowReferences(
  words: readonly Word[],
  replace: (row: keyof TriggerRows, column: string) => string,
): string {
  const parts: string[] = [];
  for (let position = 0; position < words.length; position++) {
    const { name, text } = words[position]!;
    const isReference = (name === 'old' || name === 'new') && words[position + 1]?.keyword === '.';
    parts.push(isReference ? replace(name, words[(position += 2)]!.name) : text);
  }
  return parts.join(' ');
}

export class TriggerReplay {
  readonly #server: TransferConnection;
  readonly #reader: RowReader;
  readonly #schema: UndoSchema;
  readonly index: UndoTable;
  readonly #source: UndoTable;
  readonly #triggers: readonly Trigger[];
  readonly #columns = new Set<string>();
  readonly #oldValues = new Map<RowId, RowValues>();

  /** `schema` is the schema after the undo. `reader` must read from `server`. */
  constructor(server: TransferConnection, reader: RowReader, schema: UndoSchema, index: UndoTable, source: UndoTable) {
    this.#server = server;
    this.#reader = reader;
    this.#schema = schema;
    this.index = index;
    this.#source = source;
    // Use SQLite's firing order: BEFORE triggers first, and otherwise the newest trigger first.
    this.#triggers = schema
      .writingTriggers(index)
      .filter(({ owner }) => owner === source.owner)
      .reverse()
      .sort((a, b) => Number(b.body.isBefore) - Number(a.body.isBefore));
    for (const { name } of source.primaryKey) this.#columns.add(foldCase(name));
    for (const trigger of this.#triggers) {
      for (const column of trigger.body.columns) this.#columns.add(column);
      replaceRowReferences(triggerTokens(schema, index, trigger), (_row, column) => (this.#columns.add(column), ''));
    }
  }

  /** Saves the currently indexed values of rows that will be deleted or updated. Call it before they change. */
  async saveOldValues(reader: RowReader, table: UndoTable | undefined, ids: Iterable<RowId>): Promise<void> {
    if (table !== undefined)
      for (const [id, values] of await this.#readRowValues(reader, table, ids)) this.#oldValues.set(id, values);
  }

  /** Updates the index. `written` lists the rows that were inserted or changed. */
  async run(written: RowIds): Promise<void> {
    const gone = [...this.#oldValues].filter(([id]) => !written.has(id)).map(([, old]) => ({ old }));
    for (const changes of batches(gone)) await this.#fire('delete', changes);
    const hasUpdate = this.#triggers.some(({ body }) => body.event === 'update');
    for (const ids of batches(written)) {
      const [deletes, updates, additions]: [TriggerRows[], TriggerRows[], TriggerRows[]] = [[], [], []];
      for (const [id, values] of await this.#readRowValues(this.#reader, this.#source, ids)) {
        const old = this.#oldValues.get(id);
        const keys = this.#source.primaryKey.map(({ name }) => foldCase(name));
        if (old !== undefined && hasUpdate && keys.length > 0 && !differsIn(keys, { old, new: values })) {
          updates.push({ old, new: values });
          continue;
        }
        if (old !== undefined) deletes.push({ old });
        additions.push({ new: values });
      }
      await this.#fire('delete', deletes);
      await this.#fire('update', updates);
      await this.#fire('insert', additions);
    }
  }

  /** Adds all rows of the table to an empty index. */
  fill(): Promise<void> {
    return this.#fireForAll('insert');
  }

  /**
   * Like `run`, for an index that may have missed changes because its table or a trigger was dropped. The index must have the
   * kind `stored`, because deleting a nonexistent row corrupts an external-content or contentless index.
   */
  async resync(written: RowIds): Promise<void> {
    const has = (event: string): boolean => this.#triggers.some(({ body }) => body.event === event);
    if (!has('delete') || !has('insert')) return this.run(written);
    for (const changes of batches([...this.#oldValues.values()].map(old => ({ old }))))
      await this.#fire('delete', changes);
    await this.#fireForAll('delete');
    await this.#fireForAll('insert');
  }

  async #fireForAll(event: 'insert' | 'delete'): Promise<void> {
    const columns = [...this.#columns];
    for await (const page of scanRows(this.#reader, this.#source, columns)) {
      const rows = page.map(({ values }) => new Map(columns.map((name, i) => [name, values[i]!])));
      await this.#fire(
        event,
        rows.map(row => (event === 'insert' ? { new: row } : { old: row })),
      );
    }
  }

  async #readRowValues(reader: RowReader, table: UndoTable, ids: Iterable<RowId>): Promise<Map<RowId, RowValues>> {
    const columns = [...this.#columns].filter(name => hasColumn(table, name));
    const rows = await rowsById(reader, table, columns, ids);
    return new Map(Array.from(rows, ([id, values]) => [id, new Map(columns.map((name, i) => [name, values[i]!]))]));
  }

  async #fire(event: TriggerBody['event'], all: readonly TriggerRows[]): Promise<void> {
    for (const trigger of this.#triggers.filter(({ body }) => body.event === event)) {
      const { body } = trigger;
      const changes = body.columns.length === 0 ? all : all.filter(change => differsIn(body.columns, change));
      if (changes.length === 0) continue;
      const references: [keyof TriggerRows, string][] = [];
      const sqlOf = (words: readonly Word[]): string =>
        replaceRowReferences(words, (row, column) => `new.c${references.push([row, column])}`);
      const statements = this.#schema.indexStatementsOf(this.index, trigger);
      const program = `${sqlOf(body.condition)} BEGIN ${statements.map(({ words }) => `${sqlOf(words)};`).join(' ')} END`;
      // Selecting from the table makes the view's columns inherit its collations.
      const columns = ['0', ...references.map(([, column]) => `t.${quoteName(column)}`)];
      const names = columns.map((_column, position) => `c${position}`).join(', ');
      const select = `SELECT ${columns.join(', ')} FROM ${quoteName(this.#source.name)} AS t`;
      await this.#server.exec(`CREATE VIEW ${REPLAY_VIEW} (${names}) AS ${select}`);
      await this.#server.exec(`CREATE TRIGGER ${REPLAY_VIEW} INSTEAD OF INSERT ON ${REPLAY_VIEW} ${program}`);
      const insert = `INSERT ${this.index.kind === 'stored' ? 'OR REPLACE ' : ''}INTO ${REPLAY_VIEW}`;
      const rows = changes.map(change => [0n, ...references.map(([row, column]) => change[row]?.get(column) ?? null)]);
      await this.#server.insert(insert, columns.length, rows);
      await this.#server.exec(`DROP VIEW ${REPLAY_VIEW}`);
    }
  }
}

const differsIn = (columns: readonly string[], change: TriggerRows): boolean =>
  columns.some(name => !isSameValue(change.old?.get(name) ?? null, change.new?.get(name) ?? null));
