/**
 * Decodes FAILURE messages (wire spec sections 4.2 and 4.3). Usually the body has a code and a message. If a query fails after
 * its first row, however, C servers append the code and message to the rows already written, so the body is parsed backward. Only
 * the message's last word contains a NUL, so the message begins after the last NUL before that word. The word before the message
 * is the code, whose highest byte is always 0.
 */

import { DecodeError, ByteReader, WORD_SIZE, decodeUtf8, pad8, textLength } from '../../base/lib/bytes.ts';

export interface WireFailure {
  readonly code: number;
  readonly message: string;
  /** Set if the changes that the statement made before its error were kept. Requires the feature `keptRows`. */
  readonly keptRows?: true;
  /** Set if the request's first statement never started. Requires the feature `scripts`. */
  readonly notStarted?: true;
}

/** The schema number of a FAILURE response reports the request's effect. */
export const failureSchema = { plain: 0, keptRows: 1, notStarted: 2 } as const;

/** Throws `DecodeError` if the body does not end with a code and a text. */
export function decodeFailure(body: Uint8Array, schema = 0): WireFailure {
  const lastWord = body.length - WORD_SIZE;
  const length = lastWord < 0 ? -1 : textLength(body, lastWord, body.length);
  if (length === -1) throw new DecodeError('failure response without a message', Math.max(0, lastWord));
  const nul = lastWord === 0 ? -1 : body.lastIndexOf(0, lastWord - 1);
  if (nul === -1) throw new DecodeError('failure response without a code', 0);
  const start = pad8(nul + 1);
  const code = new ByteReader(body, start - WORD_SIZE).safeUint64('failure code');
  const message = decodeUtf8(body.subarray(start, lastWord + length));
  if (schema === failureSchema.notStarted) return { code, message, notStarted: true };
  return schema === failureSchema.keptRows ? { code, message, keptRows: true } : { code, message };
}
