/** Jobs in forks, restored and replaced databases, and under limited permissions. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createSecret, issueClientFile, nodejsHost, parseSecretFile } from '../../../src/base/host/index.ts';
import type { Client } from '../../../src/client/index.ts';
import { defineQueue } from '../../../src/drivers/jobs/index.ts';
import { SCHEMA, WORKER_SQL } from '../../../src/drivers/jobs/table.ts';
import { Node } from '../../../src/node/index.ts';
import { createTestDatabase } from '../../../src/node/testing/index.ts';
import { importDatabase, SourceDatabase } from '../../../src/recovery/index.ts';
import { inMemoryFile } from '../../../src/recovery/transfer/wal-overlay.ts';
import { UndoScene } from '../../support/archive/undo.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until, within } from '../../support/wait.ts';
import { intercept, never, observe, untilCounts, untilWorking } from './support.ts';

const queue = defineQueue<string>('mail');
const YEARLY = { cron: '0 0 1 1 *' };

/** Leaves a running, a waiting and a delayed job, and a tick that is due. */
async function fill(t: Parameters<typeof observe>[0], db: Client): Promise<void> {
  await queue.add(db, 'running');
  const { started, worker } = observe(t, queue, db, never, { ...YEARLY, concurrency: 1 });
  await started(1);
  await worker.stop({ timeoutMs: 0 });
  await db.exec("UPDATE dqlite_job SET run_at = 0, state = iif(state = 'waiting', 'running', state)");
  await queue.addMany(db, [
    { payload: 'waiting', key: 'k' },
    { payload: 'delayed', delayMs: 3_600_000 },
  ]);
}

async function importFrom(from: Client, servers: string[], database: string): Promise<readonly string[]> {
  const [main, wal] = (await from.cluster.dump(from.databaseName)).map(({ content }) => inMemoryFile(content));
  using source = await SourceDatabase.open({ main: main!, wal });
  const target = { host: nodejsHost(), servers, database };
  return (await importDatabase({ source, target, sourceName: 'copy.db', add: false, restart: false, replace: true }))
    .notes;
}

test('a fork holds its unfinished jobs until they are retried, and runs new ones', async t => {
  const template = await createTestDatabase(t);
  await fill(t, template);
  const db = await createTestDatabase(t, { template });
  await assert.rejects(
    queue.runDue(db, () => assert.fail()),
    { code: 'USAGE', message: /this is a copy/ },
  );
  const first = observe(t, queue, db, () => {}, YEARLY);
  await until(() => first.errors.length > 0, 'the report');
  assert.ok(await queue.add(db, 'new', { key: 'k' }));
  await untilCounts(queue, db, { held: 3 });
  await first.worker.stop();
  const second = observe(t, queue, db);
  await until(() => second.errors.length > 0, 'the report');
  assert.deepEqual(
    [...first.errors, ...second.errors].map(({ error }) => error.message.slice(0, 15)),
    ['3 jobs are held', '3 jobs are held'],
  );
  assert.equal(await queue.retry(db, { state: 'held' }), 3);
  await untilCounts(queue, db, { waiting: 1 });
  assert.deepEqual(
    [first, second].map(({ runs }) => runs.map(({ payload }) => payload).sort()),
    [['new'], ['running', 'waiting']],
  );
  await untilCounts(queue, template, { running: 1, waiting: 2 });
});

test("inherited: 'run' applies to its own queue only, and keeps keys and missed ticks", async t => {
  const template = await createTestDatabase(t);
  const other = defineQueue('other');
  await fill(t, template);
  await other.add(template, undefined, { delayMs: 60_000 });
  const { worker } = observe(t, other, template);
  await untilWorking(other, template).then(() => worker.stop());
  const db = await createTestDatabase(t, { template });
  const { runs } = observe(t, queue, db, () => {}, { ...YEARLY, inherited: 'run', leaseMs: 500 });
  await untilCounts(queue, db, { waiting: 1 });
  assert.deepEqual(new Set(runs.map(({ payload }) => payload)), new Set([null, 'running', 'waiting']));
  observe(t, other, db);
  await untilCounts(other, db, { held: 1 });
});

test('a second worker that has seen the old origin holds no job that was added after the first', async t => {
  const template = await createTestDatabase(t);
  await fill(t, template);
  const db = await createTestDatabase(t, { template });
  let isLate = true;
  intercept(t, db, async (sql, send) => {
    if (sql === WORKER_SQL.hold && isLate) {
      isLate = false;
      await send();
      await queue.add(db, 'new');
    }
    return send();
  });
  const { runs, started } = observe(t, queue, db);
  await started(1);
  assert.deepEqual([runs[0]!.payload, (await queue.counts(db)).held], ['new', 3]);
});

test("a template without a worker is no original, and a cluster's first id is no mismatch", async t => {
  const template = await createTestDatabase(t);
  await queue.runDue(template, () => {});
  await queue.add(template, 'seed');
  const db = await createTestDatabase(t, { template });
  await db.query(WORKER_SQL.addOrigin, { name: 'mail', origin: JSON.stringify([null, db.database]) });
  const { started, errors } = observe(t, queue, db);
  await started(1);
  const origins = await db.sql`SELECT payload ->> 0 AS cluster FROM dqlite_job WHERE state = 'origin'`;
  assert.deepEqual([errors, origins], [[], [{ cluster: db.clusterId }]]);
});

test("another cluster's database of the same name is held, also if it replaces one under a running worker", async t => {
  const [production, staging] = [await TestCluster.start(t, 1), await TestCluster.start(t, 1)];
  const [original, db] = [await production.client('app.db'), await staging.client('app.db')];
  await fill(t, original);
  const { runs, errors } = observe(t, queue, db, () => {}, YEARLY);
  await untilWorking(queue, db);
  assert.match((await importFrom(original, staging.servers, 'app.db')).join(), /^the file has 3 unfinished jobs/);
  await until(() => errors.some(({ error }) => /3 jobs are held/.test(error.message)), 'the report');
  await until(
    async () => (await db.sql`SELECT 1 FROM dqlite_job WHERE state = 'schedule' AND run_at > 0`).length > 0,
    'a new schedule',
  );
  assert.deepEqual(runs, []);
});

test('a claim takes nothing from a database that was replaced after the worker looked', async t => {
  const db = await createTestDatabase(t);
  await queue.add(db, 'old');
  intercept(t, db, async (sql, send) => {
    if (sql === WORKER_SQL.claim)
      await db.exec(`UPDATE dqlite_job SET payload = '["other","app"]' WHERE state = 'origin'`);
    return send();
  });
  const { runs } = observe(t, queue, db);
  await untilCounts(queue, db, { held: 1 });
  assert.deepEqual(runs, []);
});

test("a worker's done rejects when another cluster has replaced its own", async t => {
  const cluster = await TestCluster.start(t, 1);
  const db = await cluster.client('app.db', { acquireTimeoutMs: 1000 });
  const { worker } = observe(t, queue, db);
  await untilWorking(queue, db);
  const rejected = assert.rejects(within(worker.done, 'the worker ends'), { clusterChanged: true });
  await cluster.members[0]!.stop();
  await using _ = await Node.start({ address: cluster.servers[0]!, directory: temporaryDirectory(t) });
  await rejected;
});

test('undoing an entry revives no job, and undoing the whole database warns that it does', async t => {
  const cluster = await TestCluster.start(t, 1);
  const setup = `${SCHEMA.join(';')}; CREATE TABLE credit (id INTEGER PRIMARY KEY);
    INSERT INTO dqlite_job (id, name, run_at, payload) VALUES ('1', 'mail', 0, 'null')`;
  const scene = await UndoScene.play(
    cluster,
    setup,
    'BEGIN; DELETE FROM dqlite_job; INSERT INTO credit VALUES (1); COMMIT',
  );
  t.after(() => scene.close());
  await scene.endEntry();
  assert.deepEqual(
    [await scene.revert(), await scene.rows('SELECT id FROM credit UNION ALL SELECT id FROM dqlite_job')],
    [[], []],
  );
  assert.deepEqual(
    (await scene.preview({ tables: ['credit'] })).notes.filter(note => note.includes('unfinished')),
    [],
  );
  for (const notes of [
    (await scene.preview()).notes,
    (await scene.preview({ tables: ['dqlite_job'] })).notes,
    await scene.undo(),
  ])
    assert.match(notes.join(), /the restore point has 1 unfinished job in dqlite_job/);
  await untilCounts(queue, scene.db, { waiting: 1 });
});

test('without the owner permission, the error has the SQL of the table, and a worker starts once that exists', async t => {
  const secret = createSecret();
  const cluster = await TestCluster.start(t, 1, { secret });
  const owner = await cluster.client('app.db');
  await owner.exec('CREATE TABLE t (a)');
  const clientWith = async (right: 'read' | 'write'): Promise<Client> => {
    const { client, text } = issueClientFile(parseSecretFile(secret, 'the test'), right);
    await cluster.admin.grant({ client, right });
    await cluster.admin.enforcePermissions(true);
    return cluster.client('app.db', { secret: text });
  };
  const [reader, writer] = [await clientWith('read'), await clientWith('write')];
  assert.deepEqual(await queue.list(reader), []);
  await assert.rejects(
    writer.transaction(tx => queue.add(tx, 'a')),
    { committed: false, hint: /CREATE UNIQUE INDEX/ },
  );
  const [denied, working] = [observe(t, queue, reader), observe(t, queue, writer)];
  await until(() => working.errors.length > 0, 'the report');
  await owner.exec(working.errors[0]!.error.hint!.split('permission: ')[1]!);
  await queue.add(writer, 'a');
  await untilCounts(queue, reader);
  assert.deepEqual([denied.runs.length, denied.errors.length > 0, working.runs.length], [0, true, 1]);
});
