/** The data and the clients of the benchmarks in `large.ts`. */

import { randomFillSync } from 'node:crypto';
import { readdirSync, statSync } from 'node:fs';
import path from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { connect, type Client } from '../../src/client/index.ts';
import type { NodeProcess } from './cluster.ts';

export const MIB: number = 2 ** 20;
/** Four rows fill a page. */
export const ROW_BYTES = 1000;
export const ROWS_PER_MIB = 1024;
const INSERT_ROWS = ROWS_PER_MIB;
const INSERT = `WITH RECURSIVE c (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM c WHERE i < ${INSERT_ROWS - 1})
  INSERT INTO item SELECT ?1 + i + 1, 0, substr(?2, i * ${ROW_BYTES} + 1, ${ROW_BYTES}) FROM c`;

export function open(nodes: readonly NodeProcess[], database = 'large.db'): Promise<Client> {
  return connect({ servers: nodes.map(({ address }) => address), database, maxConnections: 8 });
}

/** Inserts distinct, incompressible rows. Returns their number. */
export async function fill(db: Client, mib: number): Promise<number> {
  await db.exec('CREATE TABLE item (id INTEGER PRIMARY KEY, n INTEGER, data BLOB)');
  let rows = 0;
  const random = new Uint8Array(INSERT_ROWS * ROW_BYTES);
  for (; rows < mib * ROWS_PER_MIB; rows += INSERT_ROWS) await db.exec(INSERT, [rows, randomFillSync(random)]);
  return rows;
}

export const randomId = (rows: number): number => 1 + Math.floor(Math.random() * rows);

export async function readOne(db: Client, rows: number): Promise<void> {
  const id = randomId(rows);
  const [row] = await db.query<{ id: number; size: number }>('SELECT id, length(data) size FROM item WHERE id = ?', [
    id,
  ]);
  if (row?.id !== id || row.size !== ROW_BYTES) throw new Error(`row ${id} is missing or wrong`);
}

export async function updateOne(db: Client, rows: number): Promise<void> {
  await db.exec('UPDATE item SET n = n + 1 WHERE id = ?', [randomId(rows)]);
}

export function pageFileMib(directory: string): number {
  return Math.round(statSync(path.join(directory, 'pages')).size / MIB);
}

/** Resolves when closed segments of this total size have appeared in a data directory. */
export async function logGrowth(directory: string, mib: number): Promise<void> {
  const segments = (): string[] => readdirSync(directory).filter(name => /^\d{16}-\d{16}$/.test(name));
  const seen = new Set(segments());
  for (let bytes = 0; bytes < mib * MIB; await setTimeout(50)) {
    for (const name of segments()) {
      if (!seen.has(name)) bytes += statSync(path.join(directory, name), { throwIfNoEntry: false })?.size ?? 0;
      seen.add(name);
    }
  }
}
