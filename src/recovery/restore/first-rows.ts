/** Runs a query for the console: its first rows as JSON, or all of them as CSV. */

import { isBytes } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { recordPieces, sliced } from '../../base/lib/sliced-record.ts';
import { realJson, spreadsheetRecord, type StoredValue } from '../../base/lib/value-text.ts';
import { Cancellation, LeaderAccess, openBatches, ParsedSql, STORED_FORMAT } from '../../client/internal.ts';
import type { DatabaseAddress } from '../transfer/server-connection.ts';

const MAX_ROWS = 1000;
/** The node holds the whole text in memory. */
const MAX_CSV_LENGTH = 64 * 2 ** 20;
const QUERY_TIMEOUT_MS = 60_000;

/** Values that JSON cannot represent are tagged objects. The text of a REAL always has a decimal point or an exponent. */
export type JsonValue = null | number | string | { readonly integer: string } | { readonly base64: string };

/** `rows` has the same format as in the response to `POST /<database>/read`. */
export interface FirstRows {
  readonly columns: readonly string[];
  readonly rows: readonly (readonly JsonValue[])[];
  /** Whether the result has more rows. */
  readonly isCut: boolean;
}

export interface CsvExport {
  readonly csv: string;
  readonly rowCount: number;
}

/** Calls `take` for each row, until it returns false. Resolves with the column names. */
async function readRows(
  { host, servers, database }: DatabaseAddress,
  sql: string,
  take: (row: readonly StoredValue[]) => boolean,
): Promise<readonly string[]> {
  const session = await new LeaderAccess(host, servers).openSession(database);
  const cancellation = Cancellation.of(host.clock, undefined, QUERY_TIMEOUT_MS)!;
  try {
    const bound = { plan: new ParsedSql(sql), parameters: [] };
    const { columns, batches } = await openBatches(session, bound, STORED_FORMAT, cancellation);
    for await (const batch of batches as AsyncGenerator<StoredValue[][]>) if (!batch.every(take)) break;
    return columns;
  } finally {
    cancellation.end();
    session.close();
  }
}

/** Resolves with the JSON of `FirstRows`. Rejects with DqliteError. */
export async function firstRows(target: DatabaseAddress, sql: string): Promise<string> {
  const rows: string[] = [];
  const columns = await readRows(target, sql, row => rows.push(`[${row.map(valueJson).join()}]`) <= MAX_ROWS);
  return `{"columns":${JSON.stringify(columns)},"rows":[${rows.slice(0, MAX_ROWS).join()}],"isCut":${rows.length > MAX_ROWS}}`;
}

/** Rejects with DqliteError, also if the result is too large. */
export async function exportCsv(target: DatabaseAddress, sql: string): Promise<CsvExport> {
  let [csv, length, rowCount] = ['', 0, 0];
  const columns = await readRows(target, sql, row => {
    const pieces: string[] = [];
    for (const piece of recordPieces(row.map(sliced))) {
      length += piece.length;
      if (length > MAX_CSV_LENGTH) return false;
      pieces.push(piece);
    }
    csv += pieces.join('');
    rowCount++;
    return true;
  });
  if (length <= MAX_CSV_LENGTH) return { csv: spreadsheetRecord(columns) + csv, rowCount };
  throw new DqliteError('LIMIT', `the CSV of a historical query is limited to ${MAX_CSV_LENGTH / 2 ** 20} MiB`, {
    hint: 'use dqlite-node sql --at TIME --csv',
  });
}

/** Returns the JSON of a `JsonValue`. `JSON.stringify` would write 1.0 as an integer, and infinity as null. */
export function valueJson(value: StoredValue): string {
  if (typeof value === 'number') return realJson(value);
  if (typeof value === 'bigint') return Number.isSafeInteger(Number(value)) ? String(value) : `{"integer":"${value}"}`;
  return JSON.stringify(isBytes(value) ? { base64: Buffer.from(value).toString('base64') } : value);
}
