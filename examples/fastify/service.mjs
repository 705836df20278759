/**
 * A service with three instances, each with a node of the database. Users, members and probes share one HTTPS port.
 * ADDRESS is that of the instance, such as 10.0.0.1:8443, and CLUSTER has those of all instances, separated by commas.
 */

import { readFileSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';
import Fastify from 'fastify';
import { Node } from 'dqlite-node';

const { ADDRESS: address, CLUSTER: cluster } = process.env;
const read = name => readFileSync(name, 'utf8');
const tls = { cert: read('node.crt'), key: read('node.key'), ca: read('ca.crt') };

const app = Fastify({ https: { ...tls, requestCert: true, rejectUnauthorized: false } });
let isReady = false;
app.get('/health', (_request, reply) => reply.code(isReady ? 200 : 503).send());
app.get('/cluster', () => node.status()); // in a rolling restart, continue when `isHealthy` is true
app.get('/notes', () => db.sql`SELECT id, text FROM note ORDER BY id`);
app.post('/notes', async ({ body }, reply) => {
  const [note] = await db.sql`INSERT INTO note (text) VALUES (${body.text}) RETURNING id, text`;
  return reply.code(201).send(note);
});
await app.listen({ host: '0.0.0.0', port: Number(new URL(`https://${address}`).port) });

// --- The database -------------------------------------------------------------------------------------------------

const node = await Node.start({
  ...{ address, directory: 'data', join: cluster.split(','), server: app.server, tls },
  onFailure: error => {
    console.error('the database node has stopped', error);
    process.exit(1);
  },
});
const db = await node.connect('notes.db', { acquireTimeoutMs: 60_000 }); // allows for the other instances to start
await db.cluster.bootstrap(); // does nothing if the cluster exists
await db.migrate(`${import.meta.dirname}/migrations`);
isReady = true;

process.once('SIGTERM', async () => {
  isReady = false;
  await setTimeout(5000); // until the load balancer has noticed, and the last requests are answered
  await node.close();
  await app.close();
});
