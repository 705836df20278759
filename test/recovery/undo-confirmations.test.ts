/**
 * Confirmed restores from an archive on real nodes, through the API, HTTP and the prompt, with leadership transfers.
 * Each write that is acknowledged between a preview and its commit must survive.
 *
 * The simulator cannot run these, and has its own test (`test/simulation/confirmations.test.ts`).
 */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { administer, connect } from '../../src/client/index.ts';
import { LeaderAccess, requestUploadBase, uploadChunk } from '../../src/client/internal.ts';
import { nodejsHost } from '../../src/base/host/index.ts';
import { freePort } from '../support/ports.ts';
import { SeededRandom } from '../../src/base/lib/random.ts';
import { openEntry, openPast } from '../../src/recovery/point-in-time/index.ts';
import { lastReleaseDirectory } from '../support/builds/last-release.ts';
import { UndoScene } from '../support/archive/undo.ts';
import { serve } from '../support/cluster/serve.ts';
import { confirmAmidWrites, outcomeOf } from '../support/archive/confirmations.ts';
import type { Accident, Outcome, Request, Stage } from '../support/archive/confirmations.ts';
import { untilPrompt } from '../support/cli/prompt.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { repetitions } from '../support/gate.ts';
import { ask } from '../support/http/http.ts';
import { seeds } from '../support/seeds.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const LOCK_TIMEOUT_MS = 300;

interface Place {
  readonly t: TestContext;
  readonly cluster: TestCluster;
  readonly database: string;
  /** The restore point, and the entry of the accident. */
  readonly at: number;
  readonly entry: number;
}

const outcomeIn = (message: string): Outcome =>
  /outcome of the undo is unknown/.test(message) ? 'unknown' : 'refused';

const INTERFACES: Readonly<Record<string, (place: Place, request: Request) => Promise<() => Promise<Outcome>>>> = {
  async 'the API'({ cluster: { servers }, database, at, entry }, { revert, ...options }) {
    const finish = (work: Promise<unknown>, opened: { close(): Promise<void> }): Promise<Outcome> =>
      work.then((): Outcome => 'committed', outcomeOf).finally(() => opened.close());
    if (revert) {
      const commit = await openEntry({ servers }, database, entry);
      const { differences: confirmed } = await commit.preview(options);
      return () => finish(commit.revert({ ...options, confirmed }), commit);
    }
    const past = await openPast({ servers, at });
    const { differences: confirmed } = await past.preview(database, options);
    return () => finish(past.undo(database, { ...options, confirmed }), past);
  },

  async HTTP({ cluster, database, at, entry }, { revert, ...options }) {
    const post = async (fields: object): Promise<{ result?: { tables: object[] }; error?: { message: string } }> => {
      const body = JSON.stringify({ ...(revert ? { entry } : { at }), ...options, ...fields });
      const { text } = await ask(cluster.members[0]!.node.httpAddress!, `/${database}/past`, { body });
      return JSON.parse(text.trim().split('\n').at(-1)!) as object;
    };
    const { result, error } = await post({ do: 'compare' });
    assert.ok(result, error?.message);
    return async () => {
      const answer = await post({ do: 'undo', confirmed: result.tables });
      return answer.result === undefined ? outcomeIn(answer.error!.message) : 'committed';
    };
  },

  async 'the prompt'({ t, cluster, database, at, entry }, { revert, tables = [], missing, merge }) {
    const answer = await untilPrompt(t, [
      ...['undo', '-s', cluster.servers.join(), database, ...(revert ? ['--entry', `${entry}`] : ['--to', `${at}`])],
      ...tables.flatMap(table => ['--table', table]),
      ...(missing ? ['--missing'] : []),
      ...(merge ? ['--merge', '--skip-conflicts'] : []),
    ]);
    return async () => {
      const { stdout, stderr } = await answer();
      return /Restored|Reverted/.test(stdout) ? 'committed' : outcomeIn(stderr);
    };
  },
};

for (const [name, preview] of Object.entries(INTERFACES)) {
  test(`a restore that is confirmed through ${name} discards no write that its preview did not contain`, async t => {
    const options = { archive: temporaryDirectory(t), engine: { busyTimeoutMs: LOCK_TIMEOUT_MS } };
    const cluster = await TestCluster.start(t, 3, { ...options, http: { address: '127.0.0.1:0' } });
    let count = 0;
    const play = async (setup: string, accident: string): Promise<Accident> => {
      const database = `app-${count++}`;
      const db = await cluster.client(database);
      const run = async (sql: string): Promise<number> => {
        await db.exec(sql);
        return (await cluster.leader()).node.metrics().commitIndex;
      };
      const place = { t, cluster, database, at: await run(setup), entry: await run(accident) };
      return { db, preview: request => preview(place, request), close: () => db.close() };
    };
    const failOver = async (): Promise<void> => {
      const { id } = await cluster.follower();
      const transfer = (): Promise<unknown> => cluster.admin.transfer(id).catch(outcomeOf);
      await until(async () => (await transfer(), (await cluster.leader()).id === id), 'another node leads');
    };
    const neighbor = await cluster.client('neighbor');
    const stage: Stage = { play, failOver, pause, neighbor, lockTimeoutMs: LOCK_TIMEOUT_MS, durationMs: 150 };
    for (const seed of seeds(repetitions(40, { gate: 8 })))
      await t.test(`seed ${seed}`, async () => void (await confirmAmidWrites(stage, new SeededRandom(seed))));
  });
}

test('a confirmation covers every affected row, and no other', async t => {
  const cluster = await TestCluster.start(t, 1);
  const setup = `CREATE TABLE t (id TEXT PRIMARY KEY, v) WITHOUT ROWID; CREATE TABLE other (a);
    INSERT INTO t VALUES ('deleted', 1), ('kept', 1)`;
  const accident = `DELETE FROM t WHERE id = 'deleted';
    WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 600) INSERT INTO t SELECT n, zeroblob(999) FROM s`;
  const confirmAfter = async (later: string, { revert, ...request }: Request): Promise<Outcome> => {
    const scene = await UndoScene.play(cluster, setup, accident);
    t.after(() => scene.close());
    await scene.endEntry();
    const options = { ...request, omitsDigests: false };
    const { differences: confirmed } = await (revert ? scene.previewRevert(options) : scene.preview(options));
    await scene.db.exec(later);
    return scene[revert ? 'revert' : 'undo']({ ...options, confirmed }).then(() => 'committed', outcomeOf);
  };
  const otherRows = "UPDATE t SET v = 2 WHERE id = 'kept'; INSERT INTO t VALUES ('later', 1)";
  assert.equal(await confirmAfter(otherRows, { revert: true }), 'committed');
  assert.equal(await confirmAfter(otherRows, { tables: ['t'], missing: true }), 'committed');
  assert.equal(await confirmAfter('INSERT INTO other VALUES (1)', { tables: ['t'] }), 'committed');
  for (const id of [1, 300, 99])
    assert.equal(
      await confirmAfter(`UPDATE t SET v = randomblob(999) WHERE id = '${id}'`, { tables: ['t'] }),
      'refused',
    );
});

test('a preview lists and covers an object that has taken the name of an earlier one', async t => {
  const cluster = await TestCluster.start(t, 1);
  const setup = `CREATE TABLE t (a); CREATE TABLE gone (a); CREATE INDEX i ON gone (a); CREATE VIEW v AS SELECT 1;
    CREATE TRIGGER g AFTER INSERT ON gone BEGIN SELECT 1; END`;
  const scene = await UndoScene.play(cluster, setup, 'DROP TABLE gone');
  t.after(() => scene.close());
  for (const later of [
    'CREATE INDEX i ON t (a)',
    'CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT 2; END',
    'DROP INDEX i; CREATE TABLE i (a); INSERT INTO i VALUES (1)',
    'UPDATE i SET a = 2',
    'DROP VIEW v; CREATE TABLE v (a); INSERT INTO v VALUES (1), (2)',
  ]) {
    const { differences: confirmed } = await scene.preview({ omitsDigests: false });
    await scene.db.exec(later);
    await assert.rejects(scene.undo({ confirmed }), { message: /has changed since the preview/ }, later);
  }
  const { differences } = await scene.preview();
  assert.deepEqual(
    differences.map(({ type = 'table', table, state, added }) => `${type} ${table} ${state} ${added}`),
    ['table gone gone 0', 'view v gone 0', 'table v new 2', 'table i new 1', 'trigger g new 0'],
  );
});

test('a confirmation covers what a contentless FTS5 table stores apart from its terms', async t => {
  const cluster = await TestCluster.start(t, 1);
  const search = `CREATE VIRTUAL TABLE search USING fts5(body, owner UNINDEXED, content='', contentless_unindexed=1);
    INSERT INTO search (rowid, body, owner) VALUES (1, 'tea', 'Ada')`;
  const update = "UPDATE search SET owner = 'Grace' WHERE rowid = 1";
  for (const [setup, accident, later] of [
    [search, '', update],
    [search, "INSERT INTO search (rowid, body) VALUES (2, 'milk')", update],
    ['', search, update],
    ["CREATE VIRTUAL TABLE search USING fts5(body, content='')", '', "INSERT INTO search (rowid, body) VALUES (1, '')"],
  ] as const) {
    const scene = await UndoScene.play(cluster, `CREATE TABLE t (a); ${setup}`, `DROP TABLE t; ${accident}`);
    t.after(() => scene.close());
    const { differences: confirmed } = await scene.preview({ omitsDigests: false });
    await scene.db.exec(later);
    await assert.rejects(scene.undo({ confirmed }), { message: /^search has changed since the preview/ }, later);
    await scene.undo({ confirmed: (await scene.preview({ omitsDigests: false })).differences });
    assert.deepEqual((await scene.preview()).differences, []);
  }
});

test('a leader of the last release gets no confirmed upload, and would reject one', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  await serve(t, { directory: temporaryDirectory(t), address, root: lastReleaseDirectory() });
  const servers = [address];
  const cluster = {
    servers,
    admin: administer({ servers }),
    client: (database: string) => connect({ servers, database }),
  };

  const connection = await new LeaderAccess(nodejsHost(), servers).connect();
  t.after(() => connection.close());
  assert.equal(await requestUploadBase(connection), undefined);
  const chunk = { database: 'app', content: new Uint8Array(4096), isLast: true, replacesDatabase: true, base: 1 };
  await assert.rejects(uploadChunk(connection, chunk), { sqliteCode: 1005, message: /unrecognized schema version/ });

  const plain = await UndoScene.play(cluster, 'CREATE TABLE t (a)', 'INSERT INTO t VALUES (1)');
  const search = await UndoScene.play(
    cluster,
    "CREATE VIRTUAL TABLE t USING fts5(a, content='')",
    "INSERT INTO t VALUES ('tea')",
  );
  t.after(() => Promise.all([plain.close(), search.close()]));
  const confirm = async (scene: UndoScene): Promise<string[]> =>
    scene.undo({ confirmed: (await scene.preview({ omitsDigests: false })).differences });
  await confirm(plain);
  assert.deepEqual(await plain.rows('SELECT a FROM t'), []);
  await assert.rejects(confirm(search), { committed: false, hint: /an earlier release.*without a confirmation/ });
  assert.deepEqual(await search.rows("SELECT rowid FROM t('tea')"), ['1']);
  await search.undo();
  assert.deepEqual(await search.rows("SELECT rowid FROM t('tea')"), []);
});
