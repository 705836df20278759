/**
 * A ticket service with a database per tenant. Each instance embeds a node. A job announces each new ticket.
 * ADDRESS is the address of this instance's node, and CLUSTER lists those of all instances, separated by commas. PORT is
 * the port of the service, and CONSOLE the address of the web console. Without WEBHOOK, the job only prints the ticket.
 * docs/guides/tenants.md has the commands to run it. It has no authentication, and listens only on this machine.
 */

import { once } from 'node:events';
import http from 'node:http';
import { json } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import { Node } from 'dqlite-node';
import { DatabasesError } from 'dqlite-node/client';
import { drizzle, live } from 'dqlite-node/drizzle';
import { desc, eq } from 'drizzle-orm';
import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';
import { enqueue, work } from './jobs.mjs';

const { ADDRESS: address = '127.0.0.1:9001', CLUSTER = address, PORT = '8080', CONSOLE, WEBHOOK } = process.env;
const MIGRATIONS = fileURLToPath(new URL('migrations', import.meta.url));

const ticket = sqliteTable('ticket', {
  id: integer().primaryKey(),
  title: text().notNull(),
  createdAt: integer('created_at', { mode: 'timestamp' }).notNull(),
  announcedAt: integer('announced_at', { mode: 'timestamp' }),
});

const options = { address, directory: `data-${PORT}`, join: CLUSTER.split(',') };
const node = await Node.start(CONSOLE === undefined ? options : { ...options, http: { address: CONSOLE } });
const tenants = await node.connectMany({ create: false, acquireTimeoutMs: 60_000 });
await tenants.cluster.bootstrap(); // does nothing if the cluster exists
await tenants.migrate(MIGRATIONS, { match: 'tenant-*' }).catch(error => {
  // One tenant that cannot be migrated must not keep the others offline.
  if (!(error instanceof DatabasesError) || error.remaining.length > 0) throw error;
  for (const failure of error.failed) console.error(`${failure.database} was not migrated: ${failure.error.message}`);
});

void work(tenants, 'tenant-*', async ({ db, key, payload, signal }) => {
  const body = JSON.stringify(payload);
  if (WEBHOOK === undefined) console.log(`job ${key}: ${body}`);
  else {
    const response = await fetch(WEBHOOK, { method: 'POST', headers: { 'idempotency-key': key }, body, signal });
    await response.body?.cancel();
    if (!response.ok) throw new Error(`the webhook returned ${response.status}`);
  }
  await drizzle(db).update(ticket).set({ announcedAt: new Date() }).where(eq(ticket.id, payload.id));
});

/** A client that retries with the same Idempotency-Key creates the ticket and its job only once. */
async function addTicket(db, request, response) {
  const { title } = (await json(request).catch(() => null)) ?? {};
  if (typeof title !== 'string') return void response.writeHead(400).write('expected {"title": "..."}');
  const key = request.headers['idempotency-key'] ?? crypto.randomUUID();
  const created = await db.once(key, async tx => {
    const [row] = await drizzle(tx).insert(ticket).values({ title, createdAt: new Date() }).returning();
    await enqueue(tx, { id: row.id, title });
    return row;
  });
  if (created.title !== title)
    return void response.writeHead(422).write('this Idempotency-Key belongs to another ticket');
  response.writeHead(201, { 'content-type': 'application/json' }).write(JSON.stringify(created));
}

/** Sends the latest tickets as server-sent events, and again after each change. */
async function streamTickets(db, response) {
  const left = new AbortController();
  const { signal } = left;
  response.on('close', () => left.abort());
  for await (const rows of live(drizzle(db).select().from(ticket).orderBy(desc(ticket.id)).limit(100), { signal })) {
    if (!response.headersSent) response.writeHead(200, { 'content-type': 'text/event-stream' });
    if (!response.write(`data: ${JSON.stringify(rows)}\n\n`)) await once(response, 'drain', { signal });
  }
}

async function route(request, response) {
  const [, tenant, path = ''] = /^\/([a-z0-9-]{1,40})(\/tickets)?$/.exec(request.url) ?? [];
  const name = `tenant-${tenant}`;
  const action = tenant && `${request.method} ${path}`.trim();
  if (action === 'PUT') await tenants.get(name, { create: true }).migrate(MIGRATIONS);
  else if (action === 'POST /tickets') await addTicket(tenants.get(name), request, response);
  else if (action === 'GET /tickets') await streamTickets(tenants.get(name), response);
  else response.writeHead(404);
}

const server = http.createServer(async (request, response) => {
  await route(request, response).catch(error => {
    const isMissing = (error.cause ?? error).sqliteName === 'SQLITE_CANTOPEN';
    if (!isMissing && !response.closed) console.error(error.message);
    if (!response.headersSent) response.writeHead(isMissing ? 404 : 503);
  });
  response.end();
});
server.listen(Number(PORT), '127.0.0.1', () => console.log(`ready http://127.0.0.1:${PORT}`));
