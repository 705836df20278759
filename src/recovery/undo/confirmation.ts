/** Ties an undo to its preview (design rules, "Confirmed restores"). */

import { checksumOf } from '../../base/host/index.ts';
import { isBytes } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { foldCase, quoteName } from '../../base/sql/quote.ts';
import { sqlLiteral } from '../transfer/insert.ts';
import { SourceText, type SourceValue } from '../transfer/source-database.ts';
import type { TableDifference } from './difference.ts';
import { differencesOf } from './differences.ts';
import { scanDocuments } from './fts5.ts';
import type { UndoPlan } from './plan.ts';
import { readCounters, type RowReader } from './reader.ts';
import type { RowIds } from './row-ids.ts';
import { batches, readBoundedRows, scanRows, type StoredRow } from './rows.ts';
import { columnsOf, storesRows, type UndoSchemaObject, type UndoTable } from './schema.ts';
import type { UndoOptions } from './scope.ts';

/** The digest of a table in which all rows are skipped. */
const NO_CHANGE = '';

class Digest {
  #state: Uint8Array = new Uint8Array();

  add(...values: readonly unknown[]): void {
    this.#state = checksumOf(Buffer.concat([this.#state, Buffer.from(JSON.stringify(values))]));
  }

  addIds(ids: RowIds): void {
    this.add(ids.length);
    for (const batch of batches(ids.sorted())) this.add(batch);
  }

  async addRows(pages: AsyncIterable<StoredRow[]>): Promise<void> {
    for await (const rows of pages) this.add(rows.map(({ id, values }) => [id, values.map(valueText)]));
  }

  toString(): string {
    return Buffer.from(this.#state).toString('hex');
  }
}

const MAX_INLINE_BYTES = 256;

/** A batch of large values would not fit in one string. */
function valueText(value: SourceValue): string {
  const bytes = value instanceof SourceText ? value.bytes : isBytes(value) ? value : undefined;
  if (bytes === undefined || bytes.length <= MAX_INLINE_BYTES) return sqlLiteral(value);
  return `${bytes === value ? 'blob' : 'text'} ${checksumOf(bytes).toString('hex')}`;
}

/** The planner returns the same plan until a related table is written, so the digests are rarely computed under the lock. */
const digestedDifferences = new WeakMap<UndoPlan, TableDifference[]>();

export async function differencesWithDigests(plan: UndoPlan): Promise<TableDifference[]> {
  let all = digestedDifferences.get(plan);
  if (all !== undefined) return all;
  all = [];
  for (const one of await differencesOf(plan)) all.push({ ...one, digest: await digestOf(plan, one) });
  digestedDifferences.set(plan, all);
  return all;
}

/** Throws DqliteError USAGE. */
export function checkHasDigests(confirmed: readonly TableDifference[] = []): void {
  if (Array.isArray(confirmed) && confirmed.every((one?: TableDifference) => typeof one?.digest === 'string')) return;
  throw new DqliteError(
    'USAGE',
    '"confirmed" must list the differences of a preview unchanged, each with its "digest"',
  );
}

/** Rejects with DqliteError CONFIGURATION unless the plan changes exactly what the user has confirmed, if anything was. */
export async function checkConfirmed(plan: UndoPlan, { confirmed, missing }: UndoOptions): Promise<void> {
  if (confirmed === undefined) return;
  const actual = await differencesWithDigests(plan);
  const firstNotIn = (some: typeof confirmed, others: typeof confirmed): TableDifference | undefined =>
    some.find(
      ({ table, digest }) =>
        digest !== NO_CHANGE && !others.some(other => other.table === table && other.digest === digest),
    );
  const changed = firstNotIn(actual, confirmed) ?? firstNotIn(confirmed, actual);
  if (changed === undefined) return;
  let effect = missing === true ? 'restore the rows that are missing by then' : 'discard the later writes too';
  if (plan.allReversals.length > 0) effect = 'revert the entry without a preview';
  throw new DqliteError('CONFIGURATION', `${changed.table} has changed since the preview`, {
    hint: `check a new preview, and confirm again. To ${effect}, ${plan.comparison.advice.wording.skipConfirmation}`,
  });
}

/** Covers the keys of the rows that the undo writes, and all that it overwrites or drops. */
async function digestOf(plan: UndoPlan, difference: TableDifference): Promise<string> {
  const { table: name, type, state, added, removed, changed } = difference;
  const { historical, live } = plan.comparison;
  const now = live.schema.counterpart({ type: type === 'trigger' ? type : 'table', name });
  const then = historical.schema.table(name)!;
  const digest = new Digest();
  digest.add(type, state);
  if (type === 'pragma') digest.add((await readCounters(live.reader)).pragmas[name]);
  // Only the restore of a whole database lowers a counter.
  if (plan.requestedTables === undefined && plan.sequences.has(then))
    digest.add(String((await readCounters(live.reader)).sequences.get(foldCase(name))));
  if (type === 'pragma' || type === 'sequence') return String(digest);

  if (type === undefined && plan.missingRowTables.includes(then)) {
    if (state === 'same' && removed === 0) return NO_CHANGE;
    digest.addIds(plan.missingRows.restorableIds(then));
  }
  if (state !== 'same') {
    digest.add(added);
    if (now !== undefined) await addReplacedObject(digest, plan, now);
  } else if (plan.exactTables.includes(then)) {
    const { inserted, deleted, updated } = await plan.comparison.changes(then.owner);
    for (const ids of [inserted, deleted, updated]) digest.addIds(ids);
    for (const ids of [inserted, updated])
      await digest.addRows(readBoundedRows(live.reader, then, columnsOf(then), ids.sorted()));
  } else if (plan.allReversals.length > 0) {
    if (added + removed + changed === 0) return NO_CHANGE;
    // The keys suffice, because a revert overwrites only values that are as the entry left them.
    const { inserted, deleted, updated } = plan.allReversals.find(({ table }) => table.name === name)!;
    for (const ids of [inserted, deleted, updated]) digest.addIds(ids);
  }
  return String(digest);
}

async function addReplacedObject(digest: Digest, plan: UndoPlan, object: UndoSchemaObject): Promise<void> {
  const { reader, schema } = plan.comparison.live;
  digest.add([object, ...schema.dependents(object)].map(({ sql }) => sql));
  if (object.type !== 'table') return;
  digest.add(object.settings);
  if (storesRows(object)) return digest.addRows(allRows(reader, object));
  // An index that is rebuilt from its content table loses nothing, unless that table is restored too.
  if (object.kind === 'contentless' || (object.kind === 'external' && plan.requestedTables === undefined)) {
    const data = { ...object, name: `${object.name}_data`, key: [{ name: 'id' }] };
    await digest.addRows(scanRows(reader, data, ['block']));
  }
  if (object.kind === 'contentless') await digest.addRows(scanDocuments(reader, object));
}

async function* allRows(reader: RowReader, table: UndoTable): AsyncGenerator<StoredRow[]> {
  if (table.key.length > 0) return yield* scanRows(reader, table, table.columns);
  const rows = await reader.select(table.columns.map(quoteName), `FROM ${quoteName(table.name)} NOT INDEXED`);
  yield* batches(rows.map(values => ({ id: '', values })));
}
