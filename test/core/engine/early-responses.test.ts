/** Lock holders on top of uncommitted versions (design rules, "Early responses" and "Shared commits"). */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { SQLITE_IOERR_LEADERSHIP_LOST, SQLITE_IOERR_NOT_LEADER } from '../../../src/base/lib/sqlite-codes.ts';
import { requests } from '../../support/client/connection.ts';
import { EngineWorld, HOLD_MS, type EngineClient } from '../../support/engine/engine-world.ts';

const NAME = 'x';
const SCHEMA = `
  CREATE TABLE t (id INTEGER PRIMARY KEY, n UNIQUE);
  CREATE TABLE other (id INTEGER PRIMARY KEY, n);
  CREATE TABLE child (id INTEGER PRIMARY KEY, parent REFERENCES t);
  CREATE TABLE source (n);
  CREATE TABLE counted (id INTEGER PRIMARY KEY AUTOINCREMENT, n UNIQUE);
  CREATE TABLE stamped (id INTEGER PRIMARY KEY, at DEFAULT (unixepoch('subsec')), token DEFAULT (random()));
  CREATE TABLE guarded (id INTEGER PRIMARY KEY, n);
  CREATE TRIGGER guard BEFORE INSERT ON guarded BEGIN SELECT new.id; END;
  CREATE TRIGGER copy AFTER INSERT ON source BEGIN INSERT INTO other (n) SELECT n FROM t WHERE id = 1; END;
  CREATE VIRTUAL TABLE words USING fts5 (text);
  CREATE VIRTUAL TABLE boxes USING rtree (id, low, high);
  INSERT INTO t VALUES (1, 10), (2, 20), (3, 30);
  INSERT INTO other VALUES (1, 0)`;
const UPDATE = 'UPDATE t SET n = 11 WHERE id = 1';
const INSERT = 'INSERT INTO t (n) VALUES (40)';
const RETURNING = 'INSERT INTO t (n) VALUES (50) RETURNING id';
const upsert = (n: number): string => `INSERT INTO t (n) VALUES (${n}) ON CONFLICT DO UPDATE SET n = n RETURNING id`;
const READ = 'SELECT n FROM t WHERE id = 1';

async function start(t: TestContext): Promise<EngineWorld> {
  const world = await EngineWorld.create();
  t.after(() => world.close());
  assert.equal(world.exec(world.connect(NAME), SCHEMA).kind, 'result');
  return world;
}

/** Returns a client that has run `setup`, and then got the lock on top of the uncommitted `write`. */
function holderAfter(world: EngineWorld, write: string, setup = ''): EngineClient {
  const holder = world.connect(NAME);
  world.exec(holder, setup);
  world.connect(NAME).exec(write);
  holder.exec('BEGIN IMMEDIATE');
  holder.take();
  return holder;
}

function send(client: EngineClient, sql: string): void {
  if (/^(?:SELECT|PRAGMA)|RETURNING/.test(sql)) client.query(sql);
  else client.exec(sql);
}

/** The uncommitted write, the statements that are answered early, and then one that must wait. */
const CASES: Record<string, { write: string; early: string[]; waits: string; setup?: string }> = {
  'other pages': { write: UPDATE, early: ['SELECT * FROM other', 'UPDATE other SET n = 1 RETURNING n'], waits: READ },
  'other rows of the same page': {
    write: UPDATE,
    early: ['SELECT n FROM t WHERE id = 2', 'UPDATE t SET n = 21 WHERE id = 2', 'SELECT n FROM t WHERE id = 2'],
    waits: READ,
  },
  'a blind write to the same row': { write: UPDATE, early: ['UPDATE t SET n = n + 1 WHERE id = 1'], waits: READ },
  'a row count': { write: UPDATE, early: [], waits: 'DELETE FROM t WHERE n = 11' },
  'a violation': { write: UPDATE, early: [], waits: 'INSERT INTO t (n) VALUES (11)' },
  'a violation of the committed version': { write: UPDATE, early: [], waits: 'INSERT INTO t (n) VALUES (10)' },
  'a foreign key': { write: INSERT, early: [], waits: 'INSERT INTO child (parent) VALUES (4)' },
  'a copied value': { write: UPDATE, early: [`UPDATE other SET n = (${READ})`], waits: 'SELECT n FROM other' },
  'a trigger': { write: UPDATE, early: ['INSERT INTO source VALUES (1)'], waits: 'SELECT n FROM other' },
  'a copy in a temporary table': {
    write: UPDATE,
    setup:
      'CREATE TEMP TABLE mine (n); CREATE TEMP TRIGGER c AFTER UPDATE ON other BEGIN DELETE FROM t WHERE n = 11; END',
    early: ['SELECT * FROM other'],
    waits: 'UPDATE other SET n = 1',
  },
  'the schema': { write: 'ALTER TABLE other ADD m', early: [], waits: 'SELECT * FROM other' },
  'the header': { write: 'PRAGMA user_version = 1', early: [READ], waits: 'PRAGMA user_version' },
  'the size': {
    write: 'INSERT INTO source VALUES (zeroblob(9000))',
    early: [READ],
    waits: 'SELECT * FROM pragma_page_count',
  },
  'the counters': { write: UPDATE, early: [], waits: 'SELECT last_insert_rowid(), changes(), total_changes()' },
  'a full-text table': { write: "INSERT INTO words VALUES ('a')", early: [], waits: "SELECT * FROM words('a')" },
  'an R-Tree': { write: 'INSERT INTO boxes VALUES (1, 1, 2)', early: [READ], waits: 'SELECT * FROM boxes' },
  'a savepoint': {
    write: UPDATE,
    early: ['SAVEPOINT s', 'UPDATE t SET n = 12 WHERE id = 1', READ],
    waits: 'ROLLBACK TO s',
  },
  'a skipped rowid': {
    write: INSERT,
    early: ['INSERT INTO t (n) VALUES (50)', 'INSERT INTO t (n) VALUES (60)'],
    waits: 'SELECT count(*) FROM t WHERE id = 4',
  },
  'a large gap in the rowids': { write: 'INSERT INTO t VALUES (5000, 0)', early: [], waits: INSERT },
  'the header, read by a join': {
    write: 'PRAGMA user_version = 7',
    early: [],
    waits: 'SELECT 1 FROM pragma_user_version JOIN (SELECT 7 AS user_version) USING (user_version)',
  },
  'a reused rowid': { write: 'DELETE FROM t WHERE id = 3', early: [], waits: INSERT },
  'a rowid from a table': { write: UPDATE, early: [], waits: `INSERT INTO other (id) VALUES ((${READ}))` },
  'a rowid that a conflict selects': {
    write: 'UPDATE t SET id = 0 WHERE id = 3',
    early: [],
    waits: 'INSERT OR IGNORE INTO t (id) VALUES (0), (3)',
  },
  'a returned rowid and its child rows': {
    write: INSERT,
    early: [
      RETURNING,
      'INSERT INTO child (parent) VALUES (5) RETURNING *',
      'SELECT * FROM t JOIN child ON parent = t.id',
    ],
    waits: 'SELECT count(*) FROM t',
  },
  'the rowids of several rows': {
    write: INSERT,
    early: ['INSERT INTO t VALUES (NULL, 50), (NULL, 60) RETURNING id', 'SELECT * FROM t WHERE id > 4'],
    waits: 'SELECT * FROM t WHERE id > 3',
  },
  'a gap of 256 rowids': { write: 'INSERT INTO t VALUES (259, 0)', early: [RETURNING], waits: 'SELECT * FROM t' },
  'a gap of 257 rowids': { write: 'INSERT INTO t VALUES (260, 0)', early: [], waits: RETURNING },
  'an AUTOINCREMENT counter': {
    write: 'INSERT INTO counted (n) VALUES (1)',
    early: ['INSERT INTO counted (n) VALUES (2) RETURNING id', 'SELECT * FROM counted WHERE id = 2'],
    waits: 'SELECT * FROM counted',
  },
  'a large gap in an AUTOINCREMENT counter': {
    write: 'INSERT INTO counted VALUES (300, 1)',
    early: [],
    waits: 'INSERT INTO counted (n) VALUES (2) RETURNING id',
  },
  'a rowid that a BEFORE trigger could see': {
    write: 'INSERT INTO guarded (n) VALUES (1)',
    early: ['INSERT INTO guarded (n) VALUES (2)'],
    waits: 'INSERT INTO guarded (n) VALUES (3) RETURNING id',
  },
  'an explicit rowid that is taken': { write: INSERT, early: [], waits: 'INSERT OR IGNORE INTO t VALUES (4, 50)' },
  'an ignored row': { write: INSERT, early: [], waits: 'INSERT OR IGNORE INTO t (n) VALUES (40), (50)' },
  'an upsert': {
    write: INSERT,
    early: [upsert(50), upsert(10)],
    waits: upsert(40),
  },
  'an upsert after a nearby rowid in another table': {
    write: INSERT,
    early: ['INSERT INTO other VALUES (5, 0)'],
    waits: upsert(40),
  },
  'a large gap behind ignored rows': {
    write: 'INSERT INTO t VALUES (261, 0)',
    early: [],
    waits: 'INSERT OR IGNORE INTO t (n) VALUES (10), (20), (50) RETURNING id',
  },
  ...Object.fromEntries(
    ['NOTHING', 'UPDATE SET n = n'].map(action => [
      `a large gap in an AUTOINCREMENT counter, after DO ${action}`,
      {
        setup: 'INSERT INTO counted VALUES (1, 1)',
        write: 'INSERT INTO counted VALUES (400, 0)',
        early: ['INSERT INTO other VALUES (250, 0)', `INSERT INTO counted (n) VALUES (1) ON CONFLICT DO ${action}`],
        waits: 'INSERT INTO counted (n) VALUES (2) RETURNING id',
      },
    ]),
  ),
  'a count in RETURNING': {
    write: INSERT,
    early: [],
    waits: 'INSERT INTO t (n) VALUES (50) RETURNING id, (SELECT count(*) FROM t)',
  },
  'a script': { write: UPDATE, early: [], waits: 'DELETE FROM t WHERE n = 11; DELETE FROM source' },
  'a COMMIT without changes': { write: UPDATE, early: ['SELECT * FROM other'], waits: 'COMMIT' },
};

for (const [what, { write, early, waits, setup }] of Object.entries(CASES)) {
  test(`a response precedes an earlier write's commit only if it cannot depend on that write: ${what}`, async t => {
    const world = await start(t);
    const holder = holderAfter(world, write, setup);
    for (const sql of early) {
      send(holder, sql);
      assert.equal(holder.answers.length, 1, sql);
      assert.notEqual(holder.take().kind, 'failure', sql);
    }
    send(holder, waits);
    world.turn();
    assert.deepEqual(holder.answers, []);
    world.settle();
    holder.take();
  });
}

test('a transaction is answered early for up to 64 writes', async t => {
  const world = await start(t);
  const holder = holderAfter(world, INSERT);
  for (let id = 5; id < 5 + 64; id++) {
    holder.query(`INSERT INTO t (n) VALUES (${-id}) RETURNING id`);
    assert.deepEqual(holder.take(), { kind: 'rows', columns: ['id'], rows: [[id]] });
  }
  holder.query(RETURNING);
  world.turn();
  assert.deepEqual(holder.answers, []);
});

test('a write with the time and a random value is answered early, also when it is compared later', async t => {
  const world = await start(t);
  const holder = holderAfter(world, UPDATE);
  // This passes the page test, so the shadow connection repeats it only for the read.
  holder.query('INSERT INTO stamped (id) VALUES (NULL) RETURNING at, token');
  const inserted = holder.take();
  world.clock.pass(5);
  holder.query('SELECT at, token FROM stamped, t WHERE t.id = 2');
  assert.deepEqual(holder.take(), inserted);
  holder.query('INSERT INTO t (n) VALUES (random()) RETURNING n');
  assert.equal(holder.take().kind, 'rows');
});

test('a page cached by an earlier transaction is not mistaken for a committed page', async t => {
  const world = await start(t);
  const holder = holderAfter(world, UPDATE);
  for (const sql of ['SELECT n FROM t WHERE id = 2', 'ROLLBACK', 'BEGIN IMMEDIATE']) {
    send(holder, sql);
    holder.take();
  }
  holder.query(READ);
  assert.deepEqual(holder.answers, []);
});

test("a deferred transaction's first write is answered before earlier writes commit, and later reads wait for them", async t => {
  const world = await start(t);
  const [holder, reader] = [world.connect(NAME), world.connect(NAME)];
  world.connect(NAME).exec(UPDATE);
  for (const sql of ['BEGIN', 'UPDATE other SET n = 1']) {
    holder.exec(sql);
    assert.equal(holder.take().kind, 'result');
  }
  reader.query(READ);
  assert.deepEqual(reader.answers, []);
});

test('PREPARE is answered before earlier writes commit, unless they changed the schema', async t => {
  for (const [write, answers] of [
    [UPDATE, 1],
    ['CREATE TABLE u (n)', 0],
  ] as const) {
    const holder = holderAfter(await start(t), write);
    holder.send(requests.prepare(READ));
    assert.equal(holder.answers.length, answers);
  }
});

test('a response that does not wait for earlier commits still waits for leadership confirmation', async t => {
  const world = await start(t);
  world.lease = false;
  const holder = holderAfter(world, UPDATE);
  holder.query('SELECT * FROM other');
  assert.deepEqual(holder.answers, []);
  world.confirm(true);
  assert.equal(holder.take().kind, 'rows');
});

test('a long read moves to a runner thread even if its transaction was answered before earlier writes committed', async t => {
  const world = await EngineWorld.withRunners({ maxFastMs: 10, maxStepMs: 50 });
  t.after(() => world.close());
  world.exec(world.connect(NAME), SCHEMA);
  const holder = holderAfter(world, UPDATE);
  holder.query('SELECT * FROM other');
  holder.take();
  const start = t.mock.method(world.engine.readRunners!, 'start');
  holder.query('SELECT zeroblob(1000) FROM t, t, t, t, t, t, t');
  await world.until(() => holder.answers.length > 0);
  assert.equal(holder.take().kind, 'rows');
  assert.equal(start.mock.callCount(), 1);
});

for (const [what, before] of [
  ['while it is checked against an uncommitted write', undefined],
  ['after a write', 'UPDATE other SET n = 1'],
  ['on the shadow connection that reads committed data', 'UPDATE t SET n = 21 WHERE id = 2'],
] as const) {
  test(`a scan whose page reads are slow does not block the main thread ${what}`, async t => {
    const pages = 2000;
    const world = await EngineWorld.withWriters({ maxFastWriteMs: 20 });
    t.after(() => world.close());
    const rows = `WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${pages}) SELECT * FROM n`;
    const big = `CREATE TABLE big (b); INSERT INTO big SELECT zeroblob(3000) FROM (${rows})`;
    const first = world.connect(NAME);
    first.exec(`${SCHEMA}; ${big}`);
    await world.until(() => first.answers.length > 0);
    const holder = holderAfter(world, UPDATE);
    const reader = before === undefined ? world.connect(NAME) : holder;
    if (before !== undefined) {
      holder.exec(before);
      holder.take();
    }
    // Each page takes 1 ms. The holder's shadow connection is the one that reads the committed version.
    const { store } = world.database(NAME);
    const read = store.read.bind(store);
    let slowReads = 0;
    const slow = t.mock.method(store, 'read', (...values: Parameters<typeof read>) => {
      if (what.includes('shadow') && values[1] !== store.committed) return read(...values);
      slowReads++;
      world.clock.nowMs++;
      read(...values);
      return true;
    });
    reader.query('SELECT count(*) FROM big');
    slow.mock.restore();
    assert.ok(slowReads > 0 && slowReads < pages / 4, `${slowReads} slow reads`);
    world.settle();
    await world.until(() => reader.answers.length > 0);
    assert.deepEqual(reader.take(), { kind: 'rows', columns: ['count(*)'], rows: [[pages]] });
  });
}

/** Queues transactions behind an uncommitted write that is already proposed. */
function queue(world: EngineWorld, count: number): EngineClient[] {
  world.connect(NAME).exec(UPDATE);
  world.turn();
  const clients = world.connectMany(NAME, count);
  for (const client of clients) client.exec('BEGIN IMMEDIATE');
  return clients;
}

function runTurn(world: EngineWorld, client: EngineClient): void {
  client.take();
  client.exec('INSERT INTO source VALUES (1)');
  assert.equal(client.take().kind, 'result');
  client.exec('COMMIT');
  world.turn();
}

/** Twelve transactions, of which the first three have sent COMMIT. The log is idle. */
async function withHeldAppend(t: TestContext): Promise<{ world: EngineWorld; clients: EngineClient[] }> {
  const world = await start(t);
  const clients = queue(world, 12);
  runTurn(world, clients[0]!);
  world.commit();
  for (const client of clients.slice(1, 3)) runTurn(world, client);
  assert.equal(world.proposed.length, 0);
  return { world, clients };
}

test('transactions that hold the write lock one after another share one log entry', async t => {
  const { world, clients } = await withHeldAppend(t);
  for (const client of clients.slice(3, 8)) runTurn(world, client);
  assert.equal(world.proposed.length, 1);
  world.commit();
  for (const client of clients.slice(0, 8)) assert.equal(client.take().kind, 'result');
});

const ENDS_OF_HOLD: Record<string, (world: EngineWorld, holder: EngineClient) => void> = {
  'its delay expires': world => world.clock.pass(HOLD_MS),
  'the lock holder waits for it': (_, holder) => holder.query('SELECT count(*) FROM source'),
  'a read waits for it': world => world.connect(NAME).query('SELECT count(*) FROM source'),
  'another database has a write': world => world.connect('y').exec('CREATE TABLE t (n)'),
};

for (const [what, act] of Object.entries(ENDS_OF_HOLD)) {
  test(`a postponed log entry is proposed when ${what}`, async t => {
    const { world, clients } = await withHeldAppend(t);
    act(world, clients[3]!);
    world.turn();
    world.commit();
    assert.equal(clients[2]!.take().kind, 'result');
  });
}

test('a leader change fails all transactions whose writes are uncommitted, and discards their rows', async t => {
  const world = await start(t);
  const clients = queue(world, 3);
  for (const client of clients) runTurn(world, client);
  world.loseLeadership();
  for (const client of clients) {
    const answer = client.take();
    const codes = [SQLITE_IOERR_NOT_LEADER, SQLITE_IOERR_LEADERSHIP_LOST];
    assert.ok(answer.kind === 'failure' && codes.includes(answer.code));
  }
  world.lead();
  assert.deepEqual(world.query(world.connect(NAME), 'SELECT count(*) FROM source'), [[0]]);
});
