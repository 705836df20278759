/** Reverting one entry, and undo while others write. `undo-random.test.ts` combines accidents at random. */

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { TransferConnection } from '../../src/recovery/transfer/server-connection.ts';
import { openEntry, openPast } from '../../src/recovery/point-in-time/index.ts';
import { UndoScene } from '../support/archive/undo.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { ask } from '../support/http/http.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const cluster = await TestCluster.start({ after }, 1, {
  ...{ archive: temporaryDirectory({ after }), http: { address: '127.0.0.1:0' } },
  engine: { divideBytes: 64 * 1024 },
});

async function play(setup: string, entry: string, ...later: string[]): Promise<UndoScene> {
  const scene = await UndoScene.play(cluster, setup, entry);
  await scene.endEntry();
  for (const sql of later) await scene.db.exec(sql);
  return scene;
}

const entryOf = (token: string): number => Number(token.split(/[-_]/)[1]);
const series = (count: number): string =>
  `(WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${count}) SELECT i FROM n)`;
const SHARED_ENTRY =
  'any other transactions in this entry are reverted too. A transaction normally has its own entry if it changes 20 or more rows, or comes from the shell or the console';
const SHOP = `CREATE TABLE customer (id INTEGER PRIMARY KEY, name, city); CREATE TABLE invoice (id INTEGER PRIMARY KEY, customer REFERENCES customer ON DELETE CASCADE);
  INSERT INTO customer VALUES (1, 'Ada', 'London'), (2, 'Grace', 'Paris'); INSERT INTO invoice VALUES (7, 2)`;

test('an operator finds an UPDATE without WHERE 1,000 commits back, and reverts it while others write', async t => {
  const { dqliteNode } = new CommandLine(t);
  const db = await cluster.client('desk');
  await db.exec(`CREATE TABLE ticket (id INTEGER PRIMARY KEY, status, views DEFAULT 0);
    INSERT INTO ticket (id, status) SELECT i, 'open ' || i FROM ${series(500)}`);
  await db.exec("UPDATE ticket SET status = 'closed'");
  const expected = new Map(Array.from({ length: 500 }, (_, i) => [i + 1, { status: `open ${i + 1}`, views: 0 }]));
  let count = 0;
  const write = async (): Promise<void> => {
    const id = 1 + ((++count * 7) % 300);
    if (count % 50 === 0)
      await db.sql`UPDATE ticket SET status = ${(expected.get(id)!.status = 'urgent')} WHERE id = ${id}`;
    else if (count % 2 === 0) await db.sql`UPDATE ticket SET views = ${++expected.get(id)!.views} WHERE id = ${id}`;
    else {
      await db.sql`INSERT INTO ticket (id, status) VALUES (${expected.size + 1}, 'new')`;
      expected.set(expected.size + 1, { status: 'new', views: 0 });
    }
  };
  while (count < 1000) await write();
  const state = { isDone: false };
  const writing = (async (): Promise<void> => {
    while (!state.isDone) await write();
  })();
  const run = async (command: string, ...args: string[]): Promise<string> => {
    const { code, stdout, stderr } = await dqliteNode(command, '-s', cluster.servers[0]!, 'desk', ...args);
    assert.equal(code, 0, stderr);
    return stdout;
  };
  try {
    const [, entry] = /^entry (\d+), .*: ticket: 500 updated$/m.exec(
      await run('history', '--table', 'ticket', '--min-rows', '100'),
    )!;
    assert.match(await run('history', '--entry', entry!), /^update ticket \(id 1\): status 'open 1' -> 'closed'\n/);
    assert.match(
      await run('undo', '--entry', entry!, '--skip-conflicts', '--yes'),
      /conflicts will be skipped\n[^]*use --merge[^]*except as noted/,
    );
    assert.match(
      await run('undo', '--entry', entry!, '--merge', '--skip-conflicts', '--yes'),
      /not reverted because later writes changed them/,
    );
  } finally {
    state.isDone = true;
    await writing;
  }
  const rows = await db.query<{ id: number; status: string; views: number }>('SELECT * FROM ticket');
  assert.deepEqual(new Map(rows.map(({ id, ...row }) => [id, row])), expected);
});

test('a large transaction can be reverted, even over HTTP, and undo accepts a restore point inside it', async t => {
  const db = await cluster.client('large');
  await db.exec(`CREATE TABLE t (a, b); INSERT INTO t SELECT i, hex(randomblob(200)) FROM ${series(1000)}`);
  const before = entryOf(await db.token());
  await db.exec('UPDATE t SET a = -a');
  const entry = entryOf(await db.token());
  assert.ok(entry > before + 2, 'the transaction has several parts');
  const reads = t.mock.method(TransferConnection.prototype, 'readLog');
  const difference = { table: 't', state: 'same', added: 0, removed: 0, changed: 1000 };
  const past = await openPast({ servers: cluster.servers, at: entry - 1 });
  assert.deepEqual(await past.compare('large', { tables: ['t'] }).finally(() => past.close()), [difference]);
  const opened = await openEntry({ servers: cluster.servers }, 'large', entry);
  const { differences } = await opened.preview().finally(() => opened.close());
  assert.deepEqual(differences, [{ ...difference, conflicts: 0, digest: differences[0]!.digest }]);
  const pieces = await Promise.all(reads.mock.calls.map(async ({ result }) => result));
  assert.ok(
    pieces.length >= 2 && !pieces.includes(undefined),
    'the leader continues the archive, so no dump is needed',
  );

  const post = async (body: object): Promise<unknown> => {
    const request = { method: 'POST', body: JSON.stringify(body), headers: { 'content-type': 'application/json' } };
    const { text } = await ask(cluster.members[0]!.node.httpAddress!, '/large/past', request);
    return JSON.parse(text.trim().split('\n').at(-1)!);
  };
  assert.deepEqual(await post({ do: 'compare', entry }), {
    result: { entry, tables: differences, warnings: [SHARED_ENTRY] },
  });
  assert.deepEqual(await post({ do: 'undo', entry }), { result: { entry, notes: [] } });
  assert.deepEqual(await db.query('SELECT min(a) AS a FROM t'), [{ a: 1 }]);
});

const ACCOUNTS = 'CREATE TABLE account (id INTEGER PRIMARY KEY, cents); INSERT INTO account VALUES (1, 100), (2, 100)';
const TRANSFER = 'UPDATE account SET cents = cents + iif(id = 1, -30, 30)';
const DEPOSIT = 'UPDATE account SET cents = cents + 5 WHERE id = 2';

test('the command, the API and HTTP never revert half of a transfer', async t => {
  const { dqliteNode } = new CommandLine(t);
  const db = await cluster.client('bank');
  const balances = async (): Promise<unknown> =>
    (await db.query('SELECT cents FROM account', [], { rows: 'array' })).flat();
  await db.exec(ACCOUNTS);
  await db.exec(TRANSFER);
  const entry = entryOf(await db.token());
  await db.exec(DEPOSIT);
  const undo = (...args: string[]) =>
    dqliteNode('undo', '-s', cluster.servers[0]!, 'bank', '--entry', String(entry), '--yes', ...args);

  const refused = await undo();
  assert.equal(refused.code, 1);
  assert.match(refused.stderr, /later writes changed them: id 2\); nothing was changed[^]*use --skip-conflicts/);
  assert.match(refused.stdout, /changed rows? would be reverted, 1 conflict would be skipped/);
  assert.doesNotMatch(refused.stdout, / will /);
  assert.match((await undo('--force', '--all-or-nothing')).stderr, /--all-or-nothing cannot be combined with --force/);
  await using opened = await openEntry({ servers: cluster.servers }, 'bank', entry);
  await assert.rejects(opened.revert(), { code: 'CONFIGURATION', hint: /set "allOrNothing" to false/ });
  const body = JSON.stringify({ do: 'undo', entry });
  const request = { method: 'POST', body, headers: { 'content-type': 'application/json' } };
  assert.match(
    (await ask(cluster.members[0]!.node.httpAddress!, '/bank/past', request)).text,
    /"error":.*would be incomplete/,
  );
  assert.deepEqual(await balances(), [70, 135]);

  await db.exec('UPDATE account SET cents = cents - 5 WHERE id = 2');
  for (const run of ['first', 'second']) {
    assert.equal((await undo()).code, 0, run);
    assert.deepEqual(await balances(), [100, 100]);
  }

  for (const override of ['--skip-conflicts', '--force']) {
    await db.exec('UPDATE account SET cents = iif(id = 1, 70, 135)');
    assert.equal((await undo(override)).code, 0, override);
    assert.deepEqual(await balances(), [100, 135]);
  }
});

const PARENTS = 'CREATE TABLE p (id INTEGER PRIMARY KEY); INSERT INTO p VALUES (1), (2);';

for (const [name, columns, accidents, stillMissing] of [
  ['edited rows', 'id INTEGER PRIMARY KEY, v', ['DELETE FROM t WHERE id = 1', 'UPDATE t SET v = 7'], 0],
  [
    'a replaced row with a text key',
    'id TEXT PRIMARY KEY, v',
    ["DELETE FROM t WHERE id = '1'", "REPLACE INTO t VALUES ('2', 7)"],
    0,
  ],
  ['a taken UNIQUE value', 'id INTEGER PRIMARY KEY, v UNIQUE', ['DELETE FROM t', 'INSERT INTO t VALUES (3, 2)'], 1],
  [
    'a taken UNIQUE value beside a text key',
    'id TEXT PRIMARY KEY, v UNIQUE',
    ['DELETE FROM t', 'INSERT INTO t VALUES (3, 2)'],
    1,
  ],
  ['a reused id', 'id INTEGER PRIMARY KEY, v', ['DELETE FROM t', 'INSERT INTO t (v) VALUES (7)'], 1],
  ['missing parents', 'id INTEGER PRIMARY KEY, v REFERENCES p', ['DELETE FROM t', 'DELETE FROM p'], 2],
] as const) {
  test(`undo --missing exits with ${Math.min(stillMissing, 1)} after ${name}`, async t => {
    const db = await cluster.client(name);
    await db.exec(`${PARENTS} CREATE TABLE t (${columns}); INSERT INTO t VALUES (1, 1), (2, 2)`);
    const args = ['undo', '-s', cluster.servers[0]!, name, '--to', String(entryOf(await db.token())), '--table', 't'];
    for (const accident of accidents) await db.exec(accident);
    const { code, stderr } = await new CommandLine(t).dqliteNode(...args, '--missing', '--yes');
    const reports = [
      '',
      '1 deleted row is still missing: see the notes. The other changes were committed.\n',
      '2 deleted rows are still missing: see the notes. Nothing was committed.\n',
    ];
    assert.deepEqual([code, stderr], [Math.min(stillMissing, 1), reports[stillMissing]]);
    assert.equal((await db.query('SELECT * FROM t')).length, stillMissing === 2 ? 0 : 2);
  });
}

test('allOrNothing rejects a conflict that arises just before the revert takes the lock', async t => {
  const scene = await play(ACCOUNTS, TRANSFER);
  t.after(() => scene.close());
  const { exec } = TransferConnection.prototype;
  t.mock.method(TransferConnection.prototype, 'exec', async function (this: TransferConnection, sql: string) {
    if (sql === 'BEGIN IMMEDIATE') await scene.db.exec(DEPOSIT);
    return exec.call(this, sql);
  });
  assert.equal((await scene.previewRevert({ allOrNothing: true })).refusal, undefined);
  await assert.rejects(scene.revert({ allOrNothing: true }), {
    message: /would be incomplete.*id 2/,
    committed: false,
  });
  assert.deepEqual(await scene.rows('SELECT cents FROM account'), ['70', '135']);
  await assert.rejects(scene.revert({ allOrNothing: true, force: true }), { code: 'USAGE' });
});

for (const [name, entry, later, message] of [
  [
    'a later write that equals half of the revert',
    TRANSFER,
    'UPDATE account SET cents = 100 WHERE id = 2',
    /earlier state: id 2/,
  ],
  [
    'an inserted row that was deleted',
    `${TRANSFER}; INSERT INTO account VALUES (3, 0)`,
    'DELETE FROM account WHERE id = 3',
    /earlier state: id 3/,
  ],
  [
    'an entry that also changed an index',
    `${TRANSFER}; CREATE INDEX i ON account (cents)`,
    'PRAGMA user_version = 1',
    /the index i/,
  ],
  [
    'an entry that also set user_version',
    `${TRANSFER}; PRAGMA user_version = 2`,
    'PRAGMA application_id = 1',
    /changed user_version/,
  ],
] as const) {
  test(`allOrNothing rejects ${name}`, async t => {
    const scene = await play(ACCOUNTS, entry, later);
    t.after(() => scene.close());
    await assert.rejects(scene.revert({ allOrNothing: true }), { code: 'CONFIGURATION', message, committed: false });
    assert.deepEqual(await scene.rows('SELECT cents FROM account WHERE id = 1'), ['70']);
  });
}

for (const [kind, claim] of [
  ['new', "INSERT INTO dqlite_once VALUES ('new', 2)"],
  ['reused', 'UPDATE dqlite_once SET expires = 2'],
] as const) {
  test(`allOrNothing reverts an entry whose ${kind} idempotency key has expired`, async t => {
    const keys = "CREATE TABLE dqlite_once (key PRIMARY KEY, expires); INSERT INTO dqlite_once VALUES ('old', 1)";
    const scene = await play(`${ACCOUNTS}; ${keys}`, `${TRANSFER}; ${claim}`, 'DELETE FROM dqlite_once');
    t.after(() => scene.close());
    await scene.revert({ allOrNothing: true });
    assert.deepEqual(await scene.rows('SELECT cents FROM account'), ['100', '100']);
  });
}

test('allOrNothing restores no missing rows without their unique index, and rejects an exact undo', async t => {
  const scene = await UndoScene.play(
    cluster,
    "CREATE TABLE t (id INTEGER PRIMARY KEY, name); CREATE UNIQUE INDEX i ON t (name); INSERT INTO t VALUES (1, 'a'), (2, 'b')",
    "DROP INDEX i; DELETE FROM t; INSERT INTO t VALUES (3, 'b'), (4, 'b')",
  );
  t.after(() => scene.close());
  const options = { tables: ['t'], allOrNothing: true };
  await assert.rejects(scene.undo({ ...options, missing: true }), {
    message: /UNIQUE/,
    hint: /newer rows/,
    committed: false,
  });
  await scene.db.exec('CREATE INDEX i ON t (name)');
  await assert.rejects(scene.undo({ ...options, missing: true }), { message: /index i has another definition/ });
  await assert.rejects(scene.undo(options), { code: 'USAGE' });
  assert.deepEqual(await scene.rows('SELECT id FROM t'), ['3', '4']);
});

test('allOrNothing rolls back missing rows if an index on an expression rejects one of them', async t => {
  const scene = await UndoScene.play(
    cluster,
    "CREATE TABLE t (id INTEGER PRIMARY KEY, name); CREATE UNIQUE INDEX i ON t (lower(name)); INSERT INTO t VALUES (1, 'a'), (2, 'b')",
    "DELETE FROM t; INSERT INTO t VALUES (3, 'B')",
  );
  t.after(() => scene.close());
  const options = { tables: ['t'], missing: true, allOrNothing: true };
  await assert.rejects(scene.undo(options), { message: /would be incomplete.*id 2/, committed: false });
  assert.deepEqual(await scene.rows('SELECT name FROM t'), ['B']);
});

test('revert accounts for writes made between planning and locking, and rereads only their rows under the lock', async t => {
  const { exec, rows } = TransferConnection.prototype;
  let [late, isLocked, rowsRead] = [async (): Promise<unknown> => 0, false, 0];
  t.mock.method(
    TransferConnection.prototype,
    'exec',
    async function (this: TransferConnection, ...args: Parameters<TransferConnection['exec']>) {
      if (args[0] === 'BEGIN IMMEDIATE') await late();
      isLocked = args[0] === 'BEGIN IMMEDIATE' || (isLocked && args[0] !== 'COMMIT' && args[0] !== 'ROLLBACK');
      return exec.apply(this, args);
    },
  );
  t.mock.method(TransferConnection.prototype, 'rows', async function (this: TransferConnection, sql: string) {
    const found = await rows.call(this, sql);
    if (isLocked) rowsRead += found.length;
    return found;
  });
  const setup = `${SHOP}; INSERT INTO customer SELECT i + 2, i, i FROM ${series(5000)}`;
  for (const usesLog of [true, false]) {
    const exact = await UndoScene.play(cluster, setup, 'DELETE FROM customer WHERE id IN (10, 11)');
    if (!usesLog) exact.laterLog = undefined;
    late = () =>
      exact.db.exec("UPDATE customer SET name = 'x' WHERE id = 20; INSERT INTO customer VALUES (11, 9, 9), (0, 0, 0)");
    rowsRead = 0;
    await exact.undo({ tables: ['customer'] });
    assert.ok(rowsRead < 50, `${rowsRead} rows were read under the lock`);
    assert.deepEqual((await exact.preview()).differences, []);

    const child = await play(SHOP, "INSERT INTO customer VALUES (3, 'Alan', 'Rome')");
    if (!usesLog) child.laterLog = undefined;
    late = () => child.db.exec('INSERT INTO invoice VALUES (8, 3)');
    assert.deepEqual(await child.revert(), [
      'customer: some rows are not reverted because rows of invoice refer to them: id 3',
    ]);

    const altered = await play(SHOP, 'DELETE FROM invoice');
    late = () => altered.db.exec('ALTER TABLE invoice ADD COLUMN total NOT NULL');
    await assert.rejects(altered.revert(), /invoice was altered or dropped after entry 9; nothing was changed/);
  }
});

test('revert restores rows that swapped unique values, and skips rows whose old values are in use', async () => {
  const setup =
    "CREATE TABLE t (id TEXT PRIMARY KEY, code UNIQUE); INSERT INTO t VALUES ('a', 1), ('b', 2), ('c', 3), ('d', 4)";
  const entry =
    "UPDATE t SET code = -code; UPDATE t SET code = CASE id WHEN 'a' THEN 2 WHEN 'b' THEN 1 WHEN 'c' THEN 4 ELSE 5 END";
  const scene = await play(setup, entry, "INSERT INTO t VALUES ('e', 3)", 'VACUUM');
  assert.match((await scene.revert()).join(), /^t: .* already in use: id 'c'; id 'd'$/);
  assert.deepEqual(await scene.rows('SELECT * FROM t ORDER BY id'), ['a|1', 'b|2', 'c|4', 'd|5', 'e|3']);
});

test('revert restores rows deleted by a cascade, but attaches no row to a new parent that reuses a key', async () => {
  const cascade = await play(SHOP, 'DELETE FROM customer WHERE id = 2');
  const partial = await cascade.previewRevert({ tables: ['invoice'] });
  assert.match(partial.notes.join('\n'), /parent rows in customer are missing: id 7\nthe entry also changed customer/);
  assert.deepEqual(await cascade.revert(), []);
  assert.deepEqual(await cascade.rows('SELECT name FROM invoice JOIN customer ON customer.id = customer'), ['Grace']);

  const signUp = "INSERT INTO customer VALUES (NULL, 'Alan', 'Rome')";
  const reused = await play(SHOP, 'DELETE FROM customer WHERE id = 2', signUp);
  assert.equal((await reused.revert()).length, 2);
  assert.deepEqual(await reused.rows('SELECT * FROM invoice'), []);

  const replaced = await play(
    SHOP,
    `DELETE FROM customer WHERE id = 2; ${signUp}`,
    'INSERT INTO invoice VALUES (8, 2)',
  );
  assert.match((await replaced.revert()).join(), /new rows with reused keys, and newer rows of invoice refer to them/);
  assert.deepEqual(
    await replaced.rows('SELECT invoice.id, name FROM invoice JOIN customer ON customer.id = customer'),
    ['8|Alan'],
  );
});

test('revert undoes only row changes, not a VACUUM or a notification', async () => {
  const setup =
    'CREATE TABLE t (a); CREATE TABLE dqlite_message (m); CREATE TABLE old (a); INSERT INTO t VALUES (1), (2), (3); DELETE FROM t WHERE a = 1';
  assert.deepEqual((await (await play(setup, 'VACUUM')).previewRevert()).differences, []);
  const scene = await play(setup, 'DROP TABLE old; DELETE FROM t; INSERT INTO dqlite_message VALUES (1)');
  await assert.rejects(scene.revert(), /dropped the table old, and only rows can be reverted; nothing was changed/);
  await assert.rejects(scene.revert({ tables: ['tee'] }), /entry 9 did not change the table "tee"/);
  await scene.revert({ force: true });
  assert.deepEqual(await scene.rows('SELECT a FROM t UNION ALL SELECT m FROM dqlite_message'), ['2', '3', '1']);
});

test('revert warns once if several tables have newer rows that refer to reverted parent rows', async () => {
  const scene = await UndoScene.play(
    cluster,
    `${SHOP}; CREATE TABLE visit (customer REFERENCES customer)`,
    "UPDATE customer SET name = 'x'; INSERT INTO invoice VALUES (8, 2); INSERT INTO visit VALUES (1)",
  );
  assert.deepEqual(await scene.undo({ tables: ['customer'] }), [
    '1 row of invoice and 1 row of visit would refer to changed rows of customer, whose keys may have been reused: invoice (id 8), visit (customer 1)',
  ]);
});

test('revert does not confuse rows after VACUUM has renumbered the rowids of a table without a primary key', async () => {
  const setup = `CREATE TABLE t (name, status); INSERT INTO t VALUES ('x', 0), ('a', 1), ('b', 2), ('c', 3);
    DELETE FROM t WHERE name = 'x'`;
  const updated = await play(setup, 'UPDATE t SET status = 9', 'VACUUM');
  assert.match((await updated.revert({ merge: true })).join(), /^t: .* VACUUM .*: name 'a', .*; name 'c', status 3$/);
  assert.deepEqual(await updated.rows('SELECT * FROM t'), ['a|9', 'b|9', 'c|9']);

  const inserted = await play(setup, "INSERT INTO t VALUES ('d', 4)", 'VACUUM');
  assert.match((await inserted.revert()).join(), /VACUUM .*: name 'd', status 4$/);

  const deleted = await play(setup, "DELETE FROM t WHERE name = 'a'", 'VACUUM');
  assert.deepEqual(await deleted.revert(), []);
  assert.deepEqual(await deleted.rows('SELECT * FROM t ORDER BY name'), ['a|1', 'b|2', 'c|3']);

  const twin = await play(
    'CREATE TABLE t (a); INSERT INTO t VALUES (1), (1)',
    'DELETE FROM t WHERE rowid = 1',
    'VACUUM',
  );
  assert.match((await twin.revert()).join(), /identical rows .*: a 1$/);

  const edited = await play(
    setup,
    'UPDATE t SET status = 9',
    'UPDATE t SET name = upper(name); CREATE TABLE other (a)',
  );
  assert.deepEqual(await edited.revert({ merge: true, trustKeys: true }), []);
  assert.deepEqual(await edited.rows('SELECT * FROM t'), ['A|1', 'B|2', 'C|3']);
});

test('revert keeps a row under its new key if its old key is in use', async () => {
  for (const suffix of ['', 'WITHOUT ROWID']) {
    const scene = await play(
      `CREATE TABLE t (login TEXT PRIMARY KEY, name) ${suffix}; INSERT INTO t VALUES ('a', 'Ada'), ('g', 'Grace')`,
      "UPDATE t SET login = login || '2'",
      "INSERT INTO t VALUES ('a', 'Alan')",
    );
    assert.match((await scene.revert()).join('\n'), /already in use: login 'a'\n.*earlier keys.*: login 'a2'$/);
    assert.deepEqual(await scene.rows('SELECT * FROM t ORDER BY login'), ['a|Alan', 'a2|Ada', 'g|Grace']);
  }
});

const PEOPLE =
  "CREATE TABLE t (id INTEGER PRIMARY KEY, name, v); INSERT INTO t VALUES (1, 'a', 1), (2, 'b', 2), (3, 'c', 3)";

test('revert skips a row whose key was changed while its original key is in use', async () => {
  const scene = await play(PEOPLE, 'UPDATE t SET id = id + 100, v = v + 1', "INSERT INTO t VALUES (1, 'x', 0)");
  assert.match((await scene.revert()).join('\n'), /in use: id 1\n.*earlier keys.*run undo again.*: id 101$/);
  assert.deepEqual(await scene.rows('SELECT * FROM t'), ['1|x|0', '2|b|2', '3|c|3', '101|a|2']);
  await scene.db.exec('UPDATE t SET id = 9 WHERE id = 1');
  assert.deepEqual(await scene.revert(), []);
  assert.deepEqual(await scene.rows('SELECT * FROM t'), ['1|a|1', '2|b|2', '3|c|3', '9|x|0']);
});

test('revert leaves rows with shifted or swapped keys unchanged if one of them cannot be reverted', async () => {
  const swap = 'UPDATE t SET id = -id WHERE id < 3; UPDATE t SET id = 3 + id, v = v + 1 WHERE id < 0';
  const long = `${PEOPLE}; INSERT INTO t SELECT i + 3, i, i FROM ${series(50)}`;
  for (const [setup, entry, later] of [
    [PEOPLE, 'UPDATE t SET id = id - 1', "INSERT INTO t VALUES (3, 'x', 0)"],
    [long, 'UPDATE t SET id = id - 1', "INSERT INTO t VALUES (53, 'x', 0)"],
    [PEOPLE, 'UPDATE t SET id = id - 1, name = upper(name), v = v - 1', "INSERT INTO t VALUES (3, 'x', 0)"],
    [
      PEOPLE,
      "UPDATE OR REPLACE t SET id = 2, v = 2 WHERE id = 1; INSERT INTO t VALUES (1, 'x', 1)",
      'DELETE FROM t WHERE id = 1',
    ],
    [PEOPLE, swap, 'UPDATE t SET v = 0 WHERE id = 1'],
  ] as const) {
    const scene = await play(setup, entry, later);
    const rows = await scene.rows('SELECT * FROM t');
    assert.match((await scene.revert()).join(), /earlier keys/, entry);
    assert.deepEqual(await scene.rows('SELECT * FROM t'), rows, entry);
  }
});

test('revert does not mistake incremented values for shifted keys, and matches rows by key on request', async () => {
  const increment = await play(PEOPLE, 'UPDATE t SET v = v + 1', 'UPDATE t SET v = 0 WHERE id = 3');
  assert.match((await increment.revert()).join(), /^t: [^,]* changed them: id 3$/);
  assert.deepEqual(await increment.rows('SELECT v FROM t'), ['1', '2', '0']);

  const entry = "UPDATE t SET name = 'n', v = 7; INSERT INTO t VALUES (4, 'd', 4); DELETE FROM t WHERE id = 1";
  const mixed = await play(PEOPLE, entry, 'UPDATE t SET v = 0 WHERE id = 3');
  assert.match((await mixed.previewRevert()).notes.join(), /earlier keys.*: id 2; id 4$/);
  await mixed.revert({ trustKeys: true });
  assert.deepEqual(await mixed.rows('SELECT * FROM t'), ['1|a|1', '2|b|2', '3|n|0']);
});

test('revert deletes the copy of a moved row only after restoring the original', async () => {
  const setup = `${PEOPLE}; CREATE TABLE old (json)`;
  const copy = 'INSERT INTO old SELECT json_array(name, v) FROM t WHERE id = 3';
  const move = `${copy}; DELETE FROM t WHERE id = 3`;
  const note = /^old: .* moved from t, .*: json '\["c",3\]'$/m;
  const taken = await play(setup, move, "INSERT INTO t VALUES (3, 'x', 0)");
  assert.match((await taken.revert()).join('\n'), note);
  await taken.revert({ trustKeys: true });
  assert.deepEqual(await taken.rows('SELECT * FROM old'), []);

  const reused = await play(setup, `${move}; INSERT INTO t VALUES (3, 'x', 3)`, 'UPDATE t SET v = 0');
  assert.match((await reused.revert()).join('\n'), note);

  const dropped = await play(setup, `${copy}; DROP TABLE t`);
  assert.match((await dropped.revert({ force: true })).join('\n'), note);

  const partial = await play(setup, move);
  assert.match((await partial.revert({ tables: ['old'] })).join('\n'), note);
  await partial.revert({ tables: ['t'] });
  await partial.revert({ tables: ['old'] });
  assert.deepEqual(await partial.rows('SELECT name FROM t UNION ALL SELECT * FROM old'), ['a', 'b', 'c']);
});

test('revert keeps a row that was moved over a row of another table if it cannot be moved back', async () => {
  const setup = `${PEOPLE}; CREATE TABLE old (id INTEGER PRIMARY KEY, name); INSERT INTO old VALUES (3, 'older')`;
  const move = 'REPLACE INTO old SELECT id, name FROM t WHERE id = 3; DELETE FROM t WHERE id = 3';
  for (const options of [{}, { tables: ['old'] }]) {
    const scene = await play(setup, move, "INSERT INTO t VALUES (3, 'x', 0)");
    assert.match((await scene.revert(options)).join('\n'), /^old: .* moved from t, .*: id 3$/m);
    assert.deepEqual(await scene.rows('SELECT name FROM old'), ['c']);
  }
});

test("revert keeps the copy of an all-numeric row in another table if the entry reused the original row's key", async () => {
  const scene = await play(
    'CREATE TABLE t (x, y); CREATE TABLE old (x, y); INSERT INTO t VALUES (1, 2), (3, 4)',
    'INSERT INTO old SELECT * FROM t; DELETE FROM t; INSERT INTO t VALUES (5, 6), (7, 8)',
    'UPDATE t SET y = 0 WHERE x = 7',
  );
  await scene.revert();
  assert.deepEqual(await scene.rows('SELECT * FROM t UNION ALL SELECT * FROM old'), ['1|2', '7|0', '3|4']);
});

const TICKETS = `CREATE TABLE t (id INTEGER PRIMARY KEY, title, status, day); CREATE TABLE other (a, b);
  INSERT INTO t SELECT i, 'title ' || i, 'open', date('2020-01-01', i || ' days') FROM ${series(20)}`;

test('revert restores the remaining rows of an UPDATE if one of its rows conflicts', async () => {
  const close = "UPDATE t SET status = 'closed'";
  const audit =
    'CREATE TRIGGER audit AFTER UPDATE ON t WHEN new.day BEGIN INSERT INTO other VALUES (old.id, old.status); END';
  for (const [setup, entry] of [
    [`${TICKETS}; ${audit}`, close],
    [TICKETS, `${close}; INSERT INTO other VALUES ('unrelated', 1)`],
    [TICKETS, `${close}; INSERT INTO t (title) VALUES ('new'); DELETE FROM t WHERE id = 1`],
    [TICKETS, "UPDATE t SET day = date(day, '1 day')"],
  ] as const) {
    const scene = await play(setup, entry, "UPDATE t SET status = 'solved', day = NULL WHERE id = 15");
    assert.deepEqual(
      await scene.revert(),
      ['t: some rows are not reverted because later writes changed them: id 15'],
      entry,
    );
    const reverted = "SELECT count(*) FROM t WHERE status = 'open' AND day = date('2020-01-01', id || ' days')";
    assert.deepEqual(await scene.rows(`${reverted} UNION ALL SELECT count(*) FROM other`), ['19', '0'], entry);
  }
});

test('revert undoes a bulk insert even if it has to skip an updated row of another table', async () => {
  const bulk = `INSERT INTO t (title, status) SELECT i, 'open' FROM ${series(30)}`;
  for (const [update, options] of [
    ['UPDATE other SET b = b + 30', {}],
    ["UPDATE other SET a = 'done'", { tables: ['t'] }],
  ] as const) {
    const setup = `${TICKETS}; INSERT INTO other VALUES ('open', 20)`;
    const scene = await play(setup, `${bulk}; ${update}`, 'UPDATE other SET b = b + 1');
    await scene.revert(options);
    assert.deepEqual(await scene.rows('SELECT count(*) FROM t'), ['20'], update);
  }
});

test('revert skips a row whose unique value is still in use by a merged row', async () => {
  const scene = await play(
    "CREATE TABLE t (id INTEGER PRIMARY KEY, code UNIQUE, status); INSERT INTO t VALUES (1, 'a', 0), (2, 'b', 0)",
    'DELETE FROM t WHERE id = 1; UPDATE t SET status = 1',
    "UPDATE t SET code = 'a'",
  );
  assert.match((await scene.revert({ merge: true })).join(), /already in use: id 1$/);
  assert.deepEqual(await scene.rows('SELECT * FROM t'), ['2|a|0']);
});

test('revert restores the rows of a table that the entry rebuilt with the same definition', async () => {
  const scene = await play(
    'CREATE TABLE t (id INTEGER PRIMARY KEY, a); INSERT INTO t VALUES (1, 1), (2, NULL)',
    'CREATE TABLE new (id INTEGER PRIMARY KEY, a); INSERT INTO new SELECT * FROM t WHERE a; DROP TABLE t; ALTER TABLE new RENAME TO t',
  );
  assert.deepEqual(await scene.revert(), []);
  assert.deepEqual(await scene.rows('SELECT * FROM t'), ['1|1', '2|null']);
});

test('a forced revert that skips a table keeps foreign keys intact', async () => {
  const entry = "CREATE TABLE new (a); INSERT INTO customer VALUES (3, 'Alan', 'Rome')";
  const scene = await play(SHOP, entry, 'INSERT INTO invoice VALUES (8, 3)');
  assert.match((await scene.revert({ force: true })).join(), /rows of invoice refer to them: id 3/);
  await scene.assertSound();
});

test('revert does not release a distributed lock that was acquired in the reverted entry', async () => {
  const setup = 'CREATE TABLE t (a); CREATE TABLE dqlite_lock (name TEXT PRIMARY KEY, owner, renewals) WITHOUT ROWID';
  const scene = await play(setup, "INSERT INTO t VALUES (1); INSERT INTO dqlite_lock VALUES ('job', 'x', 0)");
  assert.deepEqual(await scene.revert(), []);
  assert.deepEqual(await scene.rows('SELECT a FROM t UNION ALL SELECT name FROM dqlite_lock'), ['job']);
});

test('revert fails with a relevant hint if a partial index rejects a row', async () => {
  const setup = 'CREATE TABLE t (id INTEGER PRIMARY KEY, a); CREATE UNIQUE INDEX one ON t (a) WHERE a > 0';
  const scene = await play(`${setup}; INSERT INTO t VALUES (1, 1)`, 'DELETE FROM t', 'INSERT INTO t VALUES (2, 1)');
  await assert.rejects(scene.revert(), { committed: false, hint: /^change or delete the newer rows/ });
});

test('the preview warns that an entry can be shared, and names the rows that a revert would delete', async () => {
  const scene = await play(SHOP, "BEGIN; UPDATE customer SET city = 'Rome'; INSERT INTO invoice VALUES (8, 1); COMMIT");
  const { warnings, notes } = await scene.previewRevert();
  assert.deepEqual([warnings.length, notes], [2, []]);
  assert.equal(warnings[0], SHARED_ENTRY);
  assert.match(warnings[1]!, /^invoice: these rows will be deleted, .*: id 8$/);
  assert.equal((await scene.previewRevert({ tables: ['customer'] })).warnings.length, 1);
});

test('one-row writes of the shell, the console and undo share no entry with a busy application', async t => {
  const { dqliteNode } = new CommandLine(t);
  const { servers } = cluster;
  const db = await cluster.client('busy');
  await db.exec('CREATE TABLE setting (value); CREATE TABLE visit (n); INSERT INTO setting VALUES (0)');
  const token = await db.token();
  const watching = (async () => {
    const found = [];
    for await (const { changes } of db.changes({ after: token, signal: AbortSignal.timeout(60_000) })) {
      const tables = changes.map(({ table }) => table);
      if (tables.includes('setting') && found.push(tables) === 3) break;
    }
    return found;
  })();
  const state = { isDone: false };
  const writers = Array.from({ length: 8 }, async () => {
    while (!state.isDone) await db.transaction(tx => tx.exec('INSERT INTO visit VALUES (1)'));
  });
  try {
    await dqliteNode('sql', '-s', servers[0]!, 'busy', 'INSERT INTO setting VALUES (1)');
    const body = JSON.stringify({ sql: 'INSERT INTO setting VALUES (2)', changes: true });
    await ask(cluster.members[0]!.node.httpAddress!, '/busy/rows', { method: 'POST', body });
    await dqliteNode('undo', '-s', servers[0]!, 'busy', '--entry', `${entryOf(token)}`, '--yes');
  } finally {
    state.isDone = true;
    await Promise.all(writers);
  }
  assert.deepEqual(await watching, [['setting'], ['setting'], ['setting']]);
});
