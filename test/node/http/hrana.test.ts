/** Hrana over HTTP: the response to each request, and transactions that span requests. */

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { ask, begin, execute, httpNode, pipeline, results, valuesOf, type Pipeline } from '../../support/http/http.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const address = await httpNode({ after });

test('Hrana values keep their types, and a result reports what it changed', async () => {
  const found = await results(
    address,
    execute('CREATE TABLE v (i INTEGER PRIMARY KEY, r REAL, t VARCHAR(9), b BLOB, ok BOOLEAN)'),
    execute(
      'INSERT INTO v VALUES (?, ?, ?, ?, ?)',
      { type: 'integer', value: '9223372036854775807' },
      { type: 'float', value: 2 },
      { type: 'text', value: 'a"\\\n\0ü' },
      { type: 'blob', base64: '/+8=' },
      { type: 'null' },
    ),
    execute('SELECT * FROM v'),
    execute('UPDATE v SET t = 7 RETURNING t, -1.5e300, 0'),
  );
  assert.deepEqual(
    found.map(({ response }) => response?.result),
    [
      { cols: [], rows: [], affected_row_count: 0, last_insert_rowid: '0' },
      { cols: [], rows: [], affected_row_count: 1, last_insert_rowid: '9223372036854775807' },
      {
        cols: [
          { name: 'i', decltype: 'INTEGER' },
          { name: 'r', decltype: 'REAL' },
          { name: 't', decltype: 'VARCHAR(9)' },
          { name: 'b', decltype: 'BLOB' },
          { name: 'ok', decltype: 'BOOLEAN' },
        ],
        rows: [
          [
            { type: 'integer', value: '9223372036854775807' },
            { type: 'float', value: 2 },
            { type: 'text', value: 'a"\\\n\0ü' },
            { type: 'blob', base64: '/+8' },
            { type: 'null' },
          ],
        ],
        affected_row_count: 0,
        last_insert_rowid: '9223372036854775807',
      },
      {
        cols: [
          { name: 't', decltype: 'VARCHAR(9)' },
          { name: '-1.5e300', decltype: null },
          { name: '0', decltype: null },
        ],
        rows: [
          [
            { type: 'text', value: '7' },
            { type: 'float', value: -1.5e300 },
            { type: 'integer', value: '0' },
          ],
        ],
        affected_row_count: 1,
        last_insert_rowid: '9223372036854775807',
      },
    ],
  );
});

test('Hrana version 1 handles one operation per HTTP request', async () => {
  const post = async (path: string, body: object): Promise<{ status: number; answer: Record<string, unknown> }> => {
    const { status, text } = await ask(address, `/app/v1/${path}`, { body: JSON.stringify(body) });
    return { status, answer: JSON.parse(text) as Record<string, unknown> };
  };
  const one = { sql: 'SELECT ?', args: [{ type: 'text', value: 'one' }] };
  const result = {
    cols: [{ name: '?', decltype: null }],
    rows: [[{ type: 'text', value: 'one' }]],
    affected_row_count: 0,
    last_insert_rowid: '0',
  };
  assert.deepEqual((await post('execute', { stmt: one })).answer['result'], result);
  const steps = [{ stmt: one }, { stmt: { sql: 'SELECT missing' } }];
  const error = { message: 'no such column: missing', code: 'SQLITE_ERROR' };
  assert.deepEqual((await post('batch', { batch: { steps } })).answer['result'], {
    step_results: [result, null],
    step_errors: [null, error],
  });
  assert.deepEqual(await post('execute', steps[1]!), { status: 400, answer: { ...error, error: error.message } });
});

test("a Hrana error includes SQLite's extended code if there is one", async () => {
  const [, , second] = await results(
    address,
    execute('CREATE TABLE only (a UNIQUE)'),
    ...[1, 2].map(() => execute('INSERT INTO only VALUES (1)')),
  );
  const message = 'UNIQUE constraint failed: only.a';
  assert.deepEqual(second!.error, { message, code: 'SQLITE_CONSTRAINT', extended_code: 'SQLITE_CONSTRAINT_UNIQUE' });
});

test('binds parameters by name and position, and rejects a parameter without a value', async () => {
  const stmt = (sql: string, args: unknown[], named: Record<string, string>): object => ({
    type: 'execute',
    stmt: {
      sql,
      args,
      named_args: Object.entries(named).map(([name, value]) => ({ name, value: { type: 'text', value } })),
    },
  });
  const one = { type: 'text', value: 'one' };
  const found = await results(
    address,
    stmt('SELECT :b, @a, ?1, $c', [], { a: 'A', ':b': 'B', $c: 'C' }),
    stmt('SELECT ?3, ?1', [one, one, { type: 'float', value: 3 }], {}),
    stmt('SELECT ?, ?', [one], {}),
    stmt('SELECT ?', [one, one], {}),
    stmt('SELECT :a', [], { b: 'B' }),
    stmt('SELECT :a', [], { a: 'A', b: 'B' }),
  );
  assert.deepEqual(valuesOf(found[0]), [['B', 'A', 'B', 'C']]);
  assert.deepEqual(valuesOf(found[1]), [[3, 'one']]);
  assert.deepEqual(
    found.slice(2).map(({ error }) => error),
    [
      { message: 'parameter 2 has no value', code: 'SQLITE_RANGE' },
      { message: '2 values were supplied for 1 parameters', code: 'SQLITE_RANGE' },
      { message: 'parameter :a has no value', code: 'SQLITE_RANGE' },
      { message: 'the statement has no parameter b', code: 'SQLITE_RANGE' },
    ],
  );
  const [large] = await results(address, execute('SELECT ?', { type: 'integer', value: 2 ** 60 }));
  assert.match(large!.error!.message, /must be sent as a JSON string/);
});

test('rejects invalid values and values that JSON cannot represent, instead of coercing them', async () => {
  const wrong = [
    [{ type: 'blob', base64: 'AQI!' }, /a blob argument is not valid base64/],
    [{ type: 'text', value: '\ud83d' }, /unpaired surrogate/],
    [{ type: 'text', value: 5 }, /"value" in the request must be a string/],
    [{ type: 'integer', value: ['5'] }, /is not a valid SQL value/],
    [{ type: 'integer', value: 1.5 }, /is not a valid SQL value/],
    [{ type: 'float', value: '1.5' }, /is not a valid SQL value/],
  ] as const;
  const found = await results(address, ...wrong.map(([value]) => execute('SELECT ?', value)));
  for (const [index, [, message]] of wrong.entries()) assert.match(found[index]!.error!.message, message);
  const stmt = { sql: 'SELECT 1', want_rows: 'false' };
  assert.match((await results(address, { type: 'execute', stmt }))[0]!.error!.message, /want_rows.*true or false/);
  const latin1 = Buffer.from(JSON.stringify({ requests: [execute("SELECT 'ü'")] }), 'latin1');
  const { status, text } = await ask(address, '/app/v2/pipeline', { body: latin1 });
  assert.deepEqual([status, /the body is not UTF-8 text/.test(text)], [400, true], text);
});

test('an infinite REAL is sent as NULL from version 3 on, because clients cannot parse it', async () => {
  const body = JSON.stringify({ requests: [execute('SELECT 9e999'), { type: 'close' }] });
  assert.match(
    (await ask(address, '/app/v2/pipeline', { body })).text,
    /"rows":\[\[\{"type":"float","value":1e999\}\]\]/,
  );
  assert.match((await ask(address, '/app/v3/pipeline', { body })).text, /"rows":\[\[\{"type":"null"\}\]\]/);
});

test('a step of a Hrana batch runs only if its condition holds', async () => {
  const step = (sql: string, condition?: object): object => ({ stmt: { sql }, condition });
  const ok = (position: number): object => ({ type: 'ok', step: position });
  const steps = [
    step('BEGIN IMMEDIATE'),
    step('SELECT nothing', ok(0)),
    step('COMMIT', ok(1)),
    step('ROLLBACK', {
      type: 'and',
      conds: [
        { type: 'not', cond: ok(2) },
        { type: 'error', step: 1 },
      ],
    }),
    step('SELECT 1', { type: 'or', conds: [{ type: 'is_autocommit' }] }),
  ];
  const found = await results(address, { type: 'batch', batch: { steps } });
  const result = found[0]!.response!.result as { step_results: unknown[]; step_errors: ({ code: string } | null)[] };
  assert.deepEqual(
    result.step_results.map(step => step !== null),
    [true, false, false, true, true],
  );
  assert.deepEqual(
    result.step_errors.map(error => error?.code),
    [undefined, 'SQLITE_ERROR', undefined, undefined, undefined],
  );
});

test('the Hrana endpoint supports the sequence, store_sql, describe and get_autocommit requests', async () => {
  const found = await results(
    address,
    { type: 'store_sql', sql_id: 5, sql: 'SELECT a, 1 FROM s WHERE a = :a' },
    { type: 'sequence', sql: 'CREATE TABLE s (a TEXT); INSERT INTO s VALUES (1); SELECT * FROM s; BEGIN' },
    { type: 'get_autocommit' },
    { type: 'describe', sql_id: 5 },
    { type: 'describe', sql: 'EXPLAIN DELETE FROM s' },
    { type: 'close_sql', sql_id: 5 },
    { type: 'describe', sql_id: 5 },
    { type: 'close' },
    { type: 'get_autocommit' },
  );
  assert.deepEqual(
    found.map(({ response, error }) => error?.code ?? response),
    [
      { type: 'store_sql' },
      { type: 'sequence' },
      { type: 'get_autocommit', is_autocommit: false },
      {
        type: 'describe',
        result: {
          params: [{ name: ':a' }],
          cols: [
            { name: 'a', decltype: 'TEXT' },
            { name: '1', decltype: null },
          ],
          is_explain: false,
          is_readonly: true,
        },
      },
      { type: 'describe', result: { params: [], cols: EXPLAIN_COLUMNS, is_explain: true, is_readonly: false } },
      { type: 'close_sql' },
      'REQUEST_INVALID',
      { type: 'close' },
      'STREAM_EXPIRED',
    ],
  );
});

const ENDLESS = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s) SELECT n FROM s';

const EXPLAIN_COLUMNS = ['addr', 'opcode', 'p1', 'p2', 'p3', 'p4', 'p5', 'comment'].map(name => ({
  name,
  decltype: null,
}));

test('a Hrana cursor streams the entries of a batch, one per line', async () => {
  const count = 5000;
  const many = `WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < ${count}) SELECT n FROM s`;
  const steps = [
    { stmt: { sql: many } },
    { stmt: { sql: 'SELECT nothing' } },
    { stmt: { sql: 'DROP TABLE IF EXISTS x' } },
  ];
  const { text } = await ask(address, '/app/v3/cursor', { body: JSON.stringify({ batch: { steps } }) });
  const [head, ...entries] = text
    .trimEnd()
    .split('\n')
    .map(line => JSON.parse(line) as Record<string, unknown>);
  await pipeline(address, [{ type: 'close' }], head!['baton'] as string);
  assert.deepEqual(entries[0], { type: 'step_begin', step: 0, cols: [{ name: 'n', decltype: null }] });
  assert.deepEqual(entries[count], { type: 'row', row: [{ type: 'integer', value: String(count) }] });
  assert.deepEqual(
    entries.slice(count + 1).map(({ type }) => type),
    ['step_end', 'step_error', 'step_begin', 'step_end'],
  );
});

test('accepts the read-only BEGIN statements of the JavaScript and Rust clients', async () => {
  for (const sql of ['BEGIN TRANSACTION READONLY', 'BEGIN READONLY']) {
    const [begun, , state] = await results(address, execute(sql), execute('SELECT 1'), { type: 'get_autocommit' });
    assert.deepEqual([begun!.type, state!.response!.is_autocommit], ['ok', false], JSON.stringify(begun));
  }
});

test('a transaction continues across requests with single-use batons', async () => {
  const begun = await pipeline(address, [execute('CREATE TABLE b (a)'), execute('BEGIN IMMEDIATE')]);
  const written = await pipeline(address, [execute('INSERT INTO b VALUES (1)')], begun.baton);
  assert.notEqual(written.baton, begun.baton);
  const forged = `${written.baton!.slice(0, -1)}${written.baton!.endsWith('A') ? 'B' : 'A'}`;
  const codeOf = async (baton: string | null): Promise<string> => {
    const { status, text } = await ask(address, '/app/v2/pipeline', { body: JSON.stringify({ baton, requests: [] }) });
    assert.equal(status, 400);
    return (JSON.parse(text) as { code: string }).code;
  };
  assert.equal(await codeOf(begun.baton), 'BATON_REUSED');
  for (const baton of [forged, 'x', '']) assert.equal(await codeOf(baton), 'STREAM_EXPIRED');
  const other = await ask(address, '/other/v2/pipeline', { body: JSON.stringify({ ...written, requests: [] }) });
  assert.match(other.text, /BATON_INVALID/);
  const ended = await pipeline(address, [execute('COMMIT'), { type: 'close' }], written.baton);
  assert.equal(ended.baton, null);
  assert.equal(await codeOf(written.baton), 'BATON_REUSED', 'it was committed, not rolled back');
  assert.deepEqual(valuesOf((await results(address, execute('SELECT a FROM b')))[0]), [['1']]);
});

test('a client that keeps sending an expired baton gets a new stream', async t => {
  const node = await TestNode.start({ http: { address: '127.0.0.1:0' } });
  t.after(() => node.close());
  const to = node.node.httpAddress!;
  const refusal = async (baton: string | null, ...requests: object[]): Promise<unknown> => {
    const { status, text } = await ask(to, '/app/v3/pipeline', { body: JSON.stringify({ baton, requests }) });
    return [status, (JSON.parse(text) as { code: string }).code];
  };
  const insert = execute('INSERT INTO t VALUES (1)');
  const { baton: idle } = await pipeline(to, [execute('CREATE TABLE t (a)')]);
  node.host.clock.leap(11_000);
  const renewed = await pipeline(to, [insert], idle);
  assert.deepEqual([renewed.results[0]!.type, renewed.baton === null], ['ok', false]);
  // A reused baton may indicate a duplicate request. The client gets the error once, and no new baton.
  const twice = await pipeline(to, [insert, insert], idle);
  assert.deepEqual(
    [twice.results.map(({ error }) => error?.code), twice.baton],
    [['BATON_REUSED', 'BATON_REUSED'], null],
  );
  assert.equal(
    (await pipeline(to, [{ type: 'describe', sql: 'SELECT 1' }, { type: 'close' }], idle)).results[0]!.type,
    'ok',
  );

  // Statements of a lost transaction must not run in autocommit mode.
  const { baton } = await pipeline(to, [execute('BEGIN IMMEDIATE'), insert], renewed.baton);
  node.host.clock.leap(11_000);
  const { baton: described, results: found } = await pipeline(
    to,
    [{ type: 'describe', sql: 'ROLLBACK' }, { type: 'get_autocommit' }],
    baton,
  );
  assert.equal(found[1]!.response?.is_autocommit, false);
  for (const old of [described, baton, described]) {
    assert.match(String(await refusal(old, insert)), /^400,(STREAM_EXPIRED|BATON_REUSED)$/);
  }
  const ended = await pipeline(to, [execute('ROLLBACK'), { type: 'get_autocommit' }], described);
  assert.deepEqual(
    [ended.results[0]!.type, ended.results[1]!.response?.is_autocommit, ended.baton],
    ['ok', true, null],
  );
  assert.equal((await pipeline(to, [{ type: 'close' }], baton)).results[0]!.type, 'ok');

  // A client that sends COMMIT or BEGIN assumes that no earlier transaction stays open.
  const begun = async (): Promise<string | null> => {
    const { baton: open } = await pipeline(to, [execute('BEGIN'), insert]);
    node.host.clock.leap(11_000);
    return open;
  };
  const committed = await pipeline(to, [execute('COMMIT'), insert], await begun());
  assert.deepEqual(
    [committed.results.map(({ error }) => error?.code), committed.baton],
    [['STREAM_EXPIRED', 'STREAM_EXPIRED'], null],
  );
  const again = await pipeline(to, [execute('BEGIN'), insert, execute('COMMIT'), { type: 'close' }], await begun());
  assert.deepEqual(
    again.results.map(({ type }) => type),
    ['ok', 'ok', 'ok', 'ok'],
  );
  const { baton: temporary } = await pipeline(to, [execute('CREATE TEMP TABLE u (a)')]);
  node.host.clock.leap(11_000);
  const { baton: still, results: undone } = await pipeline(to, [execute('ROLLBACK')], temporary);
  assert.equal(undone[0]!.type, 'ok');
  assert.match(String(await refusal(still, execute('BEGIN'))), /STREAM_EXPIRED/);
  assert.deepEqual(valuesOf((await pipeline(to, [execute('SELECT count(*) FROM t'), { type: 'close' }])).results[0]), [
    ['2'],
  ]);
});

test('a stream without a transaction continues after its node restarts', async t => {
  const directory = temporaryDirectory(t);
  const options = { directory, http: { address: '127.0.0.1:0' } };
  const first = await TestNode.start(options);
  const insert = execute('INSERT INTO t VALUES (1)');
  const { baton } = await pipeline(first.node.httpAddress!, [execute('CREATE TABLE t (a)')]);
  const { baton: open } = await pipeline(first.node.httpAddress!, [execute('BEGIN'), insert]);
  const cursor = JSON.stringify({ batch: { steps: [{ stmt: { sql: 'SELECT * FROM t' } }] } });
  const { text } = await ask(first.node.httpAddress!, '/app/v3/cursor', { body: cursor });
  await first.node.close();
  const second = await TestNode.start(options);
  const to = second.node.httpAddress!;
  for (const old of [baton, (JSON.parse(text.split('\n', 1)[0]!) as Pipeline).baton]) {
    assert.equal((await pipeline(to, [insert, { type: 'close' }], old)).results[0]!.type, 'ok');
  }
  const lost = await ask(to, '/app/v3/pipeline', { body: JSON.stringify({ baton: open, requests: [insert] }) });
  assert.match(lost.text, /STREAM_EXPIRED/);
  await second.close();
});

test('a client can send more requests before it has read all rows of a cursor, even in a transaction', async () => {
  const { baton } = await pipeline(address, [execute('BEGIN'), execute('CREATE TABLE part (a)')]);
  const body = JSON.stringify({ baton, batch: { steps: [{ stmt: { sql: ENDLESS } }, { stmt: { sql: 'COMMIT' } }] } });
  const response = await begin(address, '/app/v3/cursor', { body });
  let text = '';
  response.on('error', () => {});
  await new Promise<void>(resolve => {
    response.on('data', piece => {
      text += String(piece);
      if (text.includes('\n')) resolve();
    });
  });
  response.pause();
  const { baton: next } = JSON.parse(text.split('\n', 1)[0]!) as Pipeline;
  const { results: found } = await pipeline(
    address,
    [{ type: 'get_autocommit' }, execute('SELECT count(*) FROM part'), execute('ROLLBACK'), { type: 'close' }],
    next,
  );
  assert.equal(found[0]!.response?.is_autocommit, false);
  assert.deepEqual(valuesOf(found[1]), [['0']]);
});

test('a client that closes its stream in a write transaction is told that the write was rolled back', async () => {
  const { baton } = await pipeline(address, [execute('CREATE TABLE lost (a)'), execute('BEGIN')]);
  const insert = execute('INSERT INTO lost VALUES (1)');
  const { results: found } = await pipeline(address, [insert, { type: 'close' }], baton);
  assert.deepEqual([found[0]!.type, found[1]!.error?.code], ['ok', 'STREAM_EXPIRED']);
  const { baton: abandoned } = await pipeline(address, [execute('BEGIN'), insert]);
  assert.equal((await pipeline(address, [{ type: 'close' }], abandoned)).results[0]!.type, 'ok');
  assert.deepEqual(valuesOf((await results(address, execute('SELECT count(*) FROM lost')))[0]), [['0']]);
});

test('a transaction whose client has vanished releases the write lock', async () => {
  const { baton } = await pipeline(address, [execute('CREATE TABLE w (a)'), execute('BEGIN IMMEDIATE')]);
  const found = await results(address, execute('INSERT INTO w VALUES (1)'));
  assert.equal(found[0]?.type, 'ok', JSON.stringify(found[0]));
  const late = await ask(address, '/app/v3/pipeline', { body: JSON.stringify({ baton, requests: [] }) });
  assert.match(late.text, /"code":"STREAM_EXPIRED"/);
});

test('a client that does not read the rows of its write transaction releases the write lock', async () => {
  const steps = ['BEGIN IMMEDIATE', 'CREATE TABLE unread (a)', ENDLESS, 'COMMIT'].map(sql => ({ stmt: { sql } }));
  const response = await begin(address, '/app/v3/cursor', { body: JSON.stringify({ batch: { steps } }) });
  const found = await results(address, execute('CREATE TABLE unread (b)'));
  assert.equal(found[0]?.type, 'ok', JSON.stringify(found[0]));
  let text = '';
  for await (const piece of response) text += String(piece);
  const lines = text.split('\n');
  const errors = lines.filter(line => line.includes('step_error'));
  assert.match(errors.join('\n'), /"step":2,.*\n.*"step":3,.*the client did not read any rows for 4 s/);
  await pipeline(address, [{ type: 'close' }], (JSON.parse(lines[0]!) as Pipeline).baton);
});

test('the error for a URL without a database shows the expected format', async () => {
  const { status, text } = await ask(address, '/v2/pipeline', { body: '{}' });
  assert.equal(status, 404);
  assert.match(text, /start the path with the name and a trailing slash/);
});

test('accepts a doubled slash in the path, as the Go client sends it', async () => {
  const { status, text } = await ask(address, '/app//v2/pipeline', { body: '{"requests":[{"type":"close"}]}' });
  assert.equal(status, 200, text);
});

test("a Hrana transaction is directed to its node's own URL if the operator has configured that URL", async t => {
  const url = 'http://db1.example.com:8081/';
  const other = await TestNode.start({ http: { address: '127.0.0.1:0', url } });
  t.after(() => other.close());
  const { baton, base_url } = await pipeline(other.node.httpAddress!, [execute('SELECT 1')]);
  assert.equal(base_url, `${url}app/`);
  await pipeline(other.node.httpAddress!, [{ type: 'close' }], baton);
});

test('a statement with a bound limit reuses no named value, also after binding has failed', async t => {
  const sql = 'SELECT :a, :b LIMIT :n';
  const withNamed = (values: Record<string, number>): object => {
    const named = Object.entries(values).map(([name, n]) => ({ name, value: { type: 'integer', value: String(n) } }));
    return { type: 'execute', stmt: { sql, named_args: named } };
  };
  const calls = [1, 2, 3].map(a => withNamed({ a, b: 7, n: 1 }));
  calls.push(withNamed({ a: 4, n: 1 }), withNamed({ a: 5, b: 8, n: 1 }));
  const [, , third, incomplete, last] = await results(await httpNode(t), ...calls);
  assert.deepEqual(valuesOf(third), [['3', '7']]);
  assert.match(JSON.stringify(incomplete), /parameter :b has no value/);
  assert.deepEqual(valuesOf(last), [['5', '8']]);
});
