/** Permissions of HTTP clients: each token has its own, and they apply on every node. */

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import { createSecret } from '../../../src/base/host/index.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { ask, execute, type Answer, type Pipeline } from '../../support/http/http.ts';
import { until } from '../../support/wait.ts';
import { HranaClient } from '../../support/http/websocket.ts';

const [WRITER, READER, STRANGER] = ['writer', 'reader', 'stranger'].map(name => `the-token-of-the-${name}`);

const clientOf = (token: string): string => `token:${createHash('sha256').update(token).digest('hex')}`;

/** Starts two nodes that serve HTTP with tokens. The first is the leader. */
async function limited(t: Parameters<typeof TestCluster.start>[0]): Promise<{
  cluster: TestCluster;
  addresses: string[];
  post: (address: string, token: string, path: string, body: object, headers?: object) => Promise<Answer>;
}> {
  const http = { address: '127.0.0.1:0', tokens: [WRITER!, READER!, STRANGER!] };
  const cluster = await TestCluster.start(t, 3, { secret: createSecret(), http });
  const owner = await cluster.client('app');
  await owner.exec('CREATE TABLE t (a)');
  const { admin } = cluster;
  await admin.grant({ client: clientOf(WRITER!), right: 'write', database: 'app' });
  await admin.grant({ client: clientOf(READER!), right: 'read', database: 'app' });
  await admin.enforcePermissions(true);
  const leader = await cluster.leader();
  const follower = await cluster.follower();
  return {
    cluster,
    addresses: [leader, follower].map(({ node }) => node.httpAddress!),
    post: (address, token, path, body, headers = {}) =>
      ask(address, path, {
        body: JSON.stringify(body),
        headers: { authorization: `Bearer ${token}`, ...headers },
      }),
  };
}

test('a token has the same permissions on the leader and through a follower, whatever identity the client claims', async t => {
  const { cluster, addresses, post } = await limited(t);
  const insert = { sql: 'INSERT INTO t VALUES (1)' };
  for (const address of addresses) {
    const status = async (token: string, path: string, body: object, headers?: object): Promise<number> =>
      (await post(address, token, path, body, headers)).status;
    assert.equal(await status(WRITER!, '/app/query', insert), 200);
    assert.equal(await status(READER!, '/app/query', { sql: 'SELECT a FROM t' }), 200);
    const refused = await post(address, READER!, '/app/query', insert);
    assert.deepEqual([refused.status, /"code":"SQLITE_PERM"/.test(refused.text)], [403, true], refused.text);
    const claims = { 'dqlite-node-client': clientOf(WRITER!) };
    assert.equal(await status(READER!, '/app/query', insert, claims), 403, 'a claim of the client counts for nothing');
    assert.equal(await status(STRANGER!, '/app/query', { sql: 'SELECT 1' }), 403);
    const authorization = `Bearer ${WRITER!}`;
    assert.equal((await ask(address, '/running', { headers: { authorization } })).status, 403, 'texts of others');
    assert.equal(await status(WRITER!, '/running', { end: 'x' }), 403);
    assert.equal(await status(WRITER!, '/app/execute', { sql: 'DROP TABLE t' }), 403);
    assert.equal(await status(WRITER!, '/new/execute', { sql: 'CREATE TABLE t (a)' }), 403);
    const hrana = JSON.parse(
      (await post(address, READER!, '/app/v3/pipeline', { requests: [execute(insert.sql), execute('SELECT 1')] })).text,
    ) as Pipeline;
    assert.deepEqual(
      hrana.results.map(({ type, error }) => error?.code ?? type),
      ['SQLITE_PERM', 'ok'],
    );

    const file = (token: string, method: string, body?: Uint8Array): Promise<Answer> =>
      ask(address, '/app/file', {
        method,
        headers: { authorization: `Bearer ${token}` },
        ...(body === undefined ? {} : { body }),
      });
    const { body } = await file(READER!, 'GET');
    assert.equal(body.subarray(0, 15).toString(), 'SQLite format 3');
    assert.equal((await file(STRANGER!, 'GET')).status, 403);
    assert.equal((await file(WRITER!, 'PUT', body)).status, 403);
  }
  assert.equal(
    await cluster
      .client('app')
      .then(db => db.query('SELECT a FROM t'))
      .then(rows => rows.length),
    2,
  );
});

test('a Hrana baton works only for the client that received it, and revoking permissions ends its transaction', async t => {
  const { cluster, addresses, post } = await limited(t);
  const [leader, follower] = addresses as [string, string];
  const run = async (
    address: string,
    token: string,
    sql: string,
    baton?: string | null,
  ): Promise<[Answer, Pipeline]> => {
    const answer = await post(address, token, '/app/v3/pipeline', { baton, requests: [execute(sql)] });
    return [answer, JSON.parse(answer.text) as Pipeline];
  };
  const [, { baton }] = await run(follower, WRITER!, 'BEGIN IMMEDIATE');
  for (const address of addresses) {
    const [stolen] = await run(address, READER!, 'INSERT INTO t VALUES (1)', baton);
    assert.deepEqual([stolen.status, /belongs to another client/.test(stolen.text)], [403, true], stolen.text);
  }
  const [, inserted] = await run(follower, WRITER!, 'INSERT INTO t VALUES (2)', baton);
  assert.equal(inserted.results[0]?.type, 'ok');
  await cluster.admin.grant({ client: clientOf(WRITER!), right: 'read', database: 'app' });
  const [, committed] = await run(leader, WRITER!, 'COMMIT', inserted.baton);
  assert.match(committed.results[0]!.error!.message, /was rolled back: this client's permissions have changed/);
});

test('an open WebSocket loses its permissions when those of its token are revoked', async t => {
  const { cluster, addresses } = await limited(t);
  for (const address of addresses) {
    const client = new HranaClient(t, address);
    await client.send({ type: 'hello', jwt: WRITER });
    assert.equal((await client.next()).type, 'hello_ok');
    await client.ask({ type: 'open_stream', stream_id: 1 });
    const run = async (sql: string): Promise<string | undefined> => {
      const { error, response } = await client.ask({ ...execute(sql), stream_id: 1 });
      return error?.code ?? response?.type;
    };
    assert.equal(await run('INSERT INTO t VALUES (1)'), 'execute');
    await cluster.admin.revoke({ client: clientOf(WRITER!) });
    assert.notEqual(await run('INSERT INTO t VALUES (1)'), 'execute');
    await client.ask({ type: 'open_stream', stream_id: 2 });
    const { error } = await client.ask({ ...execute('SELECT 1'), stream_id: 2 });
    assert.equal(error?.code, 'SQLITE_PERM');
    await cluster.admin.grant({ client: clientOf(WRITER!), right: 'write', database: 'app' });
  }
  const db = await cluster.client('app');
  await until(async () => (await db.query('SELECT a FROM t')).length === addresses.length, 'two rows');
});

test('removing a token closes its WebSockets but no others', async t => {
  const http = { address: '127.0.0.1:0', tokens: [WRITER!, READER!] };
  const cluster = await TestCluster.start(t, 1, { http });
  const { node } = cluster.members[0]!;
  const [writer, reader, late] = [WRITER, READER, WRITER].map(token => {
    const client = new HranaClient(t, node.httpAddress!);
    return { client, hello: () => client.send({ type: 'hello', jwt: token }) };
  });
  for (const { client, hello } of [writer!, reader!]) {
    await hello();
    assert.equal((await client.next()).type, 'hello_ok');
  }
  await late!.client.send(); // it is connected now
  node.renewHttp({ ...http, tokens: [READER!] });
  assert.equal(await writer!.client.closed, 1008);
  await late!.hello();
  assert.equal(await late!.client.closed, 1008);
  assert.equal((await reader!.client.ask({ type: 'open_stream', stream_id: 1 })).response?.type, 'open_stream');
});

test('the access route tells each client what it may do', async t => {
  const { addresses } = await limited(t);
  const rights = async (token: string, database: string): Promise<string[]> => {
    const headers = { authorization: `Bearer ${token}` };
    const { text } = await ask(addresses[0]!, `/access?database=${database}`, { headers });
    return Object.entries(JSON.parse(text) as object).flatMap(([name, isAllowed]) => (isAllowed ? name : []));
  };
  assert.deepEqual(await rights(WRITER!, 'app'), ['read', 'write']);
  assert.deepEqual(await rights(READER!, 'app'), ['read']);
  assert.deepEqual(await rights(WRITER!, 'other'), []);
  assert.deepEqual(await rights(STRANGER!, 'app'), []);
});
