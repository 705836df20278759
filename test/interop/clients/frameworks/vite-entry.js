import { getDb } from './lib/db.js';
import { getDb as getEmbedded } from './lib/embedded.js';

for (const db of [await getDb(), await getEmbedded()]) console.log(JSON.stringify(await db.sql`SELECT 1 AS a`));
process.exit(0);
