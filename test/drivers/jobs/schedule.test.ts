/** Each tick of a cron pattern makes one job. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Client } from '../../../src/client/index.ts';
import { defineQueue } from '../../../src/drivers/jobs/index.ts';
import { WORKER_SQL } from '../../../src/drivers/jobs/table.ts';
import { nextTick } from '../../../src/drivers/jobs/upkeep.ts';
import { createTestCluster, createTestDatabase } from '../../../src/node/testing/index.ts';
import { until, within } from '../../support/wait.ts';
import { intercept, loseResponse, observe, untilCounts, untilWorking } from './support.ts';

const queue = defineQueue('digest');
const [YEARLY, MONTHLY] = ['0 0 1 1 *', '0 0 1 * *'];
const MINUTE_MS = 60_000;

const untilSchedule = (db: Client, pattern: string): Promise<void> =>
  until(async () => {
    const rows = await db.sql`SELECT 1 FROM dqlite_job WHERE state = 'schedule' AND payload ->> 0 = ${pattern}`.catch(
      () => [],
    );
    return rows.length > 0;
  }, `the schedule ${pattern}`);

const missTick = (db: Client): Promise<unknown> =>
  db.sql`UPDATE dqlite_job SET run_at = ${Date.now() - 86_400_000} WHERE state = 'schedule'`.then();

test('three workers add one job for each tick, across a killed leader and a lost response', async t => {
  const cluster = await createTestCluster(t);
  const db = await cluster.connect();
  await queue.add(db);
  await db.exec(`CREATE TABLE tick (at); CREATE TRIGGER note AFTER INSERT ON dqlite_job WHEN new.key IS NOT NULL
    BEGIN INSERT INTO tick VALUES (new.run_at); END`);
  const workers = [];
  for (let count = 0; count < 3; count++) {
    const client = await cluster.connect();
    loseResponse(t, client, WORKER_SQL.advance);
    workers.push(observe(t, queue, client, () => {}, { cron: '* * * * * *' }));
  }
  const ticks = async (): Promise<number[]> => (await db.sql<{ at: number }>`SELECT at FROM tick`).map(({ at }) => at);
  await until(async () => (await ticks()).length >= 2, 'two ticks');
  await cluster.killLeader();
  await until(async () => (await ticks()).length >= 5, 'five ticks');
  await Promise.all(workers.map(({ worker }) => worker.stop()));
  const times = await ticks();
  assert.ok(
    times.every((at, i) => at % 1000 === 0 && (i === 0 || at > times[i - 1]!)),
    times.join(),
  );
  const ids = workers.flatMap(({ runs }) => runs.map(({ job }) => job.id));
  assert.equal(new Set(ids).size + (await queue.counts(db)).waiting, times.length + 1);
});

test('a worker that fires a tick after its job has run adds no second job', async t => {
  const db = await createTestDatabase(t);
  const handled = Promise.withResolvers<number>();
  intercept(t, db, async (sql, send) => {
    if (sql !== WORKER_SQL.advance) return send();
    await send();
    await queue.runDue(db, () => {});
    await send();
    return handled.resolve(await queue.runDue(db, () => {}));
  });
  observe(t, queue, db, () => {}, { cron: YEARLY });
  await untilSchedule(db, YEARLY);
  await missTick(db);
  assert.equal(await within(handled.promise, 'the tick'), 0);
});

test('a day of missed ticks becomes one job, also if the pattern has changed', async t => {
  const db = await createTestDatabase(t);
  const first = observe(t, queue, db, () => {}, { cron: YEARLY });
  await untilSchedule(db, YEARLY);
  await first.worker.stop();
  await missTick(db);
  const { runs, started } = observe(t, queue, db, () => {}, { cron: MONTHLY });
  await started(1);
  await untilCounts(queue, db);
  const [{ at }] = (await db.sql`SELECT run_at AS at FROM dqlite_job WHERE state = 'schedule'`) as [{ at: number }];
  assert.deepEqual(
    [runs.map(({ payload }) => payload), at],
    [[null], nextTick(JSON.stringify([MONTHLY, 'UTC']), Date.now())],
  );
});

test('in a rollout, the old worker follows the new pattern, and only workers with a pattern fire it', async t => {
  const db = await createTestDatabase(t);
  const old = observe(t, queue, db, () => {}, { cron: YEARLY });
  await untilSchedule(db, YEARLY);
  const current = observe(t, queue, db, () => {}, { cron: MONTHLY });
  await untilSchedule(db, MONTHLY);
  await current.worker.stop();
  await missTick(db);
  await old.started(1);
  assert.deepEqual(
    old.errors.map(({ error }) => /changed the schedule from .*"0 0 1 1 \*"/.test(error.message)),
    [true],
  );
  assert.equal(Math.round((Date.now() - old.runs[0]!.job.createdAt.getTime()) / 3_600_000), 24);
  await untilSchedule(db, MONTHLY);
  await db.exec("DELETE FROM dqlite_job WHERE state = 'schedule'");
  await untilSchedule(db, YEARLY);
  await old.worker.stop();
  await missTick(db);
  const plain = observe(t, queue, db);
  await untilWorking(queue, db);
  const id = await queue.add(db);
  await untilCounts(queue, db);
  assert.deepEqual(
    plain.runs.map(({ job }) => job.id),
    [id],
  );
});

test('a nightly pattern fires once in the nights in which daylight saving time begins and ends, whenever a worker looks', () => {
  const nights = [
    ['Europe/Berlin', '30 2 * * *', '2027-03-27T20:00Z', '2027-10-30T20:00Z'],
    ['America/New_York', '30 1 * * *', '2027-03-14T02:00Z', '2027-11-07T02:00Z'],
    ['America/New_York', '30 2 * * *', '2027-03-14T02:00Z', '2027-11-07T02:00Z'],
    ['Australia/Lord_Howe', '45 1 * * *', '2027-04-03T10:00Z', '2027-10-02T10:00Z'],
  ];
  for (const [zone, pattern, ...evenings] of nights) {
    const schedule = JSON.stringify([pattern, zone]);
    for (const eveningMs of evenings.map(Date.parse)) {
      const tick = nextTick(schedule, eveningMs);
      assert.ok(tick - eveningMs < 8 * 60 * MINUTE_MS, schedule);
      for (let lateMs = 0; lateMs < 150 * MINUTE_MS; lateMs += 7 * MINUTE_MS)
        assert.ok(
          nextTick(schedule, tick + lateMs) - tick > 22 * 60 * MINUTE_MS,
          `${schedule} after ${new Date(tick + lateMs).toJSON()}`,
        );
    }
  }
});

test('the next tick of a frequent pattern is in the future, also in the repeated hour', () => {
  const startMs = Date.parse('2027-10-30T23:30Z');
  for (let nowMs = startMs; nowMs < startMs + 180 * MINUTE_MS; nowMs += 4 * MINUTE_MS) {
    const waitMs = nextTick(JSON.stringify(['*/10 * * * *', 'Europe/Berlin']), nowMs) - nowMs;
    assert.ok(waitMs > 0 && waitMs <= 70 * MINUTE_MS, `${waitMs} ms after ${new Date(nowMs).toJSON()}`);
  }
});
