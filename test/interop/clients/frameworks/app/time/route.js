import { db } from '../../lib/db.js';

export async function GET() {
  return Response.json(await db.sql`SELECT datetime() AS time`.first());
}
