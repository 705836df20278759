/** Statistics through the client, HTTP and the command line: permissions, followers, plans and index advice. */

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { Writable } from 'node:stream';
import { test } from 'node:test';
import { abbreviate } from '../../../src/node/console/page/abbreviate.ts';
import { ShellOutput } from '../../../src/cli/shell/io.ts';
import type { OutputMode } from '../../../src/cli/shell/modes.ts';
import { Shell } from '../../../src/cli/shell/shell.ts';
import { connect, type StatisticsReport } from '../../../src/client/index.ts';
import { createSecret, nodejsHost } from '../../../src/base/host/index.ts';
import { CommandLine } from '../../support/cli/command-line.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { ask, type Answer } from '../../support/http/http.ts';
import { until } from '../../support/wait.ts';

const ROWS = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT 2000)';
const SCHEMA = `
  CREATE TABLE customer (id INTEGER PRIMARY KEY, email TEXT, country TEXT);
  CREATE TABLE "order" (id INTEGER PRIMARY KEY, customer INTEGER REFERENCES customer, paid INTEGER, at INTEGER, note TEXT);
  CREATE TABLE tiny (id INTEGER PRIMARY KEY, a);
  CREATE VIRTUAL TABLE search USING fts5 (body);
  CREATE VIEW recent AS SELECT * FROM "order" ORDER BY at DESC LIMIT 5;
  CREATE INDEX open_orders ON "order" (id) WHERE note = 'open';
  ${ROWS} INSERT INTO customer SELECT n, n || '@example.com', n % 2 FROM s;
  ${ROWS} INSERT INTO "order" SELECT n, 1 + n % 500, n % 2, n, 'note' FROM s;
  INSERT INTO tiny (a) VALUES (1), (2)`;

const ADVICE: readonly (readonly [sql: string, ...indexes: string[]])[] = [
  ["SELECT * FROM customer WHERE email = 'x'", 'customer_email_idx ON customer (email)'],
  ["SELECT * FROM customer WHERE lower(email) IN ('x', 'y')", 'customer_lower_email_idx ON customer (lower(email))'],
  ['SELECT * FROM "order" o WHERE o.customer = 7 ORDER BY at', 'order_customer_at_idx ON "order" (customer, at)'],
  ['SELECT CAST(paid AS VARCHAR(9)) FROM "order" WHERE at = 3', 'order_at_idx ON "order" (at)'],
  ['SELECT * FROM recent', 'order_at_idx ON "order" (at)'],
  ['SELECT max(at) FROM "order"', 'order_at_idx ON "order" (at)'],
  ['SELECT * FROM "order" WHERE at > 1990', 'order_at_idx ON "order" (at)'],
  ['DELETE FROM customer WHERE id = 1999', 'order_customer_idx ON "order" (customer)'],
  [
    `SELECT note FROM customer c JOIN "order" o ON o.customer = c.id WHERE email = '7@example.com'`,
    'customer_email_idx ON customer (email)',
    'order_customer_idx ON "order" (customer)',
  ],
  ['SELECT note FROM "order" JOIN tiny ON tiny.id = customer WHERE a = 2', 'order_customer_idx ON "order" (customer)'],
  // The planner would use an index for these, but it would not help.
  ['SELECT * FROM "order" WHERE paid = 1'],
  ['SELECT * FROM "order" WHERE at >= 5'],
  ['SELECT * FROM "order" ORDER BY at'],
  ['SELECT * FROM "order" WHERE at >= 5 AND customer % 400 = 0'],
  ['SELECT * FROM "order" WHERE at >= 5 AND length(note) = 9 ORDER BY at LIMIT 3'],
  ['SELECT * FROM "order" JOIN customer c ON c.id = customer'],
  ['SELECT * FROM tiny WHERE a = 1'],
  // The planner would use none.
  ["SELECT * FROM customer WHERE email LIKE '%x%'"],
  // Only the plan without the literal scans.
  [`SELECT * FROM "order" WHERE note = 'open'`],
];

test('the statistics report suggests useful indexes without creating them', async t => {
  const cluster = await TestCluster.start(t, 1);
  const db = await cluster.client('shop');
  await db.exec(SCHEMA);
  const schema = await db.query('SELECT * FROM sqlite_schema');
  for (const [sql, ...indexes] of ADVICE) {
    await db.cluster.resetStatementStatistics();
    await db.query(sql);
    const { statements } = await db.cluster.statementStatistics({ explain: true });
    const { plan, advice, error } = statements[0]!.explanation!;
    assert.deepEqual([error, plan.length > 0], [undefined, true], sql);
    assert.deepEqual(
      advice.map(index => index.sql).toSorted(),
      indexes.map(index => `CREATE INDEX ${index}`),
      sql,
    );
  }
  assert.deepEqual(await db.query('SELECT * FROM sqlite_schema'), schema);

  await db.query('SELECT a FROM tiny');
  await db.exec('DROP TABLE tiny');
  const { statements } = await db.cluster.statementStatistics({ explain: true });
  assert.equal(statements.find(({ sql }) => sql === 'SELECT a FROM tiny')!.explanation!.error, 'no such table: tiny');
  await assert.rejects(db.cluster.statementStatistics({ explain: true, limit: 51 }), { code: 'USAGE' });
});

test('index advice accounts for repeated lookups, the value of LIMIT, and the newest rows', async t => {
  const cluster = await TestCluster.start(t, 1);
  const db = await cluster.client('shop');
  await db.exec(`
    CREATE TABLE product (id INTEGER PRIMARY KEY, name TEXT, price);
    CREATE TABLE sale (product INTEGER, receipt INTEGER, method);
    CREATE TABLE bill (number INTEGER PRIMARY KEY, shop, day);
    CREATE INDEX bill_shop ON bill (shop);
    CREATE INDEX bill_day ON bill (day);
    ${ROWS} INSERT INTO bill SELECT n, n % 2, n / 5 FROM s;
    ${ROWS} INSERT INTO product SELECT n, n, n FROM s LIMIT 50;
    ${ROWS.replace('2000', '30000')} INSERT INTO sale SELECT 1 + n % 50, n, iif(n > 20000, 'card', NULL) FROM s`);
  const expected = {
    'SELECT sum(receipt) FROM sale WHERE product IN (1)': 1,
    'SELECT sum(product) FROM sale WHERE receipt IN (1, 2)': 1,
    "SELECT sum(product) FROM sale WHERE receipt IN (SELECT value FROM json_each('[1]'))": 1,
    [`SELECT sum(receipt) FROM sale WHERE product IN (${Array.from({ length: 40 }, (_, i) => i).join()})`]: 0,
    'SELECT sum(product) FROM sale WHERE receipt IN (SELECT rowid FROM sale WHERE length(product) > 0)': 0,
    'SELECT sum(product) FROM sale WHERE receipt IN (SELECT number FROM bill WHERE shop = 1)': 0,
    'SELECT sum(product) FROM sale JOIN bill ON number = receipt WHERE shop = 1': 0,
    'SELECT sum(product) FROM sale JOIN bill ON number = receipt WHERE day BETWEEN 0 AND 999': 0,
    'SELECT sum(product) FROM sale JOIN bill ON number = receipt WHERE day = 1': 1,
    'SELECT product FROM sale JOIN bill ON number = receipt WHERE day BETWEEN 1 AND 2': 1,
    'SELECT sum(product) FROM bill LEFT JOIN sale ON number = receipt WHERE day BETWEEN 1 AND 2': 1,
    "SELECT sum(receipt) FROM sale WHERE method = 'card'": 0,
    'SELECT sale.* FROM sale JOIN product ON id = product ORDER BY name LIMIT 10': 0,
  };
  const counts: Record<string, number | string> = {};
  for (const sql of Object.keys(expected)) {
    await db.cluster.resetStatementStatistics();
    await db.query(sql);
    const { advice, error } = (await db.cluster.statementStatistics({ explain: true })).statements[0]!.explanation!;
    counts[sql] = error ?? advice.length;
  }
  assert.deepEqual(counts, expected);
});

test('index advice covers the SQL that ORMs generate, and stops once the index exists', async t => {
  const { servers } = await TestCluster.start(t, 1);
  await using db = await connect({ servers, database: 'tasks', doubleQuotedStrings: true });
  await db.exec(`
    CREATE TABLE team (id INTEGER PRIMARY KEY);
    CREATE TABLE project (id INTEGER PRIMARY KEY, team INTEGER UNIQUE REFERENCES team ON DELETE CASCADE);
    CREATE TABLE task (id INTEGER PRIMARY KEY, project INTEGER REFERENCES project ON DELETE CASCADE, owner, deleted, at, body);
    CREATE INDEX task_deleted ON task (deleted);
    ${ROWS} INSERT INTO team SELECT n FROM s;
    INSERT INTO project SELECT id, id FROM team;
    ${ROWS} INSERT INTO task SELECT n, 1 + n % 500, n % 499, 0, n * 7 % 2003, 'body' FROM s`);
  const expected = {
    'SELECT * FROM `main`.`task` WHERE 1=1 ORDER BY `main`.`task`.`at` DESC LIMIT 10 OFFSET 0': 'at',
    'SELECT * FROM `main`.`task` WHERE (`main`.`task`.`at` > 1990 AND 1=1) LIMIT -1 OFFSET 0': 'at',
    'SELECT * FROM task WHERE deleted = 0 AND owner = 5': 'owner',
    'SELECT * FROM task WHERE owner = 5 AND id > 0 ORDER BY id LIMIT 50': 'owner',
    'DELETE FROM `main`.`team` WHERE id = 5': 'project',
    'SELECT "body" FROM "task" WHERE "owner" = "secret"': 'owner',
    'SELECT * FROM task WHERE at > 5 LIMIT -1 OFFSET 0': undefined,
    'SELECT max(body || at || owner) FROM task WHERE deleted = 0': undefined,
    'SELECT count(*) FROM task WHERE id > 5': undefined,
  };
  for (const [sql, column] of Object.entries(expected)) {
    await db.cluster.resetStatementStatistics();
    await db.query(sql);
    const { id, sql: text, explanation } = (await db.cluster.statementStatistics({ explain: true })).statements[0]!;
    const advice = explanation!.advice.map(index => index.sql).join();
    assert.deepEqual([explanation!.error, /ON task \((\w+)/.exec(advice)?.[1]], [undefined, column], sql);
    assert.doesNotMatch(text, /secret/);
    if (column === undefined) continue;
    await db.exec(advice);
    assert.deepEqual(
      (await db.cluster.statementStatistics({ id, explain: true })).statements[0]!.explanation!.advice,
      [],
      sql,
    );
    await db.exec(`DROP INDEX ${advice.split(' ')[2]}`);
  }
});

test("the console's list keeps the FROM and WHERE of a long statement", () => {
  const columns = '`main`.`task`.`from`, (SELECT max(a) FROM b), '.repeat(9);
  assert.equal(
    abbreviate(`SELECT ${columns}id FROM "main"."task" WHERE "task"."owner" = ?`),
    'SELECT … FROM "task" WHERE "owner" = ?',
  );
  assert.equal(abbreviate(`update t set ${'a = ?, '.repeat(20)}b = ? where id = ?`), 'update t set … where id = ?');
  assert.equal(abbreviate('SELECT a, b FROM t'), 'SELECT a, b FROM t');
});

test('the top command shows a slow statement and its database, and suggests an index until that index exists', async t => {
  const cluster = await TestCluster.start(t, 1);
  const db = await cluster.client('shop');
  await db.exec(SCHEMA);
  const { dqliteNode } = new CommandLine(t);
  const top = (...args: string[]): ReturnType<typeof dqliteNode> =>
    dqliteNode('top', '-s', cluster.members[0]!.address, ...args);
  assert.equal((await top('--reset')).stdout, 'Reset the statistics of the leader.\n');
  for (const email of ['a', 'b']) await db.query(`SELECT * FROM customer WHERE email = '${email}'`);
  const { stdout } = await top();
  assert.match(stdout, /^1 +\S+ +2 .* 3998 {2}shop +SELECT \* FROM customer WHERE email = \?$/m);
  assert.match(stdout, /`--SCAN customer\n {2}Proposed:\n {4}CREATE INDEX customer_email_idx ON customer \(email\);\n/);
  await db.exec(/CREATE INDEX.*/.exec(stdout)![0]);
  const after = await top('shop', '--plans');
  assert.match(after.stdout, /`--SEARCH customer USING INDEX customer_email_idx/);
  assert.doesNotMatch(after.stdout, /Proposed/);
  assert.match((await top('--databases')).stdout, / 3998 {2}shop\n$/);
  assert.equal((JSON.parse((await top('--json', '--limit', '1')).stdout) as StatisticsReport).statements.length, 1);
  assert.deepEqual([(await top('shp')).code, (await top('--sort', 'size')).code], [1, 2]);
});

test('the shell draws a query plan as a tree only on a terminal and in a human-readable mode', async t => {
  const cluster = await TestCluster.start(t, 1);
  await (await cluster.client('app')).exec('CREATE TABLE t (a, b)');
  const printed = async (isTTY: boolean, mode: OutputMode): Promise<string> => {
    let text = '';
    const write = (chunk: Buffer, _encoding: string, done: () => void): void => {
      text += chunk.toString();
      done();
    };
    const shell = new Shell({
      ...{ host: nodejsHost(), servers: [cluster.members[0]!.address], database: 'app', mode, headers: false },
      ...{ doubleQuotedStrings: false, foreignKeys: undefined, encoding: undefined, isInteractive: false },
      ...{ reportsChanges: false, notify: assert.fail, command: () => Promise.resolve() },
      output: new ShellOutput(Object.assign(new Writable({ write }), { isTTY })),
    });
    await shell.run('explain query plan SELECT * FROM t WHERE a = (SELECT sum(b) FROM t) ORDER BY b');
    shell.close();
    return text;
  };
  const tree = 'QUERY PLAN\n|--SCAN t\n|--SCALAR SUBQUERY 1\n|  `--SCAN t\n`--USE TEMP B-TREE FOR ORDER BY\n';
  assert.equal(await printed(true, 'box'), tree);
  assert.match(await printed(false, 'list'), /^\d+\|0\|\d+\|SCAN t\n/);
  assert.match(await printed(true, 'csv'), /^\d+,0,\d+,"?SCAN t/);
});

test('each member reports the statements that it has run, for the databases that the client may read', async t => {
  const token = 'the-token-of-a-reader';
  const cluster = await TestCluster.start(t, 3, {
    secret: createSecret(),
    http: { address: '127.0.0.1:0', tokens: [token] },
  });
  for (const name of ['app', 'private']) await (await cluster.client(name)).exec('CREATE TABLE t (a)');
  const client = `token:${createHash('sha256').update(token).digest('hex')}`;
  await cluster.admin.grant({ client, right: 'read', database: 'app' });
  await cluster.admin.enforcePermissions(true);
  await cluster.caughtUp();
  const [leader, follower] = [await cluster.leader(), await cluster.follower()];
  const request = (query: string, method = 'GET'): Promise<Answer> =>
    ask(follower.node.httpAddress!, `/statements${query}`, { method, headers: { authorization: `Bearer ${token}` } });
  const report = async (query: string): Promise<StatisticsReport> =>
    JSON.parse((await request(query)).text) as StatisticsReport;

  const { node, statements, databases } = await report('');
  assert.equal(node, leader.address);
  assert.deepEqual(
    [...statements, ...databases].map(({ database }) => database),
    ['app', 'app'],
  );
  const [hidden] = (await cluster.admin.statementStatistics({ database: 'private' })).statements;
  assert.deepEqual((await report(`?id=${hidden!.id}&explain`)).statements, []);
  assert.equal((await report(`?id=${statements[0]!.id}`)).statements.length, 1);
  assert.deepEqual(
    (await report('?match=*')).statements.map(({ calls, databaseCount }) => [calls, databaseCount]),
    [[1, 1]],
  );
  for (const [query, method, status] of [
    ['?match=', 'GET', 400],
    ['?match=*&database=app', 'GET', 400],
    ['?database=private', 'GET', 403],
    ['', 'DELETE', 403],
    ['?sort=size', 'GET', 400],
    ['?limit=-1', 'GET', 400],
    ['?node=77', 'GET', 404],
  ] as const) {
    assert.equal((await request(query, method)).status, status, query);
  }

  const db = await cluster.client('app', { servers: [follower.address] });
  for await (const rows of db.query('SELECT count(*) FROM t').live()) if (rows.length > 0) break;
  const counted = await Promise.all(
    cluster.members.map(({ address }) => cluster.admin.statementStatistics({ address, database: 'app' })),
  );
  assert.equal(
    counted.flatMap(each => each.statements).filter(({ sql }) => sql === 'SELECT count(*) FROM t').length,
    1,
  );

  // The follower forwards a local read until it knows that its replica is current.
  const headers = { authorization: `Bearer ${token}`, 'dqlite-reads': 'local' };
  await until(async () => {
    await ask(follower.node.httpAddress!, '/app/query', { headers, body: '{"sql":"SELECT a FROM t"}' });
    const own = await report(`?node=${follower.id}`);
    assert.equal(own.node, follower.address);
    return own.statements.some(({ sql }) => sql === 'SELECT a FROM t');
  }, 'the follower counts a local read');
});

test('a pattern sums each statement over the matching databases', async t => {
  const cluster = await TestCluster.start(t, 1);
  const sql = 'SELECT a FROM t';
  for (const name of ['tenant-1', 'tenant-2', 'other']) {
    const db = await cluster.client(name);
    await db.exec('CREATE TABLE t AS SELECT 1 AS a');
    for (let i = 0; i < 3; i++) await db.query(sql);
  }
  const { admin } = cluster;
  const parts = (await admin.statementStatistics()).statements.filter(
    one => one.sql === sql && one.database !== 'other',
  );
  const match = 'tenant-*';
  const sum = (await admin.statementStatistics({ match, sort: 'calls', limit: 1 })).statements[0]!;
  assert.deepEqual(
    [sum.sql, sum.calls, sum.databaseCount, sum.database, sum.p99Ms],
    [sql, 6, 2, parts[0]!.database, Math.max(...parts.map(({ maxMs }) => maxMs))],
  );
  assert.deepEqual((await admin.statementStatistics({ match, id: sum.id })).statements, [sum]);
  const { stdout } = await new CommandLine(t).dqliteNode('top', '-s', cluster.servers[0]!, '--match', match, '--plans');
  assert.match(stdout, /8 calls in 2 databases[^]* 6 .* 2 databases +SELECT a FROM t[^]*SCAN t/);
});
