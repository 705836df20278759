/** Idempotent writes and read-your-writes on a local replica, over HTTP. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodejsHost, type Clock } from '../../../src/base/host/index.ts';
import { TestCluster, type Member, type MemberOptions } from '../../support/cluster/cluster.ts';
import { SHORT_ELECTIONS } from '../../support/cluster/timing.ts';
import { ask, execute, httpNode, pipeline, results, valuesOf, type Answer } from '../../support/http/http.ts';
import { until, within } from '../../support/wait.ts';

const options = { http: { address: '127.0.0.1:0' } };

const post = (address: string, path: string, request: object, headers: Record<string, string> = {}): Promise<Answer> =>
  ask(address, path, { body: JSON.stringify(request), headers });

const rowsOf = ({ status, text }: Answer): unknown => {
  assert.equal(status, 200, text);
  return (JSON.parse(text) as { readonly rows: unknown }).rows;
};

test('a write with an Idempotency-Key takes effect once, and retries get the first response', async t => {
  const address = await httpNode(t);
  const send = (path: string, request: object, key: string): Promise<Answer> =>
    post(address, `/app/${path}`, request, { 'idempotency-key': key });
  const schema = { sql: 'CREATE TABLE t (a INTEGER PRIMARY KEY, b UNIQUE); INSERT INTO t (b) VALUES (1)' };
  const insert = { sql: 'INSERT INTO t (b) VALUES (?) RETURNING *', args: ['é"\n'] };
  const batch = { statements: ['INSERT INTO t (b) VALUES (2.0)', 'SELECT * FROM t'] };
  for (const [path, request] of Object.entries({ execute: schema, query: insert, batch })) {
    const first = await send(path, request, path);
    assert.equal(first.status, 200, first.text);
    assert.equal((await send(path, request, path)).text, first.text);
  }
  const count = async (): Promise<unknown> =>
    rowsOf(await send('query', { sql: 'SELECT count(*) FROM t' }, 'reads need no key'));
  assert.deepEqual(await count(), [[3]]);
  assert.equal((await send('query', { sql: 'DELETE FROM t' }, 'execute')).status, 422);
  assert.deepEqual(await count(), [[3]]);

  // A failed request can be retried.
  const taken = { statements: ['INSERT INTO t (b) VALUES (3)', 'INSERT INTO t (b) VALUES (1)'] };
  assert.match((await send('batch', taken, 'new')).text, /statement 2: UNIQUE constraint failed/);
  assert.equal((await send('query', insert, 'new')).status, 400);
  assert.equal((await send('query', { sql: 'INSERT INTO t (b) VALUES (3)' }, 'new')).status, 200);
  for (const sql of ['BEGIN; DELETE FROM t', 'DELETE FROM t; COMMIT']) {
    assert.match((await send('execute', { sql }, 'own')).text, /runs as one transaction/);
  }
  assert.match((await send('query', insert, 'é')).text, /ASCII/);
  assert.match((await send('rows', { ...insert, changes: true }, 'rows')).text, /send the write to \/query/);
  assert.deepEqual(await count(), [[4]]);
});

test('a reused key is rejected with 422 if the SQL or the values differ, however the JSON is written', async t => {
  const address = await httpNode(t);
  await post(address, '/app/execute', { sql: 'CREATE TABLE t (a, b)' });
  const send = async (key: string, body: string, path = 'query'): Promise<number> =>
    (await ask(address, `/app/${path}`, { body, headers: { 'idempotency-key': key } })).status;
  const positional = (args: string): string => `{"sql":"INSERT INTO t VALUES (?, ?)","args":${args}}`;
  const named = (args: string): string => `{ "args": ${args}, "sql": "INSERT INTO t VALUES (:a, :b)" }`;
  assert.equal(await send('one', positional('[1,"ab"]')), 200);
  for (const args of ['[ 1, "\\u0061b" ]', '[{"integer":"1"},"ab"]', '[true,"ab"]']) {
    assert.equal(await send('one', positional(args)), 200, args);
  }
  for (const args of ['[2,"ab"]', '["1","ab"]', '[{"real":1},"ab"]', '[1,{"base64":"YWI="}]', '[1,null]', '["ab",1]']) {
    assert.equal(await send('one', positional(args)), 422, args);
  }
  assert.equal(await send('one', `{"statements":[${positional('[1,"ab"]')}]}`, 'batch'), 422);
  assert.equal(await send('two', named('{"a":1,"b":2}')), 200);
  assert.equal(await send('two', named('{"b":2,"a":1}')), 200);
  assert.equal(await send('two', named('{"a":2,"b":1}')), 422);
  const sql = '"INSERT INTO t VALUES (3, 3)"';
  assert.equal(await send('three', `{"statements":[${sql}]}`, 'batch'), 200);
  assert.equal(await send('three', `{"statements":[{"sql":${sql},"args":[]}]}`, 'batch'), 200);
  assert.equal(await send('three', `{"statements":[${sql},${sql}]}`, 'batch'), 422);
  assert.deepEqual(rowsOf(await post(address, '/app/query', { sql: 'SELECT count(*) FROM t' })), [[3]]);

  // A node that stores no fingerprints has reused the key after it expired.
  await post(address, '/app/query', { sql: "UPDATE dqlite_once SET until = until + 90000 WHERE key = 'one'" });
  assert.equal(await send('one', positional('[5,5]')), 200);
  await post(address, '/app/query', { sql: 'UPDATE dqlite_once SET until = 1' });
  for (const key of ['four', 'five']) assert.equal(await send(key, positional('[4,4]')), 200);
  const expired = { sql: 'SELECT count(*) FROM dqlite_once WHERE until = 1' };
  assert.deepEqual(rowsOf(await post(address, '/app/query', expired)), [[0]]);
});

test('a counter incremented with idempotency keys stays exact across leader changes and partitions', async t => {
  const cluster = await TestCluster.start(t, 3, { ...options, ...SHORT_ELECTIONS });
  const addresses = cluster.members.map(({ node }) => node.httpAddress!);
  const client = await cluster.client('app');
  await client.exec('CREATE TABLE counter (n); INSERT INTO counter VALUES (0)');
  assert.equal(await client.once('shared', async tx => (await tx.exec('UPDATE counter SET n = 0')).rowsAffected), 1);
  const body = { sql: 'UPDATE counter SET n = n + 1' };
  assert.equal((await post(addresses[1]!, '/app/query', body, { 'idempotency-key': 'shared' })).text, '1');
  let acknowledged = 0;
  let isOver = false;
  const work = async (worker: number): Promise<void> => {
    for (let i = 0; !isOver; i++) {
      let answer: Answer | undefined;
      for (let turn = i; answer?.status !== 200; turn++) {
        const headers = { 'idempotency-key': `${worker} ${i}` };
        answer = await post(addresses[turn % 3]!, '/app/query', body, headers).catch(() => undefined);
      }
      acknowledged++;
    }
  };
  const working = Promise.all([1, 2, 3, 4].map(work));
  for (let change = 0; change < 6; change++) {
    const wanted = acknowledged + 20;
    await until(() => acknowledged >= wanted, 'the counter goes on', 60_000);
    const leader = await cluster.leader();
    if (change % 2 === 0) await leader.node.handover();
    else {
      cluster.isolate(leader);
      await cluster.leader(() => cluster.members.filter(member => member !== leader));
      cluster.mend();
    }
  }
  isOver = true;
  await working;
  assert.deepEqual(await client.query('SELECT n FROM counter'), [{ n: acknowledged }]);
});

test('a local read with a read token sees the write that issued the token', async t => {
  const cluster = await TestCluster.start(t, 3, { ...options, ...SHORT_ELECTIONS });
  const leader = await cluster.leader();
  const near = (await cluster.follower()).node.httpAddress!;
  const other = cluster.members.find(({ node }) => node !== leader.node && node.httpAddress !== near)!.node
    .httpAddress!;
  const created = await post(other, '/app/execute', { sql: 'CREATE TABLE t (a)' });
  const sql = 'SELECT count(*) AS local FROM t';
  const local = (seen: string): Record<string, string> => ({ 'dqlite-reads': 'local', 'dqlite-seen': seen });
  const tokenOf = ({ headers }: Answer): string => String(headers['dqlite-seen']);
  assert.match(tokenOf(created), /^[0-9a-f]{32}-\d+$/);
  const hasAsked = leader.net.await(sql);
  for (let i = 1; i <= 50; i++) {
    const token = tokenOf(await post(other, '/app/query', { sql: 'INSERT INTO t VALUES (1)' }));
    assert.deepEqual(rowsOf(await post(near, '/app/query', { sql }, local(token))), [[i]]);
    const { text } = await ask(near, '/app/v2/pipeline', {
      headers: local(token),
      body: JSON.stringify({ requests: [execute(sql), { type: 'close' }] }),
    });
    assert.match(text, new RegExp(`"value":"${i}"`));
  }
  assert.equal(hasAsked(), false, 'the leader has nothing to do with them');

  // The leader runs statements that the local replica cannot.
  await assertLeader(leader, near, 'SELECT last_insert_rowid() AS session', local(''));
  await assertLeader(leader, near, `${sql} WHERE 'forged'`, local(tokenOf(created).concat('000')));
  await assertLeader(leader, near, `${sql} WHERE 'usual'`, {});
  assert.match((await post(near, '/app/query', { sql }, { 'dqlite-reads': 'near' })).text, /must be local or leader/);
  const headers = local('');
  assert.equal((await post(near, '/app/query', { sql: 'INSERT INTO t VALUES (1)' }, headers)).status, 200);
  const { status, text } = await ask(near, '/app/v3/pipeline', {
    headers,
    body: JSON.stringify({ requests: [execute(sql)] }),
  });
  assert.equal(status, 200, text);
  // The stream of such a read continues on the leader.
  const { baton } = JSON.parse(text) as { baton: string };
  const written = await pipeline(near, [execute('INSERT INTO t VALUES (1)'), execute(sql)], baton);
  assert.deepEqual(valuesOf(written.results[1]), [['52']]);
  assert.deepEqual(valuesOf((await results(near, execute(sql)))[0]), [['52']]);
});

for (const event of ['the leader is lost', 'its node stops']) {
  test(`a local read that waits for its token goes to the leader as soon as ${event}`, async t => {
    const cluster = await TestCluster.start(t, 2, { ...options, latencyMs: 60 });
    const follower = await cluster.prepare();
    const host = { ...nodejsHost(), net: follower.net };
    const setTimer = host.clock.setTimer.bind(host.clock);
    let isWaiting = false;
    // The time limit of `AppliedIndexWaiters.wait` never expires, so only the event can end the wait.
    t.mock.method(host.clock, 'setTimer', (...timer: Parameters<Clock['setTimer']>) => {
      if (timer[1].name !== 'wake') return setTimer(...timer);
      isWaiting = true;
      return { cancel() {} };
    });
    await follower.start({ host } as MemberOptions);
    await cluster.admin.add({ id: follower.id, address: follower.address, role: 'voter' });
    const address = follower.node.httpAddress!;
    const created = await post(address, '/app/execute', { sql: 'CREATE TABLE t (a); INSERT INTO t VALUES (7)' });
    await cluster.caughtUp();
    const headers = {
      'dqlite-reads': 'local',
      'dqlite-seen': `${String(created.headers['dqlite-seen'])}000`,
    };
    const read = post(address, '/app/query', { sql: 'SELECT a FROM t' }, headers);
    await until(() => isWaiting, 'the read waits');
    if (event === 'its node stops') await follower.stop();
    else cluster.isolate(await cluster.leader());
    assert.deepEqual(rowsOf(await within(read, 'the read is answered', 30_000)), [[7]]);
  });
}

/** Sends a read to a follower, and checks that the leader runs it. */
async function assertLeader(leader: Member, to: string, sql: string, headers: Record<string, string>): Promise<void> {
  const hasAsked = leader.net.await(sql);
  const { status, text } = await post(to, '/app/query', { sql }, headers);
  assert.equal(status, 200, text);
  assert.ok(hasAsked(), sql);
}
