/**
 * What a Hrana stream does after a failed COMMIT, and after a statement that has rolled back its transaction.
 *
 * Random requests are compared with plain SQLite and the rules for errors in a transaction.
 */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import { StockDatabase, World } from '../../../src/core/sqlite/sqlite.test.helpers.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { SHORT_ELECTIONS } from '../../support/cluster/timing.ts';
import { repetitions } from '../../support/gate.ts';
import { ask, execute, pipeline, results, valuesOf, type Pipeline, type Result } from '../../support/http/http.ts';
import { StreamModel, type ModelStatement, type Outcome } from '../../support/http/stream-model.ts';
import { HranaClient } from '../../support/http/websocket.ts';
import { seeds, USES_DEFAULT_SEEDS } from '../../support/seeds.ts';
import { until } from '../../support/wait.ts';

const HTTP = { http: { address: '127.0.0.1:0' } };
const CLOSE = { type: 'close' };
const SCHEMA = `
  CREATE TABLE item (id INTEGER PRIMARY KEY CHECK (id <> 0));
  CREATE TABLE part (item REFERENCES item DEFERRABLE INITIALLY DEFERRED);
  CREATE TRIGGER positive AFTER INSERT ON item WHEN new.id < 0 BEGIN SELECT RAISE(ROLLBACK, 'negative'); END`;
const RAISE = 'INSERT INTO item VALUES (-1)';
const INSERT = 'INSERT INTO item VALUES (NULL)';
const ORPHAN = 'INSERT INTO part VALUES (-1)';
const ITEMS = 'SELECT id FROM item';

const codesOf = ({ results }: Pipeline): string[] => results.map(({ error }) => error?.code ?? 'ok');

async function startNode(t: TestContext): Promise<{ node: TestNode; address: string }> {
  const node = await TestNode.start(HTTP);
  t.after(() => node.close());
  const address = node.node.httpAddress!;
  await results(address, { type: 'sequence', sql: SCHEMA });
  return { node, address };
}

/** Sends one request on a stream, and resolves with its result. */
type Send = (request: object) => Promise<Pick<Result, 'error' | 'response'>>;

function httpStream(address: () => string, database: string, version: number, baton: string | null = null): Send {
  return async request => {
    const body = JSON.stringify({ baton, requests: [request] });
    const { status, text } = await ask(address(), `/${database}/v${version}/pipeline`, { body });
    if (status !== 200) return { error: JSON.parse(text) as NonNullable<Result['error']> };
    const response = JSON.parse(text) as Pipeline;
    baton = response.baton;
    return response.results[0]!;
  };
}

async function socketStream(t: TestContext, address: string, database: string, version: number): Promise<Send> {
  const client = new HranaClient(t, address, [`hrana${version}`], database);
  await client.send({ type: 'hello', jwt: null });
  await client.next();
  await client.ask({ type: 'open_stream', stream_id: 1 });
  return request => client.ask({ ...request, stream_id: 1 }) as ReturnType<Send>;
}

test('accepts one ROLLBACK after a COMMIT that failed and closed its stream', async t => {
  const { node, address } = await startNode(t);
  for (const write of [INSERT, ORPHAN]) {
    const begun = await pipeline(address, [execute('BEGIN'), execute(write)]);
    if (write === INSERT) node.host.clock.leap(11_000);
    const failed = await pipeline(address, [execute('COMMIT'), CLOSE], begun.baton);
    const code = write === INSERT ? 'STREAM_EXPIRED' : 'SQLITE_CONSTRAINT';
    assert.deepEqual(codesOf(failed), [code, code]);
    const other = await pipeline(address, [execute('BEGIN'), execute(INSERT)]);
    const described = await pipeline(address, [{ type: 'describe', sql: 'ROLLBACK' }], failed.baton);
    const ended = await pipeline(address, [execute('ROLLBACK'), execute('ROLLBACK'), CLOSE], described.baton);
    assert.deepEqual([codesOf(ended), ended.baton], [['ok', 'SQLITE_ERROR', 'ok'], null]);
    assert.deepEqual(codesOf(await pipeline(address, [execute('COMMIT'), CLOSE], other.baton)), ['ok', 'ok']);
  }
  assert.deepEqual(valuesOf((await results(address, execute(ITEMS)))[0]), [['1'], ['2']]);
});

test('rejects writes after `close` has rolled back the transaction of a failed COMMIT, until the client ends it', async t => {
  const { address } = await startNode(t);
  const items = async (): Promise<unknown> => valuesOf((await results(address, execute(ITEMS)))[0]);
  for (const [end, code] of [
    ['ROLLBACK', undefined],
    ['BEGIN', undefined],
    ['COMMIT', 'STREAM_EXPIRED'],
  ] as const) {
    const begun = await pipeline(address, [execute('BEGIN'), execute(INSERT), execute(ORPHAN)]);
    const failed = await pipeline(address, [execute('COMMIT'), CLOSE], begun.baton);
    const send = httpStream(() => address, 'app', 3, failed.baton);
    assert.match((await send(execute(INSERT))).error?.message ?? 'ok', /closed after a failed COMMIT/, end);
    assert.equal((await send(execute('BEGIN NOW'))).error?.code, 'SQLITE_ERROR');
    assert.equal((await send(execute(INSERT))).error?.code, 'STREAM_EXPIRED', end);
    assert.deepEqual(await items(), []);
    const ended = await pipeline(address, [execute(end)], failed.baton);
    assert.equal(ended.results[0]!.error?.code, code);
    const next = await pipeline(address, [execute(INSERT), execute('DELETE FROM item')], ended.baton);
    assert.deepEqual(codesOf(next), ['ok', 'ok'], end);
    await pipeline(address, [CLOSE], next.baton);
  }
});

test('in Hrana 2, a BEGIN that fails or an invalid COMMIT does not allow writes after a rollback', async t => {
  const { address } = await startNode(t);
  const send = httpStream(() => address, 'app', 2);
  for (const sql of ['BEGIN', RAISE]) await send(execute(sql));
  for (const sql of ['BEGIN NOW', 'BEGIN; SELECT 1', 'COMMIT NOW']) {
    assert.notEqual((await send(execute(sql))).error, undefined, sql);
    assert.equal((await send(execute(INSERT))).error?.code, 'SQLITE_ABORT', sql);
  }
  for (const sql of ['BEGIN IMMEDIATE', INSERT, 'COMMIT']) assert.equal((await send(execute(sql))).error, undefined);
  await send(CLOSE);
  assert.deepEqual(valuesOf((await results(address, execute(ITEMS)))[0]), [['1']]);
});

test('accepts ROLLBACK in the request of the failed COMMIT, but not after another statement or a failed BEGIN', async t => {
  const { node, address } = await startNode(t);
  const expired = async (...requests: object[]): Promise<Pipeline> => {
    const { baton } = await pipeline(address, [execute('BEGIN'), execute(INSERT)]);
    node.host.clock.leap(11_000);
    return pipeline(address, requests, baton);
  };
  assert.deepEqual(codesOf(await expired(execute('COMMIT'), execute('ROLLBACK'))), ['STREAM_EXPIRED', 'ok']);
  const kept = await pipeline(address, [execute('BEGIN'), execute(ORPHAN), execute('COMMIT'), execute('ROLLBACK')]);
  const orphans = await pipeline(address, [execute('SELECT * FROM part'), CLOSE], kept.baton);
  assert.deepEqual(valuesOf(orphans.results[0]), [], 'a transaction that is still open is really rolled back');
  for (const [sql, code] of [
    ['SELECT 1', 'ok'],
    ['BEGIN NOW', 'SQLITE_ERROR'],
  ] as const) {
    const { baton } = await expired(execute('COMMIT'));
    const later = await pipeline(address, [execute(sql), execute('ROLLBACK'), CLOSE], baton);
    assert.deepEqual(codesOf(later), [code, 'SQLITE_ERROR', 'ok']);
  }
});

test('a COMMIT reports its unknown outcome, and the next leader accepts the ROLLBACK without undoing it', async t => {
  const cluster = await TestCluster.start(t, 3, { ...HTTP, ...SHORT_ELECTIONS });
  const leader = await cluster.leader();
  const others = cluster.members.filter(member => member !== leader);
  const [address, follower] = [leader.node.httpAddress!, others[0]!.node.httpAddress!];
  await results(address, { type: 'sequence', sql: SCHEMA });
  const { baton } = await pipeline(address, [execute('BEGIN'), execute(INSERT)]);
  await cluster.caughtUp();
  const { lastIndex } = leader.node.metrics();
  // The followers store the transaction, but the leader gets no acknowledgement.
  for (const { net } of others) net.cut(leader.address);
  const committing = pipeline(address, [execute('COMMIT'), CLOSE], baton);
  await until(() => others.every(({ node }) => node.metrics().lastIndex > lastIndex), 'the others have the write');
  cluster.isolate(leader);
  const failed = await committing;
  assert.deepEqual(codesOf(failed), ['OUTCOME_UNKNOWN', 'OUTCOME_UNKNOWN']);
  await leader.stop();
  await cluster.leader();
  const ended = await pipeline(follower, [execute('ROLLBACK'), execute(ITEMS), CLOSE], failed.baton);
  assert.deepEqual([codesOf(ended)[0], valuesOf(ended.results[1])], ['ok', [['1']]]);
});

test('in Hrana 2, no write commits after a trigger has rolled back its transaction, even if the stream expires', async t => {
  const { node, address } = await startNode(t);
  const send = httpStream(() => address, 'app', 2);
  await send(execute('BEGIN'));
  await send(execute(RAISE));
  const long = `INSERT INTO item VALUES ${'(NULL), '.repeat(20_000)} (NULL)`;
  for (const sql of [INSERT, long, 'CREATE TEMP TABLE mine (a)', 'PRAGMA user_version = 1', 'VACUUM']) {
    const { error } = await send(execute(sql));
    assert.equal(error?.message, 'the transaction was rolled back: negative; send ROLLBACK to continue');
  }
  for (const sql of [`EXPLAIN ${INSERT}`, 'PRAGMA user_version'])
    assert.equal((await send(execute(sql))).error, undefined);
  assert.equal((await send({ type: 'describe', sql: INSERT })).error, undefined);
  node.host.clock.leap(11_000);
  assert.equal((await send(execute(INSERT))).error?.code, 'STREAM_EXPIRED');
  assert.deepEqual(valuesOf((await results(address, execute(ITEMS)))[0]), []);
});

const STATEMENTS: readonly ModelStatement[] = [
  ...['BEGIN', 'BEGIN IMMEDIATE', 'BEGIN CONCURRENT', 'BEGIN NOW'].map(sql => ({ sql, kind: 'begin' as const })),
  ...['COMMIT', 'END'].map(sql => ({ sql, kind: 'commit' as const })),
  ...['ROLLBACK', 'ROLLBACK TRANSACTION'].map(sql => ({ sql, kind: 'rollback' as const })),
  { sql: 'SAVEPOINT s', kind: 'savepoint' },
  ...[
    INSERT,
    `${INSERT} RETURNING id`,
    'WITH one AS (SELECT NULL) INSERT INTO item SELECT * FROM one',
    'INSERT INTO item VALUES (0)',
    'INSERT OR ROLLBACK INTO item VALUES (0)',
    RAISE,
    `${RAISE} RETURNING id`,
    ORPHAN,
  ].map(sql => ({ sql, kind: 'write' as const })),
  ...['RELEASE s', 'ROLLBACK TO s', ITEMS, `WITH a AS (${ITEMS}) SELECT * FROM a`].map(sql => ({
    sql,
    kind: 'other' as const,
  })),
];

interface StatementResult {
  readonly rows: readonly (readonly { readonly value: string }[])[];
}

interface BatchResult {
  readonly step_results: readonly (StatementResult | null)[];
  readonly step_errors: readonly ({ readonly code: string } | null)[];
}

const rowsOf = (result: unknown): Outcome =>
  (result as StatementResult | undefined)?.rows.map(row => row.map(({ value }) => value)) ?? [];

/** Sends a batch whose steps depend at random on the step before. Returns the actual and the expected outcomes. */
async function runBatch(
  send: Send,
  model: StreamModel,
  random: SeededRandom,
  statements: readonly ModelStatement[],
): Promise<[unknown, unknown]> {
  const expected: (Outcome | undefined)[] = [];
  const steps = statements.map((statement, step) => {
    const type = step === 0 ? undefined : random.pick([undefined, 'ok', 'error']);
    const previous = expected[step - 1];
    const runs =
      type === undefined || (previous !== undefined && (typeof previous === 'string') === (type === 'error'));
    expected.push(runs ? model.run([statement]) : undefined);
    return { stmt: { sql: statement.sql }, condition: type && { type, step: step - 1 } };
  });
  const { response } = await send({ type: 'batch', batch: { steps } });
  const { step_results, step_errors } = response!.result as BatchResult;
  return [step_results.map((result, step) => (result === null ? step_errors[step]?.code : rowsOf(result))), expected];
}

async function runRandomRequests(send: Send, model: StreamModel, random: SeededRandom, name: string): Promise<void> {
  const history = [name];
  for (let round = 0; round < 40; round++) {
    const type = random.pick(['execute', 'execute', 'batch', 'sequence']);
    const length = type === 'execute' ? 1 : 1 + random.below(4);
    // A failed script that starts with BEGIN CONCURRENT aborts, like a transaction that the node has ended.
    const choices = type === 'sequence' ? STATEMENTS.filter(({ sql }) => sql !== 'BEGIN CONCURRENT') : STATEMENTS;
    const statements = Array.from({ length }, () => random.pick(choices));
    const sql = statements.map(statement => statement.sql).join('; ');
    history.push(`${type}: ${sql}`);
    if (type === 'batch') {
      const [actual, expected] = await runBatch(send, model, random, statements);
      assert.deepEqual(actual, expected, [...history, JSON.stringify({ actual, expected })].join('\n'));
      continue;
    }
    const { error, response } = await send(type === 'execute' ? execute(sql) : { type, sql });
    const actual = error?.code ?? rowsOf(response!.result);
    const outcome = model.run(statements);
    const expected = type === 'sequence' && typeof outcome !== 'string' ? [] : outcome;
    assert.deepEqual(actual, expected, [...history, JSON.stringify({ actual, expected, error })].join('\n'));
  }
}

for (const [place, engine] of [
  ['on the main thread', {}],
  ['on runners', { maxFastMs: 0, maxFastWriteMs: 0 }],
] as const) {
  test(`random requests ${place} match the model, in every version, over HTTP and WebSocket and through any node`, async t => {
    const cluster = await TestCluster.start(t, 3, { ...HTTP, engine });
    await cluster.leader();
    const addresses = cluster.members.map(({ node }) => node.httpAddress!);
    const { sqlite } = await World.create();
    const reached = new Set<string>();
    for (const seed of seeds(repetitions(40, { gate: 12 }))) {
      const random = new SeededRandom(seed);
      const database = `seed${seed}`;
      const isSocket = random.chance(0.5);
      const version = random.pick(isSocket ? [1, 2, 3] : [2, 2, 3]);
      const anyNode = (): string => random.pick(addresses);
      const send = isSocket
        ? await socketStream(t, anyNode(), database, version)
        : httpStream(anyNode, database, version);
      const stock = new StockDatabase(sqlite);
      stock.attempt(SCHEMA);
      await send({ type: 'sequence', sql: SCHEMA });
      await runRandomRequests(send, new StreamModel(stock, version, reached), random, `SEED=${seed}`);
      await send(execute('ROLLBACK'));
      stock.attempt('ROLLBACK');
      const { response } = await httpStream(anyNode, database, 3)(execute(ITEMS));
      const expected = stock.attempt(ITEMS).rows!.map(row => row.map(String));
      assert.deepEqual(rowsOf(response!.result), expected, `SEED=${seed}`);
      stock.close();
    }
    if (USES_DEFAULT_SEEDS) assert.equal(reached.size, 7, [...reached].join(', '));
  });
}
