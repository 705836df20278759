/** Metrics, status and slow statements. */

import assert from 'node:assert/strict';
import http from 'node:http';
import { test } from 'node:test';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { ask, execute, results } from '../../support/http/http.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

/** Returns the value of a sample, or undefined if it is missing. */
function sample(text: string, name: string): number | undefined {
  const line = text.split('\n').find(candidate => candidate.startsWith(`${name} `));
  return line === undefined ? undefined : Number(line.slice(name.length + 1));
}

test('/metrics counts activity and /status describes the cluster', async t => {
  const cluster = await TestCluster.start(t, 3, { http: { address: '127.0.0.1:0' } });
  const leader = await cluster.leader();
  const address = leader.node.httpAddress!;
  await results(address, execute('CREATE TABLE t (a)'), execute('INSERT INTO t VALUES (1)'));
  const { text, headers } = await ask(address, '/metrics');
  assert.match(headers['content-type']!, /version=0\.0\.4/);
  assert.equal(sample(text, 'dqlite_leader'), 1);
  assert.ok(sample(text, 'dqlite_statement_duration_seconds_count')! >= 2);
  assert.ok(sample(text, 'dqlite_commit_duration_seconds_count')! >= 2);
  assert.ok(sample(text, 'dqlite_log_write_duration_seconds_sum')! > 0);
  assert.equal(text.match(/^dqlite_member_up\{.*\} 1$/gm)?.length, 2);
  const follower = await cluster.follower();
  const other = await ask(follower.node.httpAddress!, '/metrics');
  assert.equal(sample(other.text, 'dqlite_leader'), 0);
  const status = JSON.parse((await ask(follower.node.httpAddress!, '/status')).text) as Record<string, unknown>;
  assert.deepEqual([status['isHealthy'], (status['members'] as unknown[]).length], [true, 3]);
});

test('slow statements are logged, without their parameters', async t => {
  const node = await TestNode.start({ http: { address: '127.0.0.1:0' }, slowStatementMs: 0 });
  t.after(() => node.close());
  await results(node.node.httpAddress!, execute('SELECT ?', { type: 'text', value: 'secret' }));
  const slow = node.log.find(({ message }) => message === 'a slow statement');
  assert.deepEqual(Object.keys(slow!.fields), ['ms', 'database', 'sql']);
  assert.equal((slow!.fields as { database: string }).database, 'app');
  assert.equal((slow!.fields as { sql: string }).sql, 'SELECT ?');
});

test('HEAD returns the same response as GET, without the body', async t => {
  const node = await TestNode.start({ http: { address: '127.0.0.1:0' } });
  t.after(() => node.close());
  const address = node.node.httpAddress!;
  await results(address, execute('CREATE TABLE t (a)'));
  // /status reports durations and disk usage. Stop the clock, and retry if the length still changes around HEAD.
  node.host.clock.freeze();
  for (const path of ['/health', '/ready', '/status', '/app/file', '/v3']) {
    await until(async () => {
      const before = await ask(address, path);
      const head = await ask(address, path, { method: 'HEAD' });
      assert.deepEqual([head.status, head.text], [200, ''], path);
      if ((await ask(address, path)).headers['content-length'] !== before.headers['content-length']) return false;
      assert.equal(head.headers['content-length'], before.headers['content-length'], path);
      return true;
    }, `${path} is stable`);
  }
  node.host.clock.thaw();
  assert.equal((await ask(address, '/app/nothing', { method: 'HEAD' })).status, 404);
});

test('stopping a node loses no request on keep-alive connections', async t => {
  const node = await TestNode.start({ directory: temporaryDirectory(t), http: { address: '127.0.0.1:0' } });
  const [host, port] = node.node.httpAddress!.split(':');
  const agent = new http.Agent({ keepAlive: true, maxSockets: 1 });
  t.after(() => agent.destroy());
  const get = (path: string): Promise<http.IncomingMessage> =>
    new Promise((resolve, reject) => {
      http.get({ host, port, path, agent }, response => resolve(response.resume())).on('error', reject);
    });
  const before = await get('/metrics');
  assert.deepEqual([before.headers.connection, before.headers['keep-alive']], ['keep-alive', 'timeout=620']);
  const closed = node.node.close();
  const after = await get('/metrics');
  assert.deepEqual([after.statusCode, after.headers.connection], [200, 'close']);
  await closed;
});

test('a stopping node answers every request from clients that keep opening new connections', async t => {
  const node = await TestNode.start({ directory: temporaryDirectory(t), http: { address: '127.0.0.1:0' } });
  const address = node.node.httpAddress!;
  let answered = 0;
  const clients = Array.from({ length: 20 }, async () => {
    for (;;) {
      const { status } = await ask(address, '/app/query', { body: '{"sql":"SELECT 1"}' });
      assert.equal(status, 200);
      answered++;
    }
  });
  const ends = clients.map(client => client.catch((error: NodeJS.ErrnoException) => error.code));
  await until(() => answered > 100, 'all clients are at work');
  await node.node.close();
  assert.deepEqual(new Set(await Promise.all(ends)), new Set(['ECONNREFUSED']));
});

test('a stopping node finishes its in-flight requests', async t => {
  // The read must run on a runner, or it would end before the node could be stopped.
  const engine = { maxFastMs: 0 };
  const node = await TestNode.start({ directory: temporaryDirectory(t), http: { address: '127.0.0.1:0' }, engine });
  const slow = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 20000) SELECT n FROM s';
  const answer = results(node.node.httpAddress!, execute(slow));
  await until(() => node.engine.streams.size > 0, 'rows are being written');
  await node.node.close();
  assert.equal((await answer)[0]?.type, 'ok');
});
