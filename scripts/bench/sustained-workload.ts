/** A large table with random keys and secondary indexes, and writes and reads that arrive at a fixed rate. */

import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Database, Statements } from './database.ts';
import { between, series } from './generators.ts';
import type { Invariants } from './mixes/mix.ts';

export const ROWS_PER_MEGABYTE = 1700;
/** Writes per second. There are as many reads. */
export const RATE = 150;
/** Each write adds 1 to both totals. */
export const INVARIANTS: Invariants = {
  totals: 'SELECT count(*) AS count, sum(edits) AS edits FROM doc',
  conditions: {},
};

const ROWS_PER_OWNER = 5;
export const SCORES = 1_000_000;
const BODY_BYTES = 224;
const LOAD_BATCHES = 25;
const MODULUS = 2_147_483_647;
const KEY_SQL = `(n * 1103515245 % ${MODULUS}) || '-' || (n * 48271 % ${MODULUS}) || '-' || n`;
const keyOf = (n: bigint): string => `${(n * 1103515245n) % BigInt(MODULUS)}-${(n * 48271n) % BigInt(MODULUS)}-${n}`;

/** Random hexadecimal text, which compresses to half its size at best. */
const BODY_SQL = {
  sqlite: `hex(randomblob(${BODY_BYTES}))`,
  postgres: Array.from({ length: BODY_BYTES / 32 }, (_, i) => `encode(sha256(int8send(n * 7 + ${i})), 'hex')`).join(
    ' || ',
  ),
};

export async function loadRows(db: Database, dialect: 'sqlite' | 'postgres', rows: number): Promise<void> {
  const batchRows = rows / LOAD_BATCHES;
  const insertBatch = (batch: number): Promise<unknown> =>
    db.script(`${series(batch * batchRows + 1, (batch + 1) * batchRows)}
      INSERT INTO doc (key, owner, score, edits, body)
      SELECT ${KEY_SQL}, n * 7919 % ${rows / ROWS_PER_OWNER}, n * 104729 % ${SCORES}, 0, ${BODY_SQL[dialect]} FROM g`);
  await db.script(
    'CREATE TABLE doc (id $ID, key TEXT NOT NULL, owner INTEGER, score INTEGER, edits INTEGER, body TEXT)',
  );
  for (let batch = 0; batch < LOAD_BATCHES - 1; batch++) await insertBatch(batch);
  await db.script('CREATE UNIQUE INDEX doc_key ON doc (key)');
  await db.script('CREATE INDEX doc_owner ON doc (owner)');
  await db.script('CREATE INDEX doc_score ON doc (score)');
  // A new index has full pages. The last batch splits most of them, as in a database that has been in use.
  await insertBatch(LOAD_BATCHES - 1);
  if (dialect === 'postgres') await db.script('VACUUM ANALYZE');
}

export function insertRow(on: Statements, rows: number): Promise<number> {
  return on.exec(
    'INSERT INTO doc (key, owner, score, edits, body) VALUES (?, ?, ?, 0, ?)',
    `${between(0, MODULUS)}-${randomBytes(9).toString('hex')}`,
    between(0, rows / ROWS_PER_OWNER),
    between(0, SCORES),
    randomBytes(BODY_BYTES).toString('hex'),
  );
}

function write(db: Database, rows: number): Promise<unknown> {
  const key = keyOf(BigInt(between(1, rows)));
  return db.transaction(async tx => {
    await tx.exec('UPDATE doc SET score = ?, edits = edits + 1 WHERE key = ?', between(0, SCORES), key);
    await insertRow(tx, rows);
  });
}

function read(db: Database, rows: number): Promise<unknown> {
  return db.query('SELECT key, score FROM doc WHERE owner = ?', between(0, rows / ROWS_PER_OWNER));
}

/** Milliseconds, in the order in which the calls were scheduled. Typed arrays add no garbage collection pauses. */
export interface Timings {
  /** Latencies count from the scheduled start, which avoids coordinated omission. */
  readonly writes: Float64Array;
  readonly reads: Float64Array;
  /** For each write, the time since the previous completion of any write. */
  readonly stalls: Float64Array;
}

/** Starts each call on schedule, even if earlier ones are pending. Throws if a call fails. */
export async function offerLoad(db: Database, rows: number, seconds: number): Promise<Timings> {
  const count = Math.ceil(RATE * seconds);
  const timings = { writes: new Float64Array(count), reads: new Float64Array(count), stalls: new Float64Array(count) };
  const startMs = performance.now();
  let lastWriteMs = startMs;
  const timeWrite = async (index: number, dueMs: number): Promise<void> => {
    await write(db, rows);
    const doneMs = performance.now();
    timings.writes[index] = doneMs - dueMs;
    timings.stalls[index] = doneMs - lastWriteMs;
    lastWriteMs = doneMs;
  };
  const timeRead = async (index: number, dueMs: number): Promise<void> => {
    await read(db, rows);
    timings.reads[index] = performance.now() - dueMs;
  };
  const pending = new Set<Promise<unknown>>();
  const errors: unknown[] = [];
  for (let slot = 0; slot < 2 * count && errors.length === 0; slot++) {
    const dueMs = startMs + (1000 * slot) / (2 * RATE);
    while (performance.now() < dueMs) await sleep(1);
    const timeCall = slot % 2 === 0 ? timeWrite : timeRead;
    const call: Promise<unknown> = timeCall(slot >> 1, dueMs)
      .catch((error: unknown) => errors.push(error))
      .finally(() => pending.delete(call));
    pending.add(call);
  }
  await Promise.all(pending);
  if (errors.length > 0) throw errors[0];
  return timings;
}
