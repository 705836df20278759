/** Leader changes, retries and cancellation, against fake servers. */

import assert from 'node:assert/strict';
import diagnostics from 'node:diagnostics_channel';
import { test, type TestContext } from 'node:test';
import {
  administer,
  connect,
  DqliteError,
  type Client,
  type ConnectOptions,
  type Transaction,
} from '../../src/client/index.ts';
import { Node } from '../../src/node/index.ts';
import { FAILURES, feature, outcomeState } from '../../src/protocol/wire/index.ts';
import { rejects } from '../support/client/suite.ts';
import { busy, FakeServer, leadershipLost, notLeader, type Reaction } from '../support/client/fake-server.ts';
import { freePort } from '../support/ports.ts';
import { SimulatedServers } from '../support/client/simulated-servers.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until, within } from '../support/wait.ts';
import { commitShipped } from '../../src/drivers/sync/thread/shipped-transactions.ts';

const DEADLINE_MS = 10_000;

async function servers(t: TestContext, count: number): Promise<FakeServer[]> {
  const list: FakeServer[] = [];
  for (let i = 0; i < count; i++) list.push(await FakeServer.start());
  t.after(() => Promise.all(list.map(server => server.stop())));
  return list;
}

async function client(
  t: TestContext,
  list: readonly FakeServer[],
  options: Partial<ConnectOptions> = {},
): Promise<Client> {
  const db = await connect({ servers: list.map(({ address }) => address), database: 'x', ...options });
  t.after(() => db.close({ timeoutMs: 100 }));
  return db;
}

/** Records a channel's events from now on. */
function events(t: TestContext, name: string): Record<string, unknown>[] {
  const list: Record<string, unknown>[] = [];
  const listener = (event: unknown): void => void list.push(event as Record<string, unknown>);
  diagnostics.subscribe(`dqlite-node:client:${name}`, listener);
  t.after(() => diagnostics.unsubscribe(`dqlite-node:client:${name}`, listener));
  return list;
}

test("the client follows a follower's redirect, even to a leader that is not in its server list", async t => {
  const [follower, leader] = (await servers(t, 2)) as [FakeServer, FakeServer];
  follower.leader = leader.address;
  const db = await client(t, [follower]);
  assert.equal(db.server, leader.address);
  await db.exec('INSERT INTO t VALUES (1)');
  assert.deepEqual(leader.statements(), ['INSERT INTO t VALUES (1)']);
  assert.deepEqual(follower.statements(), []);
  await until(() => follower.connections === 0, 'the follower is left alone', DEADLINE_MS);
});

for (const isIdle of [false, true]) {
  test(`a client configured with one server discovers members that join later (${isIdle ? 'idle' : 'busy'})`, async t => {
    const [first, second] = (await servers(t, 2)) as [FakeServer, FakeServer];
    const db = await client(t, [first], { checkIntervalMs: isIdle ? 20 : 1 });
    await db.exec('INSERT INTO t VALUES (1)');
    const asked = (): number => first.requests.filter(({ kind }) => kind === 'cluster').length;
    first.members = [first.address, second.address];
    const before = asked();
    const isAsked = async (): Promise<boolean> => {
      if (!isIdle) await db.exec('INSERT INTO t VALUES (2)');
      return asked() > before;
    };
    await until(isAsked, 'the members are asked for', DEADLINE_MS);
    await db.exec('INSERT INTO t VALUES (3)');
    await first.stop();
    t.mock.method(first, 'stop', () => Promise.resolve());
    second.leader = second.address;
    const isDone = (): Promise<boolean> =>
      db.exec('INSERT INTO t VALUES (4)').then(
        () => true,
        () => false,
      );
    await until(isDone, 'the other server is used', DEADLINE_MS);
    assert.equal(db.server, second.address);
  });
}

test('the client finds the leader despite servers that are down, hung or unaware of the leader', async t => {
  const [down, hanging, lost, leader] = (await servers(t, 4)) as [FakeServer, FakeServer, FakeServer, FakeServer];
  await down.stop();
  t.mock.method(down, 'stop', () => Promise.resolve());
  hanging.react = () => 'silence';
  lost.leader = '';
  const db = await client(t, [down, hanging, lost, leader]);
  assert.deepEqual(await db.sql`SELECT 1 AS x`, [{ x: 1 }]);
});

test('an unexpected response to OPEN is not treated as an opened database', async t => {
  const [server] = (await servers(t, 1)) as [FakeServer];
  server.react = ({ kind }) => (kind === 'open' ? { kind: 'empty' } : 'default');
  await rejects(connect({ servers: [server.address], database: 'x' }), { code: 'PROTOCOL' });
  await until(() => server.connections === 0, 'the connection is closed', DEADLINE_MS);
});

test('if promoting a newly added server fails, the error states that it is already a member', async t => {
  const [server] = (await servers(t, 1)) as [FakeServer];
  server.react = ({ kind }) =>
    kind === 'assign' ? { kind: 'failure', code: 1, message: 'no connection to remote server available' } : 'default';
  const admin = administer({ servers: [server.address] });
  const error = await rejects(admin.add({ id: 7n, address: 'db7:9001', role: 'voter' }), {
    code: 'SQLITE',
    message: /^db7:9001 was added as a spare, but is not a voter yet: no connection to remote server available$/,
  });
  assert.match(error.hint!, /^check that the server is running/);
  assert.deepEqual(
    server.requests.map(({ kind }) => kind).filter(kind => kind === 'add' || kind === 'remove'),
    ['add'],
  );
});

test('the client closes the connection if the server does not stop a stream, even in a transaction', async () => {
  const simulated = await SimulatedServers.start(1);
  const [server] = simulated.list as [FakeServer];
  // Like C dqlite, which sends all rows before it responds to an INTERRUPT.
  server.react = ({ kind }, sql) =>
    kind === 'interrupt' ? 'silence' : sql.includes('endless') ? 'first rows' : 'default';
  const db = await simulated.run(simulated.connect({}));
  const endless = (on: Transaction): AsyncIterator<unknown> => on.sql`SELECT x FROM endless`[Symbol.asyncIterator]();
  const reserve = async (): Promise<void> => {
    const connection = await db.reserve();
    await endless(connection).next();
    await connection.release();
  };
  await simulated.run(reserve());
  const left = async (): Promise<void> => {
    const connection = await db.reserve();
    const rows = endless(connection);
    await rows.next();
    await rows.return!();
    await connection.release();
  };
  await simulated.run(left());
  const forgotten = db.transaction(async transaction => void (await endless(transaction).next()));
  await simulated.run(rejects(forgotten, { code: 'CONNECTION' }));
  const failing = db.transaction(async transaction => {
    await endless(transaction).next();
    throw new Error('the work fails');
  });
  await simulated.run(assert.rejects(failing, /the work fails/));
  await simulated.run(db.close());
  await simulated.run(simulated.sleep(1000));
  assert.equal(server.connections, 0);
});

test('the no-leader error lists every server and its response', async () => {
  const simulated = await SimulatedServers.start(4);
  const [down, lost, naming, broken] = simulated.list as [FakeServer, FakeServer, FakeServer, FakeServer];
  await simulated.run(down.stop());
  lost.leader = '';
  naming.leader = down.address;
  broken.react = () => 'garbage';
  const options = { servers: [lost, naming, broken].map(({ address }) => address), acquireTimeoutMs: 100 };
  const error = await simulated.run(rejects(simulated.connect(options), { code: 'NO_LEADER' }));
  assert.match(error.message, new RegExp(`${lost.address} reports no leader`));
  assert.match(error.message, new RegExp(`${naming.address} redirects to ${down.address}`));
  assert.match(error.message, new RegExp(`${down.address}: cannot connect .*refused`));
  assert.match(error.message, new RegExp(`${broken.address}: .*sent an invalid message`));
  assert.ok(error.hint !== undefined);
  await rejects(administer({ servers: ['127.0.0.1:1'], acquireTimeoutMs: 1 }).leader(), { code: 'NO_LEADER' });
});

test('after a leader change, requests that had no effect are retried on the new leader and observers are notified', async t => {
  const [a, b] = (await servers(t, 2)) as [FakeServer, FakeServer];
  b.leader = a.address;
  const db = await client(t, [a, b]);
  const failovers = events(t, 'failover');
  const retries = events(t, 'retry');
  const queries = events(t, 'query');
  await Promise.all(Array.from({ length: 8 }, () => db.sql`SELECT 1 AS x`));
  for (const server of [a, b]) server.leader = b.address;
  a.react = request => (request.kind.endsWith('Sql') ? notLeader : 'default');
  await Promise.all(Array.from({ length: 8 }, () => db.exec('INSERT INTO t VALUES (1)')));
  assert.equal(b.statements().length, 8);
  assert.equal(db.server, b.address);
  assert.deepEqual(failovers, [{ from: a.address, to: b.address }]);
  assert.ok(retries.length > 0 && retries.every(({ error }) => (error as DqliteError).code === 'NOT_LEADER'));
  assert.equal(queries.filter(({ error }) => error === undefined).length, 16);
  await until(() => a.connections === 0, 'no connection to the old leader is kept', DEADLINE_MS);
  // When that leader dies, the client drops idle connections and tries the members that the leader reported.
  a.leader = a.address;
  a.react = () => 'default';
  await b.stop();
  t.mock.method(b, 'stop', () => Promise.resolve());
  await until(() => db.pool.idle === 0, 'the client has noticed', DEADLINE_MS);
  await db.exec('INSERT INTO t VALUES (2)');
  assert.equal(db.server, a.address);
});

test('a connection that was in use during a leader change is not reused', async t => {
  const [a, b] = (await servers(t, 2)) as [FakeServer, FakeServer];
  b.leader = a.address;
  const db = await client(t, [a, b], { checkIntervalMs: 3_600_000 });
  await db.transaction(
    async transaction => {
      for (const server of [a, b]) server.leader = b.address;
      a.react = ({ kind }) => (kind === 'execSql' ? notLeader : 'default');
      await db.exec('INSERT INTO t VALUES (1)');
      assert.equal(db.server, b.address);
      assert.deepEqual(await transaction.sql`SELECT 1 AS x`, [{ x: 1 }]);
      a.react = () => 'default';
    },
    { mode: 'deferred' },
  );
  await until(() => a.connections === 0, 'the old leader is left', DEADLINE_MS);
});

test('unconsumed rows apply backpressure to the server', async t => {
  const [a] = (await servers(t, 1)) as [FakeServer];
  const db = await client(t, [a], { maxConnections: 1 });
  a.react = ({ kind }) => (kind === 'querySql' ? 'endless' : 'default');
  const rows = db.sql`SELECT x FROM endless`[Symbol.asyncIterator]();
  await rows.next();
  let before = -1;
  // The kernel's buffers fill up, and the stream stalls.
  await until(
    async () => {
      const stands = a.streamedBytes === before;
      before = a.streamedBytes;
      await new Promise(resolve => setTimeout(resolve, 50));
      return stands && a.streamedBytes === before;
    },
    'the server has to wait',
    DEADLINE_MS,
  );
  for (let i = 0; i < 10_000; i++) assert.equal((await rows.next()).value.x, (i + 1) % 1000);
  await rows.return?.();
  a.react = () => 'default';
  assert.deepEqual(await db.sql`SELECT 1 AS x`, [{ x: 1 }]);
  assert.equal(a.requests.filter(({ kind }) => kind === 'open').length, 1);
});

test('the client discovers other members and keeps working when its configured server stops', async t => {
  const [a, b] = (await servers(t, 2)) as [FakeServer, FakeServer];
  a.members = [a.address, b.address];
  const db = await client(t, [a]);
  await until(() => a.requests.some(({ kind }) => kind === 'cluster'), 'the members are asked for', DEADLINE_MS);
  await db.sql`SELECT 1 AS x`;
  await a.stop();
  t.mock.method(a, 'stop', () => Promise.resolve());
  await until(() => db.pool.idle === 0, 'the client has noticed', DEADLINE_MS);
  await db.exec('INSERT INTO t VALUES (1)');
  assert.equal(db.server, b.address);
});

test('the client retries on a new connection if the server has lost its open database', async t => {
  const [a] = (await servers(t, 1)) as [FakeServer];
  const db = await client(t, [a]);
  let times = 0;
  a.react = ({ kind }) =>
    kind === 'execSql' && times++ === 0 ? { kind: 'failure', code: 12, message: 'no database opened' } : 'default';
  await db.exec('INSERT INTO t VALUES (1)');
  assert.equal(times, 2);
});

test('after a lost response, the client retries a read but not a write', async t => {
  const [a] = (await servers(t, 1)) as [FakeServer];
  const db = await client(t, [a]);
  let times = 0;
  a.react = ({ kind }) => (kind.endsWith('Sql') && times++ === 0 ? 'hang up' : 'default');
  const error = await rejects(db.exec('INSERT INTO t VALUES (1)'), { code: 'CONNECTION', committed: 'unknown' });
  assert.match(error.hint!, /may or may not/);
  assert.equal(times, 1);
  times = 0;
  assert.deepEqual(await db.sql`SELECT 1 AS x`, [{ x: 1 }]);
  assert.equal(times, 2);
  times = 0;
  let rows = 0;
  for await (const _ of db.sql`SELECT 1 AS x`) rows++;
  assert.deepEqual([rows, times], [1, 2]);
  a.react = ({ kind }) => (kind === 'execSql' ? leadershipLost : 'default');
  await rejects(db.exec('DELETE FROM t'), { code: 'LEADERSHIP_LOST', committed: 'unknown' });
  a.react = ({ kind }) => (kind === 'execSql' ? 'garbage' : 'default');
  await rejects(db.exec('DELETE FROM t'), { code: 'PROTOCOL', committed: 'unknown' });
});

test('a BEGIN whose response is lost is retried, and never has an unknown outcome', async t => {
  const [a] = (await servers(t, 1)) as [FakeServer];
  const db = await client(t, [a]);
  for (const mode of ['immediate', 'deferred', 'lazy'] as const) {
    let begins = 0;
    a.react = (_, sql) => (sql.startsWith('BEGIN') && begins++ === 0 ? 'hang up' : 'default');
    await db.transaction(tx => tx.exec(`DELETE FROM t_${mode}`), { mode });
    assert.equal(begins, 2);
    assert.equal(a.statements().filter(sql => sql.endsWith(mode)).length, 1);
  }
  a.react = (_, sql) => (sql.startsWith('BEGIN') ? 'hang up' : 'default');
  await rejects(
    db.transaction(() => assert.fail('the transaction has not begun')),
    { code: 'CONNECTION', committed: false },
  );
  await rejects(db.exec('BEGIN; DELETE FROM t; COMMIT'), { code: 'CONNECTION', committed: 'unknown' });
});

test('an optimistic transaction does not inherit the tag of a transaction that never began', async t => {
  const [a] = (await servers(t, 1)) as [FakeServer];
  a.features = feature.session + feature.transactions;
  a.react = ({ kind }, sql) => {
    if (kind === 'tag') return { kind: 'tagged', index: 1, lastInsertId: 0n, changes: 0 };
    if (kind === 'outcome') return { kind, state: outcomeState.absent, index: 1, tail: 0, response: new Uint8Array() };
    return sql === 'COMMIT' ? 'hang up' : 'default';
  };
  const db = await client(t, [a], { maxConnections: 1 });
  const abandoned = db.transaction(tx => tx.query('SELECT 1', [], { signal: AbortSignal.abort() }), { mode: 'lazy' });
  const optimistic = db.transaction(tx => tx.exec('INSERT INTO t VALUES (1)'), { mode: 'concurrent' });
  await Promise.all([
    rejects(abandoned, { code: 'ABORTED' }),
    rejects(optimistic, { code: 'CONNECTION', committed: 'unknown' }),
  ]);
});

test('a lost COMMIT is resolved only if its tag was acknowledged, and the leader can look it up', async t => {
  const outcomes = events(t, 'transaction');
  const tagged: Reaction = { kind: 'tagged', index: 1, lastInsertId: 0n, changes: 0 };
  const state = (name: keyof typeof outcomeState): Reaction => {
    return { kind: 'outcome', state: outcomeState[name], index: 1, tail: 0, response: new Uint8Array() };
  };
  const current = feature.session + feature.transactions;
  const usual = { before: current, after: current, tag: tagged as Reaction, outcome: state('absent') };
  const cases: [string, Partial<typeof usual>, string, string[]][] = [
    ['a receipt', { outcome: state('committed') }, 'committed', ['tag', 'outcome']],
    ['no receipt', {}, 'rolled back', ['tag', 'outcome']],
    ['a forgotten receipt', { outcome: state('forgotten') }, 'unknown', ['tag', 'outcome']],
    ['a rejected lookup', { outcome: { kind: 'failure', code: 13, message: 'full' } }, 'unknown', ['tag', 'outcome']],
    ['a rejected tag', { tag: { kind: 'failure', code: 21, message: 'misuse' } }, 'unknown', ['tag']],
    ['1.0.0-rc.5 before', { before: feature.session }, 'unknown', []],
    ['1.0.0-rc.5 afterwards', { after: feature.session }, 'rolled back', ['tag', 'outcome']],
    ['C dqlite afterwards', { after: 0 }, 'unknown', ['tag']],
  ];
  for (const [what, differences, expected, sent] of cases) {
    const { before, after, tag, outcome } = { ...usual, ...differences };
    const [a] = (await servers(t, 1)) as [FakeServer];
    a.features = before;
    a.react = ({ kind }, sql) => {
      if (sql !== 'COMMIT') return kind === 'tag' ? tag : kind === 'outcome' ? outcome : 'default';
      a.features = after;
      return 'hang up';
    };
    const db = await client(t, [a], { maxConnections: 1 });
    const ended = db.transaction(tx => tx.exec('INSERT INTO t VALUES (1)'));
    if (expected === 'committed') await ended;
    else await rejects(ended, { code: 'CONNECTION', committed: expected === 'unknown' && 'unknown' });
    const kinds = a.requests.map(({ kind }) => kind).filter(kind => kind === 'tag' || kind === 'outcome');
    assert.deepEqual([outcomes.splice(0).map(event => event.outcome), kinds], [[expected], sent], what);
  }
});

test('a failed transaction reports whether it committed, and is retried only when that is safe', async t => {
  const [a] = (await servers(t, 1)) as [FakeServer];
  // With a second connection in the pool, a discarded one would not have to be replaced.
  const db = await client(t, [a], { maxConnections: 1 });
  const outcomes = events(t, 'transaction');
  let runs = 0;
  const work = (retries: number): Promise<void> =>
    db.transaction(
      async transaction => {
        runs++;
        await transaction.exec('INSERT INTO t VALUES (1)');
      },
      { retries },
    );
  a.react = (_, sql) => (sql === 'COMMIT' ? 'hang up' : 'default');
  await rejects(work(5), { code: 'CONNECTION', committed: 'unknown' });
  a.react = (_, sql) => (sql === 'COMMIT' ? leadershipLost : 'default');
  await rejects(work(5), { code: 'LEADERSHIP_LOST', committed: 'unknown' });
  assert.equal(runs, 2);
  assert.deepEqual(
    outcomes.map(({ outcome }) => outcome),
    ['unknown', 'unknown'],
  );
  runs = 0;
  a.react = (_, sql) => (sql.startsWith('INSERT') && runs < 3 ? 'hang up' : 'default');
  await rejects(work(1), { code: 'CONNECTION', committed: false });
  assert.equal(runs, 2);
  await work(5);
  // BEGIN is always retried, because the callback has not run.
  runs = 0;
  let begins = 0;
  a.react = (_, sql) => (sql.startsWith('BEGIN') && begins++ < 3 ? busy : 'default');
  await work(0);
  assert.deepEqual([begins, runs], [4, 1]);
  // A failed ROLLBACK closes the connection.
  a.react = (_, sql) => (sql === 'ROLLBACK' ? leadershipLost : 'default');
  const before = a.requests.filter(({ kind }) => kind === 'open').length;
  await assert.rejects(
    db.transaction(() => Promise.reject(new Error('own'))),
    /own/,
  );
  await db.exec('DELETE FROM t');
  assert.ok(a.requests.filter(({ kind }) => kind === 'open').length > before);
});

test('SQLITE_BUSY is retried until the busy timeout expires', async t => {
  const [a] = (await servers(t, 1)) as [FakeServer];
  const patient = await client(t, [a], { busyTimeoutMs: DEADLINE_MS });
  let times = 0;
  a.react = ({ kind }) => (kind === 'execSql' && times++ < 4 ? busy : 'default');
  await patient.exec('DELETE FROM t');
  assert.equal(times, 5);
  const db = await client(t, [a], { busyTimeoutMs: 80 });
  a.react = ({ kind }) => (kind === 'execSql' ? busy : 'default');
  await rejects(db.exec('DELETE FROM t'), { code: 'SQLITE', sqliteName: 'SQLITE_BUSY', committed: false });
});

test('time spent waiting on the server counts toward the busy timeout', async t => {
  const engine = { busyTimeoutMs: 100 };
  const options = { address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t), engine };
  const node = await Node.start(options);
  t.after(() => node.close());
  const db = await connect({ servers: [node.address], database: 'x', busyTimeoutMs: 50 });
  t.after(() => db.close());
  await db.exec('CREATE TABLE t (x)');
  const retries = events(t, 'retry');
  await db.transaction(async () => {
    const error = await rejects(db.exec('DELETE FROM t'), { code: 'SQLITE', committed: false });
    assert.match(error.hint!, /write through tx/);
  });
  assert.deepEqual(retries, []);
});

test('the client closes the connection if the server does not respond to a canceled call', async t => {
  const [a] = (await servers(t, 1)) as [FakeServer];
  const db = await client(t, [a], { maxConnections: 1, cancelGraceMs: 20 });
  a.react = ({ kind }) => (/Sql$|interrupt/.test(kind) ? 'silence' : 'default');
  await rejects(db.exec('DELETE FROM t', [], { timeoutMs: 20 }), { code: 'TIMEOUT', committed: 'unknown' });
  await rejects(db.query('SELECT 1', [], { timeoutMs: 20 }), { code: 'TIMEOUT', committed: undefined });
  assert.ok(a.requests.some(({ kind }) => kind === 'interrupt'));
  a.react = () => 'default';
  assert.deepEqual(await db.sql`SELECT 1 AS x`, [{ x: 1 }]);
});

test('the client keeps its connection when the server answers a request and its INTERRUPT with a single EMPTY', async t => {
  const [a] = (await servers(t, 1)) as [FakeServer];
  const db = await client(t, [a], { maxConnections: 1 });
  a.react = ({ kind }) => (kind === 'execSql' ? 'silence' : 'default');
  await rejects(db.exec('DELETE FROM t', [], { timeoutMs: 10 }), { code: 'TIMEOUT', committed: false });
  assert.equal(a.requests.filter(({ kind }) => kind === 'open').length, 1, 'the connection is kept');
  assert.deepEqual(await db.sql`SELECT 1 AS x`, [{ x: 1 }]);
});

test('a shutdown notice in response to an INTERRUPT is not a protocol error', async t => {
  const [a] = (await servers(t, 1)) as [FakeServer];
  const db = await client(t, [a]);
  await using connection = await db.reserve();
  const controller = new AbortController();
  a.react = ({ kind }) => {
    if (kind === 'execSql') controller.abort();
    return kind === 'interrupt' ? { kind: 'failure', code: 10250, message: FAILURES.shuttingDown.text } : 'default';
  };
  // The statement has succeeded, because its response precedes the notice.
  await connection.exec('DELETE FROM t', [], { signal: controller.signal });
  await rejects(connection.exec('DELETE FROM t'), { code: 'NOT_LEADER', committed: false });
});

test('the client rejects unknown options and invalid option values', async () => {
  const good = { servers: ['127.0.0.1:1'], database: 'x' };
  const wrong: readonly [object, RegExp][] = [
    [{ maxConnection: 1 }, /unknown option "maxConnection"/],
    [{ maxConnections: 0 }, /maxConnections must be .*, not 0$/],
    [{ minConnections: 5, maxConnections: 4 }, /must not be greater than/],
    [{ timeoutMs: -1 }, /timeoutMs/],
    [{ servers: [] }, /servers/],
    [{ servers: ['127.0.0.1:port'] }, /servers: invalid address "127\.0\.0\.1:port"/],
    [{ database: '' }, /database/],
    [{ integers: 'text' }, /integers must be number or bigint or string, not text/],
  ];
  for (const [options, message] of wrong) {
    await assert.rejects(async () => connect({ ...good, ...options }), { code: 'USAGE', message });
  }
  await assert.rejects(async () => connect(undefined as never), {
    code: 'USAGE',
    message: /^connect\(\) requires an options object/,
  });
});

test('the client rejects calls with invalid arguments', async t => {
  const db = await client(t, await servers(t, 1));
  const template = 'SELECT 1' as unknown as TemplateStringsArray;
  const statement = db.prepare('SELECT ?');
  const wrong: readonly [() => unknown, RegExp][] = [
    [() => db.query('SELECT @a', { b: 1 }), /parameter @a has no value/],
    [() => db.sql(template), /sql must be used as a template tag/],
    [() => db.query('SELECT 1', [], { timeout: 5 } as object), /unknown option "timeout"/],
    [async () => db.sql`SELECT 1`.with({ timeout: 5 } as object), /unknown option "timeout"/],
    [() => db.exec('DELETE FROM t', [], { timeout: 5 } as object), /unknown option "timeout"/],
    [() => db.sql`SELECT ${[1] as never}`, /is an array/],
    [() => db.sql`SELECT (${db.query('SELECT ?', [])})`, /1 parameters, but 0 values/],
    [() => db.query('SELECT 1; SELECT 2').result(), /a single statement, but this one has 2/],
    [() => db.query('SELECT 1; SELECT 2').run(), /a single statement, but this one has 2/],
    [() => db.query('SELECT ?')[Symbol.asyncIterator]().next(), /1 parameters, but 0 values/],
    [() => statement.query([]), /1 parameters, but 0 values/],
    [() => statement.run([]), /1 parameters, but 0 values/],
  ];
  for (const [call, message] of wrong) {
    // `catch` would not see a synchronous throw.
    const error = await (call() as Promise<unknown>).catch((caught: unknown) => caught);
    assert.ok(error instanceof DqliteError && error.code === 'USAGE', String(message));
    assert.match(error.message, message);
  }
});

test('a call ignores options that belong to other methods, and an unsent query can be serialized as JSON', async t => {
  const db = await client(t, await servers(t, 1));
  const shared = { timeoutMs: 5000, retries: 3, mode: 'deferred' } as const;
  assert.deepEqual(await db.query('SELECT 1 AS x', [], shared), [{ x: 1 }]);
  await db.exec('DELETE FROM t', [], shared);
  assert.equal(JSON.stringify(db.sql`SELECT ${1}`), '{"sql":"SELECT ?","parameters":[1]}');
});

test('a hung leader does not keep the client from finding a leader elected during discovery', async t => {
  const [hanging, next] = (await servers(t, 2)) as [FakeServer, FakeServer];
  next.leader = hanging.address;
  const db = await client(t, [hanging, next], { connectTimeoutMs: DEADLINE_MS * 2 });
  hanging.react = request => (request.kind === 'execSql' ? notLeader : 'silence');
  let asked = 0;
  next.react = request => {
    if (request.kind !== 'leader') return 'default';
    // The election ends at the third request.
    next.leader = ++asked < 3 ? '' : next.address;
    return 'default';
  };
  await within(db.exec('INSERT INTO t VALUES (1)'), 'the write');
  assert.deepEqual(next.statements(), ['INSERT INTO t VALUES (1)']);
});

test('a call waiting on a partitioned server fails once another server becomes the leader', async t => {
  const [cut, next] = (await servers(t, 2)) as [FakeServer, FakeServer];
  next.leader = '';
  const db = await client(t, [cut, next], { checkIntervalMs: 20 });
  cut.react = (_, sql) => (sql === '' ? 'default' : 'silence');
  const write = rejects(db.exec('INSERT INTO t VALUES (1)'), { code: 'CONNECTION', committed: 'unknown' });
  const read = Promise.resolve(db.sql`SELECT 1 AS x`);
  await until(() => cut.statements().length >= 2, 'both have arrived', DEADLINE_MS);
  cut.react = () => 'silence';
  next.leader = next.address;
  const error = await within(write, 'the error of the write');
  assert.match(error.message, new RegExp(`${cut.address} is not responding, and ${next.address} is now the leader`));
  // A read has no side effects, so the client retries it on the new leader.
  assert.deepEqual(await within(read, 'the rows'), [{ x: 1 }]);
});

test('calls sent during a network outage settle soon after it ends, even if the leader is unchanged', async () => {
  const simulated = await SimulatedServers.start(1);
  const [server] = simulated.list as [FakeServer];
  const db = await simulated.run(simulated.connect({ minConnections: 2 }));
  await simulated.run(simulated.sleep(1000));
  const outage = simulated.outage(60_000);
  const write = rejects(db.exec('INSERT INTO t VALUES (1)'), { code: 'CONNECTION', committed: 'unknown' });
  const read = Promise.resolve(db.sql`SELECT 1 AS x`);
  await simulated.run(outage);
  const endMs = simulated.scheduler.nowMs;
  const error = await simulated.run(write);
  assert.match(error.message, new RegExp(`${server.address} was temporarily unreachable`));
  // A read has no side effects, so the client retries it.
  assert.deepEqual(await simulated.run(read), [{ x: 1 }]);
  const ms = simulated.scheduler.nowMs - endMs;
  assert.ok(ms < 10_000, `${ms} ms`);
});

test('the client waits for a slow statement as long as its server remains the leader', async t => {
  const [slow, other] = (await servers(t, 2)) as [FakeServer, FakeServer];
  other.leader = slow.address;
  const db = await client(t, [slow, other], { checkIntervalMs: 20 });
  slow.react = request => (request.kind === 'execSql' ? 'silence' : 'default');
  let settled = false;
  const write = db.exec('INSERT INTO t VALUES (1)').finally(() => (settled = true));
  const asked = (): number => slow.requests.filter(({ kind }) => kind === 'leader').length;
  const before = asked();
  await until(() => asked() > before + 3, 'it was asked whether it leads', DEADLINE_MS);
  assert.equal(settled, false);
  slow.hangUp();
  await rejects(write, { code: 'CONNECTION', committed: 'unknown' });
});

/** The requests that end a client-side transaction. */
const LOST_ANSWERS = ['changes', 'execSql'] as const;

for (const kind of LOST_ANSWERS) {
  test(`only a lost COMMIT response makes the outcome unknown (${kind} gets no response)`, async t => {
    const [server] = (await servers(t, 1)) as [FakeServer];
    server.features = feature.session;
    const db = await client(t, [server]);
    const connection = await db.reserve();
    server.react = ({ kind: asked }, sql) =>
      asked === kind && (sql === '' || sql === 'COMMIT') ? 'hang up' : 'default';
    const brought = { size: 1, pages: new Uint8Array(4104), lastInsertId: 0n, changes: 1, totalChanges: 1 };
    await assert.rejects(commitShipped(connection.session, brought, 1), { code: 'CONNECTION', committed: 'unknown' });
  });
}

test('a script is not resent without the signal that it never started', async t => {
  for (const features of [0, feature.session]) {
    const [a] = (await servers(t, 1)) as [FakeServer];
    a.features = features;
    const db = await client(t, [a]);
    const script = 'DELETE FROM t; DELETE FROM u';
    a.react = (_, sql) => (sql === script ? notLeader : 'default');
    await rejects(db.exec(script), { code: 'NOT_LEADER', committed: 'unknown' });
    assert.deepEqual(a.statements(), [script]);
  }
});

test("a handover's abort is retried for a batch, but not for a script", async t => {
  const [a] = (await servers(t, 1)) as [FakeServer];
  const db = await client(t, [a]);
  const message = FAILURES.transactionAborted.text(FAILURES.handover.text);
  let sent = 0;
  a.react = (_, sql) => (sql.includes('DELETE') && ++sent !== 2 ? { kind: 'failure', code: 516, message } : 'default');
  await db.batch(['DELETE FROM t']);
  await rejects(db.exec('BEGIN; DELETE FROM t; COMMIT; BEGIN; DELETE FROM u; COMMIT'), {
    code: 'SQLITE',
    committed: 'unknown',
  });
  assert.equal(sent, 3);
});

test('a transaction with retries runs again if leadership is lost before its COMMIT', async t => {
  const [a] = (await servers(t, 1)) as [FakeServer];
  const db = await client(t, [a]);
  let sent = 0;
  a.react = (_, sql) => (sql.startsWith('DELETE') && ++sent === 1 ? leadershipLost : 'default');
  await db.transaction(tx => tx.exec('DELETE FROM t'), { retries: 1 });
  assert.equal(sent, 2);
});
