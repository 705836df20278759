/** Reads the first rows of a query as JSON, for display. */

import { isBytes } from '../../base/lib/bytes.ts';
import type { Value } from '../../client/index.ts';
import { Cancellation, LeaderAccess, openBatches, ParsedSql, STORED_FORMAT } from '../../client/internal.ts';
import type { ClientHost } from '../../client/internal.ts';

const MAX_ROWS = 1000;
const QUERY_TIMEOUT_MS = 60_000;

/** Values that JSON cannot represent are tagged objects. */
export type JsonValue = null | number | string | { readonly integer: string } | { readonly base64: string };

/** `rows` has the same format as in the response to `POST /<database>/read`. */
export interface FirstRows {
  readonly columns: readonly string[];
  readonly rows: readonly (readonly JsonValue[])[];
  /** Whether the result was truncated. */
  readonly isCut: boolean;
}

/** Rejects with DqliteError. */
export async function firstRows(
  host: ClientHost,
  servers: readonly string[],
  database: string,
  sql: string,
): Promise<FirstRows> {
  const session = await new LeaderAccess(host, servers).openSession(database);
  try {
    const cancellation = Cancellation.of(host.clock, undefined, QUERY_TIMEOUT_MS)!;
    const { columns, batches } = await openBatches(
      session,
      { plan: new ParsedSql(sql), parameters: [] },
      STORED_FORMAT,
      cancellation,
    );
    const rows: JsonValue[][] = [];
    for await (const batch of batches as AsyncGenerator<Value[][]>) {
      rows.push(...batch.slice(0, MAX_ROWS - rows.length).map(row => row.map(toJsonValue)));
      if (rows.length === MAX_ROWS) return { columns, rows, isCut: true };
    }
    return { columns, rows, isCut: false };
  } finally {
    session.close();
  }
}

export function toJsonValue(value: Value): JsonValue {
  if (typeof value === 'bigint') {
    const number = Number(value);
    return Number.isSafeInteger(number) ? number : { integer: String(value) };
  }
  return isBytes(value) ? { base64: Buffer.from(value).toString('base64') } : (value as JsonValue);
}
