/**
 * Statements whose compilation recurses on the native stack as deeply as SQLite's limits allow. As the entry point of a worker
 * thread, which has a larger stack, this file runs them and reports the results.
 */

import { isMainThread, parentPort } from 'node:worker_threads';
import type { SqlConnection } from './index.ts';
import { numbers, run, World, type Value } from './sqlite.test.helpers.ts';

/** A chain of columns, each generated from the previous one. The zeros make 1,000 of them exceed the module's own stack. */
export function generatedColumns(connection: SqlConnection, count: number): Value {
  const columns = Array.from({ length: count }, (_, i) => `c${i + 1} AS (c${i} + 1 + 0 + 0)`);
  run(connection, `CREATE TABLE g(c0, ${columns.join(', ')}); INSERT INTO g(c0) VALUES (0)`);
  return run(connection, `SELECT c${count} FROM g`)[0]![0]!;
}

/** A chain of tables in which a delete cascades from each table to the next. */
export function cascade(connection: SqlConnection, count: number): Value {
  const tables = Array.from(
    { length: count },
    (_, i) => `CREATE TABLE c${i}(id INTEGER PRIMARY KEY ${i === 0 ? '' : `REFERENCES c${i - 1} ON DELETE CASCADE`})`,
  );
  const rows = Array.from({ length: count }, (_, i) => `INSERT INTO c${i} VALUES (1)`);
  run(connection, `BEGIN; ${tables.join(';')}; ${rows.join(';')}; COMMIT`);
  run(connection, 'DELETE FROM c0');
  return run(connection, `SELECT count(*) FROM c${count - 1}`)[0]![0]!;
}

if (!isMainThread && parentPort !== null) {
  const world = await World.create();
  const results = [
    generatedColumns(world.connect(), 1000),
    cascade(world.connect(), 250),
    // Overwritten memory would show up here: in functions, collations or the file system.
    ...run(
      world.connect(),
      `SELECT count(*), printf('%X', max(value)), upper('x'), 'B' = 'b' COLLATE NOCASE FROM ${numbers(1000)}`,
    ),
    ...run(world.connect(), 'PRAGMA integrity_check'),
  ];
  parentPort.postMessage(results);
}
