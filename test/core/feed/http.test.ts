/** Server-sent events, and the permissions of listeners. */

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { createSecret } from '../../../src/base/host/index.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { SHORT_ELECTIONS } from '../../support/cluster/timing.ts';
import { ask, begin } from '../../support/http/http.ts';
import { within } from '../../support/wait.ts';

interface Message {
  readonly id?: string;
  readonly event?: string;
  readonly data: string;
}

/** Returns a function that resolves with the next message that has data, or with undefined at the end. */
async function listen(address: string, path: string, headers = {}): Promise<() => Promise<Message | undefined>> {
  const response = await begin(address, path, { headers });
  assert.deepEqual([response.statusCode, response.headers['content-type']], [200, 'text/event-stream']);
  const reader = createInterface({ input: response });
  const lines = reader[Symbol.asyncIterator]();
  const read = async (): Promise<Message | undefined> => {
    let message: Record<string, string> = {};
    for (let line = await lines.next(); line.done !== true; line = await lines.next()) {
      const [, name, value] = /^(\w+): (.*)$/.exec(line.value) ?? [];
      if (name !== undefined) message[name] = value!;
      else if ('data' in message) return message as unknown as Message;
      else message = {};
    }
    return undefined;
  };
  response.on('error', () => {});
  return () => within(read(), `a message from ${path}`);
}

const http = { address: '127.0.0.1:0' };

test('any member streams change events over HTTP, and another member can resume at Last-Event-ID', async t => {
  const cluster = await TestCluster.start(t, 3, { http, ...SHORT_ELECTIONS });
  const spare = await cluster.join('spare');
  const db = await cluster.client('app');
  await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, r REAL, s, b); CREATE TABLE other (x)');
  await db.exec("INSERT INTO t VALUES (9007199254740993, 1, 'a' || char(10) || 'é', x'00ff')");
  const leader = await cluster.leader();
  const first = await listen(leader.node.httpAddress!, '/app/changes?tables=t&initial=true');
  const { id, data } = (await first())!;
  const key = '{"integer":"9007199254740993"}';
  assert.equal(
    data,
    `{"position":"${id}","reset":true,"partial":false,"merged":false,"schema":["t"],"changes":[{"table":"t",` +
      `"kind":"insert","key":[${key}],"before":null,"after":{"id":${key},"r":1.0,"s":"a\\né","b":{"base64":"AP8="}}}]}`,
  );
  await db.exec('INSERT INTO other VALUES (1)');
  await db.exec('UPDATE t SET r = 2');
  const update = (await first())!;
  const follower = await cluster.follower();
  for (const { node } of [follower, leader]) {
    const resumed = await listen(node.httpAddress!, '/app/changes?tables=t&initial=true', { 'last-event-id': id });
    assert.match((await resumed())!.data, /"reset":false.*"changes":\[\]/);
    assert.deepEqual(await resumed(), update);
  }
  const redirected = await listen(spare.node.httpAddress!, '/app/changes');
  assert.match((await redirected())!.data, /does not have a replica/);

  const address = follower.node.httpAddress!;
  for (const query of [
    'after=yesterday',
    'initial=maybe',
    'tables=',
    'table=t',
    'initial=true&initial=false',
    `after=${id}&after=${update.id}`,
  ]) {
    const { status, text } = await ask(address, `/app/changes?${query}`);
    assert.ok(status === 400 && text.includes('REQUEST_INVALID'), text);
  }
  const overridden = await ask(address, '/app/changes?after=yesterday', { headers: { 'last-event-id': id } });
  assert.equal(overridden.status, 400);
  const repeated = await begin(address, `/app/changes?after=${id}&after=${id}`, {});
  assert.deepEqual([repeated.statusCode, repeated.headers.connection], [200, 'close']);
  repeated.destroy();
  const cutOff = await listen(address, '/app/changes');
  await cutOff();
  cluster.isolate(follower);
  for (const read of [cutOff, undefined]) {
    const next = read ?? (await listen(address, '/app/changes'));
    const failure = {
      event: 'failure',
      data: '{"error":{"message":"this node has no contact with a leader","code":"NOT_READY"}}',
    };
    assert.deepEqual([await next(), await next()], [failure, undefined]);
  }
});

test('a listener needs the read permission, and is disconnected when the permission or its token is revoked', async t => {
  const tokens = ['the-token-of-the-reader', 'the-token-of-the-leaver', 'the-token-of-a-stranger'];
  const [reader, leaver] = tokens.map(token => `token:${createHash('sha256').update(token).digest('hex')}`);
  const headers = tokens.map(token => ({ authorization: `Bearer ${token}` }));
  const cluster = await TestCluster.start(t, 1, { secret: createSecret(), http: { ...http, tokens } });
  const { node } = await cluster.leader();
  const db = await cluster.client('app');
  await db.exec('CREATE TABLE t (x)');
  for (const client of [reader!, leaver!]) await cluster.admin.grant({ client, right: 'read', database: 'app' });
  await cluster.admin.enforcePermissions(true);
  assert.equal((await ask(node.httpAddress!, '/app/changes', { headers: headers[2]! })).status, 403);
  assert.equal((await ask(node.httpAddress!, '/other/changes', { headers: headers[0]! })).status, 403);
  const feeds = await Promise.all([0, 1].map(i => listen(node.httpAddress!, '/app/changes', headers[i])));
  await Promise.all(feeds.map(next => next()));
  await cluster.admin.revoke({ client: reader!, database: 'app' });
  node.renewHttp({ ...http, tokens: [tokens[0]!] });
  await db.exec('INSERT INTO t VALUES (1)');
  assert.match((await feeds[0]!())!.data, /SQLITE_PERM/);
  assert.equal(await feeds[0]!(), undefined);
  await assert.rejects(feeds[1]!(), /aborted/);
});
