/**
 * Autocommit writes of several clients run as one SQLite transaction, and each gets the same response as if it had run alone.
 * Writes that arrive while the disk is busy with an earlier write form one group.
 */

import assert from 'node:assert/strict';
import { after, afterEach, before, test } from 'node:test';
import { FileError } from '../../../src/base/host/types.ts';
import { Failure, fails, requests, type Connection, type Plain } from '../../support/client/connection.ts';
import { breakSqlite, smallLimits, TestNode } from '../../support/cluster/node.ts';
import { turns, until } from '../../support/wait.ts';

let server: TestNode;
before(async () => {
  server = await TestNode.start({ engine: { ...smallLimits, busyTimeoutMs: 1e9 }, expectErrors: true });
});
// Disk writes that a failed test still holds would block later tests.
afterEach(() => {
  server.host.clock.hurry(0);
  server.host.files.fault = undefined;
  server.host.files.release();
});
after(() => server.close());

let names = 0;
let name = '';
/** Returns clients of a new database, and one more that keeps the disk busy. */
async function fresh(count: number, sql = 'CREATE TABLE t (a UNIQUE, b)'): Promise<Connection[]> {
  name = `group ${names++}`;
  const clients = await server.connectMany(name, count);
  await clients[0]!.exec(`CREATE TABLE busy (a); ${sql}`);
  return clients;
}

/** Blocks the disk until the returned function is called. */
async function hold(): Promise<() => Promise<void>> {
  const writer = await server.connect(name);
  server.host.files.hold();
  const written = writer.exec('INSERT INTO busy VALUES (1)');
  const database = server.database(name);
  // A held disk write may belong to a new segment. This write is in flight once nothing is left to propose.
  await until(() => database.hasUncommitted && !database.hasGroup && database.batches.isEmpty, 'the write on its way');
  await server.host.files.stuck();
  return async () => {
    server.host.files.release();
    await written;
    writer.close();
  };
}

type Answer = readonly [lastInsertId: number, changes: number] | string;

async function answerOf(client: Connection): Promise<Answer> {
  try {
    const { lastInsertId, changes } = await client.result();
    return [Number(lastInsertId), changes];
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    return `${error.code} ${error.message}`;
  }
}

/** Runs one write per client, in order, in one group. Fails unless they produce a single version. */
async function together(clients: readonly Connection[], ...texts: readonly string[]): Promise<Answer[]> {
  const { store } = server.database(name);
  const release = await hold();
  const { newest } = store;
  for (const [index, sql] of texts.entries()) {
    clients[index]!.send(requests.execSql(sql));
    await turns(5);
  }
  await turns(10);
  for (const client of clients) assert.equal(client.arrived, 0);
  assert.equal(store.newest, newest, 'the group is open');
  await release();
  const answers: Answer[] = [];
  for (const [index] of texts.entries()) answers.push(await answerOf(clients[index]!));
  assert.equal(store.newest, newest + 1, 'one version');
  return answers;
}

/** The same, but one write splits the group, so that all run again separately. */
async function apart(clients: readonly Connection[], ...texts: readonly string[]): Promise<Answer[]> {
  const { store } = server.database(name);
  const release = await hold();
  const { newest } = store;
  for (const [index, sql] of texts.entries()) {
    clients[index]!.send(requests.execSql(sql));
    await turns(5);
  }
  await turns(10);
  for (const client of clients) assert.equal(client.arrived, 0);
  assert.ok(store.newest > newest, 'the group is gone');
  await release();
  const answers: Answer[] = [];
  for (const [index] of texts.entries()) answers.push(await answerOf(clients[index]!));
  return answers;
}

const values = async (client: Connection, sql = 'SELECT a FROM t ORDER BY rowid'): Promise<Plain[]> =>
  (await client.query(sql)).map(([value]) => value!);

test('each client in a commit group gets its own result', async () => {
  const clients = await fresh(9, 'CREATE TABLE t (a UNIQUE, b NOT NULL CHECK (b < 10))');
  const answers = await together(
    clients,
    'INSERT INTO t VALUES (1, 1)',
    'INSERT INTO t VALUES (2, 2), (3, 3)',
    'INSERT INTO t VALUES (1, 1)',
    'INSERT INTO t VALUES (4, 4), (5, 10), (6, 6)',
    'INSERT INTO t VALUES (7, NULL)',
    'UPDATE t SET b = b + 1',
    'DELETE FROM t WHERE a = 2',
    'UPDATE t SET b = 0 WHERE a = 99',
    'INSERT INTO t VALUES (2, 2)',
  );
  assert.deepEqual(answers, [
    [1, 1],
    [3, 2],
    '2067 UNIQUE constraint failed: t.a',
    '275 CHECK constraint failed: b < 10',
    '1299 NOT NULL constraint failed: t.b',
    [0, 3],
    [0, 1],
    [0, 0],
    [4, 1],
  ]);
  assert.deepEqual(await clients[0]!.query('SELECT a, b FROM t ORDER BY rowid'), [
    [1, 2],
    [3, 4],
    [2, 2],
  ]);
});

test('conflict clauses, UPSERT, WITH and triggers behave the same in a commit group as alone', async () => {
  const clients = await fresh(
    9,
    `CREATE TABLE t (a UNIQUE, b); CREATE TABLE log (x); CREATE VIEW v AS SELECT a FROM t;
     CREATE TRIGGER added AFTER INSERT ON t BEGIN INSERT INTO log SELECT count(*) FROM t; END;
     CREATE TRIGGER no AFTER INSERT ON t WHEN new.a = 13 BEGIN SELECT RAISE(ABORT, 'unlucky'); END;
     CREATE TRIGGER through INSTEAD OF INSERT ON v BEGIN INSERT INTO t VALUES (new.a, 'view'); END`,
  );
  const answers = await together(
    clients,
    'INSERT INTO t VALUES (1, 1), (2, 2)',
    'INSERT OR REPLACE INTO t VALUES (1, 10)',
    'INSERT OR IGNORE INTO t VALUES (1, 11), (3, 3)',
    'INSERT INTO t VALUES (6, 6), (13, 0)',
    'INSERT INTO t VALUES (2, 20) ON CONFLICT (a) DO UPDATE SET b = excluded.b',
    'WITH c(x) AS (SELECT max(a) FROM t) INSERT INTO t SELECT x + 11, x FROM c',
    'INSERT INTO v VALUES (30)',
    "UPDATE t SET b = 'r' || (random() IS NOT NULL) WHERE a = 30",
    'INSERT INTO t SELECT x, x FROM log WHERE x = 100',
  );
  assert.deepEqual(answers, [[2, 2], [3, 1], [4, 1], '1811 unlucky', [0, 1], [5, 1], [0, 0], [0, 1], [0, 0]]);
  assert.deepEqual(await clients[0]!.query('SELECT a, b FROM t ORDER BY a'), [
    [1, 10],
    [2, 20],
    [3, 3],
    [14, 3],
    [30, 'r1'],
  ]);
  assert.deepEqual(await values(clients[0]!, 'SELECT x FROM log ORDER BY rowid'), [1, 2, 2, 3, 4, 5]);
  assert.equal(await clients[0]!.value('PRAGMA integrity_check'), 'ok');
});

test('a statement with OR FAIL keeps the rows written before its error, and splits the commit group', async () => {
  const violated = '2067 UNIQUE constraint failed: t.a';
  const cases = [
    ['CREATE TABLE t (a UNIQUE)', 'INSERT OR FAIL INTO t VALUES (2), (0), (3)'],
    ['CREATE TABLE t (a UNIQUE ON CONFLICT FAIL)', 'INSERT INTO t VALUES (2), (0), (3)'],
  ] as const;
  for (const [schema, failing] of cases) {
    const clients = await fresh(3, `${schema}; INSERT INTO t VALUES (0)`);
    const answers = await apart(clients, 'INSERT INTO t VALUES (1)', failing, 'INSERT INTO t VALUES (4)');
    assert.deepEqual(answers, [[2, 1], violated, [4, 1]]);
    assert.deepEqual(await values(clients[0]!), [0, 1, 2, 4]);
  }
});

test('a statement that aborts the transaction splits the commit group, and only that statement fails', async () => {
  const setup = `CREATE TABLE t (a UNIQUE, b);
    CREATE TRIGGER no AFTER INSERT ON t WHEN new.a = 13 BEGIN SELECT RAISE(ROLLBACK, 'unlucky'); END;
    CREATE TABLE p (id INTEGER PRIMARY KEY);
    CREATE TABLE c (p REFERENCES p DEFERRABLE INITIALLY DEFERRED);
    INSERT INTO t VALUES (0, 0)`;
  const cases: readonly (readonly [string, RegExp])[] = [
    ['INSERT OR ROLLBACK INTO t VALUES (7, 7), (0, 1)', /^2067 UNIQUE constraint failed: t.a$/],
    ['UPDATE OR ROLLBACK t SET a = 0', /^2067 UNIQUE constraint failed: t.a$/],
    ['INSERT INTO t VALUES (7, 7), (13, 1)', /^1811 unlucky$/],
    ['INSERT INTO c VALUES (99)', /^787 FOREIGN KEY constraint failed$/],
  ];
  for (const [sql, wanted] of cases) {
    const clients = await fresh(4, setup);
    const texts = ['INSERT INTO t VALUES (1, 1)', 'DELETE FROM t WHERE a = 99', sql, 'INSERT INTO t VALUES (2, 2)'];
    const [first, nothing, failed, last] = await apart(clients, ...texts);
    assert.deepEqual(
      [first, nothing, last],
      [
        [2, 1],
        [0, 0],
        [3, 1],
      ],
      sql,
    );
    assert.match(String(failed), wanted);
    assert.deepEqual(await values(clients[0]!), [0, 1, 2], sql);
    assert.deepEqual(await clients[2]!.exec('INSERT INTO t VALUES (3, 3)'), { lastInsertId: 4, changes: 1 });
  }
});

test('a statement that fails midway changes no row in a group, with RETURNING or in a transaction', async () => {
  const setup = 'CREATE TABLE t (a INTEGER PRIMARY KEY, b INT) STRICT; INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)';
  const clients = await fresh(3, setup);
  const [one, two] = clients as [Connection, Connection, Connection];
  const half = "UPDATE t SET b = CASE WHEN a = 3 THEN 'x' ELSE 99 END";
  const answers = await apart(clients, 'INSERT INTO t VALUES (4, 4)', half, 'INSERT INTO t VALUES (5, 5)');
  assert.deepEqual(answers, [[4, 1], '3091 cannot store TEXT value in INT column t.b', [5, 1]]);
  assert.deepEqual(await values(one, 'SELECT b FROM t'), [1, 2, 3, 4, 5]);
  await fails(two.query(`${half} RETURNING a`), 3091, 'cannot store TEXT value in INT column t.b');
  assert.deepEqual(await values(one, 'SELECT b FROM t'), [1, 2, 3, 4, 5]);
  await two.exec('BEGIN; UPDATE t SET b = 10 WHERE a = 1');
  await fails(two.exec(half), 3091, 'cannot store TEXT value in INT column t.b');
  assert.deepEqual(await two.query('SELECT changes(), total_changes()'), [[0, 1]]);
  await two.exec('COMMIT');
  assert.deepEqual(await values(one, 'SELECT b FROM t'), [10, 2, 3, 4, 5]);
});

test('in a commit group, an oversized statement fails alone, and a slow statement continues outside the group', async () => {
  const clients = await fresh(3);
  const rows = 'WITH RECURSIVE c(x) AS (SELECT 100 UNION ALL SELECT x + 1 FROM c LIMIT 5000) SELECT x';
  const answers = await apart(
    clients,
    'INSERT INTO t VALUES (1, 1)',
    `INSERT INTO t ${rows}, zeroblob(2000) FROM c`,
    'INSERT INTO t VALUES (2, 2)',
  );
  assert.deepEqual(answers[0], [1, 1]);
  assert.match(String(answers[1]), /^13 the transaction changes more than/);
  assert.deepEqual(answers[2], [2, 1]);

  const release = await hold();
  const [first, slow, last] = clients as [Connection, Connection, Connection];
  first.send(requests.execSql('INSERT INTO t VALUES (3, 3)'));
  await turns(5);
  // Each clock read advances the time.
  server.host.clock.hurry(smallLimits.maxStepMs / 2);
  slow.send(requests.execSql(`INSERT INTO t ${rows}, 1 FROM c`));
  await turns(5);
  server.host.clock.hurry(0);
  last.send(requests.execSql('INSERT INTO t VALUES (4, 4)'));
  await turns(5);
  await release();
  assert.deepEqual(await answerOf(first), [3, 1]);
  // The slow write restarts on another thread. The last write may finish before it.
  const inserted = [await answerOf(slow), await answerOf(last)];
  const isInvalidated = inserted[0]?.[0] === 5004;
  assert.deepEqual(
    inserted,
    isInvalidated
      ? [
          [5004, 5000],
          [4, 1],
        ]
      : [
          [5003, 5000],
          [5004, 1],
        ],
  );
  assert.equal((await values(first)).length, 5004);
});

test('statements that are too large together for one commit group run separately', async () => {
  const clients = await fresh(8);
  const release = await hold();
  // Each changes just over half of the transaction size limit. SQLite's cache holds up to a quarter of a megabyte of pages.
  for (const [index, client] of clients.entries()) {
    client.send(requests.execSql(`INSERT INTO t VALUES (${index}, zeroblob(1900000))`));
  }
  await turns(20);
  await release();
  for (const [index, client] of clients.entries()) assert.equal((await answerOf(client))[1], 1, `client ${index}`);
  assert.deepEqual((await values(clients[0]!)).toSorted(), [0, 1, 2, 3, 4, 5, 6, 7]);
});

test('change counters are per client, wherever its statements run', async () => {
  const clients = await fresh(
    3,
    `CREATE TABLE t (a UNIQUE, b); CREATE TABLE seen (c, total, id);
     CREATE TABLE p (id INTEGER PRIMARY KEY); CREATE TABLE q (p REFERENCES p)`,
  );
  const [one, two, three] = clients as [Connection, Connection, Connection];
  const counters = 'SELECT changes(), total_changes(), last_insert_rowid()';
  await together(clients, 'INSERT INTO t VALUES (1, 1), (2, 2)', 'INSERT INTO t VALUES (3, 3)', 'UPDATE t SET b = 0');
  assert.deepEqual(await one.query(counters), [[2, 2, 2]]);
  assert.deepEqual(await two.query(counters), [[1, 1, 3]]);
  assert.deepEqual(await three.query(counters), [[3, 3, 0]]);
  // The counters carry over to the client's dedicated connection, even inside the statement.
  await one.exec('INSERT INTO seen SELECT changes(), total_changes(), last_insert_rowid()');
  assert.deepEqual(await one.query('SELECT * FROM seen'), [[2, 2, 2]]);
  assert.deepEqual(await one.query(counters), [[1, 3, 1]]);
  // They also carry over to the next group.
  await together(clients, 'DELETE FROM t WHERE a = 77', 'INSERT INTO t VALUES (3, 3)', 'INSERT INTO t VALUES (4, 4)');
  assert.deepEqual(await one.query(counters), [[0, 3, 1]]);
  assert.deepEqual(await two.query(counters), [[0, 1, 3]]);
  assert.deepEqual(await three.query(counters), [[1, 4, 4]]);
  await two.exec('BEGIN; INSERT INTO t VALUES (5, 5), (6, 6); COMMIT');
  assert.deepEqual(await two.query(counters), [[2, 3, 6]]);
  assert.deepEqual(await two.exec('CREATE TABLE u (a)'), { lastInsertId: 6, changes: 2 });
  // Inside a trigger, the counters reflect the trigger's own statements.
  await two.exec(`CREATE TRIGGER look AFTER DELETE ON t BEGIN
    INSERT INTO seen VALUES (changes(), total_changes(), last_insert_rowid());
    INSERT INTO seen VALUES (changes(), total_changes(), last_insert_rowid()); END; DELETE FROM seen`);
  assert.deepEqual(await three.exec('DELETE FROM t WHERE a = 4'), { lastInsertId: 4, changes: 1 });
  assert.deepEqual(await three.query('SELECT c, id FROM seen ORDER BY rowid'), [
    [1, 4],
    [1, 1],
  ]);
  assert.deepEqual(await three.query(counters), [[1, 7, 4]]);
});

test('change counters are correct after statements with side effects or rolled-back changes', async () => {
  const [client, other] = (await fresh(
    2,
    `CREATE TABLE t (a UNIQUE, b); CREATE TABLE p (id INTEGER PRIMARY KEY);
     CREATE TABLE q (p REFERENCES p DEFERRABLE INITIALLY DEFERRED); CREATE TABLE r (p REFERENCES p)`,
  )) as [Connection, Connection];
  const counters = 'SELECT changes(), total_changes(), last_insert_rowid()';
  await client.exec('INSERT INTO t VALUES (1, 1), (2, 2)');
  // Run alone, this fails at commit.
  await fails(client.query('INSERT INTO q VALUES (9) RETURNING p'), 787, 'FOREIGN KEY constraint failed');
  assert.deepEqual(await client.query(counters), [[0, 2, 1]]);
  await client.exec('INSERT INTO p VALUES (1), (2), (3)');
  await fails(client.query('UPDATE p SET id = id RETURNING zeroblob(1000000)'), 18, /returned more than/);
  assert.deepEqual(await client.query(counters), [[0, 5, 3]]);
  // DROP TABLE deletes the rows that foreign keys could refer to, and counts them.
  await client.exec('UPDATE t SET b = 1');
  assert.deepEqual(await client.exec('DROP TABLE p'), { lastInsertId: 3, changes: 3 });
  assert.equal(await client.value('SELECT total_changes()'), 10);
  await other.exec('INSERT INTO t VALUES (3, 3)');
  await other.exec('CREATE TABLE p (id INTEGER PRIMARY KEY)');
  assert.deepEqual(await other.exec('DROP TABLE p'), { lastInsertId: 3, changes: 0 });
});

test('INTERRUPT after a statement has run returns the result and then EMPTY', async () => {
  const clients = await fresh(3);
  const release = await hold();
  const [one, two, three] = clients as [Connection, Connection, Connection];
  one.send(requests.execSql('INSERT INTO t VALUES (1, 1)'), requests.interrupt);
  two.send(requests.execSql('INSERT INTO t VALUES (2, 2)'));
  await turns(10);
  two.send(requests.interrupt);
  three.send(requests.execSql('INSERT INTO t VALUES (1, 1)'), requests.interrupt);
  await turns(10);
  for (const client of clients) assert.equal(client.arrived, 0);
  await release();
  assert.deepEqual(await answerOf(one), [1, 1]);
  await one.empty();
  assert.deepEqual(await answerOf(two), [2, 1]);
  await two.empty();
  assert.match(String(await answerOf(three)), /^2067/);
  await three.empty();
  assert.deepEqual(await values(three), [1, 2]);
});

test('clients that disconnect while their statement is in a commit group do not affect the others', async () => {
  const clients = await fresh(4, 'CREATE TABLE t (a UNIQUE, b)');
  const [one, two, three, four] = clients as [Connection, Connection, Connection, Connection];
  const { sessions } = server.database(name);
  const release = await hold();
  for (const [index, client] of clients.entries()) {
    client.send(requests.execSql('INSERT INTO t VALUES (?, 0)', index));
    await turns(5);
  }
  const count = sessions.size;
  one.reset();
  two.close();
  await until(() => sessions.size < count, 'clients gone');
  // When the group is split, only writes whose clients are still waiting must run again.
  four.send(requests.interrupt);
  await release();
  assert.equal((await answerOf(three))[1], 1);
  assert.equal((await answerOf(four))[1], 1);
  await four.empty();
  assert.deepEqual((await values(four)).slice(-2), [2, 3]);
});

test('a failed disk write rolls back the commit group', async () => {
  const clients = await fresh(4);
  const [one, two, three, four] = clients as [Connection, Connection, Connection, Connection];
  const { files, clock } = server.host;
  await one.exec('INSERT INTO t VALUES (0, 0)');
  files.hold();
  one.send(requests.execSql('INSERT INTO t VALUES (1, 1)'));
  await files.stuck();
  two.send(requests.execSql('INSERT INTO t VALUES (2, 2)'));
  three.send(requests.execSql('INSERT INTO t VALUES (1, 1)'));
  four.send(requests.execSql('UPDATE t SET b = 9'));
  await turns(10);
  files.fault = () => new FileError('ENOSPC', 'x', 'no space left');
  files.release();
  for (const client of clients) assert.equal(await answerOf(client), '13 database or disk is full');
  files.fault = undefined;
  clock.leap(1000);
  await until(() => server.engine.writeRejection() === undefined, 'space on the disk');
  assert.deepEqual(await one.query('SELECT a, b FROM t'), [[0, 0]]);
  assert.deepEqual(await together(clients, 'INSERT INTO t VALUES (1, 1)', 'UPDATE t SET b = 5'), [
    [2, 1],
    [0, 2],
  ]);
  // An undone write leaves the counters unchanged.
  assert.deepEqual(await four.query('SELECT changes(), total_changes()'), [[0, 0]]);
});

test('if the SQLite instance crashes, all clients in the open commit group get an error', async () => {
  const clients = await fresh(4);
  const [one, two, three, reader] = clients as [Connection, Connection, Connection, Connection];
  const release = await hold();
  one.send(requests.execSql('INSERT INTO t VALUES (1, 1)'));
  two.send(requests.execSql('INSERT INTO t VALUES (2, 2)'));
  await turns(10);
  breakSqlite(server);
  three.send(requests.execSql('INSERT INTO t VALUES (3, 3)'));
  for (const client of [one, two, three]) assert.match(String(await answerOf(client)), /^1 /);
  await release();
  assert.deepEqual(await values(reader), []);
  await one.exec('INSERT INTO t VALUES (4, 4)');
  assert.deepEqual(await values(reader), [4]);
});

test('if SQLite crashes while a group commits, its writes fail and later writes succeed', async () => {
  const clients = await fresh(3);
  const [one, two, reader] = clients as [Connection, Connection, Connection];
  const release = await hold();
  one.send(requests.execSql('INSERT INTO t VALUES (1, 1)'));
  two.send(requests.execSql('INSERT INTO t VALUES (2, 2)'));
  await turns(10);
  breakSqlite(server);
  await release();
  for (const client of [one, two]) assert.match(String(await answerOf(client)), /^1 /);
  assert.deepEqual(await values(reader), []);
  await two.exec('INSERT INTO t VALUES (4, 4)');
  assert.deepEqual(await values(reader), [4]);
});

test('commit groups pick up schema changes made between them', async () => {
  const clients = await fresh(3);
  const [one, two, three] = clients as [Connection, Connection, Connection];
  assert.deepEqual(await together(clients, 'INSERT INTO t VALUES (1, 1)', 'INSERT INTO t VALUES (2, 2)'), [
    [1, 1],
    [2, 1],
  ]);
  await three.exec('ALTER TABLE t ADD COLUMN c DEFAULT 5');
  assert.deepEqual(await together(clients, 'INSERT INTO t VALUES (3, 3, 3)', 'UPDATE t SET b = c WHERE c = 5'), [
    [3, 1],
    [2, 2],
  ]);
  // A schema change first closes the open group. Statements compiled earlier then refer to the new table.
  const release = await hold();
  one.send(requests.execSql('UPDATE t SET b = 0'));
  await turns(5);
  two.send(requests.execSql('DROP TABLE t; CREATE TABLE t (b DEFAULT 1, a DEFAULT 2); INSERT INTO t VALUES (7, 7)'));
  await turns(5);
  three.send(requests.execSql('UPDATE t SET b = 0'));
  await turns(5);
  await release();
  assert.deepEqual(await answerOf(one), [3, 3]);
  assert.equal((await answerOf(two))[1], 1);
  assert.deepEqual(await answerOf(three), [0, 1]);
  assert.deepEqual(await one.query('SELECT * FROM t'), [[0, 7]]);
  // The effect of triggers on the statement is also analyzed again.
  await two.exec(
    'CREATE TABLE ids (id); CREATE TRIGGER look AFTER UPDATE ON t BEGIN INSERT INTO ids VALUES (last_insert_rowid()); END',
  );
  assert.deepEqual(await one.exec('UPDATE t SET b = 0'), { lastInsertId: 3, changes: 1 });
  assert.deepEqual(await values(one, 'SELECT id FROM ids'), [3]);
});

test('commit groups pick up a recreated schema that reuses the old schema version numbers', async () => {
  const [one, two, other] = (await fresh(3)) as [Connection, Connection, Connection];
  const reads = 'SELECT a FROM t';
  await one.exec('INSERT INTO t VALUES (1, 1)');
  await two.exec('BEGIN; UPDATE t SET b = 2; COMMIT');
  await two.query('PRAGMA case_sensitive_like=1');
  assert.deepEqual(await one.query(reads), [[1]]);
  assert.deepEqual(await two.query(reads), [[1]]);
  await other.exec('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
  // The same number of schema changes as before, with the tables in reverse order.
  await other.exec('CREATE TABLE t (x, y, a UNIQUE); CREATE TABLE busy (a)');
  await other.exec("INSERT INTO t VALUES ('x', 'y', 'a'); INSERT INTO busy VALUES ('busy')");
  assert.deepEqual(await one.query(reads), [['a']]);
  assert.deepEqual(await two.query(reads), [['a']]);
  await fails(one.exec('INSERT INTO t VALUES (1, 1)'), 1, 'table t has 3 columns but 2 values were supplied');
  await one.exec('INSERT INTO busy VALUES (3)');
  await two.exec('UPDATE t SET a = a || 1');
  assert.deepEqual(await other.query('SELECT a FROM busy ORDER BY rowid'), [['busy'], [3]]);
  assert.deepEqual(await other.query('SELECT x, y, a FROM t'), [['x', 'y', 'a1']]);
  assert.equal(await other.value('PRAGMA integrity_check'), 'ok');
});

test('beginning a transaction closes the commit group and sees its writes', async () => {
  const [one, two, three] = (await fresh(3)) as [Connection, Connection, Connection];
  const release = await hold();
  one.send(requests.execSql('INSERT INTO t VALUES (1, 1)'));
  await turns(10);
  await two.exec('BEGIN IMMEDIATE');
  two.send(requests.querySql('SELECT a FROM t'));
  three.send(requests.execSql('INSERT INTO t VALUES (3, 3)'));
  await server.queued(name, 1);
  await release();
  assert.deepEqual(await answerOf(one), [1, 1]);
  assert.equal((await two.rows()).rows.length, 1);
  await two.exec('INSERT INTO t VALUES (2, 2); COMMIT');
  assert.deepEqual(await answerOf(three), [3, 1]);
  assert.deepEqual(await values(one), [1, 2, 3]);
});

test('a read transaction cannot write after a commit group has made its snapshot stale', async () => {
  const [one, two] = (await fresh(2)) as [Connection, Connection];
  await two.exec('BEGIN');
  assert.deepEqual(await two.query('SELECT a FROM t'), []);
  const release = await hold();
  one.send(requests.execSql('INSERT INTO t VALUES (1, 1)'));
  await turns(10);
  two.send(requests.execSql('INSERT INTO t VALUES (1, 1)'));
  await turns(10);
  await release();
  assert.match(String(await answerOf(two)), /^517 /);
  await two.exec('ROLLBACK');
  assert.deepEqual(await answerOf(one), [1, 1]);
});

test('a new commit group starts when the statement or size limit is reached', async () => {
  const clients = await fresh(4);
  const { store } = server.database(name);
  const release = await hold();
  const { newest } = store;
  // The group is larger than a batch, although each member is much smaller.
  for (let round = 0; round < 4; round++) {
    for (const client of clients) client.send(requests.execSql('INSERT INTO t VALUES (NULL, zeroblob(500000))'));
  }
  await turns(20);
  await release();
  for (let round = 0; round < 4; round++) for (const client of clients) await client.result();
  assert.ok(store.newest > newest + 1);
  assert.equal(await clients[0]!.value('SELECT count(*) FROM t'), 16);
});

test('all pipelined requests are answered, in order', async () => {
  const [client] = (await fresh(1)) as [Connection];
  // Responses that need no disk write arrive while the group is closing, and trigger the next requests.
  for (let length = 1; length < 8; length++) {
    const list = Array.from({ length }, () => requests.execSql('UPDATE t SET b = 0 WHERE a = 77'));
    client.send(...list, requests.execSql('INSERT INTO t VALUES (?, 1)', length), ...list);
    for (let i = 0; i < length; i++) assert.deepEqual((await client.result()).changes, 0);
    assert.deepEqual((await client.result()).changes, 1);
    for (let i = 0; i < length; i++) assert.deepEqual((await client.result()).changes, 0);
  }
});
