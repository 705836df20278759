// Pages get another copy of the package than routes, but use the same client.
import { sql } from 'dqlite-node/client';
import { connection } from 'next/server';
import { db } from '../../lib/db.js';

// oxlint-disable-next-line import/no-default-export -- Next.js requires it
export default async function Page() {
  await connection();
  const { answer } = await db.sql`SELECT ${sql`${6} * 7`} AS answer`.first();
  return `the answer is ${answer}`;
}
