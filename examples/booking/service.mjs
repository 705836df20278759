/**
 * A theatre sells seats. The service runs as three instances behind a load balancer, each with a node of the database.
 * ADDRESS is that of the instance's node, such as 10.0.0.1:9001. CLUSTER has those of all instances, separated by commas.
 * PORT is for users, and SECRET_FILE has the secret of the cluster. docs/guides/multiple-instances.md explains what comes from `db`.
 */

import http from 'node:http';
import { setTimeout } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { Node } from 'dqlite-node';

const {
  ADDRESS: address,
  CLUSTER: cluster,
  PORT: port = '8080',
  SECRET_FILE: secretFile,
  DRAIN_MS = '5000',
} = process.env;

const node = await Node.start({
  ...{ address, directory: 'data', join: cluster.split(','), secretFile },
  onFailure: error => {
    console.error('the database node has stopped', error);
    process.exit(1);
  },
});
const patience = { acquireTimeoutMs: 60_000, busyTimeoutMs: 60_000 };
const db = await node.connect('theatre.db', patience);
/** Reads this instance's own copy. */
const near = await node.connect('theatre.db', { ...patience, reads: 'local' });

// --- The start: all instances do this, and each migration is applied once --------------------------------------------

await db.cluster.bootstrap(); // does nothing if the cluster exists
await db.migrate(fileURLToPath(new URL('migrations', import.meta.url)));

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
  near.sql`SELECT number FROM seat WHERE guest = ${guest} ORDER BY number`.with({ after });

// --- The job of each night -------------------------------------------------------------------------------------------

async function report() {
  const day = new Date(Date.now() - 86_400_000).toISOString().slice(0, 10);
  // One instance works, the others wait, and find that it is done. What must not happen twice is marked with `once`.
  await db.lock('report', () =>
    db.once(`report ${day}`, async tx => {
      await tx.sql`INSERT INTO report SELECT ${day}, count(*), coalesce(sum(cents), 0) FROM payment`;
    }),
  );
}

const stopping = new AbortController();

/** Looks every hour whether the day before has its report. */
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
    case 'GET /cluster': // in a rolling restart, go on when `isHealthy` is true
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
  await node.close(); // another node leads first, and running calls end
});
