/** Client traces, as Node's `diagnostics_channel` delivers them to subscribers. */

import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { tracingChannel } from 'node:diagnostics_channel';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { connect, type Client, type Trace } from '../../src/client/index.ts';
import { defineQueue } from '../../src/drivers/jobs/index.ts';
import { Node } from '../../src/node/index.ts';
import { FakeServer, notLeader } from '../support/client/fake-server.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

interface Seen {
  readonly name: string;
  /** The name of the parent trace. */
  readonly within: string | undefined;
  /** Set when the trace ends. */
  attributes?: Trace['attributes'];
}

/** Records all traces from now on, with their parents. */
function record(t: TestContext): Seen[] {
  const seen: Seen[] = [];
  const around = new AsyncLocalStorage<Seen>();
  for (const kind of ['query', 'transaction', 'connect']) {
    const channel = tracingChannel<Trace, Seen>(`dqlite-node:${kind}`);
    const open = new WeakMap<Trace, Seen>();
    const begin = (trace: Trace): Seen => {
      const one: Seen = { name: trace.name, within: around.getStore()?.name };
      seen.push(one);
      open.set(trace, one);
      return one;
    };
    const asyncEnd = (trace: Trace): void => void (open.get(trace)!.attributes = trace.attributes);
    const nothing = (): void => {};
    const subscribers = { start: nothing, end: nothing, asyncStart: nothing, asyncEnd, error: nothing };
    channel.start.bindStore(around, begin);
    channel.subscribe(subscribers);
    t.after(() => {
      channel.start.unbindStore(around);
      channel.unsubscribe(subscribers);
    });
  }
  return seen;
}

async function startNode(t: TestContext): Promise<{ readonly db: Client; readonly port: number }> {
  const port = await freePort();
  const node = await Node.start({ address: `127.0.0.1:${port}`, directory: temporaryDirectory(t) });
  t.after(() => node.close());
  const db = await node.connect('trace.db');
  await db.exec('CREATE TABLE seat (number INTEGER PRIMARY KEY, guest TEXT)');
  return { db, port };
}

test('each call produces a trace with OpenTelemetry attribute names', async t => {
  const { db, port } = await startNode(t);
  const seen = record(t);
  const server = { 'server.address': '127.0.0.1', 'server.port': port };
  const all = { 'db.system.name': 'sqlite', 'db.namespace': 'trace.db', ...server };

  await db.exec("INSERT INTO seat VALUES (1, 'Ada')");
  await db.sql`SELECT guest FROM seat WHERE number = ${1}`;
  await assert.rejects(db.sql`INSERT INTO seat VALUES (${1}, ${'Eve'})`);
  await db.batch([{ sql: 'DELETE FROM seat WHERE number = ?', parameters: [7] }, 'UPDATE seat SET guest = NULL']);
  for await (const row of db.sql`SELECT number FROM seat`) assert.deepEqual(row, { number: 1 });
  assert.deepEqual(
    seen.map(({ attributes }) => attributes),
    [
      { ...all, 'db.query.text': 'INSERT INTO seat VALUES (?, ?)', 'db.query.summary': 'INSERT seat' },
      { ...all, 'db.query.text': 'SELECT guest FROM seat WHERE number = ?', 'db.query.summary': 'SELECT seat' },
      {
        ...{ ...all, 'db.query.text': 'INSERT INTO seat VALUES (?, ?)', 'db.query.summary': 'INSERT seat' },
        ...{ 'error.type': 'SQLITE_CONSTRAINT_PRIMARYKEY', 'db.response.status_code': '1555' },
      },
      {
        ...all,
        'db.query.text':
          'BEGIN IMMEDIATE\n;\nDELETE FROM seat WHERE number = ?\n;\nUPDATE seat SET guest = NULL\n;\nCOMMIT',
        'db.query.summary': 'DELETE seat UPDATE seat',
        'db.operation.batch.size': 2,
      },
      { ...all, 'db.query.text': 'SELECT number FROM seat', 'db.query.summary': 'SELECT seat' },
    ],
  );
});

test('traces hide the values of statements that fail to compile', async t => {
  const { db } = await startNode(t);
  const seen = record(t);
  for (const sql of ['INSERT INTO seat VALUES (1, secret)', "SELECT 'a'b FROM secret WHERE 'c'", 'VACUUM INTO secret'])
    await assert.rejects(db.query(sql));
  assert.deepEqual(
    seen.map(({ name }) => name),
    ['INSERT seat', 'SELECT', 'VACUUM'],
  );
  assert.doesNotMatch(JSON.stringify(seen), /secret/);
});

test('traces record their parent transaction or call', async t => {
  const { db } = await startNode(t);
  const seen = record(t);
  await db.transaction(async tx => {
    // This needs a second connection, because the transaction holds the first.
    await Promise.all([tx.sql`SELECT 1 FROM seat`, db.sql`SELECT 2`]);
    for await (const row of tx.sql`SELECT number FROM seat`) assert.fail(JSON.stringify(row));
  });
  await db.sql`SELECT 3`;
  const within = seen.map(one => [one.name, one.within]);
  assert.deepEqual(within, [
    ['TRANSACTION trace.db', undefined],
    ['SELECT seat', 'TRANSACTION trace.db'],
    ['SELECT', 'TRANSACTION trace.db'],
    ['CONNECT trace.db', 'SELECT'],
    ['SELECT seat', 'TRANSACTION trace.db'],
    ['SELECT', undefined],
  ]);
  assert.ok(seen.every(({ attributes }) => attributes?.['server.port'] !== undefined));
});

test('a call retried on another server has one trace, which names that server', async t => {
  const [first, second] = [await FakeServer.start(), await FakeServer.start()];
  t.after(() => Promise.all([first.stop(), second.stop()]));
  const db = await connect({ servers: [first.address, second.address], database: 'x' });
  t.after(() => db.close({ timeoutMs: 100 }));
  const [leader, next] = db.server === first.address ? [first, second] : [second, first];
  const seen = record(t);
  leader.react = ({ kind }) => {
    if (kind !== 'execSql') return 'default';
    leader.leader = next.leader = next.address;
    return notLeader;
  };
  await db.exec('DELETE FROM t');
  const queries = seen.filter(({ name }) => name === 'DELETE t');
  assert.deepEqual(
    queries.map(({ attributes }) => attributes?.['server.port']),
    [Number(next.address.split(':')[1])],
  );
});

test("the first use of the client's own tables produces no trace with an error", async t => {
  const { db } = await startNode(t);
  const migrations = temporaryDirectory(t);
  writeFileSync(path.join(migrations, '1_note.sql'), 'CREATE TABLE note (text);');
  const seen = record(t);
  await assert.rejects(db.transaction(tx => tx.query('SELECT * FROM dqlite_job')));
  await db.migrate(migrations);
  await db.once('key', tx => tx.exec('INSERT INTO note VALUES (1)'));
  await db.lock('name', async () => {});
  const messages = db.listen('channel');
  await messages.ready;
  await db.notify('channel', 'hello');
  for await (const _ of messages) break;
  const mail = defineQueue('mail');
  await mail.counts(db);
  await db.transaction(tx => mail.add(tx));
  // Another instance may have created the table, but not yet its indexes.
  for (const { name } of await db.query<{ name: string }>(
    "SELECT name FROM sqlite_schema WHERE type = 'index' AND name LIKE 'dqlite_job%'",
  )) {
    await db.exec(`DROP INDEX ${name}`);
    await mail.add(db, undefined, { key: 'key' });
    await mail.runDue(db, () => {});
  }
  await assert.rejects(db.query('SELECT * FROM dqlite_jobs'), /no such table/);
  const failed = seen.filter(({ attributes }) => attributes?.['error.type'] === 'SQLITE_ERROR');
  assert.deepEqual(
    failed.map(({ name }) => name),
    ['TRANSACTION trace.db', 'SELECT dqlite_jobs'],
  );
});
