import { DrizzleQueryError, sql } from 'drizzle-orm';
import { database, db } from './db.js';

const { client } = database;

/** The long read needs another thread, REGEXP another package, and `instanceof` a single copy of Drizzle. */
export async function visit() {
  await db.run(sql`INSERT INTO visit VALUES (datetime())`);
  await client.query('WITH c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c LIMIT 2000000) SELECT sum(i) FROM c');
  const error = await db.run(sql`SELECT * FROM missing`).catch((reason: unknown) => reason);
  const row = await client.query("SELECT count(*) AS count, 'ab' REGEXP 'a.' AS matches FROM visit").first();
  return { ...row, isDrizzleError: error instanceof DrizzleQueryError };
}
