/**
 * Writes text fields (wire spec section 2.1), which are NUL-terminated and padded. An embedded NUL would end the text early,
 * and the receiver would misread all later fields. `writeText` therefore rejects a NUL, and `writeTextUntilNul` writes only
 * the bytes before it.
 */

import type { ByteWriter } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';

/** Throws `DqliteError` USAGE if the text has a NUL. */
export function writeText(writer: ByteWriter, text: Uint8Array): void {
  if (text.includes(0)) {
    throw new DqliteError('USAGE', 'text that contains a NUL character cannot be sent', {
      hint: 'Send it as a BLOB.',
    });
  }
  writer.textBytes(text);
}

/** Writes the text up to its first NUL, as C dqlite does with strings from SQLite. */
export function writeTextUntilNul(writer: ByteWriter, text: Uint8Array): void {
  const end = text.indexOf(0);
  writer.textBytes(end === -1 ? text : text.subarray(0, end));
}
