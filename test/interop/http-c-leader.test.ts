/** HTTP on our node while the leader is a C node, which cannot serve forwarded requests. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ask, execute } from '../support/http/http.ts';
import { freeAddress, MixedCluster } from '../support/cluster/mixed-cluster.ts';
import { needPrograms } from '../support/cluster/peers.ts';
import { within } from '../support/wait.ts';
import { HranaClient } from '../support/http/websocket.ts';

const REASON = /runs C dqlite or a version without HTTP support: upgrade it, or transfer leadership to another node/;
const WRITE = { sql: 'CREATE TABLE t (a)' };
const BATCH = { batch: { steps: [{ stmt: WRITE }] } };
const POSTS: Readonly<Record<string, object>> = {
  '/app/query': WRITE,
  '/app/read': { sql: 'SELECT 1' },
  '/app/rows': { sql: 'SELECT 1' },
  '/app/execute': WRITE,
  '/app/batch': { statements: [WRITE] },
  '/app/v1/execute': { stmt: WRITE },
  '/app/v1/batch': BATCH,
  '/app/v2/pipeline': { requests: [execute(WRITE.sql)] },
  '/app/v3/pipeline': { requests: [execute(WRITE.sql)] },
  '/app/v3/cursor': BATCH,
  '/running': { end: '1' },
  '/cluster': { transfer: '0' },
};

test('HTTP requests that need the leader fail with the reason under a C leader, and work once dqlite-node leads', async t => {
  needPrograms('dqlite-demo');
  const http = await freeAddress();
  const cluster = await MixedCluster.start(t, ['c', 'ours'], ['--http', http]);
  const assertFails = async (path: string, question: Parameters<typeof ask>[2], status = 501): Promise<void> => {
    const answer = await within(ask(http, path, question), path);
    assert.equal(answer.status, status, `${path}: ${answer.text}`);
    assert.match(answer.text, REASON);
  };
  for (const [path, request] of Object.entries(POSTS)) await assertFails(path, { body: JSON.stringify(request) });
  await assertFails('/app/query', { body: JSON.stringify(WRITE), headers: { 'idempotency-key': 'key' } });
  await assertFails('/app/file', { method: 'PUT', body: new Uint8Array(8192) });
  const [{ id } = assert.fail()] = await cluster.admin.servers();
  for (const path of ['/app/file', '/databases', '/running', `/history?node=${id}`]) await assertFails(path, {});
  await assertFails('/ready', {}, 503);
  for (const path of ['/health', '/status', '/metrics', '/history', '/events', '/app/v3']) {
    assert.equal((await within(ask(http, path), path)).status, 200, path);
  }

  const client = new HranaClient(t, http);
  const closed = new Promise(resolve => client.socket.on('close', (_code, reason) => resolve(reason)));
  await client.send({ type: 'hello', jwt: null });
  assert.match(String(await within(closed, 'the end of the WebSocket')), REASON);

  await cluster.transfer(cluster.members[1]!);
  assert.equal((await ask(http, '/app/query', { body: JSON.stringify(WRITE) })).status, 200);
});
