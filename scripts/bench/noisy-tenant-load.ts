/** The noisy tenant of `noisy-tenant.ts`. It has its own process, so that its work does not delay the measuring client. */

import { connect } from '../../src/client/index.ts';
import { repeat } from './plan.ts';

const REPORTS = 8;
const LIVE_QUERIES = 1000;
const ROWS = 50_000;

const [address, database] = process.argv.slice(2) as [string, string];
const db = await connect({ servers: [address], database, maxConnections: 2 * REPORTS });
const counts = { bulkWrites: 0, liveResults: 0 };
export type NoiseCounts = typeof counts;

/** Rewrites 10 MB, and changes the result of every live query. */
async function bulkWrite(): Promise<void> {
  await db.sql`REPLACE INTO item WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < ${ROWS})
    SELECT n, ${counts.bulkWrites}, randomblob(200) FROM s`;
  counts.bulkWrites++;
}

async function report(_caller: number, number: number): Promise<void> {
  try {
    // Each has a new SQL string, so that the server cannot know that it is slow.
    await db.query(`SELECT count(*) FROM item a, item b, item c WHERE a.id + b.id + c.id > ${number}`);
  } catch (error) {
    // The server ends a report at its time limit, or when it keeps too many old pages.
    if (!/^SQLITE_(?:INTERRUPT|ABORT)/.test((error as { sqliteName?: string }).sqliteName ?? '')) throw error;
  }
}

/** Resolves with the first result, and keeps counting the later ones. */
async function subscribe(_caller: number, number: number): Promise<void> {
  const results = db.sql`SELECT id, round FROM item WHERE id > ${(number * ROWS) / LIVE_QUERIES} LIMIT 20`.live();
  await results.next();
  void (async () => {
    for await (const _rows of results) counts.liveResults++;
  })();
}

await db.exec('CREATE TABLE item (id INTEGER PRIMARY KEY, round INTEGER, body BLOB)');
await bulkWrite();
await repeat(16, { calls: LIVE_QUERIES }, subscribe);
void repeat(REPORTS, {}, report);
void repeat(1, {}, bulkWrite);
process.on('message', () => process.send!(counts)).on('disconnect', () => process.exit());
process.send!(counts);
