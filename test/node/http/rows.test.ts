/** Scripts, exports and repeated requests on `/rows`. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import { monitorEventLoopDelay } from 'node:perf_hooks';
import { test, type TestContext } from 'node:test';
import { spreadsheetRecord } from '../../../src/base/lib/value-text.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { ask, httpNode } from '../../support/http/http.ts';
import { until } from '../../support/wait.ts';

type Line = Record<string, unknown>;

/** Starts two nodes. `rows` asks the one that must forward the request. */
async function start(t: TestContext) {
  const cluster = await TestCluster.start(t, 2, { http: { address: '127.0.0.1:0' } });
  const address = (await cluster.follower()).node.httpAddress!;
  const db = await cluster.client('app');
  await db.exec(`CREATE TABLE parent (id INTEGER PRIMARY KEY); INSERT INTO parent VALUES (1), (2);
    CREATE TABLE child (parent REFERENCES parent ON DELETE CASCADE); INSERT INTO child VALUES (1), (2)`);
  const rows = async (body: object): Promise<Line[]> => {
    const { text } = await ask(address, '/app/rows', { body: JSON.stringify(body) });
    return text
      .trimEnd()
      .split('\n')
      .map(line => JSON.parse(line) as Line);
  };
  const script = (sql: string): Promise<Line[]> => rows({ sql, script: true, changes: true });
  const counts = async (): Promise<unknown[]> =>
    Object.values((await db.query('SELECT (SELECT count(*) FROM parent) p, (SELECT count(*) FROM child) c'))[0]!);
  return { cluster, address, db, rows, script, counts };
}

test('a statement that would change only its connection is refused', async t => {
  const { rows } = await start(t);
  const refused = [
    ...['BEGIN', '/* */ begin immediate;', 'SAVEPOINT a', 'COMMIT', 'ROLLBACK', 'RELEASE a'],
    ...[
      'PRAGMA foreign_keys = OFF',
      'PRAGMA recursive_triggers(1)',
      'CREATE TEMP TABLE a (b)',
      'CREATE VIEW temp.v AS SELECT 1',
    ],
  ];
  for (const sql of refused)
    assert.match(JSON.stringify(await rows({ sql, changes: true })), /would have no effect/, sql);
  for (const sql of [
    'PRAGMA foreign_keys',
    'PRAGMA table_info(child)',
    'PRAGMA user_version = 3',
    'CREATE TABLE temporary_a (b)',
    'VACUUM',
  ])
    assert.ok('rowsAffected' in (await rows({ sql, changes: true })).at(-1)!, sql);
});

test('a script commits all of its statements or none', async t => {
  const { rows, script, counts } = await start(t);
  const remove = 'DELETE FROM parent WHERE id = 1';
  const unchanged: [sql: string, answer: RegExp][] = [
    [`${remove}; SELECT * FROM missing`, /no such table: missing.*nothing was changed/],
    [`${remove} RETURNING id; INSERT INTO child VALUES (9)`, /FOREIGN KEY.*nothing was changed/],
    [`BEGIN; ${remove}; ROLLBACK`, /"rowsAffected":0/],
    [`SAVEPOINT a; ${remove}; SAVEPOINT b; DELETE FROM child; ROLLBACK TO a; RELEASE a`, /"rowsAffected":0/],
    ['INSERT OR FAIL INTO parent VALUES (3), (1)', /UNIQUE.*nothing was changed/],
    [`BEGIN; ${remove}`, /one transaction/],
    [`${remove}; COMMIT`, /one transaction/],
    [`${remove}; BEGIN; ${remove}; ROLLBACK`, /one transaction/],
    [`BEGIN; ${remove}; COMMIT; BEGIN; ${remove}; COMMIT`, /one transaction/],
    [`BEGIN; PRAGMA foreign_keys = OFF; ${remove}; COMMIT`, /move it to the start/],
    [`SAVEPOINT a; ${remove}; RELEASE a; SELECT * FROM missing`, /nothing was changed/],
  ];
  for (const [sql, answer] of unchanged) {
    assert.match(JSON.stringify((await script(sql)).at(-1)), answer, sql);
    assert.deepEqual(await counts(), [2, 2], sql);
  }
  assert.match(JSON.stringify(await rows({ sql: `SELECT 1; ${remove}`, script: true })), /SQLITE_PERM/);
  assert.match(JSON.stringify(await rows({ sql: `EXPLAIN SELECT 1; ${remove}`, changes: true })), /"code"/);
  assert.deepEqual(await counts(), [2, 2]);

  const lines = await script(`PRAGMA foreign_keys = OFF; BEGIN; ${remove}; CREATE INDEX i ON child (parent);
    SELECT count(*) AS n FROM child; COMMIT; PRAGMA foreign_keys = ON`);
  assert.deepEqual([lines[1], lines.at(-1)!['rowsAffected'], await counts()], [[2], 1, [1, 2]]);
  await script('DELETE FROM parent WHERE id = 2; INSERT INTO parent VALUES (3)');
  assert.deepEqual(await counts(), [1, 1]);
});

test('a script that only reads takes no write lock', async t => {
  const { db, script } = await start(t);
  await db.transaction(async tx => {
    await tx.exec('DELETE FROM parent');
    for (const sql of [
      'SELECT count(*) FROM parent; SELECT 5',
      'BEGIN IMMEDIATE; SELECT count(*) FROM parent; SELECT 5; COMMIT',
    ])
      assert.deepEqual((await script(sql)).filter(Array.isArray), [[2], [5]], sql);
  });
});

test('a request that a browser sends again does not write twice', async t => {
  const { rows, counts } = await start(t);
  const request = { sql: 'INSERT INTO child VALUES (1)', changes: true, requestId: 'one' };
  assert.equal((await rows(request))[0]!['rowsAffected'], 1);
  assert.equal((await rows(request))[0]!['code'], 'OUTCOME_UNKNOWN');
  assert.deepEqual(await counts(), [2, 3]);
});

test('an export has every row, ends with their number, and never writes', async t => {
  const { rows, counts } = await start(t);
  const sql = `WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT 50000)
    SELECT n, n * 1.0 AS "=r", 'é😀' || char(10) || n AS text, NULL AS "", x'00' AS data FROM s`;
  const lines = await rows({ sql, csv: true });
  const records = Array.from({ length: 50_000 }, (_, i) => `${i + 1},${i + 1}.0,"é😀\n${i + 1}",,x'00'\n`);
  assert.deepEqual(lines.pop(), { rowCount: 50_000 });
  assert.ok(lines.length > 1, 'the export is streamed');
  assert.equal(lines.map(({ csv }) => csv).join(''), `n,'=r,text,"",data\n${records.join('')}`);
  assert.deepEqual(await rows({ sql: 'SELECT id FROM parent WHERE 0', csv: true }), [{ csv: 'id\n' }, { rowCount: 0 }]);
  const write = { sql: 'DELETE FROM parent RETURNING id', csv: true };
  assert.equal((await rows(write))[0]!['code'], 'SQLITE_PERM');
  assert.equal((await rows({ ...write, changes: true }))[0]!['code'], 'REQUEST_INVALID');
  assert.deepEqual(await counts(), [2, 2]);
});

const LONG_WRITES = {
  statement: `INSERT INTO parent WITH RECURSIVE s(n) AS (SELECT 3 UNION ALL SELECT n + 1 FROM s)
    SELECT n FROM s WHERE n < 0`,
  script: 'INSERT INTO child SELECT 1 WHERE length(randomblob(1000000));'.repeat(5000),
};

for (const [name, sql] of Object.entries(LONG_WRITES)) {
  test(`a forwarded ${name} is rolled back when its client disconnects`, async t => {
    const { cluster, address, script, counts } = await start(t);
    const leader = (await cluster.leader()).node.httpAddress!;
    const holdsLock = async (): Promise<boolean> => (await ask(leader, '/running')).text.includes('"holdsLock":true');
    const controller = new AbortController();
    const body = JSON.stringify({ sql, script: true, changes: true });
    const rejected = assert.rejects(ask(address, '/app/rows', { body, signal: controller.signal }));
    await until(holdsLock, 'the write runs');
    controller.abort();
    await rejected;
    await until(async () => !(await holdsLock()), 'the write has stopped');
    assert.equal((await script('INSERT INTO parent VALUES (3)'))[0]!['rowsAffected'], 1);
    assert.deepEqual(await counts(), [3, 2]);
  });
}

test('a script of short statements lets other requests run before it ends', async t => {
  const address = await httpNode(t);
  await ask(address, '/app/execute', { body: JSON.stringify({ sql: 'CREATE TABLE t (a)' }) });
  const sql = 'INSERT INTO t SELECT length(randomblob(300000));'.repeat(3000);
  const delay = monitorEventLoopDelay();
  const startMs = performance.now();
  delay.enable();
  const { text } = await ask(address, '/app/rows', { body: JSON.stringify({ sql, script: true, changes: true }) });
  delay.disable();
  assert.match(text, /"rowsAffected":3000/);
  const [longestMs, totalMs] = [delay.max / 1e6, performance.now() - startMs];
  assert.ok(longestMs < totalMs / 2, `the node was blocked for ${longestMs} of ${totalMs} ms`);
});

test('a script that has committed does not invite a retry when the leader changes', async t => {
  const { cluster, address, counts } = await start(t);
  // The node waits for the client to read this result, so leadership moves before the last statement.
  const large =
    'WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT zeroblob(9999) FROM n LIMIT 3000';
  const sql = `BEGIN; INSERT INTO parent VALUES (3); COMMIT; ${large}; SELECT * FROM parent`;
  const body = JSON.stringify({ sql, script: true, changes: true });
  const headers = { 'content-type': 'application/json' };
  const response = await fetch(`http://${address}/app/rows`, { method: 'POST', headers, body });
  await (await cluster.leader()).node.handover();
  const { error } = JSON.parse((await response.text()).trimEnd().split('\n').at(-1)!) as { error: Line };
  assert.deepEqual(Object.keys(error), ['message', 'code']);
  assert.equal(error['code'], 'OUTCOME_UNKNOWN');
  assert.match(String(error['message']), /^the script's transaction was committed, .* the leader changed: do not run/);
  assert.deepEqual(await counts(), [3, 2]);
});

const megabytes = (count: number): string =>
  `WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n LIMIT ${count * 100}) SELECT printf('%.10000c', 'x') FROM n`;

test('a script commits even if its client reads nothing, and queries after COMMIT have no limit', async t => {
  const { address, counts, script } = await start(t);
  const sql = `BEGIN; DELETE FROM child; ${megabytes(7)}; COMMIT; ${megabytes(20)}`;
  const request = http.request(`http://${address}/app/rows`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
  });
  request.end(JSON.stringify({ sql, script: true, changes: true }));
  const [response] = (await once(request, 'response')) as [http.IncomingMessage];
  assert.deepEqual(await counts(), [2, 0]);
  const lines = (await response.toArray()).join('').trimEnd().split('\n');
  assert.equal(lines.length, 2703);
  assert.match(lines.at(-1)!, /"rowsAffected":2/);
  assert.equal((await script(`SELECT 1; ${megabytes(9)}`)).length, 904);
});

test('a script that returns too much under the write lock is rolled back', async t => {
  const { script, counts } = await start(t);
  for (const write of ['DELETE FROM child', 'PRAGMA user_version = 1']) {
    const lines = await script(`${write}; ${megabytes(9)}`);
    assert.match(JSON.stringify(lines), /^.{0,200}maxSpoolBytes.*after COMMIT.*nothing was changed/, write);
  }
  assert.deepEqual(await counts(), [2, 2]);
  const lines = await script('DELETE FROM child; SELECT 7; SELECT * FROM missing');
  assert.deepEqual(lines[1], [7]);
  assert.match(JSON.stringify(lines[2]), /no such table/);
});

test('an export sends large values in slices', async t => {
  const { db, rows } = await start(t);
  const texts = ['é😀\u0001"\\;=', '\uFEFF', ' '].map(unit => `${unit.repeat(100_003)}=`);
  const values = [...texts, '', null, 1.5, -(2n ** 62n), Buffer.alloc(300_001, 'abcdefg'), Buffer.alloc(0), 'a,b', 7n];
  await db.exec(`CREATE TABLE large (${values.map((_, i) => `c${i}`).join()})`);
  for (let i = 0; i < 2; i++) await db.exec(`INSERT INTO large VALUES (${values.map(() => '?').join()})`, values);
  const lines = await rows({ sql: 'SELECT * FROM large', csv: true });
  assert.deepEqual(lines.pop(), { rowCount: 2 });
  const pieces = lines.map(line => line['csv'] as string);
  assert.ok(pieces.every(piece => piece.length < 200_000 && piece.isWellFormed()));
  assert.ok(pieces.join('') === spreadsheetRecord(values.map((_, i) => `c${i}`)) + spreadsheetRecord(values).repeat(2));
});

test('a statement that follows BEGIN without a semicolon is a syntax error, and is never skipped', async t => {
  const { script, counts } = await start(t);
  for (const begin of ['begin', 'begin transaction', 'BEGIN IMMEDIATE TRANSACTION']) {
    for (const rest of ['', '; DELETE FROM parent; COMMIT'])
      assert.match(JSON.stringify(await script(`${begin}\nDELETE FROM child${rest}`)), /near .*DELETE.*syntax error/);
  }
  assert.deepEqual(await counts(), [2, 2]);
  const [last] = await script('BEGIN DEFERRED TRANSACTION trial; DELETE FROM child; ROLLBACK');
  assert.deepEqual([last!['rowsAffected'], last!['rowsRolledBack']], [0, 2]);
});

test('a script deletes its database only after its own BEGIN IMMEDIATE', async t => {
  const { script, db } = await start(t);
  assert.match(JSON.stringify(await script('BEGIN; PRAGMA delete_database; COMMIT')), /Use BEGIN IMMEDIATE/);
  await script('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
  assert.deepEqual(await db.cluster.databases(), []);
});
