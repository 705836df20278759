/**
 * Encodes batches of recorded statements, for a temporary file or another thread. A batch is the size of a JSON text (32 bits), that
 * text, and then the byte arrays whose sizes it lists. Batches never outlive the process.
 */

import { decodeUtf8, encodeUtf8 } from '../../../base/lib/bytes.ts';
import type { JsonFormat } from '../rows/form.ts';
import { NO_KEY } from '../text/sql-text.ts';
import type { ReadJob } from './read-messages.ts';
import type { RecordedStatement } from './write-messages.ts';

const SIZE_BYTES = 4;

/** Appends bytes to the batch, and returns their size. */
type PutBytes = (bytes: Uint8Array) => number;
/** Returns the next byte array of the batch. */
type TakeBytes = (size: number) => Uint8Array;

/** Returns the parts of a batch. `previousJob` is the request of the statement before it, so that a script is stored only once. */
export function encodeBatch(statements: readonly RecordedStatement[], previousJob: ReadJob | undefined): Uint8Array[] {
  const arrays: Uint8Array[] = [];
  const put: PutBytes = bytes => {
    arrays.push(bytes);
    return bytes.length;
  };
  const fields = statements.map((statement, index) =>
    statementFields(statement, statements[index - 1]?.input.job ?? previousJob, put),
  );
  const json = encodeUtf8(JSON.stringify(fields));
  return [new Uint8Array(Uint32Array.of(json.length).buffer), json, ...arrays];
}

function statementFields({ input, check }: RecordedStatement, previousJob: ReadJob | undefined, put: PutBytes) {
  const { job, mode, offset, usedParameters, timeAndSeed, firstRowid, counters, flags, foreignKeyGuard } = input;
  return [
    job === previousJob ? null : jobFields(job, put),
    [
      mode,
      offset,
      usedParameters,
      flags,
      foreignKeyGuard,
      timeAndSeed.wallMs,
      put(timeAndSeed.seed),
      firstRowid ?? null,
    ],
    [counters.lastInsertId.toString(), counters.changes, counters.totalChanges],
    [check.resultDigest, check.changesDigest ?? null, check.rowid?.toString() ?? null],
  ] as const;
}

function jobFields({ sql, parameters, form, strictNames, storedValues, timeZone }: ReadJob, put: PutBytes) {
  return {
    sql: put(sql),
    parameters: parameters && { bytes: put(parameters.bytes), schema: parameters.schema },
    form: form && toTagged(form, put),
    strictNames,
    storedValues,
    timeZone,
  };
}

/** Decodes a batch. The byte arrays of its statements are views of `batch`. */
export function decodeBatch(batch: Uint8Array, previousJob: ReadJob | undefined): RecordedStatement[] {
  let position = SIZE_BYTES;
  const take: TakeBytes = size => batch.subarray(position, (position += size));
  const [size] = new Uint32Array(batch.slice(0, SIZE_BYTES).buffer);
  const statements = JSON.parse(decodeUtf8(take(size!))) as ReturnType<typeof statementFields>[];
  let job = previousJob!;
  return statements.map(([newJob, input, before, [resultDigest, changesDigest, rowid]]) => {
    if (newJob !== null) job = decodeJob(newJob, take);
    const [mode, offset, usedParameters, flags, foreignKeyGuard, wallMs, seedBytes, chosenRowid] = input;
    const firstRowid = chosenRowid ?? undefined;
    const timeAndSeed = { wallMs, seed: take(seedBytes) };
    const [lastInsertId, changes, totalChanges] = before;
    const counters = { lastInsertId: BigInt(lastInsertId), changes, totalChanges };
    return {
      input: { job, mode, offset, usedParameters, timeAndSeed, firstRowid, counters, flags, foreignKeyGuard },
      check: {
        resultDigest,
        changesDigest: changesDigest ?? undefined,
        rowid: rowid === null ? undefined : BigInt(rowid),
      },
    };
  });
}

function decodeJob(
  { sql, parameters, form, strictNames, storedValues, timeZone }: ReturnType<typeof jobFields>,
  take: TakeBytes,
): ReadJob {
  return {
    sql: take(sql),
    key: NO_KEY,
    strictNames,
    parameters: parameters && { bytes: take(parameters.bytes), schema: parameters.schema },
    form: form && (fromTagged(form, take) as JsonFormat),
    storedValues,
    timeZone,
    wallMs: 0,
  };
}

/** Plain data in a shape that JSON preserves. */
type TaggedValue =
  | { readonly type: 'plain'; readonly value: unknown }
  | { readonly type: 'number' | 'bigint'; readonly value: string }
  | { readonly type: 'bytes'; readonly value: number }
  | { readonly type: 'array' | 'map' | 'object'; readonly value: readonly (readonly [string, TaggedValue])[] };

function toTagged(value: unknown, put: PutBytes): TaggedValue {
  if (typeof value === 'bigint') return { type: 'bigint', value: String(value) };
  if (typeof value === 'number') return { type: 'number', value: Object.is(value, -0) ? '-0' : String(value) };
  if (typeof value !== 'object' || value === null) return { type: 'plain', value };
  if (ArrayBuffer.isView(value)) return { type: 'bytes', value: put(value as Uint8Array) };
  const entries = value instanceof Map ? [...(value as Map<string, unknown>)] : Object.entries(value);
  const type = value instanceof Map ? 'map' : Array.isArray(value) ? 'array' : 'object';
  return { type, value: entries.map(([key, item]) => [key, toTagged(item, put)]) };
}

function fromTagged({ type, value }: TaggedValue, take: TakeBytes): unknown {
  switch (type) {
    case 'plain':
      return value;
    case 'number':
      return Number(value);
    case 'bigint':
      return BigInt(value);
    case 'bytes':
      return take(value);
    case 'array':
      return value.map(([, item]) => fromTagged(item, take));
    case 'map':
      return new Map(value.map(([key, item]) => [key, fromTagged(item, take)]));
    case 'object':
      return Object.fromEntries(value.map(([key, item]) => [key, fromTagged(item, take)]));
  }
}
