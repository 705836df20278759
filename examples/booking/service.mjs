/**
 * A theatre sells seats. The service runs as three instances behind a load balancer, and each embeds a database node.
 * The DQLITE_* variables of docs/guides/embedding.md configure the node, or `--dev` runs a single one. PORT is for users.
 * docs/guides/multiple-instances.md explains `once` and `lock`.
 */

import http from 'node:http';
import { setTimeout } from 'node:timers/promises';
import { embed } from 'dqlite-node';

const { PORT: port = '8080', DRAIN_MS = '5000' } = process.env;

const database = embed({
  database: 'theatre.db',
  migrations: `${import.meta.dirname}/migrations`,
  development: process.argv.includes('--dev'),
});
await database.start();
const { client: db, node } = database;
const replica = await node.connect('theatre.db', { reads: 'local' });

// --- What users do ---------------------------------------------------------------------------------------------------

/** The browser makes a key for each order, and sends it again if it gets no answer. */
const bookSeat = (key, { guest }) =>
  db.once(`seat ${key}`, async tx => {
    const seat = await tx.sql`SELECT number FROM seat WHERE guest IS NULL ORDER BY number LIMIT 1`.first();
    if (seat === undefined) return { error: 'sold out' };
    await tx.sql`UPDATE seat SET guest = ${guest} WHERE number = ${seat.number}`;
    return { seat: seat.number };
  });

const pay = (key, { seat, cents }) =>
  db.once(`payment ${key}`, tx =>
    tx.sql`INSERT INTO payment (seat, cents) VALUES (${seat}, ${cents}) RETURNING id`.first(),
  );

/** `after`: the token of the user's last write, which may have gone to another instance. */
const seatsOf = (guest, after) =>
  replica.sql`SELECT number FROM seat WHERE guest = ${guest} ORDER BY number`.with({ after });

// --- The job of each night -------------------------------------------------------------------------------------------

async function report() {
  const day = new Date(Date.now() - 86_400_000).toISOString().slice(0, 10);
  // The lock makes the other instances wait, and `once` keeps them from repeating the report.
  await db.lock('report', () =>
    db.once(`report ${day}`, async tx => {
      await tx.sql`INSERT INTO report SELECT ${day}, count(*), coalesce(sum(cents), 0) FROM payment`;
    }),
  );
}

const stopping = new AbortController();

/** Checks every hour that the previous day has its report. */
async function everyNight() {
  while (!stopping.signal.aborted) {
    await report().catch(error => stopping.signal.aborted || console.error('no report yet', error));
    await setTimeout(3_600_000, undefined, { signal: stopping.signal }).catch(() => {});
  }
}
const nights = everyNight();

// --- HTTP ------------------------------------------------------------------------------------------------------------

async function answer(request) {
  const { method, url, headers } = request;
  const { pathname, searchParams } = new URL(url, 'http://localhost');
  switch (`${method} ${pathname}`) {
    case 'GET /health':
      return { status: stopping.signal.aborted ? 503 : 200 };
    case 'GET /cluster': // in a rolling restart, continue when `isHealthy` is true
      return { body: await node.status() };
    case 'GET /seats': {
      const after = /\bseen=([^;]+)/.exec(headers.cookie ?? '')?.[1];
      return { body: await seatsOf(searchParams.get('guest'), after) };
    }
    case 'POST /seats':
    case 'POST /payments': {
      const { 'idempotency-key': key } = headers;
      if (key === undefined) return { status: 400, body: { error: 'an Idempotency-Key is needed' } };
      const order = JSON.parse(Buffer.concat(await request.toArray()).toString());
      const body = await (pathname === '/seats' ? bookSeat : pay)(key, order);
      return { status: 201, body, headers: { 'set-cookie': `seen=${await db.token()}` } };
    }
    default:
      return { status: 404 };
  }
}

const server = http.createServer(async (request, response) => {
  try {
    const { status = 200, body = {}, headers } = await answer(request);
    response.writeHead(status, { 'content-type': 'application/json', ...headers }).end(JSON.stringify(body));
  } catch (error) {
    console.error(error);
    response.writeHead(503).end();
  }
});
server.listen(Number(port));

process.once('SIGTERM', async () => {
  stopping.abort();
  await setTimeout(Number(DRAIN_MS)); // until the load balancer has noticed
  server.close();
  server.closeIdleConnections();
  await nights;
  await database.stop(); // waits for running calls, and hands over leadership
});
