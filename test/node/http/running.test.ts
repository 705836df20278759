/** Listing the leader's running work through any node, and canceling it. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { ask, execute, httpNode, PATIENT, pipeline, results } from '../../support/http/http.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { until, within } from '../../support/wait.ts';

interface Running {
  readonly locks: readonly { readonly database: string; readonly holder?: string; readonly waiting: number }[];
  readonly clients: readonly Client[];
}

interface Client {
  readonly id: string;
  readonly client?: string;
  readonly database: string;
  readonly sql?: string;
  readonly holdsLock: boolean;
  readonly waitsForLock: boolean;
  readonly isCommitting: boolean;
  readonly progress?: { readonly statement: string; readonly readBytes: number };
}

const ENDLESS = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s)';

async function running(address: string): Promise<Running> {
  const { status, text } = await ask(address, '/running');
  assert.equal(status, 200, text);
  return JSON.parse(text) as Running;
}

/** Waits until a matching client is listed. */
async function listed(address: string, isIt: (client: Client) => boolean): Promise<Client> {
  let found: Client | undefined;
  await until(async () => (found = (await running(address)).clients.find(isIt)) !== undefined, 'it is listed');
  return found!;
}

const end = (address: string, id: string): ReturnType<typeof ask> =>
  ask(address, '/running', { body: JSON.stringify({ end: id }) });

test('a follower shows which client holds the write lock on the leader, and can cancel its transaction', async t => {
  const cluster = await TestCluster.start(t, 3, { http: { address: '127.0.0.1:0' } });
  const address = (await cluster.follower()).node.httpAddress!;
  const db = await cluster.client('app');
  await db.exec('CREATE TABLE t (a)');
  await assert.rejects(
    db.transaction(async tx => {
      await tx.exec('INSERT INTO t VALUES (1)');
      const other = results(address, execute('INSERT INTO t VALUES (2)'));
      const { id, client } = await listed(address, ({ holdsLock }) => holdsLock);
      const isWaiting = async (): Promise<boolean> => (await running(address)).locks[0]?.waiting === 1;
      await until(isWaiting, 'the other client waits');
      const [lock] = (await running(address)).locks;
      assert.equal(lock!.database, 'app');
      assert.match(lock!.holder!, new RegExp(`^the client at ${client} has been in a write transaction for`));
      const third = results(address, execute('INSERT INTO t VALUES (9)'));
      const waiter = await listed(address, ({ sql }) => sql?.endsWith('(9)') === true);
      assert.deepEqual([waiter.holdsLock, waiter.waitsForLock], [false, true]);
      assert.match(waiter.client!, /^127\.0\.0\.1:\d+$/, 'the client itself, not the follower that forwards for it');
      assert.equal((await end(address, waiter.id)).status, 200);
      assert.equal((await third)[0]!.error?.message, 'an operator canceled it');
      assert.equal((await end(address, id)).status, 200);
      assert.equal((await other)[0]!.type, 'ok');
      assert.equal((await end(address, id)).status, 404);
      await tx.exec('INSERT INTO t VALUES (3)');
    }),
    /an operator canceled it/,
  );
  assert.deepEqual(await db.query('SELECT a FROM t'), [{ a: 2 }]);
});

for (const [kind, sql] of [
  ['read', `${ENDLESS} SELECT count(*) FROM s`],
  ['write', `CREATE TABLE long AS ${ENDLESS} SELECT n FROM s`],
] as const) {
  test(`a long ${kind} is listed with its SQL and can be canceled`, async t => {
    const node = await TestNode.start({ http: { address: '127.0.0.1:0' }, engine: { maxStatementMs: 0 } });
    t.after(() => node.close());
    const address = node.node.httpAddress!;
    const answer = ask(address, '/app/query', { body: JSON.stringify({ sql }) });
    const { id, holdsLock } = await listed(address, client => client.sql === sql);
    assert.equal(holdsLock, kind === 'write');
    assert.equal((await end(address, id)).status, 200);
    assert.match((await within(answer, 'it has ended')).text, /an operator canceled it/);
  });
}

test('the HTTP API reports the progress of a table rebuild, and canceling it leaves the table unchanged', async t => {
  const cluster = await TestCluster.start(t, 1, { http: { address: '127.0.0.1:0' } });
  const address = cluster.members[0]!.node.httpAddress!;
  const db = await cluster.client('app');
  await db.exec(`CREATE TABLE old AS ${ENDLESS} SELECT n, randomblob(1000) AS data FROM s LIMIT 1000`);
  const rebuild = db.exec(`BEGIN; CREATE TABLE new (n); INSERT INTO new SELECT sum(length(hex(data))) FROM old;
    CREATE TABLE never AS ${ENDLESS} SELECT count(*) FROM s; COMMIT`);
  const rejected = assert.rejects(rebuild, /an operator canceled it/);
  const { id } = await listed(
    address,
    ({ progress }) => progress?.statement === 'CREATE TABLE' && progress.readBytes >= 1_000_000,
  );
  assert.equal((await end(address, id)).status, 200);
  await rejected;
  assert.deepEqual(await (await cluster.client('app')).query('SELECT name FROM sqlite_schema'), [{ name: 'old' }]);
});

test('the HTTP API does not report a write as canceled if it is already being committed', async t => {
  const cluster = await TestCluster.start(t, 3, { http: { address: '127.0.0.1:0' }, ...PATIENT });
  const db = await cluster.client('app');
  await db.exec('CREATE TABLE t (a)');
  const leader = await cluster.leader();
  const address = leader.node.httpAddress!;
  await Promise.all(cluster.members.filter(member => member !== leader).map(member => member.stop()));
  void ask(address, '/app/query', { body: '{"sql":"INSERT INTO t VALUES (1)"}' }).catch(() => {});
  const { id } = await listed(address, ({ isCommitting }) => isCommitting);
  const { status, text } = await end(address, id);
  assert.deepEqual([status, (JSON.parse(text) as { code: string }).code], [409, 'COMMITTING']);
});

test('fast statements are not listed as running, and a database can be named "running"', async t => {
  const address = await httpNode(t);
  assert.equal((await ask(address, '/running/query', { body: '{"sql":"SELECT 1"}' })).status, 200);
  const { baton } = await pipeline(address, [execute('SELECT 1')]);
  assert.deepEqual(await running(address), { locks: [], clients: [] });
  await pipeline(address, [{ type: 'close' }], baton);
});
