/** The JSON that the SQL routes write directly as bytes. */

import type { JsonValue } from '../../../recovery/restore/first-rows.ts';
import type { ErrorBody } from '../failure.ts';

export interface QueryResponse {
  readonly columns: readonly string[];
  readonly rows: readonly (readonly JsonValue[])[];
}

export type RowsLine =
  | { readonly columns: readonly string[] }
  | JsonValue[]
  | { readonly rowsAffected: number; readonly lastInsertId: string; readonly rowsRolledBack?: number }
  | { readonly csv: string }
  | { readonly rowCount: number }
  | { readonly error: ErrorBody };
