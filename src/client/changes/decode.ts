/** Decodes an EVENT response (wire spec section 3.30). */

import { uint32At, WORD_SIZE } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { responseType, STORED_ROWS_SCHEMA, type EventHeader } from '../../protocol/wire/index.ts';
import type { AnswerOf } from '../transport/connection.ts';
import { RowDecoder, type RowFormat } from '../values/row-decoder.ts';
import type { RowChange, ChangeEvent } from './types.ts';

const KINDS: Readonly<Record<string, RowChange['kind']>> = { i: 'insert', u: 'update', d: 'delete' };

/** Throws DqliteError PROTOCOL, or RangeError for a value that the format cannot represent. */
export function decodeEvent({ json, rows }: AnswerOf<'event'>, format: RowFormat): ChangeEvent {
  try {
    const header = JSON.parse(json) as EventHeader;
    const { position, reset = false, partial = false, merged = false, schema = [], tables = [] } = header;
    return { position, changes: changesOf(tables, rows, format), reset, partial, merged, schema: [...schema] };
  } catch (cause) {
    if (cause instanceof RangeError) throw cause;
    throw new DqliteError('PROTOCOL', 'the server sent an invalid change event', { cause });
  }
}

function changesOf(tables: NonNullable<EventHeader['tables']>, bytes: Uint8Array, format: RowFormat): RowChange[] {
  const changes: RowChange[] = [];
  let offset = 0;
  const rowSet = (asArrays: boolean): RowDecoder | undefined => {
    const start = offset + WORD_SIZE;
    offset = start + uint32At(bytes, offset);
    if (offset === start) return undefined;
    const decoder = new RowDecoder({ ...format, asArrays }, undefined);
    decoder.begin({ type: responseType.rows, schema: STORED_ROWS_SCHEMA, body: bytes.subarray(start, offset) });
    return decoder;
  };
  for (const { name: table, kinds } of tables) {
    const [deletedKeys, keys, oldRows, newRows] = [rowSet(true), rowSet(true), rowSet(false), rowSet(false)];
    for (const letter of kinds) {
      const kind = KINDS[letter]!;
      const key = (kind === 'delete' ? deletedKeys : keys)!.row();
      const before = kind === 'insert' ? undefined : oldRows!.row();
      const after = kind === 'delete' ? undefined : newRows!.row();
      changes.push({ table, kind, key, before, after } as RowChange);
    }
  }
  return changes;
}
