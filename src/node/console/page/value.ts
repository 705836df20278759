/** SQL values as the page receives and shows them. The text of a value is the same as in `dqlite-node sql`. */

import { escapeControls } from '../../../base/lib/terminal-text.ts';
import { valueText, type StoredValue } from '../../../base/lib/value-text.ts';
import { number } from './words.ts';
import type { JsonValue } from './responses.ts';

/** Longer text is shortened in a table. */
export const MAX_LENGTH = 1000;
/** A table shows only the size of a larger BLOB. */
export const MAX_BLOB_BYTES = 32;

/** A whole number without a tag is an INTEGER. */
export type CellValue = JsonValue | { readonly real: number };

/** The table browser fetches only the size of a large BLOB, and the start of a long text. */
export type ShownValue = CellValue | { readonly bytes: number } | { readonly start: string };

/** Parses JSON that contains values. It tags a REAL such as 1.0, which would otherwise look like an INTEGER. */
export const parseValues = (json: string): unknown =>
  JSON.parse(json, (_key, value: unknown, context?: { readonly source?: string }) =>
    Number.isInteger(value) && /[.e]/i.test(context?.source ?? '') ? { real: value } : value,
  );

const isTagged = <Tag extends string>(value: unknown, tag: Tag): value is Record<Tag, unknown> =>
  typeof value === 'object' && value !== null && tag in value;

export const isNumber = (value: ShownValue | undefined): boolean =>
  typeof value === 'number' || isTagged(value, 'integer') || isTagged(value, 'real');

export const isWhole = (value: ShownValue): value is CellValue =>
  !isTagged(value, 'bytes') && !isTagged(value, 'start');

export const isSameValue = (a: ShownValue | undefined, b: ShownValue | undefined): boolean =>
  a === b || (typeof a === 'object' && typeof b === 'object' && JSON.stringify(a) === JSON.stringify(b));

export const decodeBase64 = (base64: string): Uint8Array => Uint8Array.from(atob(base64), byte => byte.charCodeAt(0));

function toStored(value: CellValue): StoredValue {
  if (typeof value === 'number') return Number.isInteger(value) ? BigInt(value) : value;
  if (typeof value === 'string' || value === null) return value;
  if ('real' in value) return value.real;
  return 'integer' in value ? BigInt(value.integer) : decodeBase64(value.base64);
}

export const wholeText = (value: CellValue): string => valueText(toStored(value), 'NULL');

/** Cuts a text between two characters, and makes its control characters visible. */
export const visibleText = (text: string, maxLength: number): string =>
  escapeControls(
    (text.length > maxLength ? `${text.slice(0, maxLength).replace(/[\ud800-\udbff]$/, '')} …` : text).replaceAll(
      '\r\n',
      '\n',
    ),
  );

const blobText = (bytes: number): string => `BLOB of ${number(bytes)} bytes`;

/** Returns the text for a table cell. */
export function shortText(value: ShownValue): string {
  if (!isWhole(value)) return 'bytes' in value ? blobText(value.bytes) : `${visibleText(value.start, Infinity)} …`;
  if (isTagged(value, 'base64')) {
    const bytes = Math.floor((value.base64.replaceAll('=', '').length * 3) / 4);
    if (bytes > MAX_BLOB_BYTES) return blobText(bytes);
  }
  return visibleText(wholeText(value), MAX_LENGTH);
}
