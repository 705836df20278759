import { db as client } from './lib/db.js';
import { getDb } from './lib/embedded.js';

for (const db of [client, await getDb()]) console.log(JSON.stringify(await db.sql`SELECT 1 AS a`));
process.exit(0);
