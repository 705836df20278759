/** Plain JSON, and databases as files. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import { after, test } from 'node:test';
import { ask, httpNode, type Answer } from '../../support/http/http.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { blocksOf } from '../../support/docs/readme.ts';
import { until } from '../../support/wait.ts';

const MIB = 1024 * 1024;

const address = await httpNode({ after });

async function post(path: string, request: object): Promise<unknown> {
  const { status, text } = await ask(address, path, { body: JSON.stringify(request) });
  assert.equal(status, 200, text);
  return JSON.parse(text);
}

async function refusal(path: string, request: object | string): Promise<string> {
  const { status, text } = await ask(address, path, { body: JSON.stringify(request) });
  assert.equal(status, 400, text);
  return text;
}

test('the query route accepts and returns plain JSON values', async () => {
  const large = { integer: '9007199254740993' };
  const args = [1, 1.5, { real: 2 }, 'text', null, true, { base64: 'AQI=' }, large];
  const sql = 'SELECT ?1 AS a, ?2, ?3, ?4, ?5, ?6, ?7, ?8, typeof(?3)';
  const { text } = await ask(address, '/app/query', { body: JSON.stringify({ sql, args }) });
  assert.equal(
    text,
    '{"columns":["a","?2","?3","?4","?5","?6","?7","?8","typeof(?3)"],"types":[null,null,null,null,null,null,null,null,null],' +
      '"rows":[[1,1.5,2.0,"text",null,1,{"base64":"AQI="},{"integer":"9007199254740993"},"real"]],' +
      '"rowsAffected":0,"lastInsertId":"0"}',
  );
  const named = (await post('/app/query', { sql: 'SELECT :a', args: { a: 7 } })) as { rows: unknown };
  assert.deepEqual(named.rows, [[7]]);
  assert.match(await refusal('/app/query', { sql: 'SELECT ?', args: [{ x: 1 }] }), /is not a valid value/);
  const sent = await ask(address, '/app/query', { body: '{"sql":"SELECT ?","args":[9007199254740993]}' });
  assert.match(sent.text, /beyond 2\^53 in args must be/);
});

test('a number with an exponent or decimal point is a REAL of any size, and a BLOB is base64', async () => {
  const typeOf = async (argument: string): Promise<string> =>
    (await ask(address, '/app/query', { body: `{"sql":"SELECT typeof(?1), ?1","args":[${argument}]}` })).text;
  assert.match(await typeOf('1e300'), /\["real",1e\+300\]/);
  assert.match(await typeOf('1e18'), /\["real",1000000000000000000\.0\]/);
  assert.match(await typeOf('9007199254740992.0'), /\["real",9007199254740992\.0\]/);
  for (const digits of ['1000000000000000001', '-9007199254740993']) {
    assert.match(await typeOf(digits), /beyond 2\^53 in args must be/);
  }
  assert.match(await typeOf('{"base64":"AQI"}'), /\["blob",\{"base64":"AQI="\}\]/);
  assert.match(await typeOf('{"base64":"AQI!"}'), /a BLOB in args is not valid base64/);
  assert.match(await typeOf('{"base64":"AQI=","real":1}'), /is not a valid value/);
  assert.match(await typeOf('"\\ud83d"'), /unpaired surrogate/);
});

test('the execute route runs a script, and the batch route runs a transaction', async () => {
  assert.deepEqual(await post('/b/execute', { sql: 'CREATE TABLE t (a UNIQUE); INSERT INTO t VALUES (1), (2)' }), {
    rowsAffected: 2,
    lastInsertId: '2',
  });
  const insert = { sql: 'INSERT INTO t VALUES (?)', args: [3] };
  assert.deepEqual(await post('/b/batch', { statements: [insert, 'SELECT count(*) FROM t'] }), {
    results: [
      { rowsAffected: 1, lastInsertId: '3' },
      { columns: ['count(*)'], types: [null], rows: [[3]], rowsAffected: 0, lastInsertId: '3' },
    ],
  });
  const failed = await refusal('/b/batch', { statements: ['INSERT INTO t VALUES (4)', insert] });
  assert.match(failed, /statement 2: UNIQUE constraint failed: t.a; nothing was changed/);
  assert.match(JSON.stringify(await post('/b/query', { sql: 'SELECT count(*) FROM t' })), /\[\[3\]\]/);
});

test('the execute route rejects parameter values instead of ignoring them', async () => {
  await post('/values/execute', { sql: 'CREATE TABLE t (a)' });
  for (const name of ['args', 'params']) {
    const answer = await refusal('/values/execute', { sql: 'INSERT INTO t VALUES (?)', [name]: ['x'] });
    assert.match(answer, /accepts only \\"sql\\", not .*\bbatch\b.* to pass/);
  }
  assert.match(JSON.stringify(await post('/values/query', { sql: 'SELECT count(*) FROM t' })), /\[\[0\]\]/);
  for (const args of [[], {}, null]) await post('/values/execute', { sql: 'DELETE FROM t', args });
});

test('a request that leaves its transaction open fails', async () => {
  await post('/open/execute', { sql: 'CREATE TABLE t (a)' });
  const scripts = [
    'BEGIN; INSERT INTO t VALUES (1)',
    'INSERT INTO t VALUES (2); SAVEPOINT s; INSERT INTO t VALUES (3)',
  ];
  for (const sql of scripts)
    assert.match(await refusal('/open/execute', { sql }), /left a transaction open.*add COMMIT/);
  assert.match(await refusal('/open/query', { sql: 'BEGIN' }), /left a transaction open/);
  await post('/open/execute', { sql: 'BEGIN; INSERT INTO t VALUES (4); COMMIT' });
  assert.deepEqual(((await post('/open/query', { sql: 'SELECT a FROM t' })) as { rows: unknown }).rows, [[2], [4]]);
});

test('a batch without statements is refused', async () => {
  assert.match(await refusal('/none/batch', { sql: 'CREATE TABLE t (a)' }), /is missing \\"statements\\"/);
  assert.deepEqual(await post('/none/batch', { statements: [] }), { results: [] });
});

test('the HTTP commands in the documentation work when run in order', async () => {
  const commands = blocksOf('docs/reference/http-api.md').filter(block => block.text.startsWith('curl -'));
  assert.equal(commands.length, 2);
  const files = new Map<string, Uint8Array>();
  for (const command of commands.flatMap(({ text }) => text.trim().split('\n'))) {
    const form = /^curl (?:-H '(\S+): (.+)' )?(-[doT]) '?(.*?)'? http:\/\/127.0.0.1:8081(\S+)$/;
    const [, name, header, option, value, url] = form.exec(command)!;
    const headers = name === undefined ? {} : { [name]: header };
    const question = {
      '-d': { body: value!, headers },
      '-o': {},
      '-T': { method: 'PUT', body: files.get(value!)! },
    }[option!];
    const answer = await ask(address, url!, question);
    assert.ok(answer.status < 300, `${command}: ${answer.text}`);
    if (option === '-o') files.set(value!, answer.body);
    if (value!.includes('SELECT')) assert.deepEqual((JSON.parse(answer.text) as { rows: unknown }).rows, [[1, 'Rex']]);
  }
});

test('a database is downloaded as an SQLite file, and uploaded into an empty one', async () => {
  await post('/from/execute', { sql: "CREATE TABLE t (a); INSERT INTO t VALUES ('kept'), (zeroblob(1000000))" });
  const file = await download('/from/file');
  assert.equal(file.subarray(0, 15).toString(), 'SQLite format 3');
  const put = (path: string, body: Uint8Array): Promise<Answer> => ask(address, path, { method: 'PUT', body });
  assert.equal((await put('/to/file', file)).status, 201);
  const sql = 'SELECT typeof(a), length(a) FROM t';
  assert.match(JSON.stringify(await post('/to/query', { sql })), /\[\["text",4\],\["blob",1000000\]\]/);
  assert.deepEqual(await post('/to/query', { sql: 'PRAGMA integrity_check' }), {
    ...{ columns: ['integrity_check'], types: [null], rows: [['ok']], rowsAffected: 0, lastInsertId: '0' },
  });
  await post('/to/execute', { sql: 'INSERT INTO t VALUES (3)' });

  assert.match((await put('/to/file', file)).text, /the database is not empty/);
  assert.match((await put('/x/file', file.subarray(0, -4096))).text, /the file size does not match its header/);
  assert.match((await put('/x/file', file.subarray(0, 100))).text, /it is shorter than one page/);
  assert.match((await put('/x/file', readFileSync(process.execPath).subarray(0, 8192))).text, /magic string/);
  assert.equal((await ask(address, '/nothing/file')).status, 404);
});

test('an upload larger than the transaction limit is streamed and becomes visible when it completes', async t => {
  const engine = { sqlite: { maxTransactionBytes: 5 * MIB } };
  const other = await TestNode.start({ http: { address: '127.0.0.1:0' }, engine });
  t.after(() => other.close());
  const to = other.node.httpAddress!;
  const rows =
    'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 12) SELECT n, randomblob(1000000) FROM s';
  await post('/large/execute', { sql: `CREATE TABLE t AS ${rows}; CREATE INDEX i ON t (n)` });
  const file = await download('/large/file');
  const query = async (sql: string): Promise<unknown> =>
    (JSON.parse((await ask(to, '/app/query', { body: JSON.stringify({ sql }) })).text) as { rows: unknown }).rows;

  const [host, port] = to.split(':');
  const request = http.request({ host, port, path: '/app/file', method: 'PUT', agent: false });
  request.on('error', () => {});
  request.write(file.subarray(0, -4096));
  const size = (): number => other.engine.databases.get('app')?.store.size ?? 0;
  await until(() => size() === 2000, 'all whole pieces are there');
  assert.deepEqual(await query('PRAGMA integrity_check'), [['ok']]);
  assert.deepEqual(await query('SELECT count(*) FROM sqlite_schema'), [[0]]);
  request.destroy();
  await until(() => size() <= 1, 'the memory of an upload without an end is free again');

  assert.equal((await ask(to, '/app/file', { method: 'PUT', body: file })).status, 201);
  assert.deepEqual(await query('PRAGMA integrity_check'), [['ok']]);
  assert.deepEqual(await query('SELECT count(*), sum(length("randomblob(1000000)")) FROM t'), [[12, 12_000_000]]);
  // The error arrives although most of the file was not read.
  assert.match((await ask(to, '/app/file', { method: 'PUT', body: file })).text, /the database is not empty/);
});

async function download(path: string): Promise<Buffer> {
  const { status, body } = await ask(address, path);
  assert.equal(status, 200);
  return body;
}

test('a batch whose statement ends its transaction does not claim that nothing was changed', async () => {
  const statements = ['CREATE TABLE ended (a)', 'COMMIT', 'INSERT INTO nope VALUES (1)'];
  const text = await refusal('/app/batch', { statements });
  assert.match(text, /statement 2 ended the batch's transaction, so the remaining statements were not executed/);
  assert.doesNotMatch(text, /nothing was changed/);
});
