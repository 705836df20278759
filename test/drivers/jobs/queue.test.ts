/** Adding, listing and running jobs on a healthy database. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { CamelCasePlugin, Kysely } from 'kysely';
import { connect, type NamedParameters } from '../../../src/client/index.ts';
import { drizzle } from '../../../src/drivers/drizzle/index.ts';
import { defineQueue, type Target } from '../../../src/drivers/jobs/index.ts';
import { APPLICATION_SQL, SCHEMA, WORKER_SQL } from '../../../src/drivers/jobs/table.ts';
import { DqliteDialect } from '../../../src/drivers/kysely/index.ts';
import { createTestDatabase } from '../../../src/node/testing/index.ts';
import { until, within } from '../../support/wait.ts';
import { never, observe, recordStatements, untilCounts, untilWorking } from './support.ts';

const queue = defineQueue<unknown>('mail');
const range = (length: number): number[] => Array.from({ length }, (_, n) => n);
const jobsOf = (payloads: unknown[]): { payload: unknown }[] => payloads.map(payload => ({ payload }));
const DAY_MS = 86_400_000;

type Transact = (work: (tx: Target) => Promise<unknown>) => Promise<unknown>;

for (const name of ['client', 'optimistic client', 'Drizzle', 'Kysely'] as const) {
  test(`a job of the ${name} is added and completed only if its transaction commits`, async t => {
    const db = await createTestDatabase(t, { integers: 'bigint', optimistic: name === 'optimistic client' });
    const [orm, kysely] = [
      drizzle(db),
      new Kysely({ dialect: new DqliteDialect(db), plugins: [new CamelCasePlugin()] }),
    ];
    const [on, transact]: [Target, Transact] =
      name === 'Drizzle'
        ? [orm, work => orm.transaction(work)]
        : name === 'Kysely'
          ? [kysely, work => kysely.transaction().execute(work)]
          : [db, work => db.transaction(work)];
    const rollBack: Transact = work => transact(tx => work(tx).then(() => Promise.reject(new Error('undone'))));
    await assert.rejects(
      rollBack(tx => queue.add(tx, 'first use')),
      /undone/,
    );
    assert.deepEqual(await queue.list(db), []);
    await transact(tx => Promise.all([queue.add(tx, 1), queue.addMany(tx, jobsOf([2, 3]))]));
    await queue.add(on, 4, { key: 'k', priority: 1 });
    assert.deepEqual(
      (await queue.list(db)).map(({ payload }) => payload),
      [4, 1, 2, 3],
    );
    assert.equal(await queue.remove(on, { key: 'k' }), 1);
    const ran = await queue.runDue(db, async (_, job) => {
      await assert.rejects(job.complete(on), { code: 'USAGE', message: /must get a transaction/ });
      await assert.rejects(rollBack(job.complete), /undone/);
      await transact(job.complete);
      await assert.rejects(transact(job.complete), { code: 'ABORTED' });
    });
    assert.deepEqual([ran, await queue.list(db)], [3, []]);
  });
}

test('bad arguments are rejected before anything is stored', async t => {
  const db = await createTestDatabase(t);
  const circular: unknown[] = [];
  circular.push(circular);
  const work = (options: object) => async () => queue.work(db, () => {}, options);
  const cases: [() => Promise<unknown>, RegExp][] = [
    [async () => defineQueue(''), /name of a queue must be a string of 1 to 255/],
    [() => queue.add(undefined as never, 1), /first argument of add\(\) must be a client, Drizzle/],
    [() => queue.add({ exec() {} } as never, 1), /first argument of add/],
    [() => queue.add(db, 1n), /cannot be serialized/],
    [() => queue.add(db, circular), /cannot be serialized/],
    [() => queue.add(db, () => {}), /cannot be serialized/],
    [() => queue.add(db, 'é'.repeat(131_072)), /has 262146 bytes, but the limit is 262144/],
    [() => queue.add(db, 1, { delay: 5 } as never), /unknown option "delay"/],
    [() => queue.add(db, 1, { delayMs: NaN }), /"delayMs" of add\(\) must be a number of milliseconds, not NaN/],
    [() => queue.add(db, 1, { delayMs: 1, runAt: new Date() }), /not both/],
    [() => queue.add(db, 1, { runAt: new Date('x') }), /valid Date/],
    [() => queue.add(db, 1, new Date() as never), /options of add\(\) must be an object/],
    [() => queue.add(db, 1, { priority: 0 }), /from 1 to 5, not 0/],
    [() => queue.add(db, 1, { key: '\ud800' }), /"key"/],
    [() => queue.addMany(db, [{ payload: 1 }, { payload: 2, priority: 9 }]), /"priority" of job 2 of addMany/],
    [() => queue.addMany(db, [{ userId: 1 }] as never), /job 1 of addMany\(\) must be an object with a "payload"/],
    [() => queue.remove(db, { id: undefined as never }), /exactly one of id, key, state/],
    [() => queue.remove(db, { state: 'running' as never }), /'waiting' or 'failed' or 'held'/],
    [() => queue.retry(db, { id: 'a', state: 'failed' }), /exactly one/],
    [async () => queue.work(drizzle(db) as never, () => {}), /must be a client/],
    [async () => queue.work(db, {} as never), /handler of work\(\) must be a function/],
    [work({ concurrency: '5' }), /"concurrency" of work\(\) must be an integer from 1 to 10000, not '5'/],
    [work({ cron: '61 * * * *' }), /cron pattern "61 \* \* \* \*"/],
    [work({ cron: '0 0 30 2 *' }), /never fires/],
    [work({ cron: '0 0 * * *', timeZone: 'Berlin' }), /"timeZone" of work\(\) must be a time zone such as/],
    [work({ timeZone: 'UTC' }), /needs "cron"/],
  ];
  for (const [call, message] of cases) await assert.rejects(call, { code: 'USAGE', message });
  assert.deepEqual(await queue.counts(db), { waiting: 0, running: 0, failed: 0, held: 0 });
  assert.equal(await queue.retry(db, { state: 'failed' }), 0);
  assert.deepEqual(await db.sql`SELECT name FROM sqlite_schema`, []);
});

test('payloads pass through JSON unchanged, also through addMany', async t => {
  const db = await createTestDatabase(t);
  const payloads = ['a\0\ud800😀"', '007', 1e21, 0.1, null, false, { a: [{}] }, '{"a":1}'];
  for (const payload of payloads) await queue.add(db, payload);
  await queue.addMany(db, jobsOf([...payloads, undefined, new Date(0)]));
  const seen: unknown[] = [];
  await queue.runDue(db, payload => seen.push(payload));
  assert.deepEqual(seen, [...payloads, ...payloads, null, '1970-01-01T00:00:00.000Z']);
});

test('a key matches only a job of the same queue that has not started', async t => {
  const db = await createTestDatabase(t);
  assert.equal(typeof (await queue.add(db, 'first', { key: 'k' })), 'string');
  assert.equal(await queue.add(db, 'second', { key: 'k' }), undefined);
  assert.equal(
    await defineQueue('other').addMany(db, [
      { payload: undefined, key: 'k' },
      { payload: undefined, key: 'k' },
    ]),
    1,
  );
  await queue.runDue(db, async payload => {
    assert.equal(payload, 'first');
    assert.equal(await queue.remove(db, { id: (await queue.list(db))[0]!.id }), 0);
    assert.ok(await queue.add(db, 'third', { key: 'k' }));
  });
  assert.deepEqual(
    (await queue.list(db)).map(({ payload, key }) => [payload, key]),
    [['third', 'k']],
  );
});

test('runDue runs each due job once, by priority and in the order of adding, and rethrows an error', async t => {
  const db = await createTestDatabase(t);
  await queue.add(db, 'far', { delayMs: 30 * DAY_MS });
  await queue.add(db, 'tomorrow', { runAt: new Date(Date.now() + DAY_MS), priority: 1 });
  await queue.addMany(db, [
    { payload: 'last', priority: 5 },
    ...jobsOf(range(20)),
    { payload: 'first', priority: 2, delayMs: -5 },
  ]);
  const seen: unknown[] = [];
  assert.equal(await queue.runDue(db, payload => seen.push(payload)), 22);
  assert.deepEqual(seen, ['first', ...range(20), 'last']);
  assert.equal(await queue.runDue(db, payload => queue.add(db, payload), { aheadMs: 2 * DAY_MS }), 1);
  await assert.rejects(
    queue.runDue(db, () => Promise.reject(new Error('bounced')), { attempts: 1 }),
    /bounced/,
  );
  const [failed] = await queue.list(db, { state: 'failed' });
  assert.match(failed!.error!, /^Error: bounced\n +at /);
  assert.deepEqual([await queue.retry(db, { id: failed!.id }), await queue.retry(db, { id: failed!.id })], [1, 0]);
  assert.deepEqual(
    (await queue.list(db)).map(({ payload, attempts }) => [payload, attempts]),
    [
      ['tomorrow', 0],
      ['far', 0],
    ],
  );
});

test('an add completes a schema whose creation was interrupted', async t => {
  for (const count of [1, 2]) {
    const db = await createTestDatabase(t);
    await db.batch(SCHEMA.slice(0, count));
    await queue.add(db, 1);
    assert.equal((await queue.list(db)).length, 1);
  }
});

test('no statement scans the table or sorts a backlog, even with the statistics of an empty queue', async t => {
  const db = await createTestDatabase(t);
  await queue.add(db, 1);
  await db.exec('ANALYZE');
  for (const [name, sql] of Object.entries({ ...APPLICATION_SQL, ...WORKER_SQL })) {
    const plan = await db.query<{ detail: string }>(
      `EXPLAIN QUERY PLAN ${sql.replaceAll(/\?|(?<![\w']):\w+/g, "'0'")}`,
    );
    const details = plan.map(({ detail }) => detail).join('; ');
    assert.doesNotMatch(details, /SCAN dqlite_job/, name);
    if (name === 'claim') assert.match(details, /\(name=\? AND state=\? AND priority=\? AND run_at<\?\)/);
    if (name === 'claim' || name === 'list') assert.doesNotMatch(details, /ORDER BY/, name);
  }
});

test('inspecting a queue and claiming take far less time than a scan of its delayed jobs', async t => {
  const db = await createTestDatabase(t);
  await queue.add(db, 'now', { priority: 5 });
  await db.exec(`WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 200000)
    INSERT INTO dqlite_job (id, name, priority, run_at, payload) SELECT i, 'mail', 1 + i / 100000, ${Date.now() + DAY_MS} + i, '0' FROM n`);
  await db.query(WORKER_SQL.addOrigin, { name: 'mail', origin: 'o' });
  const fastestMs = async (sql: string, parameters: NamedParameters): Promise<number> => {
    let ms = Infinity;
    for (const _ of range(10)) {
      const startMs = performance.now();
      await db.query(sql, { name: 'mail', ...parameters });
      ms = Math.min(ms, performance.now() - startMs);
    }
    return ms;
  };
  const scanMs = await fastestMs('SELECT min(+run_at) FROM dqlite_job WHERE name = :name', {});
  const claim = { lease: 'l', leaseMs: 1, origin: 'o', count: 10, limit: 5, payloadBytes: 9 };
  for (const ms of [await fastestMs(WORKER_SQL.inspect, { limit: 5 }), await fastestMs(WORKER_SQL.claim, claim)])
    assert.ok(ms < scanMs / 4, `${ms} ms, and ${scanMs} ms for a scan`);
});

test('a worker runs at most `concurrency` jobs, and claims no others', async t => {
  const db = await createTestDatabase(t);
  await queue.addMany(db, jobsOf(range(50)));
  const gate = Promise.withResolvers<void>();
  const { runs, errors } = observe(t, queue, db, () => gate.promise, { concurrency: 3 });
  await untilCounts(queue, db, { running: 3, waiting: 47 });
  gate.resolve();
  await untilCounts(queue, db);
  assert.deepEqual([runs.map(({ payload }) => payload), errors], [range(50), []]);
});

test('a claim can take more large payloads than a write may return', async t => {
  const db = await createTestDatabase(t);
  const payloads = [...range(40).map(n => String(n).padEnd(250_000)), 'small'];
  await queue.addMany(db, jobsOf(payloads));
  const { runs, errors, started } = observe(t, queue, db, () => {}, { concurrency: 50 });
  await until(() => runs.length + errors.length > 0, 'a claim');
  assert.deepEqual(errors, []);
  await started(41);
  assert.ok(runs.every(({ payload }, i) => payload === payloads[i]));
});

test('an idle queue neither writes nor polls, and a delay beyond the range of timers causes no loop', async t => {
  const db = await createTestDatabase(t);
  await queue.add(db, 'far', { delayMs: 2 ** 32, priority: 1 });
  const sent = recordStatements(t, db);
  const { worker, runs, started } = observe(t, queue, db, () => {}, { leaseMs: 500 });
  await untilWorking(queue, db);
  await queue.add(db, 'now');
  await started(1);
  await untilCounts(queue, db, { waiting: 1 });
  const token = await db.token();
  const isSilent = async (): Promise<boolean> => {
    sent.length = 0;
    await sleep(1500);
    return sent.length === 0;
  };
  await until(isSilent, 'the worker is silent for longer than any of its intervals', 10_000);
  await worker.stop();
  await observe(t, queue, db).worker.stop();
  assert.deepEqual([await db.token(), runs.length], [token, 1]);
});

test('a delayed job starts when it is due, also with the time of one that has just finished', async t => {
  const db = await createTestDatabase(t);
  const startsMs: number[] = [];
  const { started } = observe(t, queue, db, () => startsMs.push(Date.now()));
  const runAt = new Date(Date.now() + 300);
  for (const count of range(5)) {
    await queue.add(db, count, { runAt });
    await started(count + 1);
  }
  assert.ok(startsMs[0]! >= runAt.getTime());
});

test('globalConcurrency limits all workers together, without a busy loop', async t => {
  const db = await createTestDatabase(t);
  await queue.addMany(db, jobsOf(range(30)));
  const sent = recordStatements(t, db);
  const gate = Promise.withResolvers<void>();
  let [running, most] = [0, 0];
  const handler = async (): Promise<void> => {
    most = Math.max(most, ++running);
    await gate.promise.then(() => sleep(2));
    running--;
  };
  const workers = range(3).map(() => observe(t, queue, db, handler, { globalConcurrency: 2, leaseMs: 2000 }));
  await until(() => sent.filter(sql => sql === WORKER_SQL.renew).length >= 3, 'three renewals');
  assert.ok(sent.length < 50, `${sent.length} statements`);
  gate.resolve();
  await untilCounts(queue, db);
  assert.deepEqual([most, workers.flatMap(({ runs }) => runs).length], [2, 30]);
});

test('a failed attempt is reported and retried with backoff, whatever the handler throws', async t => {
  const db = await createTestDatabase(t);
  const thrown = [
    undefined,
    Object.create(null) as unknown,
    Object.assign(new Error('x'.repeat(9000)), { token: 'secret' }),
  ];
  await queue.addMany(db, jobsOf([0, 1, 2]));
  const startMs = Date.now();
  const { errors } = observe(
    t,
    queue,
    db,
    n => {
      throw thrown[n as number];
    },
    { attempts: 2 },
  );
  await untilCounts(queue, db, { failed: 3 });
  assert.ok(Date.now() - startMs >= 1000);
  assert.deepEqual(errors.map(({ job }) => `${job!.attempt} ${job!.willRetry}`).sort(), [
    '1 true',
    '1 true',
    '1 true',
    '2 false',
    '2 false',
    '2 false',
  ]);
  const texts = (await queue.list(db)).map(({ error }) => error!).sort();
  assert.deepEqual(
    [texts[0]!.length, texts[1], texts[2]],
    [4096, 'an object with the status undefined and the properties []', 'undefined'],
  );
});

test("a stored error has its causes, and none of an object's other properties", async t => {
  const db = await createTestDatabase(t);
  const { proxy, revoke } = Proxy.revocable({}, {});
  revoke();
  const thrown = [{ message: 'denied', authorization: 'secret', cause: { message: 'refused', errors: [7] } }, proxy];
  await queue.addMany(db, jobsOf([0, 1]));
  observe(
    t,
    queue,
    db,
    n => {
      throw thrown[n as number];
    },
    { attempts: 1 },
  );
  await untilCounts(queue, db, { failed: 2 });
  assert.deepEqual((await queue.list(db)).map(({ error }) => error).sort(), [
    'an unreadable object',
    'denied\nCaused by: refused\nCaused by: 7',
  ]);
});

test('the jobs of one claim start by priority, and know when they were added', async t => {
  const db = await createTestDatabase(t);
  const startMs = Date.now();
  await queue.addMany(
    db,
    [5, 4, 3, 2, 1].map(priority => ({ payload: priority, priority })),
  );
  const { runs, started } = observe(t, queue, db);
  await started(5);
  assert.deepEqual(
    runs.map(({ payload }) => payload),
    [1, 2, 3, 4, 5],
  );
  assert.ok(runs.every(({ job }) => job.createdAt.getTime() >= startMs && job.createdAt.getTime() <= Date.now()));
});

test('complete rejects a reserved connection, on which it would commit by itself', async t => {
  const db = await createTestDatabase(t);
  await queue.add(db, 1);
  await using connection = await db.reserve();
  await assert.rejects(
    queue.runDue(db, (_, job) => job.complete(connection)),
    { code: 'USAGE' },
  );
  await untilCounts(queue, db, { waiting: 1 });
});

test('retryDelayMs can fail a job at once, and a broken one falls back to the default', async t => {
  const db = await createTestDatabase(t);
  await queue.addMany(db, jobsOf([null, DAY_MS, 'soon']));
  const fail = (delay: unknown): Promise<never> => Promise.reject(new Error('no', { cause: delay }));
  const { errors, worker } = observe(t, queue, db, fail, { retryDelayMs: error => (error as Error).cause as number });
  await until(() => errors.length >= 4, 'three failures');
  await worker.stop();
  assert.match(errors.find(({ job }) => job === undefined)!.error.message, /result of retryDelayMs must be a number/);
  const days = (await queue.list(db)).map(({ state, runAt }) => [
    state,
    Math.abs(Math.round((runAt.getTime() - Date.now()) / DAY_MS)),
  ]);
  assert.deepEqual(days, [
    ['failed', 0],
    ['waiting', 0],
    ['waiting', 1],
  ]);
});

test('a failure deletes the failed jobs that have expired', async t => {
  const db = await createTestDatabase(t);
  await queue.addMany(db, jobsOf(['old', 'recent']));
  await db.sql`UPDATE dqlite_job SET state = 'failed', run_at = run_at - iif(payload = '"old"', 31, 29) * ${DAY_MS}`;
  await queue.add(db, 'new');
  await assert.rejects(queue.runDue(db, () => assert.fail(), { attempts: 1 }));
  assert.deepEqual(
    (await queue.list(db)).map(({ payload }) => payload),
    ['recent', 'new'],
  );
});

test('a handler that hangs loses its slot, and cannot complete its job afterwards', async t => {
  const db = await createTestDatabase(t);
  await queue.addMany(db, jobsOf([1, 2]));
  const { runs, errors } = observe(t, queue, db, never, { concurrency: 1, timeoutMs: 50, attempts: 1 });
  await untilCounts(queue, db, { failed: 2 });
  assert.deepEqual(
    errors.map(({ error }) => error.code),
    ['TIMEOUT', 'TIMEOUT'],
  );
  assert.equal(runs[0]!.job.signal.reason, errors[0]!.error);
  await assert.rejects(db.transaction(runs[0]!.job.complete), { code: 'ABORTED' });
});

test('errors become process warnings without onError, and if it throws', async t => {
  const db = await createTestDatabase(t);
  const { mock } = t.mock.method(process, 'emitWarning', () => {});
  for (const [count, onError] of [undefined, () => assert.fail('broken logger')].entries()) {
    await queue.add(db, 1);
    await using _ = queue.work(db, () => assert.fail('bounced'), { attempts: 1, onError });
    await until(() => mock.callCount() > count, 'a warning');
  }
  assert.match(
    String(mock.calls[0]!.arguments[0]),
    /^queue "mail": attempt 1 of job \S+ failed permanently: AssertionError.*: bounced\n/,
  );
  assert.match(String(mock.calls[1]!.arguments[0]), /broken logger/);
});

test('stop waits for running jobs, and then releases the others without counting their attempt', async t => {
  const db = await createTestDatabase(t);
  await queue.addMany(db, jobsOf(['quick', 'slow', 'unclaimed']));
  const gate = Promise.withResolvers<void>();
  const { worker, runs, errors, started } = observe(
    t,
    queue,
    db,
    payload => (payload === 'quick' ? gate.promise : never()),
    { concurrency: 2 },
  );
  await started(2);
  const stopping = worker.stop({ timeoutMs: 200 });
  gate.resolve();
  await within(stopping, 'the worker stops');
  assert.deepEqual([runs.map(({ job }) => job.signal.aborted), errors], [[false, true], []]);
  const left = (await queue.list(db)).map(({ payload, state, attempts }) => [payload, state, attempts]);
  assert.deepEqual(left, [
    ['slow', 'waiting', 0],
    ['unclaimed', 'waiting', 0],
  ]);
});

test('closing the client ends an idle and a busy worker', async t => {
  const db = await createTestDatabase(t);
  await queue.add(db, 1);
  const client = await connect({ servers: db.servers, database: db.database });
  const busy = observe(t, queue, client, never, { concurrency: 1, leaseMs: 500 });
  await busy.started(1);
  const idle = observe(t, defineQueue('idle'), client);
  await untilWorking(defineQueue('idle'), db);
  await client.close();
  await within(Promise.all([busy.worker.done, idle.worker.done]), 'the workers end');
  assert.deepEqual([busy.runs[0]!.job.signal.aborted, busy.errors, idle.errors], [true, [], []]);
});

test('concurrent optimistic transactions that add jobs do not conflict', async t => {
  const db = await createTestDatabase(t, { optimistic: true });
  const { started } = observe(t, queue, db);
  await untilWorking(queue, db);
  let runs = 0;
  const addAll = async (): Promise<void> => {
    for (const n of range(10)) await db.transaction(tx => (runs++, queue.add(tx, n)));
  };
  await Promise.all(range(8).map(addAll));
  await started(80);
  assert.equal(runs, 80);
});
