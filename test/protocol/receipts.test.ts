/** SESSION, TAG and OUTCOME on one node. `lost-responses.test.ts` and `lost-commits.test.ts` in `test/simulation` cover leader changes. */

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import {
  EXTENSION_ID,
  feature,
  outcomeState,
  sessionOption,
  TAG_SCOPE_TRANSACTION,
} from '../../src/protocol/wire/index.ts';
import { fails, requests, type Connection } from '../support/client/connection.ts';
import { TestNode } from '../support/cluster/node.ts';
import { until } from '../support/wait.ts';

const IDLE_MS = 100;
let node: TestNode;

before(async () => {
  node = await TestNode.start({ engine: { transactionIdleTimeoutMs: IDLE_MS } });
});

after(() => node.close());

/** Opens a database with one table, and tags the connection. Returns a function that asks for the outcome on another one. */
async function tagged(name: string, writer: bigint, scope?: number): Promise<[Connection, () => Promise<number>]> {
  const [client, asker] = [await node.connect(name), await node.connect(name)];
  await client.exec('CREATE TABLE t (v UNIQUE)');
  const answer = await client.call({ kind: 'tag', writer, sequence: 1, scope });
  assert.ok(answer.kind === 'tagged');
  const stateOf = async (): Promise<number> => {
    const outcome = await asker.call({ kind: 'outcome', writer, sequence: 1, since: answer.index });
    assert.ok(outcome.kind === 'outcome');
    return outcome.state;
  };
  return [client, stateOf];
}

test('a request that a receipt lookup reports as absent cannot commit afterwards', async () => {
  const [client, stateOf] = await tagged('fenced', 1n);
  const owner = await node.connect('fenced');
  await owner.call({ kind: 'session', options: sessionOption.keepsIdleLock, lastInsertId: 0n, changes: 0 });
  assert.equal(await stateOf(), outcomeState.absent);
  // The request was still in flight.
  await fails(client.exec('INSERT INTO t VALUES (1)'), 12, /no database opened/);
  assert.deepEqual(await owner.query('SELECT * FROM t'), []);
});

test('a receipt lookup for an uncommitted request is answered after that request commits', async () => {
  const [client, stateOf] = await tagged('pending', 2n);
  node.host.files.hold();
  const written = client.exec('INSERT INTO t VALUES (1)');
  await until(() => node.database('pending').hasUncommitted, 'the write is executed');
  const state = stateOf();
  await until(() => node.database('pending').sessions.size === 1, 'the question has arrived');
  node.host.files.release();
  assert.equal(await state, outcomeState.committed);
  await written;
});

test('a request that changes nothing gets no commit receipt', async () => {
  const [client, stateOf] = await tagged('unchanged', 3n);
  await client.exec('DELETE FROM t WHERE v = 1');
  assert.equal(await stateOf(), outcomeState.absent);
});

test("a transaction's tag gives its COMMIT a receipt", async () => {
  const [client, stateOf] = await tagged('scoped', 5n, TAG_SCOPE_TRANSACTION);
  for (const sql of ['BEGIN IMMEDIATE', 'INSERT INTO t VALUES (1)', 'COMMIT']) await client.exec(sql);
  assert.equal(await stateOf(), outcomeState.committed);
  // The tag has ended, so the lookup has left the connection open.
  await client.exec('INSERT INTO t VALUES (2)');
});

test("a transaction's tag does not apply to writes before or after that transaction", async () => {
  const [client, stateOf] = await tagged('ended', 6n, TAG_SCOPE_TRANSACTION);
  await client.exec('INSERT INTO t VALUES (1)');
  await client.exec('BEGIN IMMEDIATE; ROLLBACK');
  await client.exec('INSERT INTO t VALUES (2)');
  await client.exec('BEGIN IMMEDIATE; INSERT INTO t VALUES (3); COMMIT');
  assert.equal(await stateOf(), outcomeState.absent);
});

test('a transaction that a receipt lookup reports as absent cannot commit afterwards', async () => {
  const [client, stateOf] = await tagged('open', 7n, TAG_SCOPE_TRANSACTION);
  await client.call({ kind: 'session', options: sessionOption.keepsIdleLock, lastInsertId: 0n, changes: 0 });
  await client.exec('BEGIN IMMEDIATE; INSERT INTO t VALUES (1)');
  assert.equal(await stateOf(), outcomeState.absent);
  await fails(client.exec('COMMIT'), 12, /no database opened/);
});

test('a TAG request with an unknown scope is rejected', async () => {
  const client = await node.connect('scopes');
  await fails(client.call({ kind: 'tag', writer: 8n, sequence: 1, scope: 2 }), 21, /unknown scope of a tag: 2/);
});

test('a TAG request requires an open database', async () => {
  await fails(
    (await node.raw()).call({ kind: 'tag', writer: 4n, sequence: 1, scope: undefined }),
    12,
    /no database opened/,
  );
});

test('a SESSION request restores last_insert_rowid() and changes() from an earlier connection', async () => {
  const client = await node.connect('counters');
  await client.call({ kind: 'session', options: 0, lastInsertId: 42n, changes: 3 });
  assert.deepEqual(await client.query('SELECT last_insert_rowid(), changes()'), [[42, 3]]);
});

test('a client can request that its idle transaction keep the write lock until another writer needs it', async () => {
  const begin = async (name: string, options: number): Promise<Connection> => {
    const client = await node.connect(name);
    await client.call({ kind: 'session', options, lastInsertId: 0n, changes: 0 });
    await client.exec('BEGIN; CREATE TABLE t (v)');
    return client;
  };
  const [alone, disturbed] = [
    await begin('alone', sessionOption.keepsIdleLock),
    await begin('disturbed', sessionOption.keepsIdleLock),
  ];
  const ordinary = await begin('ordinary', 0);
  await until(() => node.database('ordinary').lock.owner === undefined, 'the ordinary transaction is rolled back');
  await fails(ordinary.exec('COMMIT'), 516, /was idle/);
  await alone.exec('COMMIT');
  // With the flags 0 in OPEN, this client never waits in the queue for the lock.
  const impatient = await node.raw();
  await impatient.call(requests.client(EXTENSION_ID, feature.lockTimeout));
  await impatient.open('disturbed');
  await impatient.exec('CREATE TABLE other (v)');
  await fails(disturbed.exec('COMMIT'), 516, /was idle/);
});
