/** HTTP on three nodes: any node serves requests and can continue a transaction, whichever is the leader. */

import assert from 'node:assert/strict';
import net from 'node:net';
import { test } from 'node:test';
import { httpAddresses, ServedCluster, TestCluster } from '../../support/cluster/cluster.ts';
import { SHORT_ELECTION_ARGS, SHORT_ELECTIONS } from '../../support/cluster/timing.ts';
import { ask, execute, pipeline, results, valuesOf, type Result } from '../../support/http/http.ts';
import { turns, until } from '../../support/wait.ts';

const options = { http: { address: '127.0.0.1:0' } };

test('every node serves HTTP, and the requests of one transaction can go to different nodes', async t => {
  const cluster = await TestCluster.start(t, 3, options);
  const leader = await cluster.leader();
  const addresses = cluster.members.map(({ node }) => node.httpAddress!);
  const turn = (): string => addresses[(turns += 1) % addresses.length]!;
  let turns = 0;
  await results(turn(), execute('CREATE TABLE t (a)'));
  for (const address of addresses) await results(address, execute('INSERT INTO t VALUES (1)'));
  let { baton } = await pipeline(turn(), [execute('BEGIN IMMEDIATE')]);
  for (let i = 0; i < 6; i++) ({ baton } = await pipeline(turn(), [execute('INSERT INTO t VALUES (2)')], baton));
  await pipeline(turn(), [execute('COMMIT'), { type: 'close' }], baton);
  assert.deepEqual(valuesOf((await results(turn(), execute('SELECT count(*) FROM t')))[0]), [['9']]);
  for (const address of addresses) {
    const { status, text } = await ask(address, '/ready', { headers: { host: '10.0.0.1' } });
    assert.deepEqual([status, text], [200, 'ready\n']);
  }

  // A file is uploaded through one follower, downloaded through another, and replicated to all nodes.
  const followers = cluster.members.filter(member => member !== leader).map(({ node }) => node.httpAddress!);
  const { body } = await ask(followers[0]!, '/app/file');
  assert.equal((await ask(followers[0]!, '/copy/file', { method: 'PUT', body })).status, 201);
  await results(followers[1]!, execute('INSERT INTO t VALUES (2)'), execute('DELETE FROM t WHERE rowid = 10'));
  assert.equal((await ask(followers[1]!, '/copy/file')).body.length, body.length);
  await cluster.same('copy');

  // When the leader is lost, open transactions fail with a clear error, and everything else continues.
  ({ baton } = await pipeline(turn(), [execute('BEGIN IMMEDIATE'), execute('INSERT INTO t VALUES (3)')]));
  await leader.stop();
  const lost = await ask(followers[0]!, '/app/v3/pipeline', { body: JSON.stringify({ baton, requests: [] }) });
  assert.match(lost.text, /"STREAM_EXPIRED"/);
  const [written] = await results(followers[1]!, execute('INSERT INTO t VALUES (4)'));
  assert.equal(written?.type, 'ok', JSON.stringify(written));
  assert.deepEqual(valuesOf((await results(followers[0]!, execute('SELECT count(*) FROM t')))[0]), [['10']]);
});

test('a write with an unknown outcome is reported as such, and a node without a majority is not ready', async t => {
  const cluster = await TestCluster.start(t, 3, { ...options, ...SHORT_ELECTIONS });
  const leader = await cluster.leader();
  const address = leader.node.httpAddress!;
  await results(address, execute('CREATE TABLE t (a)'));
  cluster.isolate(leader);
  const doubtful: Promise<readonly Result[]> = results(address, execute('INSERT INTO t VALUES (1)'));
  const ready = await ask(address, '/ready');
  assert.equal(ready.status, 503, ready.text);
  const [result] = await doubtful;
  assert.equal(result?.error?.code, 'OUTCOME_UNKNOWN', JSON.stringify(result));
  assert.equal((await ask(address, '/health')).status, 200);
  cluster.mend();
  await until(async () => (await ask(address, '/ready')).status === 200, 'it is ready again');
});

test('a request whose first write may have committed is not retried on the next leader', async t => {
  const cluster = await TestCluster.start(t, 3, options);
  const leader = await cluster.leader();
  const others = cluster.members.filter(member => member !== leader);
  const address = leader.node.httpAddress!;
  await results(address, execute('CREATE TABLE t (a)'));
  await cluster.caughtUp();
  const { lastIndex } = leader.node.metrics();
  // The followers store the first write, but the leader gets no acknowledgement.
  for (const { net: to } of others) to.cut(leader.address);
  const answer = results(address, execute('INSERT INTO t VALUES (1)'), execute('INSERT INTO t VALUES (2)'));
  await until(() => others.every(({ node }) => node.metrics().lastIndex > lastIndex), 'the others have the write');
  const next = await cluster.leader(() => others);
  cluster.mend();
  const codes = (await answer).map(({ error }) => error?.code);
  assert.deepEqual(codes, ['OUTCOME_UNKNOWN', 'STREAM_EXPIRED']);
  assert.deepEqual(valuesOf((await results(next.node.httpAddress!, execute('SELECT a FROM t')))[0]), [['1']]);
});

test('a read in progress when the leader fails is retried on the next leader', async t => {
  const cluster = await TestCluster.start(t, 3, { ...options, ...SHORT_ELECTIONS });
  const leader = await cluster.leader();
  const others = cluster.members.filter(member => member !== leader);
  const address = others[0]!.node.httpAddress!;
  await results(address, execute('CREATE TABLE t (a)'));
  const hasRequest = leader.net.await('SELECT count(*) FROM t');
  // The leader cannot respond without its followers.
  for (const other of others) leader.net.cut(other.address);
  const read = results(address, execute('SELECT count(*) FROM t'));
  const plain = ask(address, '/app/query', { body: '{"sql":"SELECT count(*) FROM t"}' });
  await until(hasRequest, 'the leader has a request');
  await turns(10);
  cluster.isolate(leader);
  assert.deepEqual(valuesOf((await read)[0]), [['0']]);
  assert.equal((await plain).status, 200);
  cluster.mend();
});

test("a follower relays the leader's error for a rejected large upload", async t => {
  const cluster = await TestCluster.start(t, 2, options);
  const { httpAddress } = (await cluster.follower()).node;
  await results(httpAddress!, execute('CREATE TABLE t (a)'));
  const { body } = await ask(httpAddress!, '/app/file');
  const large = Buffer.concat([body, Buffer.alloc(100 * 2 ** 20)]);
  large.writeUInt32BE(large.length / 4096, 28);
  const { status, text } = await ask(httpAddress!, '/app/file', { method: 'PUT', body: large });
  assert.equal(status, 400);
  assert.match(text, /the database is not empty/);
});

test('requests forwarded to a leader that becomes unresponsive do not hang', async t => {
  const cluster = await ServedCluster.start(t, 3, ['--http', '127.0.0.1:0', ...SHORT_ELECTION_ARGS]);
  const leader = await cluster.leader();
  const addresses = await httpAddresses(cluster);
  const address = addresses[cluster.members.findIndex(member => member !== leader)]!;
  await results(address, execute('CREATE TABLE t (a)'));
  leader.server.child.signal('SIGSTOP');
  t.after(() => leader.server.child.signal('SIGCONT'));
  assert.deepEqual(valuesOf((await results(address, execute('SELECT count(*) FROM t')))[0]), [['0']]);
});

test('a follower can forward requests to a leader that is at its client limit', async t => {
  const cluster = await TestCluster.start(t, 2, { ...options, maxConnections: 5 });
  const leader = await cluster.leader();
  const follower = await cluster.follower();
  const port = Number(leader.address.split(':')[1]);
  const clients = Array.from({ length: 5 }, () => net.connect(port, '127.0.0.1'));
  t.after(() => clients.forEach(client => client.destroy()));
  await until(() => leader.node.metrics().connections >= 5, 'the clients are there');
  const [result] = await results(follower.node.httpAddress!, execute('SELECT 1'));
  assert.equal(result?.type, 'ok', JSON.stringify(result));
});

/** A write that never ends if `condition` holds. */
const endlessWrite = (condition: string): string =>
  `INSERT INTO t WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n FROM c WHERE ${condition}) SELECT n FROM c WHERE n = 0`;

/** The requests that run `sql` as a script, by route. */
const scriptRequests = (sql: string): [string, object][] => [
  ['execute', { sql }],
  ['v3/pipeline', { requests: [{ type: 'sequence', sql }] }],
];

test('a script that a handover aborts after its first commit is not repeated', async t => {
  const cluster = await TestCluster.start(t, 3, options);
  const db = await cluster.client('app');
  await db.exec('CREATE TABLE t (a)');
  const address = (await cluster.follower()).node.httpAddress!;
  const sql = `INSERT INTO t VALUES (1); ${endlessWrite('(SELECT count(*) FROM t) = 1')}`;
  for (const [route, request] of scriptRequests(sql)) {
    const answer = ask(address, `/app/${route}`, { body: JSON.stringify(request) });
    await until(async () => (await db.query('SELECT a FROM t')).length > 0, 'the first statement has committed');
    await cluster.admin.transfer();
    const { text } = await answer;
    assert.deepEqual(await db.query('DELETE FROM t RETURNING a'), [{ a: 1 }]);
    assert.match(text, /OUTCOME_UNKNOWN/);
  }
});

test("a handover that aborts a script's transaction reports whether the script has committed before", async t => {
  const cluster = await TestCluster.start(t, 3, options);
  const db = await cluster.client('app');
  await db.exec('CREATE TABLE t (a)');
  const transaction = `BEGIN; INSERT INTO t VALUES (2); ${endlessWrite('(SELECT count(*) FROM t) < 3')}; COMMIT`;
  const cases = [
    ...scriptRequests(`INSERT INTO t VALUES (1); ${transaction}`).map(request => [request, [{ a: 1 }]] as const),
    [scriptRequests(transaction)[0]!, []] as const,
  ];
  for (const [[route, request], rows] of cases) {
    const leader = (await cluster.leader()).node.httpAddress!;
    const answer = ask((await cluster.follower()).node.httpAddress!, `/app/${route}`, {
      body: JSON.stringify(request),
    });
    await until(async () => (await ask(leader, '/running')).text.includes('"progress"'), 'the endless write runs');
    await cluster.admin.transfer();
    const { status, text } = await answer;
    assert.deepEqual(await db.query('DELETE FROM t RETURNING a'), rows);
    assert.equal(status, route === 'execute' ? 400 : 200);
    assert.match(text, rows.length > 0 ? /"code":"OUTCOME_UNKNOWN"/ : /"code":"SQLITE_ABORT"/);
  }
});

test('a script fails with SQLITE_BUSY only if it has committed nothing', async t => {
  const cluster = await TestCluster.start(t, 2, { ...options, engine: { busyTimeoutMs: 200 } });
  const db = await cluster.client('app');
  await db.exec('CREATE TABLE t (a)');
  const address = (await cluster.follower()).node.httpAddress!;
  // The script is long enough for the other client to take the lock in the middle.
  const sql = `INSERT INTO t VALUES (1); ${'DELETE FROM t WHERE 0;'.repeat(300_000)}`;
  for (const [route, request] of scriptRequests(sql)) {
    const answer = ask(address, `/app/${route}`, { body: JSON.stringify(request) });
    await until(async () => (await db.query('SELECT a FROM t')).length > 0, 'the first statement has committed');
    const { status, text } = await db.transaction(() => answer);
    assert.equal(status, route === 'execute' ? 400 : 200);
    assert.match(text, /"code":"OUTCOME_UNKNOWN"/);
    assert.doesNotMatch(text, /busy|locked/i);
    assert.deepEqual(await db.query('DELETE FROM t RETURNING a'), [{ a: 1 }]);
  }
  await db.transaction(async () => {
    for (const [route, request] of scriptRequests('SELECT 1; BEGIN; INSERT INTO t VALUES (1); COMMIT'))
      assert.match((await ask(address, `/app/${route}`, { body: JSON.stringify(request) })).text, /"SQLITE_BUSY"/);
    const body = JSON.stringify({ sql: 'INSERT INTO t VALUES (1); INSERT INTO t VALUES (2)' });
    const keyed = await ask(address, '/app/execute', { body, headers: { 'idempotency-key': 'a' } });
    assert.match(keyed.text, /"SQLITE_BUSY"/);
  });
});

test('a request with an idempotency key that a handover aborts is retried on the next leader', async t => {
  const cluster = await TestCluster.start(t, 3, options);
  const { node } = await cluster.leader();
  await results(node.httpAddress!, execute('CREATE TABLE t (a)'));
  const next = await cluster.follower();
  const isRetried = next.net.await('WITH RECURSIVE');
  const request = { body: JSON.stringify({ sql: endlessWrite('1') }), headers: { 'idempotency-key': 'a' } };
  // The request ends when the cluster stops.
  ask(node.httpAddress!, '/app/execute', request).catch(() => {});
  const probe = await cluster.client('app', { busyTimeoutMs: 0, lockTimeoutMs: 0 });
  const isLocked = () => probe.transaction(async () => false).catch(() => true);
  await until(isLocked, 'the request holds the lock');
  await cluster.admin.transfer(next.id);
  await until(isRetried, 'the next leader has the request');
});

test('a stream outlives its session unless its settings can change a result', async t => {
  const cluster = await TestCluster.start(t, 1, options);
  const member = await cluster.leader();
  const kept = [
    'PRAGMA foreign_keys = ON',
    'CREATE TABLE t (a); INSERT INTO t VALUES (1); PRAGMA recursive_triggers = 0; PRAGMA query_only = false',
    'PRAGMA foreign_keys = OFF; PRAGMA foreign_keys = ON',
    'PRAGMA cache_size = -2000; PRAGMA mmap_size = 1000; PRAGMA temp_store = MEMORY',
  ];
  const lost = [
    ...['foreign_keys', 'automatic_index'].map(name => `PRAGMA ${name} = OFF`),
    ...[
      'query_only',
      'recursive_triggers',
      'legacy_alter_table',
      'ignore_check_constraints',
      'reverse_unordered_selects',
      'dqlite_writable_schema',
      'case_sensitive_like',
    ].map(name => `PRAGMA ${name} = ON; PRAGMA foreign_keys = ON`),
    'CREATE TEMP TABLE mine (a); PRAGMA foreign_keys = ON',
    'PRAGMA foreign_keys = ON; BEGIN',
  ];
  const batons = new Map<string, unknown>();
  for (const sql of [...kept, ...lost]) {
    const response = await pipeline(member.node.httpAddress!, [{ type: 'sequence', sql }]);
    assert.equal(response.results[0]?.type, 'ok', sql);
    batons.set(sql, response.baton);
  }
  await member.stop();
  await member.start();
  for (const [sql, baton] of batons) {
    const body = JSON.stringify({ baton, requests: [execute('SELECT 1')] });
    const { text } = await ask(member.node.httpAddress!, '/app/v3/pipeline', { body });
    assert.match(text, kept.includes(sql) ? /"type":"ok"/ : /STREAM_EXPIRED/, sql);
  }
});
