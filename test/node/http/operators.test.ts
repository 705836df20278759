/** Operator requests to any node: leadership, metrics, events and point-in-time recovery. */

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import { createSecret } from '../../../src/base/host/index.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { ask, httpNode, type Answer } from '../../support/http/http.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

const HTTP = { http: { address: '127.0.0.1:0' } };

interface LogEvent {
  readonly at: number;
  readonly message: string;
  readonly fields: Readonly<Record<string, unknown>>;
}

const post = (address: string, path: string, body: object, headers = {}): Promise<Answer> =>
  ask(address, path, { body: JSON.stringify(body), headers });

const linesOf = ({ text }: Answer): unknown[] =>
  text
    .trim()
    .split('\n')
    .map(line => JSON.parse(line) as unknown);

test("an operator can transfer leadership and read each member's log through a follower", async t => {
  const cluster = await TestCluster.start(t, 3, HTTP);
  const [leader, follower] = [await cluster.leader(), await cluster.follower()];
  const address = follower.node.httpAddress!;
  const moved = await post(address, '/cluster', { transfer: String(follower.id) });
  assert.deepEqual([moved.status, moved.text], [200, '{"done":true}']);
  assert.equal((await cluster.leader()).address, follower.address);

  const eventsOf = async (id: bigint): Promise<readonly LogEvent[]> =>
    JSON.parse((await ask(address, `/events?node=${id}`)).text) as [];
  const changes = (await eventsOf(leader.id)).filter(({ message }) => message === 'a client changes the cluster');
  const { kind, id, by } = changes.at(-1)!.fields;
  assert.deepEqual([kind, id, by], ['transfer', String(follower.id), 'everybody']);
  const [last] = (await eventsOf(follower.id)).slice(-1);
  assert.equal((await ask(address, `/events?after=${last!.at}`)).text, '[]');
  const { status, text } = await ask(address, `/history?node=${leader.id}`);
  const { columns, rows } = JSON.parse(text) as { columns: string[]; rows: number[][] };
  assert.deepEqual([status, columns.slice(0, 3)], [200, ['at', 'reads', 'writes']]);
  // There is one row for each 10 s that the node has run.
  assert.deepEqual(new Set(rows.map(row => row.length)), new Set(rows.length === 0 ? [] : [columns.length]));
  assert.equal((await ask(address, '/history?node=77')).status, 404);
});

test('an incomplete or invalid cluster change is rejected with the reason', async t => {
  const address = await httpNode(t);
  const { members } = JSON.parse((await ask(address, '/status')).text) as { members: { id: string }[] };
  for (const [change, reason] of [
    [{}, 'the request must contain "transfer", "assign" or "remove"'],
    [{ remove: 1 }, '"remove" in the request must be a string'],
    [{ remove: 'x' }, '"remove" must be a member id'],
    [{ assign: '1', role: 'boss' }, '"role" must be one of voter, standby, spare, not "boss"'],
    [{ assign: members[0]!.id, role: 'spare' }, 'the last voter cannot be removed or demoted'],
    [{ remove: '77' }, 'server ID is not valid'],
  ] as const) {
    const { status, text } = await post(address, '/cluster', change);
    assert.equal(status, 400);
    const { message } = JSON.parse(text) as { message: string };
    assert.ok(message.startsWith(reason), message);
  }
});

test('with permissions, only administrators can change the cluster and see events, and owners can restore rows', async t => {
  const token = 'a-token-of-this-test';
  const http = { address: '127.0.0.1:0', tokens: [token] };
  const archive = temporaryDirectory(t);
  const cluster = await TestCluster.start(t, 1, { secret: createSecret(), http, archive });
  await (await cluster.client('app')).exec('CREATE TABLE t (a)');
  const client = `token:${createHash('sha256').update(token).digest('hex')}`;
  await cluster.admin.grant({ client, right: 'write', database: 'app' });
  await cluster.admin.enforcePermissions(true);
  const address = cluster.members[0]!.node.httpAddress!;
  const headers = { authorization: `Bearer ${token}` };
  const undo = { do: 'undo', at: 1, tables: ['t'] };
  assert.equal((await post(address, '/cluster', { transfer: '0' }, headers)).status, 403);
  assert.equal((await ask(address, '/events', { headers })).status, 403);
  assert.equal((await ask(address, '/history', { headers })).status, 200);
  assert.equal((await post(address, '/app/past', undo, headers)).status, 403);
  for (const body of [{ do: 'history' }, { do: 'rows', entry: 3 }]) {
    assert.equal((await post(address, '/app/past', body, headers)).status, 403);
  }
  assert.equal((await post(address, '/other/past', { do: 'changes' }, headers)).status, 403);
  await until(async () => {
    const [answer] = linesOf(await post(address, '/app/past', { do: 'changes' }, headers)) as { result?: object[] }[];
    return answer!.result?.length === 1;
  }, 'the change is in the encrypted archive, and the client may know of it');
});

test('the rows route streams one row per line and rejects writes unless the request allows them', async t => {
  const address = await httpNode(t);
  const rows = (body: object): Promise<Answer> => post(address, '/app/rows', body);
  assert.equal((await rows({ sql: 'CREATE TABLE t (a, b)' })).status, 403);
  const insert = { sql: "INSERT INTO t VALUES (?, 'x\ny'), (9007199254740993, x'01')", args: [1], changes: true };
  assert.deepEqual(linesOf(await rows({ sql: 'CREATE TABLE t (a, b)', changes: true })), [
    { rowsAffected: 0, lastInsertId: '0' },
  ]);
  assert.deepEqual(linesOf(await rows(insert)), [{ rowsAffected: 2, lastInsertId: '2' }]);
  assert.deepEqual(linesOf(await rows({ sql: 'SELECT a, b FROM t' })), [
    { columns: ['a', 'b'], types: [null, null] },
    [1, 'x\ny'],
    [{ integer: '9007199254740993' }, { base64: 'AQ==' }],
    { rowsAffected: 0, lastInsertId: '0' },
  ]);
  const failing = `WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 300000)
    SELECT CASE n WHEN 300000 THEN abs(-9223372036854775808) ELSE n END FROM s`;
  const late = linesOf(await rows({ sql: failing }));
  assert.deepEqual(late.at(-1), { error: { message: 'integer overflow', code: 'SQLITE_ERROR' } });
  assert.ok(late.length > 1000, 'rows came before the error');
});

test("the HTTP API shows a table's past state and later changes, and restores its rows", async t => {
  const cluster = await TestCluster.start(t, 1, { ...HTTP, archive: temporaryDirectory(t) });
  const address = cluster.members[0]!.node.httpAddress!;
  const sql = (text: string): Promise<Answer> => post(address, '/app/execute', { sql: text });
  const past = async <T>(body: object): Promise<T> => {
    const last = linesOf(await post(address, '/app/past', body)).at(-1) as { result?: T; error?: object };
    assert.equal(last.error, undefined, JSON.stringify(last.error));
    return last.result!;
  };
  // Each transaction is an entry of the log.
  await sql("BEGIN; CREATE TABLE tea (name TEXT); INSERT INTO tea VALUES ('Assam'), ('Sencha'); COMMIT");
  await sql("BEGIN; DELETE FROM tea WHERE name = 'Assam'; INSERT INTO tea VALUES ('Mate'); COMMIT");
  let changes: { entry: number; at: string }[] = [];
  await until(async () => (changes = await past({ do: 'changes' })).length === 2, 'all is archived');
  const at = changes[1]!.entry;
  const read = { at, sql: 'SELECT group_concat(name) AS names FROM tea' };
  const { columns, rows } = await past<{ columns: unknown; rows: unknown }>(read);
  assert.deepEqual([columns, rows], [['names'], [['Assam,Sencha']]]);
  const difference = { table: 'tea', state: 'same', added: 1, removed: 1, changed: 0 };
  assert.deepEqual(await past({ at, do: 'compare', digests: false }), { entry: at, changes: 1, tables: [difference] });
  const compared = await past<{ tables: { digest: string }[] }>({ at, do: 'compare' });
  const { digest } = compared.tables[0]!;
  assert.match(digest, /^[\da-f]{32}$/);
  assert.deepEqual(compared, { entry: at, changes: 1, tables: [{ ...difference, digest }] });
  assert.deepEqual(await past({ at, do: 'undo', tables: ['tea'], missing: true }), { entry: at, notes: [] });
  const now = await post(address, '/app/read', {
    sql: 'SELECT group_concat(name) FROM (SELECT name FROM tea ORDER BY 1)',
  });
  assert.match(now.text, /Assam,Mate,Sencha/);
  assert.deepEqual(await past({ at, do: 'undo' }), { entry: at, notes: [] });
  const all = await post(address, '/app/read', { sql: 'SELECT group_concat(name) FROM tea' });
  assert.match(all.text, /"Assam,Sencha"/);
  // A comparison counts the archived changes, and the two below must agree.
  await until(async () => (await past<object[]>({ do: 'changes' })).length === 4, 'both undos are archived');
  const refused = linesOf(await post(address, '/app/past', { at, sql: 'DELETE FROM tea' }));
  const byTime = linesOf(await post(address, '/app/past', { at: changes[0]!.at, do: 'compare' }));
  const { entry } = (byTime.at(-1) as { result: { entry: number } }).result;
  assert.ok(byTime.length > 1, 'it says how far it has restored the databases');
  const byEntry = linesOf(await post(address, '/app/past', { at: entry, do: 'compare' }));
  const { at: understood, ...answer } = byTime.at(-1) as { at: string };
  assert.deepEqual(byEntry, [answer], 'they are restored once for the same moment');
  assert.match(understood, /^\d{4}-\d\d-\d\d \d\d:\d\d:[\d.]+ [+-]\d\d:\d\d$/);
  assert.equal(Date.parse(understood), Date.parse(changes[0]!.at));
  const unknown = linesOf(await post(address, '/app/past', { at: String(at), do: 'compare', tables: ['tee'] }));
  assert.match(
    JSON.stringify(unknown.at(-1)),
    /table .*tee.* did not exist.*"hint":"the tables at that point were: tea"/,
  );
  assert.match((await post(address, '/app/past', { at: '05.12.2025 09:30', do: 'compare' })).text, /is ambiguous/);
  assert.match(JSON.stringify(refused.at(-1)), /"error"/);
  assert.equal((await post(address, '/app/past', { at: 'yesterday', do: 'compare' })).status, 400);
});

test('HTTP requests for historical data fail if there is no archive', async t => {
  const { status, text } = await post(await httpNode(t), '/app/past', { do: 'changes' });
  assert.equal(status, 404);
  assert.match(text, /start it with the option archive/);
});

test('an undo stops unless it would change the rows of the confirmed preview', async t => {
  const cluster = await TestCluster.start(t, 1, { ...HTTP, archive: temporaryDirectory(t) });
  const db = await cluster.client('app');
  const past = async (body: object): Promise<{ result?: { tables: object[] }; error?: { message: string } }> =>
    linesOf(await post(cluster.members[0]!.node.httpAddress!, '/app/past', body)).at(-1)!;
  await db.exec('BEGIN; CREATE TABLE t (a); INSERT INTO t VALUES (1); COMMIT');
  const at = Number((await db.token()).split(/[-_]/)[1]);
  for (const request of [{ at }, { at, tables: ['t'] }]) {
    await db.exec('INSERT INTO t VALUES (2)');
    const undoAfter = async (sql: string): Promise<string | undefined> => {
      const confirmed = (await past({ do: 'compare', ...request })).result!.tables;
      await db.exec(sql);
      return (await past({ do: 'undo', ...request, confirmed })).error?.message;
    };
    assert.match((await undoAfter('INSERT INTO t VALUES (3)'))!, /^t has changed since the preview/);
    assert.equal((await db.query('SELECT a FROM t')).length, 3);
    assert.match((await undoAfter('UPDATE t SET a = 4 WHERE a = 3'))!, /^t has changed since the preview/);
    assert.equal(await undoAfter('DELETE FROM t WHERE 0'), undefined);
    assert.deepEqual(await db.query('SELECT a FROM t'), [{ a: 1 }]);
  }
  const confirmed = [{ table: 't', state: 'same', added: 9, removed: 9, changed: 9 }];
  const counted = await post(cluster.members[0]!.node.httpAddress!, '/app/past', { do: 'undo', at, confirmed });
  assert.deepEqual([counted.status, /digest/.test(counted.text)], [400, true]);
});

test("an entry's rows distinguish an INTEGER from a REAL", async t => {
  const cluster = await TestCluster.start(t, 1, { ...HTTP, archive: temporaryDirectory(t) });
  const db = await cluster.client('app');
  await db.exec('CREATE TABLE t (a, b, c); INSERT INTO t VALUES (1, 1.0, 9e999)');
  const entry = Number((await db.token()).split(/[-_]/)[1]);
  const rows = async (): Promise<string> =>
    (await post(cluster.members[0]!.node.httpAddress!, '/app/past', { do: 'rows', entry })).text;
  await until(async () => (await rows()).includes('"result"'), 'the entry is archived');
  assert.match(await rows(), /"after":\{"a":1,"b":1\.0,"c":1e999\}/);
});
