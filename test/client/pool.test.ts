/** The connection pool, against fake servers on simulated time. `disorder.test.ts` covers random interleavings. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Transaction } from '../../src/client/index.ts';
import { BEGIN, STORED_FORMAT } from '../../src/client/transport/session.ts';
import { rejects } from '../support/client/suite.ts';
import { notLeader, type FakeServer } from '../support/client/fake-server.ts';
import { SimulatedServers } from '../support/client/simulated-servers.ts';

const DEADLINE_MS = 10_000;
/** A few round trips. */
const PROMPT_MS = 50;

function count(server: FakeServer, kind: string): number {
  return server.requests.filter(request => request.kind === kind).length;
}

test('the pool enforces its minimum and maximum size and its acquire timeout', async () => {
  const servers = await SimulatedServers.start(1);
  const [a] = servers.list as [FakeServer];
  const options = {
    minConnections: 2,
    maxConnections: 3,
    acquireTimeoutMs: 60,
    checkIntervalMs: 10,
    idleTimeoutMs: 40,
  };
  const db = await servers.run(servers.connect(options));
  const until = (isSo: () => boolean, what: string): Promise<void> =>
    servers.scheduler.runUntil(isSo, DEADLINE_MS, what);
  await until(() => db.pool.idle === 2, 'two connections are kept');
  a.react = ({ kind }) => (kind === 'querySql' ? 'silence' : 'default');
  const controller = new AbortController();
  const stuck = [1, 2, 3].map(() =>
    db.query('SELECT 1', [], { signal: controller.signal }).then(
      () => {},
      () => {},
    ),
  );
  await until(() => db.pool.busy === 3, 'three are busy');
  const error = await servers.run(
    rejects(db.query('SELECT 2').then(), { code: 'TIMEOUT', message: /3 are in use \(3 reads\)/ }),
  );
  assert.match(error.hint!, /maxConnections/);
  assert.equal(count(a, 'open'), 3);
  controller.abort();
  await servers.run(Promise.all(stuck));
  a.react = () => 'default';
  await until(() => db.pool.idle === 2 && a.connections === 2, 'connections that are not needed are closed');
  a.hangUp();
  await until(() => db.pool.idle === 2 && a.connections === 2, 'broken ones are replaced');
  const asked = count(a, 'leader');
  await until(() => count(a, 'leader') > asked + 2, 'idle connections are checked');
  await servers.run(db.close(), PROMPT_MS);
});

test('a connection that returns to the pool in a transaction is rolled back before its next call', async () => {
  const servers = await SimulatedServers.start(1);
  const [a] = servers.list as [FakeServer];
  const db = await servers.run(servers.connect({ maxConnections: 1 }));
  // The callback's session begins another transaction immediately after the COMMIT.
  const straggle = async ({ session }: Transaction): Promise<void> => {
    const commit = session.commit.bind(session);
    session.commit = () => commit().then(async () => void (await session.execute(BEGIN, STORED_FORMAT)));
  };
  await servers.run(Promise.all([db.transaction(straggle), db.exec('DELETE FROM t')]));
  assert.deepEqual(a.statements(), ['BEGIN IMMEDIATE', 'COMMIT', 'BEGIN', 'ROLLBACK', 'DELETE FROM t']);
  await servers.run(db.close(), PROMPT_MS);
});

test('close() waits for pending calls, but only until its timeout', async () => {
  const servers = await SimulatedServers.start(1);
  const [a] = servers.list as [FakeServer];
  const db = await servers.run(servers.connect({ maxConnections: 1 }));
  const calls = Promise.all([db.sql`SELECT 1 AS x`.then(), db.sql`SELECT 1 AS x`.then(), db.exec('DELETE FROM t')]);
  await servers.run(db.close(), PROMPT_MS);
  assert.deepEqual((await calls).slice(0, 2), [[{ x: 1 }], [{ x: 1 }]]);
  await rejects(db.exec('DELETE FROM t'), { code: 'CLOSED', committed: false });
  await servers.scheduler.runFor(PROMPT_MS);
  assert.equal(a.connections, 0);
  const other = await servers.run(servers.connect({ maxConnections: 1 }));
  a.react = ({ kind }) => (kind === 'execSql' ? 'silence' : 'default');
  const hanging = rejects(other.exec('DELETE FROM t'), { code: 'CLOSED', committed: 'unknown' });
  await servers.run(other.close({ timeoutMs: 20 }), 20 + PROMPT_MS);
  await servers.run(hanging, PROMPT_MS);
});

test('a leader change closes all connections to the old leader and leaves none marked busy', async () => {
  const servers = await SimulatedServers.start(2);
  const [a, b] = servers.list as [FakeServer, FakeServer];
  const db = await servers.run(servers.connect());
  await servers.run(Promise.all(Array.from({ length: 8 }, () => db.sql`SELECT 1 AS x`.then())));
  await servers.scheduler.runFor(PROMPT_MS);
  assert.equal(db.pool.idle, 8);
  servers.elect(b.address);
  a.react = ({ kind }) => (kind.endsWith('Sql') ? notLeader : 'default');
  await servers.run(db.exec('INSERT INTO t VALUES (1)'));
  assert.deepEqual(db.pool, { busy: 0, idle: 1, opening: 0, waiting: 0 });
  await servers.run(db.close(), PROMPT_MS);
});

test('connect() and close() time out on a server that accepts connections but never responds', async () => {
  const servers = await SimulatedServers.start(1);
  const [a] = servers.list as [FakeServer];
  const options = { connectTimeoutMs: 60_000, acquireTimeoutMs: 100 };
  a.react = () => 'silence';
  await servers.run(
    rejects(servers.connect(options), { code: 'TIMEOUT', message: /no server responded/ }),
    100 + PROMPT_MS,
  );
  a.react = () => 'default';
  const db = await servers.run(servers.connect({ ...options, maxConnections: 3, cancelGraceMs: 20 }));
  a.react = () => 'silence';
  // The first call takes the idle connection, the second one waits for another.
  const late = (): Promise<unknown> => rejects(db.exec('DELETE FROM t', [], { timeoutMs: 20 }), { code: 'TIMEOUT' });
  await servers.run(Promise.all([late(), late()]));
  assert.equal(db.pool.opening, 1);
  await servers.run(db.close(), PROMPT_MS);
});

test("a call does not report an earlier call's failure to connect", async () => {
  const servers = await SimulatedServers.start(1);
  const [a] = servers.list as [FakeServer];
  const db = await servers.run(servers.connect({ acquireTimeoutMs: 100 }));
  a.leader = '';
  a.hangUp();
  await servers.scheduler.runUntil(() => db.pool.idle === 0, DEADLINE_MS, 'the connection is lost');
  await servers.run(rejects(db.exec('DELETE FROM t'), { code: 'NO_LEADER' }));
  await servers.scheduler.runUntil(() => db.pool.opening === 0, DEADLINE_MS, 'the pool gives up');
  a.react = () => 'silence';
  await servers.run(rejects(db.exec('DELETE FROM t'), { code: 'TIMEOUT', message: /no server responded/ }));
  await servers.run(db.close());
});

test('a read is retried once if its server dies', async () => {
  const servers = await SimulatedServers.start(5);
  const db = await servers.run(servers.connect());
  const { list } = servers;
  for (const [i, server] of list.entries()) {
    server.react = (_, sql) => {
      if (!sql.startsWith('SELECT')) return 'default';
      servers.elect(list[(i + 1) % list.length]!.address);
      return 'hang up';
    };
  }
  await servers.run(rejects(db.query('SELECT poison').then(), { code: 'CONNECTION' }));
  assert.equal(list.flatMap(server => server.statements()).length, 2);
  await servers.run(db.close());
});

test('a statement aborted by a server limit is not retried', async () => {
  const servers = await SimulatedServers.start(1);
  const [a] = servers.list as [FakeServer];
  const db = await servers.run(servers.connect());
  for (const code of [7, 9, 13, 18]) {
    a.react = ({ kind }) => (kind.endsWith('Sql') ? { kind: 'failure', code, message: 'a limit' } : 'default');
    await servers.run(rejects(db.exec(`DELETE FROM t WHERE a = ${code}`), { code: 'SQLITE', committed: false }));
    await servers.run(rejects(db.query(`SELECT ${code}`).then(), { code: 'SQLITE' }));
  }
  assert.equal(a.statements().length, 8);
  await servers.run(db.close());
});

test('a call queued behind an unanswered health check times out instead of losing its connection', async () => {
  const servers = await SimulatedServers.start(1);
  const [a] = servers.list as [FakeServer];
  const db = await servers.run(
    servers.connect({ connectTimeoutMs: 50, checkIntervalMs: 10, cancelGraceMs: 10, maxConnections: 1 }),
  );
  a.react = () => 'silence';
  const asked = count(a, 'leader');
  await servers.scheduler.runUntil(() => count(a, 'leader') > asked, DEADLINE_MS, 'it is asked whether it leads');
  // Not CONNECTION: the server may be busy with the statement of another client.
  await servers.run(rejects(db.exec('DELETE FROM t', [], { timeoutMs: 300 }), { code: 'TIMEOUT' }));
  await servers.run(db.close());
});

test('cluster calls honor their abort signal and timeout, even without a leader', async () => {
  const servers = await SimulatedServers.start(1);
  const [a] = servers.list as [FakeServer];
  const db = await servers.run(servers.connect({ acquireTimeoutMs: 60_000 }));
  for (const trouble of ['no leader', 'silence'] as const) {
    if (trouble === 'no leader') a.leader = '';
    else a.react = () => 'silence';
    const late = rejects(db.cluster.servers({ timeoutMs: 100 }), { code: 'TIMEOUT' });
    await servers.run(late, 100 + PROMPT_MS);
    const controller = new AbortController();
    servers.scheduler.schedule(10, () => controller.abort());
    const aborted = rejects(db.cluster.remove(7n, { signal: controller.signal }), { code: 'ABORTED' });
    await servers.run(aborted, 10 + PROMPT_MS);
  }
  await servers.run(db.close(), PROMPT_MS);
});

test('acquireTimeoutMs limits the total wait for a leader across all attempts of a call', async () => {
  const servers = await SimulatedServers.start(2);
  const db = await servers.run(servers.connect({ acquireTimeoutMs: 1000 }));
  const [a] = servers.list as [FakeServer];
  const loseLeader = (): void => {
    servers.elect('');
    for (const server of servers.list) server.react = ({ kind }) => (kind.endsWith('Sql') ? notLeader : 'default');
  };
  let runs = 0;
  const work = async (transaction: Transaction): Promise<void> => {
    if (++runs === 3) loseLeader();
    await transaction.exec('DELETE FROM t');
  };
  a.react = (_, sql) => (sql.startsWith('DELETE') ? 'hang up' : 'default');
  const calls = [
    () => db.transaction(work, { retries: 20 }),
    () => db.transaction(work, { retries: 20 }),
    () => db.exec('DELETE FROM t'),
    () => db.batch([{ sql: 'DELETE FROM t WHERE a = ?', parameters: [1] }]),
  ];
  for (const call of calls) {
    await servers.run(rejects(call(), { code: 'NO_LEADER', committed: false }), 1000 + 4 * PROMPT_MS);
  }
  assert.equal(runs, 3);
  await servers.run(db.close());
});

test("a transaction's timeout also covers its COMMIT", async () => {
  const servers = await SimulatedServers.start(1);
  const [a] = servers.list as [FakeServer];
  const db = await servers.run(servers.connect({ cancelGraceMs: 20 }));
  const work = async (transaction: Transaction): Promise<void> => void (await transaction.exec('DELETE FROM t'));
  // One server hangs at the COMMIT, and the other cancels the COMMIT on request.
  for (const isHanging of [true, false]) {
    a.react = ({ kind }, sql) => (sql === 'COMMIT' || (isHanging && kind === 'interrupt') ? 'silence' : 'default');
    const late = rejects(db.transaction(work, { timeoutMs: 100 }), {
      code: 'TIMEOUT',
      committed: isHanging ? 'unknown' : false,
    });
    await servers.run(late, 100 + 20 + PROMPT_MS);
  }
  assert.equal(a.statements().at(-1), 'ROLLBACK');
  await servers.run(db.close(), PROMPT_MS);
});
