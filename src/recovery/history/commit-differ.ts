/** Computes the row changes between two database versions, and fetches their pages from the archive as needed. */

import type { ArchivedVersionPages, VersionPair } from '../archive/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { HEADER_SIZE, schemaCookie } from '../../core/pages/index.ts';
import {
  changedTables,
  diffRows,
  EMPTY_VERSION,
  MalformedPageError,
  PageHints,
  readSchema,
  type RowDelta,
  type DiffTable,
  type DiffVersion,
} from '../../core/row-diff/index.ts';

export interface VersionDiff {
  readonly before: DiffVersion;
  readonly after: DiffVersion;
  /** The tables that were created, dropped or altered. */
  readonly schema: readonly string[];
  /** Yields the changed rows in batches. All rows in a batch belong to the same table. */
  rows(tables?: (table: DiffTable) => boolean): AsyncGenerator<RowDelta[]>;
}

interface CachedSchema {
  readonly schema: DiffVersion['schema'];
  readonly firstPage: Uint8Array;
  /** The pages other than page 1 that hold the schema table. */
  readonly pages: readonly number[];
}

const BATCH_ROWS = 10_000;
const BATCH_BYTES = 16 * 1024 * 1024;

/** Compares consecutive versions of one database. Methods reject with DqliteError. */
export class CommitDiffer {
  readonly #hints = new PageHints();
  #cachedSchema: CachedSchema | undefined = undefined;

  /** `pair.before` must be the `after` of the previous call, if there was one. */
  async diff(pair: VersionPair): Promise<VersionDiff> {
    const earlier = this.#cachedSchema ?? (await loadSchema(pair.before, pair));
    const isKept = earlier !== undefined && (await isSchemaUnchanged(pair, earlier));
    const later = (this.#cachedSchema = isKept ? earlier : await loadSchema(pair.after, pair));
    const before = earlier === undefined ? EMPTY_VERSION : { view: pair.before, schema: earlier.schema };
    const after = later === undefined ? EMPTY_VERSION : { view: pair.after, schema: later.schema };
    return {
      ...{ before, after, schema: isKept ? [] : changedTables(before.schema, after.schema) },
      rows: tables =>
        rowBatchesOf(diffRows(before, after, pair.changed, { hints: this.#hints, ...(tables && { tables }) }), pair),
    };
  }
}

export const tableOf = ({ before, after }: RowDelta): DiffTable => (after ?? before)!.table;

/** Returns the name of the virtual table that a shadow table belongs to. */
export const virtualTableNameOf = ({ name }: DiffTable): string => name.slice(0, name.lastIndexOf('_'));

async function firstPageOf(view: ArchivedVersionPages): Promise<Uint8Array> {
  if (view.page(1) === undefined) await view.fetch(1);
  return view.page(1)!;
}

/** Whether the schema is unchanged. Comparing schema cookies is not enough, because a replacement database can have the same cookie. */
async function isSchemaUnchanged(
  { after, changed }: VersionPair,
  { firstPage, pages }: CachedSchema,
): Promise<boolean> {
  if (after.size === 0 || pages.some(page => changed.has(page))) return false;
  if (!changed.has(1)) return true;
  const now = await firstPageOf(after);
  const isSameBody = Buffer.compare(now.subarray(HEADER_SIZE), firstPage.subarray(HEADER_SIZE)) === 0;
  return isSameBody && schemaCookie(now) === schemaCookie(firstPage);
}

/** Returns undefined if the database does not exist. */
async function loadSchema(view: ArchivedVersionPages, pair: VersionPair): Promise<CachedSchema | undefined> {
  if (view.size === 0) return undefined;
  const pages = new Set<number>();
  const reading = readSchema({ size: view.size, page: page => (pages.add(page), view.page(page)) });
  for (;;) {
    const { done, value } = nextOrDamageError(reading);
    if (done === true)
      return { schema: value, firstPage: await firstPageOf(view), pages: [...pages].filter(page => page > 1) };
    await pair.fetchMissingPage();
  }
}

async function* rowBatchesOf(
  changes: Generator<RowDelta | undefined, void>,
  pair: VersionPair,
): AsyncGenerator<RowDelta[]> {
  let [batch, bytes] = [[] as RowDelta[], 0];
  for (let next = nextOrDamageError(changes); next.done !== true; next = nextOrDamageError(changes)) {
    const change = next.value;
    if (change === undefined) {
      await pair.fetchMissingPage();
      continue;
    }
    const isFull = batch.length >= BATCH_ROWS || bytes >= BATCH_BYTES;
    if (isFull || (batch.length > 0 && tableOf(batch[0]!).name !== tableOf(change).name)) {
      yield batch;
      [batch, bytes] = [[], 0];
    }
    batch.push(change);
    bytes += (change.before?.record.length ?? 0) + (change.after?.record.length ?? 0);
  }
  if (batch.length > 0) yield batch;
}

function nextOrDamageError<Item, Result>(generator: Generator<Item, Result>): IteratorResult<Item, Result> {
  try {
    return generator.next();
  } catch (error) {
    if (!(error instanceof MalformedPageError)) throw error;
    throw new DqliteError('DAMAGED', `the rows of the database cannot be read: ${error.message}`, {
      cause: error,
      hint: 'run PRAGMA integrity_check on the database, and "dqlite-node verify" on the archive',
    });
  }
}
