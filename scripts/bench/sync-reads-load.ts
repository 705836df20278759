/** An instance for the benchmark `sync-reads`. It answers each `ReadsRequest`. */

import { setImmediate as nextCallback } from 'node:timers/promises';
import Database from '../../src/drivers/sync/index.ts';
import type { ReadMode } from '../../src/drivers/sync/replicated/options.ts';
import { answerRequests } from './load-process.ts';

export interface ReadsRequest {
  readonly mode: ReadMode;
  readonly readsPerCallback: number;
  readonly seconds: number;
}

const ROWS = 10_000;

new Database('reads.db').exec(`CREATE TABLE IF NOT EXISTS item (id INTEGER PRIMARY KEY, name TEXT);
  INSERT OR IGNORE INTO item WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${ROWS})
  SELECT i, 'item ' || i FROM n`);
const prepare = (reads: ReadMode): Database.Statement<[number]> =>
  new Database('reads.db', { reads }).prepare<[number]>('SELECT * FROM item WHERE id = ?');
const statements = { confirmed: prepare('confirmed'), leader: prepare('leader'), local: prepare('local') };

/** Returns the mean time that the reads of one callback take, in microseconds. */
async function measure({ mode, readsPerCallback, seconds }: ReadsRequest): Promise<number> {
  const endMs = performance.now() + seconds * 1000;
  let [key, callbacks, readingMs] = [0, 0, 0];
  do {
    await nextCallback();
    const startMs = performance.now();
    for (let i = 0; i < readsPerCallback; i++) {
      key = (key + 7919) % ROWS;
      if (statements[mode].get(key + 1) === undefined) throw new Error(`row ${key + 1} is missing`);
    }
    readingMs += performance.now() - startMs;
    callbacks++;
  } while (performance.now() < endMs);
  return (1000 * readingMs) / callbacks;
}

await answerRequests(measure);
process.exit();
