/**
 * `cold-reads.js DIRECTORY MIB`
 *
 * Compares the synchronous driver with better-sqlite3 on a database that is much larger than their caches. Both have
 * the same pages and the same cache size. The operating system may have both files in its own cache.
 */

import { createRequire } from 'node:module';
import path from 'node:path';
import Database from '../../src/drivers/sync/index.ts';
import { median } from '../../test/support/median.ts';
import { freePort } from '../../test/support/ports.ts';
import { MIB, randomId, ROW_BYTES, ROWS_PER_MIB } from './large-data.ts';

const CACHE_MIB = 16;
const ROUNDS = 5;
const POINT_READS = 20_000;
const INSERT = `WITH RECURSIVE c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < ${ROWS_PER_MIB})
  INSERT INTO item (n, data) SELECT 1, randomblob(${ROW_BYTES}) FROM c`;

function openCopy(file: string): Database {
  const BetterSqlite3 = createRequire(import.meta.url)('better-sqlite3') as typeof Database;
  const db = new BetterSqlite3(file);
  db.pragma('journal_mode = WAL');
  db.pragma(`cache_size = ${-CACHE_MIB * 1024}`);
  return db;
}

function msOf(work: () => void): number {
  const startMs = performance.now();
  work();
  return performance.now() - startMs;
}

function measure(db: Database, rows: number): { pointUs: number; scanMs: number } {
  const point = db.prepare('SELECT * FROM item WHERE id = ?');
  const pointMs = msOf(() => {
    for (let i = 0; i < POINT_READS; i++) point.get(randomId(rows));
  });
  const scanMs = msOf(() => {
    if (db.prepare('SELECT sum(n) FROM item').pluck().get() !== rows) throw new Error('the scan has missed rows');
  });
  return { pointUs: (1000 * pointMs) / POINT_READS, scanMs };
}

/** Prints the medians of alternating rounds. */
async function compareColdReads(directory: string, mib: number): Promise<void> {
  // Fails before the slow part if the package is missing.
  openCopy(':memory:').close();
  const ours = new Database(path.join(directory, 'cold.db'), {
    address: `127.0.0.1:${await freePort()}`,
    directory: path.join(directory, 'node'),
    engine: { maxMemoryBytes: 512 * MIB, cacheBytes: CACHE_MIB * MIB },
  });
  ours.exec('CREATE TABLE item (id INTEGER PRIMARY KEY, n INTEGER, data BLOB)');
  for (let filled = 0; filled < mib; filled++) ours.exec(INSERT);
  const copy = path.join(directory, 'copy.db');
  await ours.backup(copy);
  const databases = Object.entries({ 'dqlite-node': ours, 'better-sqlite3': openCopy(copy) });
  const rounds = Array.from({ length: ROUNDS }, () => databases.map(([, db]) => measure(db, mib * ROWS_PER_MIB)));
  console.log(`${mib} MiB with a cache of ${CACHE_MIB} MiB, on Node.js ${process.versions.node}`);
  for (const [position, [name, db]] of databases.entries()) {
    const pointUs = median(rounds.map(round => round[position]!.pointUs));
    const scanMs = median(rounds.map(round => round[position]!.scanMs));
    console.log(`${name}: point read ${pointUs.toFixed(1)} µs; scan ${Math.round(scanMs)} ms`);
    db.close();
  }
}

await compareColdReads(process.argv[2]!, Number(process.argv[3]));
