/**
 * Long HTTP statements on runners have the same results and limits as on the main thread, and are canceled when the client
 * disconnects.
 */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { Engine, type EngineOptions } from '../../../src/core/engine/index.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { ask, begin, execute, pipeline, results, valuesOf } from '../../support/http/http.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { TIMED_PATHS } from '../../support/cluster/timing.ts';
import { trackRunnerReads } from '../../support/engine/runner-reads.ts';
import { until, within } from '../../support/wait.ts';

const ENDLESS = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s) SELECT max(n) FROM s';

async function start(t: TestContext, engine: Partial<EngineOptions>): Promise<TestNode> {
  const node = await TestNode.start({ http: { address: '127.0.0.1:0' }, engine });
  t.after(() => node.close());
  return node;
}

/** Returns the response to a request. Closes the stream that a cursor leaves open, and omits its baton. */
async function answerOf(address: string, path: string, body: object): Promise<string> {
  const { status, text } = await ask(address, `/app/${path}`, { body: JSON.stringify(body) });
  if (path !== 'v3/cursor') return `${status} ${text}`;
  const [first = '', ...entries] = text.split('\n');
  await pipeline(address, [{ type: 'close' }], (JSON.parse(first) as { readonly baton: string }).baton);
  // The number of rows before an error is unspecified.
  const hasFailed = entries.some(entry => entry.startsWith('{"type":"step_error"'));
  return [status, ...entries.filter(entry => !hasFailed || !entry.startsWith('{"type":"row"'))].join('\n');
}

const SETUP = `
  CREATE TABLE t (id INTEGER PRIMARY KEY, text TEXT, at DATETIME, yes BOOLEAN, any);
  INSERT INTO t VALUES (1, 'a "quoted" text', '2024-02-29', 1, x'00ff'), (2, 'é' || char(0) || '𝄞', 1700000000, 0, 1e300),
    (3, NULL, NULL, NULL, 9007199254740993), (4, '', 0, 2, -0.0), (5, 'x', 'y', 'z', 2.0);
  WITH RECURSIVE s(n) AS (SELECT 10 UNION ALL SELECT n + 1 FROM s WHERE n < 1500)
    INSERT INTO t SELECT n, printf('%.50c', 'b'), n, n % 2, n / 7.0 FROM s;
`;

/** Statements and their parameters. */
const READS: readonly (readonly [sql: string, ...args: (number | string | null)[]])[] = [
  ['SELECT * FROM t WHERE id < 10'],
  ['SELECT * FROM t'],
  ['SELECT id FROM t WHERE id < 0'],
  ['SELECT ?, ?2, typeof(?1), typeof(?2), typeof(?3)', 1, 'text', null],
  ['SELECT count(*), "no column" FROM t'],
  ['SELECT id, text FROM t ORDER BY text DESC, id LIMIT 5 OFFSET ?', 7],
  ['SELECT abs(-9223372036854775807 - 1)'],
  ['SELECT id, CASE WHEN id = 1000 THEN abs(-9223372036854775807 - 1) ELSE text END FROM t'],
  ['SELECT id FROM nothing'],
  ['SELECT ?', 1, 2],
  ["VALUES (1, 'a'), (x'', NULL)"],
  ['PRAGMA integrity_check'],
  ['SELECT * FROM pragma_quick_check'],
];

const WRITES: typeof READS = [
  ['INSERT INTO t (id, text) VALUES (?, ?)', 2000, 'new'],
  ['INSERT INTO t (id, text) VALUES (?, ?) RETURNING id, text, yes', 2001, 'é'],
  ['INSERT INTO t (id) VALUES (1)'],
  ['INSERT OR FAIL INTO t (id) VALUES (2002), (1)'],
  ['CREATE TABLE u AS SELECT * FROM t WHERE id < ?', 4],
  ['UPDATE t SET any = id WHERE id > ?', 1990],
  ['DELETE FROM t WHERE id > 1995 RETURNING *'],
  ['CREATE INDEX i ON t (text)'],
  ['DROP TABLE IF EXISTS u'],
  ['DELETE FROM nothing'],
];

test('each HTTP request gets the same response bytes from a runner thread as from the main thread', async t => {
  const nodes = [
    await start(t, { maxFastMs: 60_000, maxFastWriteMs: 60_000 }),
    await start(t, { maxFastMs: 0, maxFastWriteMs: 0 }),
  ];
  for (const { node } of nodes) {
    assert.equal((await ask(node.httpAddress!, '/app/execute', { body: JSON.stringify({ sql: SETUP }) })).status, 200);
  }
  const same = async (path: string, body: object): Promise<void> => {
    const answers: string[] = [];
    for (const { node } of nodes) answers.push(await answerOf(node.httpAddress!, path, body));
    assert.ok(answers[0]!.length < 2 ** 20, 'the node itself returns no more');
    assert.equal(answers[1], answers[0], `${path} ${JSON.stringify(body)}`);
  };
  for (const [sql, ...args] of READS) {
    const hrana = args.map(value =>
      value === null
        ? { type: 'null' }
        : { type: typeof value === 'number' ? 'integer' : 'text', value: String(value) },
    );
    const stmt = { sql, args: hrana };
    await same('query', { sql, args });
    await same('batch', { statements: [{ sql, args }, 'SELECT 1'] });
    await same('v1/execute', { stmt });
    await same('v1/execute', { stmt: { ...stmt, want_rows: false } });
    await same('v1/batch', { batch: { steps: [{ stmt }, { stmt }] } });
    await same('v3/cursor', { batch: { steps: [{ stmt }, { stmt: { sql: 'SELECT 1' } }] } });
  }
  for (const path of ['query', 'v1/execute', 'v3/cursor']) {
    for (const [sql, ...args] of WRITES) {
      const stmt = { sql, args: args.map(value => ({ type: 'text', value: String(value) })) };
      const step = { stmt: { ...stmt, want_rows: true } };
      await same(
        path,
        path === 'query' ? { sql, args } : path === 'v1/execute' ? { stmt } : { batch: { steps: [step] } },
      );
    }
    await same('query', { sql: 'DROP INDEX IF EXISTS i' });
  }
  await same('execute', {
    sql: 'INSERT INTO t (id) VALUES (3000); DELETE FROM t WHERE id = 3000 RETURNING id; CREATE TABLE v (x)',
  });
  await same('query', { sql: 'SELECT count(*), sum(id), total(any) FROM t' });
  // The same statements over the wire protocol.
  const connections = [];
  for (const node of nodes) connections.push(await node.connect('app'));
  for (const [sql, ...args] of READS) {
    const answers = [];
    for (const connection of connections) {
      const answer = await connection.queryTyped(sql, ...args).catch((error: unknown) => String(error));
      answers.push(typeof answer === 'string' ? answer : [answer.columns, answer.rows]);
    }
    assert.deepEqual(answers[1], answers[0], sql);
  }
});

/** Requests that never end by themselves. */
const ENDLESS_REQUESTS: Readonly<Record<string, object>> = {
  query: { sql: ENDLESS },
  batch: { statements: [ENDLESS] },
  'v1/execute': { stmt: { sql: ENDLESS } },
  'v2/pipeline': { requests: [execute(ENDLESS), execute(ENDLESS), { type: 'close' }] },
  'v3/cursor': { batch: { steps: [{ stmt: { sql: ENDLESS } }, { stmt: { sql: ENDLESS, want_rows: false } }] } },
};

test('an endless read ends after maxStatementMs, and others are served meanwhile', async t => {
  const node = await start(t, { ...TIMED_PATHS, maxStatementMs: 300, maxStepMs: 60_000 });
  const address = node.node.httpAddress!;
  for (const [path, body] of Object.entries(ENDLESS_REQUESTS)) {
    const answer = answerOf(address, path, body);
    let isOver = false;
    void answer.finally(() => (isOver = true));
    for (let served = 0; served < 3; served++) {
      assert.deepEqual(valuesOf((await results(address, execute('SELECT 1')))[0]), [['1']]);
      assert.equal(isOver, false, `${path} kept others waiting`);
    }
    assert.match(await within(answer, path), /maxStatementMs/);
  }
});

test('a long statement in a transaction with a temporary table fails after maxStepMs, and the error says what to do', async t => {
  const options = {
    http: { address: '127.0.0.1:0' },
    engine: { ...TIMED_PATHS, maxStepMs: 100, maxStatementMs: 1000 },
  };
  const cluster = await TestCluster.start(t, 1, options);
  const db = await cluster.client('app');
  const address = cluster.members[0]!.node.httpAddress!;
  const long = `CREATE TABLE long AS ${ENDLESS}`;
  const advice = /without temporary objects.*--max-step-ms/;
  const temporary = 'CREATE TEMP TABLE bound (a)';
  assert.match(await answerOf(address, 'batch', { statements: [temporary, long] }), advice);
  assert.match(await answerOf(address, 'batch', { statements: ['CREATE TABLE t (a)', long] }), /maxStatementMs/);
  const failure = { sqliteName: 'SQLITE_INTERRUPT', committed: false };
  await assert.rejects(
    db.transaction(tx => tx.exec(long)),
    { ...failure, message: /maxStatementMs/ },
  );
  await assert.rejects(db.batch(['CREATE TABLE t (a)', long]), { ...failure, message: /maxStatementMs/ });
  await assert.rejects(
    db.transaction(tx => tx.exec(`${temporary}; ${long}`)),
    { ...failure, hint: advice },
  );
});

test('a client disconnect cancels its running read and the reads queued behind it', async t => {
  // With no time limit, only the disconnection can end them.
  const node = await start(t, { maxFastMs: 0, maxStatementMs: 0 });
  const address = node.node.httpAddress!;
  const reads = trackRunnerReads(t, node.engine);
  for (const [path, body] of Object.entries(ENDLESS_REQUESTS)) {
    const controllers = [new AbortController(), new AbortController()];
    const requests = controllers.map(({ signal }) =>
      begin(address, `/app/${path}`, { body: JSON.stringify(body), signal }).then(
        response => response.resume(),
        () => {},
      ),
    );
    await until(() => [...node.engine.databases.values()][0]?.sessions.size === 2, `${path} has begun`);
    for (const controller of controllers) controller.abort();
    await Promise.all(requests);
    await until(() => reads.size === 0, `${path} has stopped`);
    const { status, text } = await within(ask(address, '/app/query', { body: '{"sql":"SELECT 1"}' }), `after ${path}`);
    assert.equal(status, 200, text);
  }
});

test('a client disconnect cancels a read that a follower has forwarded', async t => {
  const create = t.mock.method(Engine, 'create');
  const cluster = await TestCluster.start(t, 2, { http: { address: '127.0.0.1:0' }, engine: { maxStatementMs: 0 } });
  const [, follower] = cluster.members;
  const reads = trackRunnerReads(t, await create.mock.calls[0]!.result!);
  for (const [path, body] of Object.entries({ ...ENDLESS_REQUESTS, rows: { sql: ENDLESS } })) {
    const controller = new AbortController();
    const options = { body: JSON.stringify(body), signal: controller.signal };
    const request = begin(follower!.node.httpAddress!, `/app/${path}`, options).catch(() => {});
    await until(() => reads.size === 1, `${path} has begun`);
    controller.abort();
    await request;
    await until(() => reads.size === 0, `${path} has stopped`);
  }
});
