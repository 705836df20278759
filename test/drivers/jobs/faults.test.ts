/** Workers under lost responses, blocked writes, crashes, failovers and clock jumps. `test/chaos/jobs.ts` combines faults. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { nodejsHost } from '../../../src/base/host/index.ts';
import { connect, DqliteError, type Client } from '../../../src/client/index.ts';
import { defineQueue, type Job } from '../../../src/drivers/jobs/index.ts';
import { APPLICATION_SQL, WORKER_SQL } from '../../../src/drivers/jobs/table.ts';
import { Node } from '../../../src/node/index.ts';
import { createTestCluster, createTestDatabase, type TestDatabase } from '../../../src/node/testing/index.ts';
import { Child } from '../../support/child.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until, within } from '../../support/wait.ts';
import { intercept, LEASE_MS, loseResponse, lostResponse, never, observe, pausable } from './support.ts';
import { recordStatements, untilCounts, untilWorking } from './support.ts';

const queue = defineQueue<number>('task');
const SHORT_LEASE = { leaseMs: LEASE_MS };
const HOUR_MS = 3_600_000;

async function secondClient(t: TestContext, { servers, database }: TestDatabase): Promise<Client> {
  const client = await connect({ servers, database });
  t.after(() => client.close({ timeoutMs: 0 }));
  return client;
}

const addEffect = (db: Client, n: number, job: Job, retries = 0): Promise<void> =>
  db.transaction(
    async tx => {
      await job.complete(tx);
      await tx.sql`INSERT INTO effect VALUES (${n})`;
    },
    { retries },
  );

/** Runs a script in which `db` and `queue` exist. */
function startProcess(
  t: TestContext,
  { servers, database }: Pick<TestDatabase, 'servers' | 'database'>,
  script: string,
): Child {
  const entry = (name: string): string => JSON.stringify(path.join(ROOT, 'dist/lib', name, 'index.js'));
  const setup = `const db = require(${entry('client')}).createClient(${JSON.stringify({ servers, database })});
    const queue = require(${entry('drivers/jobs')}).defineQueue('task');`;
  return new Child(t, process.execPath, ['-e', setup + script]);
}

test('an add whose response is lost is not repeated', async t => {
  const db = await createTestDatabase(t);
  loseResponse(t, db, APPLICATION_SQL.add);
  await assert.rejects(queue.add(db, 1), { committed: 'unknown' });
  await untilCounts(queue, db, { waiting: 1 });
});

for (const statement of ['claim', 'finish', 'reschedule', 'renew'] as const) {
  test(`a lost response to "${statement}" costs no attempt, and repeats no job`, async t => {
    const db = await createTestDatabase(t);
    await queue.add(db, 1);
    const executions = loseResponse(t, db, WORKER_SQL[statement]);
    const handler = async (): Promise<void> => {
      if (statement === 'renew') await until(() => executions.count > 1, 'another renewal');
      if (statement === 'reschedule') throw new Error('bounced');
    };
    const { runs, errors, worker } = observe(t, queue, db, handler, {
      attempts: 1,
      leaseMs: statement === 'renew' ? LEASE_MS : HOUR_MS,
    });
    await until(() => executions.count > 1, 'a second execution');
    await untilCounts(queue, db, statement === 'reschedule' ? { failed: 1 } : {});
    await worker.stop();
    assert.deepEqual(
      runs.map(({ job }) => [job.attempt, job.signal.aborted]),
      [[1, false]],
    );
    assert.equal(errors.filter(({ job }) => job === undefined).length, 1);
  });
}

test('the jobs of a claim that commits after its release return when their lease ends', async t => {
  const db = await createTestDatabase(t);
  await queue.add(db, 1);
  let late: (() => Promise<unknown>) | undefined;
  intercept(t, db, async (sql, send) => {
    if (sql === WORKER_SQL.claim && late === undefined) throw ((late = send), lostResponse());
    const result = await send();
    if (sql === WORKER_SQL.unclaim) await late!();
    return result;
  });
  const { runs } = observe(t, queue, db, () => {}, SHORT_LEASE);
  await untilCounts(queue, db);
  assert.deepEqual(
    runs.map(({ job }) => job.attempt),
    [2],
  );
});

test('a job that kills its process returns ahead of the backlog, and fails with its last attempt', async t => {
  const db = await createTestDatabase(t);
  await queue.add(db, 0);
  const crash = (): Promise<unknown> =>
    startProcess(
      t,
      db,
      `queue.work(db, () => process.kill(process.pid, 'SIGKILL'), { concurrency: 1, leaseMs: ${LEASE_MS} })`,
    ).end(60_000);
  await crash();
  await queue.addMany(db, [{ payload: 1 }, { payload: 2 }]);
  const rescuer = observe(t, queue, db, never, { ...SHORT_LEASE, concurrency: 1 });
  await until(() => rescuer.errors.length > 0, 'the rescue');
  assert.deepEqual(
    (await queue.list(db, { state: 'waiting' })).map(({ payload, attempts }) => [payload, attempts]),
    [
      [0, 1],
      [2, 0],
    ],
  );
  await queue.remove(db, { id: (await queue.list(db, { state: 'waiting' }))[1]!.id });
  await rescuer.worker.stop({ timeoutMs: 0 });
  await crash();
  const last = observe(t, queue, db, () => {}, { ...SHORT_LEASE, attempts: 2 });
  await untilCounts(queue, db, { failed: 1 });
  assert.equal((await queue.list(db))[0]!.error, 'the worker stopped renewing its lease');
  await until(() => last.errors.length > 0, 'the report');
  assert.deepEqual(
    last.errors.map(({ job }) => [job!.attempt, job!.willRetry]),
    [[2, false]],
  );
});

for (const event of ['takeover', 'retry', 'remove'] as const) {
  test(`a paused worker that resumes after a ${event} has no effect`, async t => {
    const db = await createTestDatabase(t);
    await db.exec('CREATE TABLE effect (n)');
    await queue.add(db, 1);
    const client = await secondClient(t, db);
    const pause = pausable(t, client);
    const gate = Promise.withResolvers<void>();
    const paused = observe(t, queue, client, (n, job) => gate.promise.then(() => addEffect(client, n, job)), {
      ...SHORT_LEASE,
      concurrency: 1,
    });
    await paused.started(1);
    const resume = pause();
    const finish = Promise.withResolvers<void>();
    const other = observe(t, queue, db, (n, job) => finish.promise.then(() => addEffect(db, n, job)), {
      leaseMs: 4 * LEASE_MS,
      attempts: event === 'takeover' ? 2 : 1,
    });
    if (event !== 'takeover') {
      await untilCounts(queue, db, { failed: 1 });
      await queue[event](db, { state: 'failed' });
    }
    if (event !== 'remove') await other.started(1);
    resume();
    await until(() => paused.runs[0]!.job.signal.aborted, 'the signal');
    gate.resolve();
    await paused.worker.stop();
    assert.deepEqual(
      paused.errors.map(({ error }) => error.code),
      ['ABORTED'],
    );
    await untilCounts(queue, db, event === 'remove' ? {} : { running: 1 });
    finish.resolve();
    await untilCounts(queue, db);
    assert.equal((await db.sql`SELECT n FROM effect`).length, event === 'remove' ? 0 : 1);
  });
}

test('an optimistic transaction that loses the lease after complete() rolls back', async t => {
  const db = await createTestDatabase(t, { optimistic: true });
  await db.exec('CREATE TABLE effect (n)');
  await queue.add(db, 1);
  const handler = (n: number, job: Job): Promise<void> =>
    db.transaction(async tx => {
      await job.complete(tx);
      await tx.sql`INSERT INTO effect VALUES (${n})`;
      await db.exec("UPDATE dqlite_job SET lease = 'another worker'");
    });
  await assert.rejects(queue.runDue(db, handler), { code: 'ABORTED' });
  assert.deepEqual(await db.sql`SELECT n FROM effect`, []);
});

test('two long migrations in a row take no job, even if the rescue gets the lock before the renewal', async t => {
  const db = await createTestDatabase(t);
  await queue.add(db, 1);
  const client = await secondClient(t, db);
  const pause = pausable(t, client);
  const gate = Promise.withResolvers<void>();
  const owner = observe(t, queue, client, () => gate.promise, { ...SHORT_LEASE, concurrency: 1 });
  await owner.started(1);
  const resume = pause();
  let rescues = 0;
  intercept(t, db, async (sql, send) => {
    if (sql !== WORKER_SQL.rescue) return send();
    const locked = Promise.withResolvers<void>();
    const migration = db.transaction(() => (locked.resolve(), sleep(LEASE_MS)));
    const result = await locked.promise.then(send);
    await migration;
    if (++rescues === 2) resume();
    return result;
  });
  const other = observe(t, queue, db, () => {}, SHORT_LEASE);
  await until(() => rescues >= 2, 'two rescues');
  gate.resolve();
  await untilCounts(queue, db);
  assert.deepEqual([owner.runs.length, other.runs.length, owner.errors, other.errors], [1, 0, [], []]);
});

test('a renewal that has timed out waiting for the lock is repeated before its next interval', async t => {
  const db = await createTestDatabase(t);
  await queue.add(db, 1);
  const repeated = Promise.withResolvers<boolean>();
  let [renewals, hasYielded] = [0, false];
  intercept(t, db, async (sql, send) => {
    if (sql !== WORKER_SQL.renew) return send();
    if (++renewals > 1) return (repeated.resolve(hasYielded), send());
    await sleep(150);
    setImmediate(() => (hasYielded = true));
    throw new DqliteError('SQLITE', 'database is locked', { sqliteCode: 5, committed: false });
  });
  observe(t, queue, db, never, { leaseMs: 4 * LEASE_MS });
  assert.equal(await within(repeated.promise, 'the next renewal'), false);
});

test("a crashed worker's job returns even if every rescue waits long for the lock", async t => {
  const db = await createTestDatabase(t);
  await queue.add(db, 1);
  await db.exec("UPDATE dqlite_job SET state = 'running', lease = 'crashed', attempts = 1");
  let rescues = 0;
  intercept(t, db, (sql, send) => (sql === WORKER_SQL.rescue ? (rescues++, sleep(LEASE_MS / 2).then(send)) : send()));
  await observe(t, queue, db, () => {}, SHORT_LEASE).started(1);
  assert.equal(rescues, 3);
});

test('a worker does not recreate a deleted database', async t => {
  const cluster = await TestCluster.start(t, 1);
  const db = await cluster.client('tenant');
  const { errors, started } = observe(t, queue, db, () => {}, { cron: '0 0 1 1 *' });
  await untilWorking(queue, db);
  await db.transaction(tx => tx.exec('PRAGMA delete_database'));
  await until(() => errors.some(({ error }) => /tenant was deleted/.test(error.message)), 'the report');
  assert.deepEqual(await db.sql`SELECT name FROM sqlite_schema`, []);
  await queue.add(db, 1);
  await started(1);
});

test('a failure is stored without its text if that exceeds the quota', async t => {
  const db = await createTestDatabase(t);
  await queue.add(db, 1);
  const gate = Promise.withResolvers<void>();
  await observe(t, queue, db, () => gate.promise, { attempts: 1 }).started(1);
  const { bytes } = (await db.sql<{
    bytes: number;
  }>`SELECT page_count * 4096 AS bytes FROM pragma_page_count`.first())!;
  await db.cluster.setQuota(db.database, bytes);
  gate.reject(new Error('x'.repeat(4000)));
  await untilCounts(queue, db, { failed: 1 });
  assert.equal((await queue.list(db))[0]!.error, undefined);
});

test("a leader's clock that jumps an hour either way takes no job, and new jobs start at once", async t => {
  let aheadMs = 0;
  const host = nodejsHost();
  const clock = { ...host.clock, wallMs: () => host.clock.wallMs() + aheadMs };
  await using node = await Node.start({
    address: `127.0.0.1:${await freePort()}`,
    directory: temporaryDirectory(t),
    host: { ...host, clock },
  });
  const db = await node.connect('app');
  const sent = recordStatements(t, db);
  const workers = [0, 1].map(() => observe(t, queue, db, n => n > 0 || never(), { leaseMs: 2 * LEASE_MS }));
  const runs = (): number[] =>
    workers.flatMap(worker => worker.runs.map(({ payload }) => payload)).sort((a, b) => a - b);
  for (const [n, jumpMs] of [0, HOUR_MS, -HOUR_MS].entries()) {
    aheadMs = jumpMs;
    await queue.add(db, n);
    await until(() => runs().length > n, 'the new job', 10_000);
    sent.length = 0;
    await until(() => sent.filter(sql => sql === WORKER_SQL.renew).length >= 3, 'three renewals');
    assert.ok(sent.length < 40, `${sent.length} statements`);
  }
  const { now } = (await db.sql<{ now: number }>`SELECT unixepoch() * 1000 AS now`.first())!;
  assert.deepEqual([runs(), Math.round((now - Date.now()) / HOUR_MS)], [[0, 1, 2], -1]);
});

test('every job has one effect across a killed leader, including one that is added during the failover', async t => {
  const cluster = await createTestCluster(t);
  const [db, other] = [await cluster.connect(), await cluster.connect()];
  await db.exec('CREATE TABLE effect (n)');
  await queue.addMany(
    db,
    Array.from({ length: 300 }, (_, payload) => ({ payload })),
  );
  const workers = [db, other].map((client, retries) =>
    observe(t, queue, client, (n, job) => addEffect(client, n, job, retries), { retryDelayMs: () => 10 }),
  );
  await workers[0]!.started(30);
  await cluster.killLeader();
  await db.once('late', tx => queue.add(tx, 300));
  await untilCounts(queue, db);
  assert.deepEqual(await db.sql`SELECT count(*) AS effects, count(DISTINCT n) AS jobs FROM effect`, [
    { effects: 301, jobs: 301 },
  ]);
  await cluster.restart();
  await cluster.killLeader();
  await db.once('idle', tx => queue.add(tx, 301));
  await untilCounts(queue, db);
});

test('a worker with local reads asks the leader, so a stale replica causes no busy loop', async t => {
  const cluster = await TestCluster.start(t, 3);
  const db = await cluster.members[1]!.node.connect('app', { reads: 'local' });
  await queue.add(db, 1);
  const plans: boolean[] = [];
  const collect = db.collect.bind(db);
  t.mock.method(
    db,
    'collect',
    (...call: Parameters<Client['collect']>) => (plans.push(call[0].plan.needsLeader), collect(...call)),
  );
  const { worker, started } = observe(t, queue, db);
  await started(1);
  await worker.stop();
  assert.ok(plans.length > 0 && plans.every(Boolean));
});

test('a worker continues after a dropped table and a freeze', async t => {
  const db = await createTestDatabase(t);
  const gate = Promise.withResolvers<void>();
  const { runs, errors, started } = observe(t, queue, db, () => gate.promise);
  await untilWorking(queue, db);
  await db.batch(['CREATE TABLE t (a)', 'DROP TABLE dqlite_job']);
  await untilWorking(queue, db);
  await queue.add(db, 1);
  await started(1);
  await db.cluster.freeze(db.database);
  gate.resolve();
  await until(() => errors.some(({ error }) => error.sqliteName === 'SQLITE_READONLY_FROZEN'), 'the report');
  await db.cluster.unfreeze(db.database);
  await untilCounts(queue, db);
  assert.equal(runs.length, 1);
});

test('a worker drains a database that has reached its quota', async t => {
  const db = await createTestDatabase(t);
  await queue.addMany(
    db,
    Array.from({ length: 500 }, (_, payload) => ({ payload })),
  );
  const { bytes } = (await db.sql<{
    bytes: number;
  }>`SELECT page_count * 4096 AS bytes FROM pragma_page_count`.first())!;
  await db.cluster.setQuota(db.database, bytes + 2 * 4096);
  await assert.rejects(
    queue.addMany(
      db,
      Array.from({ length: 500 }, (_, payload) => ({ payload })),
    ),
    { sqliteName: /^SQLITE_FULL/ },
  );
  const { runs } = observe(t, queue, db);
  await untilCounts(queue, db);
  assert.equal(runs.length, 500);
});

test('stop during a claim releases its jobs without starting them', async t => {
  const db = await createTestDatabase(t);
  await queue.add(db, 1);
  intercept(t, db, (sql, send) => (sql === WORKER_SQL.claim && void worker.stop(), send()));
  const { worker, runs } = observe(t, queue, db);
  await within(worker.done, 'the worker stops');
  assert.deepEqual(
    [runs, (await queue.list(db)).map(({ state, attempts }) => [state, attempts])],
    [[], [['waiting', 0]]],
  );
});

for (const obstacle of ['an outage', 'a migration']) {
  test(`stop during ${obstacle} leaves nothing that keeps the process alive`, async t => {
    const cluster = await createTestCluster(t, { size: 1 });
    const db = await cluster.connect();
    await queue.add(db, 1);
    const child = startProcess(
      t,
      { servers: cluster.servers, database: 'test' },
      `const worker = queue.work(db, () => (console.log('started'), new Promise(() => {})), { cron: '0 0 1 1 *', onError() {} });
      process.once('SIGTERM', () => worker.stop({ timeoutMs: 50 }).then(() => db.close()));`,
    );
    await child.line(/started/);
    const stop = async (): Promise<void> => {
      child.signal('SIGTERM');
      assert.deepEqual([await child.end(9000), child.stderr], [{ code: 0, signal: null }, '']);
    };
    if (obstacle === 'an outage') return cluster.killLeader().then(stop);
    await db.transaction(async tx => {
      const keepAlive = setInterval(() => void tx.sql`SELECT 1`.catch(() => {}), 500);
      await stop().finally(() => clearInterval(keepAlive));
    });
  });
}
