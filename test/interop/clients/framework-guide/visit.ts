import { DrizzleQueryError, sql } from 'drizzle-orm';
import { database, db } from './db.js';

const { client } = database;

const VERSION = 'first';
const pause = (ms: number) => new Promise(resolve => setTimeout(resolve, ms));

/** Stands for work that continues while the instance shuts down. */
export async function writeLater() {
  await pause(1500);
  await client.exec("INSERT INTO event VALUES ('late')");
}

export async function respond(action: string | null | undefined) {
  if (action === 'version')
    return { version: VERSION, ...(await client.query('SELECT count(*) AS count FROM event').first()) };
  if (action !== 'write' && action !== 'slow') return visit();
  await client.exec('INSERT INTO event VALUES (?)', [action]);
  if (action === 'slow') await pause(8000);
  return {};
}

/** The long read needs another thread, REGEXP another package, and `instanceof` a single copy of Drizzle. */
async function visit() {
  await db.run(sql`INSERT INTO visit VALUES (datetime())`);
  await client.query('WITH c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c LIMIT 2000000) SELECT sum(i) FROM c');
  const error = await db.run(sql`SELECT * FROM missing`).catch((reason: unknown) => reason);
  const row = await client.query("SELECT count(*) AS count, 'ab' REGEXP 'a.' AS matches FROM visit").first();
  return { ...row, isDrizzleError: error instanceof DrizzleQueryError };
}
