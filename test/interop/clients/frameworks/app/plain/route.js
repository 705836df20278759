// No global variable: each hot reload opens another client.
import { connect } from 'dqlite-node/client';

let client;

export async function GET() {
  const db = await (client ??= connect({ servers: [process.env.DQLITE_SERVERS], database: 'plain' }));
  return Response.json(await db.sql`SELECT 'edit 0' AS text`.first());
}
