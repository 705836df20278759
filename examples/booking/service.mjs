/**
 * A theatre sells seats. The service runs as three instances behind a load balancer, and each embeds a database node.
 * The DQLITE_* variables of docs/guides/embedding.md configure the node, or `--dev` runs a single one. PORT is for users.
 * docs/guides/multiple-instances.md explains `once`, and docs/guides/jobs.md the queues.
 */

import http from 'node:http';
import { setTimeout } from 'node:timers/promises';
import { embed } from 'dqlite-node';
import { defineQueue } from 'dqlite-node/jobs';

const { PORT: port = '8080', DRAIN_MS = '5000', REPORT_CRON = '5 0 * * *' } = process.env;

const database = embed({
  database: 'theatre.db',
  migrations: `${import.meta.dirname}/migrations`,
  development: process.argv.includes('--dev'),
});
await database.start();
const { client: db, node } = database;
const replica = await node.connect('theatre.db', { reads: 'local' });
const receipts = defineQueue('receipt');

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
  db.once(`payment ${key}`, async tx => {
    const { id } = await tx.sql`INSERT INTO payment (seat, cents) VALUES (${seat}, ${cents}) RETURNING id`.first();
    await receipts.add(tx, { payment: id });
    return { id };
  });

/** `after`: the token of the user's last write, which may have gone to another instance. */
const seatsOf = (guest, after) =>
  replica.sql`SELECT number FROM seat WHERE guest = ${guest} ORDER BY number`.with({ after });

// --- Background jobs -------------------------------------------------------------------------------------------------

async function sendReceipt({ payment }, job) {
  // An email would be sent here. That can happen twice after a crash, so give its provider `job.id` as an idempotency key.
  await db.transaction(async tx => {
    await job.complete(tx);
    await tx.sql`INSERT INTO receipt (payment) VALUES (${payment})`;
  });
}

const report = (_, job) =>
  db.transaction(async tx => {
    await job.complete(tx);
    await tx.sql`INSERT INTO report SELECT date('now', '-1 day'), count(*), coalesce(sum(cents), 0) FROM payment`;
  });

const workers = [receipts.work(db, sendReceipt), defineQueue('report').work(db, report, { cron: REPORT_CRON })];
let isStopping = false;

// --- HTTP ------------------------------------------------------------------------------------------------------------

async function answer(request) {
  const { method, url, headers } = request;
  const { pathname, searchParams } = new URL(url, 'http://localhost');
  switch (`${method} ${pathname}`) {
    case 'GET /health':
      return { status: isStopping ? 503 : 200 };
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
  isStopping = true;
  await setTimeout(Number(DRAIN_MS)); // until the load balancer has noticed
  server.close();
  server.closeIdleConnections();
  await Promise.all(workers.map(worker => worker.stop()));
  await database.stop(); // waits for running calls, and hands over leadership
});
