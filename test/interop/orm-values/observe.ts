/** Runs the cases of one table through an ORM, and records what the application sees and what is stored. */

import { createHash } from 'node:crypto';
import type { Case } from './cases.ts';

/** An ORM on one driver (`test/interop/clients/orm-values`). Each function returns the value of column `v` in table `t_MAPPING`. */
export interface Driver {
  readonly readMethods: readonly string[];
  read(method: string, mapping: string, id: number): Promise<unknown>;
  insert(mapping: string, id: number, value: unknown): Promise<unknown>;
  update(mapping: string, id: number, value: unknown): Promise<unknown>;
  close(): Promise<void> | void;
}

/** Accesses the database without the ORM. Integers are returned as bigints. */
export interface Storage {
  /** Whether the cases of a table run concurrently. A transaction of libSQL does not wait for another. */
  readonly isConcurrent: boolean;
  batch(statements: string[]): Promise<unknown>;
  query(sql: string): Promise<readonly ArrayLike<unknown>[]>;
}

/** Descriptions of values. A step that was not run is `NONE`. */
export interface Observation {
  /** What the INSERT returned. */
  readonly inserted: string;
  readonly stored: string;
  readonly read: string;
  /** What the UPDATE that saves the read value returned. */
  readonly saved: string;
  readonly storedAgain: string;
  /** The message of the last step that threw. It is not compared. */
  readonly error: string | undefined;
}

const NONE = '-';
export const THROWS = 'throws';

export interface Step {
  readonly item: Case;
  readonly driver: Driver;
  readonly readMethod: string;
}

const MAX_SHOWN_BYTES = 64;
const MAX_MESSAGE_LENGTH = 200;

function describeBytes(bytes: Uint8Array): string {
  if (bytes.length <= MAX_SHOWN_BYTES) return Buffer.from(bytes).toString('hex');
  return `${bytes.length} bytes, SHA-1 ${createHash('sha1').update(bytes).digest('hex')}`;
}

const describeText = (text: string): string =>
  text.length <= MAX_SHOWN_BYTES ? JSON.stringify(text) : describeBytes(Buffer.from(text));

/** Returns the type and the content of a value. */
export function describe(value: unknown): string {
  if (value === null) return 'null';
  if (typeof value === 'string') return `string ${describeText(value)}`;
  if (typeof value === 'bigint' || typeof value === 'number') return `${typeof value} ${value}`;
  if (typeof value !== 'object') return `${typeof value} ${JSON.stringify(value)}`;
  if (value instanceof ArrayBuffer) return `ArrayBuffer ${describeBytes(new Uint8Array(value))}`;
  if (value instanceof Uint8Array) return `${value.constructor.name} ${describeBytes(value)}`;
  if (value instanceof Date) return `Date ${value.toJSON()}`;
  return `object ${describeText(JSON.stringify(value))}`;
}

/** Returns the storage class and the content of each row's value, by id. */
async function storedValues(storage: Storage, table: string): Promise<Map<number, string>> {
  const rows = await storage.query(`SELECT id, typeof(v), iif(typeof(v) = 'text', CAST(v AS BLOB), +v) FROM ${table}`);
  const contentOf = (storageClass: unknown, value: unknown): string => {
    if (storageClass === 'blob') return describeBytes(new Uint8Array(value as ArrayBuffer));
    // Latin-1 keeps every byte.
    return storageClass === 'text' ? describeText(Buffer.from(value as ArrayBuffer).toString('latin1')) : String(value);
  };
  return new Map(rows.map(row => [Number(row[0]), `${row[1] as string} ${contentOf(row[1], row[2])}`]));
}

export async function observe(storage: Storage, steps: readonly Step[]): Promise<Observation[]> {
  const { type, mapping } = steps[0]!.item;
  const table = `t_${mapping}`;
  const rows = steps.flatMap(({ item: { source } }, id) =>
    'literal' in source ? [`INSERT INTO ${table} VALUES (${id}, ${source.literal})`] : [],
  );
  const create = [`DROP TABLE IF EXISTS ${table}`, `CREATE TABLE ${table} (id INTEGER PRIMARY KEY, v ${type})`];
  await storage.batch([...create, ...rows]);
  // After a schema change, a connection of libSQL reports the old declared types once.
  for (const driver of new Set(steps.map(step => step.driver)))
    await driver.read('select', mapping, -1).catch(() => {});

  const errors: string[] = [];
  const forEachStep = async (work: (step: Step, id: number) => Promise<unknown> | undefined): Promise<string[]> => {
    const results: Promise<string>[] = [];
    for (const [id, step] of steps.entries()) {
      const result = work(step, id)?.then(describe, (error: Error) => {
        errors[id] = ((error.cause as Error | undefined) ?? error).message.slice(-MAX_MESSAGE_LENGTH);
        return THROWS;
      });
      results.push(result ?? Promise.resolve(NONE));
      if (!storage.isConcurrent) await result;
    }
    return Promise.all(results);
  };

  const inserted = await forEachStep(({ item: { source }, driver }, id) =>
    'input' in source ? driver.insert(mapping, id, source.input) : undefined,
  );
  const stored = await storedValues(storage, table);
  const values = new Map<number, unknown>();
  const read = await forEachStep(({ driver, readMethod }, id) =>
    stored.has(id) ? driver.read(readMethod, mapping, id).then(value => values.set(id, value).get(id)) : undefined,
  );
  const saved = await forEachStep(({ driver }, id) =>
    values.has(id) ? driver.update(mapping, id, values.get(id)) : undefined,
  );
  const storedAgain = await storedValues(storage, table);
  return steps.map((_, id) => ({
    inserted: inserted[id]!,
    stored: stored.get(id) ?? NONE,
    read: read[id]!,
    saved: saved[id]!,
    storedAgain: storedAgain.get(id) ?? NONE,
    error: errors[id],
  }));
}
