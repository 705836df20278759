/** Database permissions, and what happens to a client's work when its permission is revoked. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { historyLimitOf, NODE_IDENTITY, type PermissionLevel } from '../../../src/core/engine/index.ts';
import type { WireRequest } from '../../../src/protocol/wire/index.ts';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import { requests } from '../../support/client/connection.ts';
import { copySnapshot, EngineWorld, type EngineClient, type Outcome } from '../../support/engine/engine-world.ts';
import * as sql from '../../support/engine/interleaving-sql.ts';
import { FIRST_SEED } from '../../support/seeds.ts';

const key = (digit: string): string => `key:${digit.repeat(64)}`;
const [ANN, BOB] = [key('a'), key('b')];
const NO_RIGHT = 3;
const STATEMENTS_AT_RANDOM = 2000;

function ask(world: EngineWorld, client: EngineClient, request: WireRequest): Outcome {
  client.send(request);
  world.settle();
  return client.take();
}

/** Sends RIGHTS. */
async function change(world: EngineWorld, fields: object, user?: string): Promise<Outcome> {
  const client = world.client(user);
  client.send({ kind: 'rights', change: JSON.stringify(fields) });
  for (; client.answers.length === 0; await setImmediate()) world.settle();
  return client.take();
}

async function grant(world: EngineWorld, client: string, right: PermissionLevel, database?: string): Promise<void> {
  assert.equal((await change(world, { kind: 'grant', client, right, database })).kind, 'other');
}

/** Returns a world in which `x` has a table and permissions are enforced. */
async function limited(): Promise<EngineWorld> {
  const world = await EngineWorld.create();
  const owner = world.connect('x');
  assert.equal(
    world.exec(owner, 'CREATE TABLE t (a); CREATE TABLE u (a); CREATE INDEX present ON t (a); INSERT INTO t VALUES (1)')
      .kind,
    'result',
  );
  owner.close();
  assert.equal((await change(world, { kind: 'enforce', isOn: true })).kind, 'other');
  return world;
}

const isRefused = (answer: Outcome): boolean => answer.kind === 'failure' && answer.code === NO_RIGHT;

/** Statements, each with the permission that it requires. */
const STATEMENTS: readonly (readonly [PermissionLevel, string])[] = [
  ['read', 'SELECT a FROM t'],
  ['read', 'PRAGMA table_info(t)'],
  ['read', 'BEGIN; SELECT 1 FROM t LIMIT 0; COMMIT'],
  ['read', 'CREATE TEMP TABLE own (a); INSERT INTO own SELECT a FROM t; DROP TABLE own'],
  ['write', 'INSERT INTO t VALUES (2)'],
  ['write', '/* ; */ ;; WITH s AS (SELECT 3) INSERT INTO t SELECT * FROM s'],
  ['write', 'UPDATE t SET a = 4 WHERE a = 3'],
  ['write', 'REPLACE INTO t VALUES (5)'],
  ['write', 'DELETE FROM t WHERE a = 5'],
  ['write', 'BEGIN IMMEDIATE; COMMIT'],
  ['write', 'SAVEPOINT s; INSERT INTO t VALUES (6); RELEASE s'],
  ['owner', 'CREATE TABLE v (a)'],
  ['owner', 'ALTER TABLE u ADD b'],
  ['owner', 'CREATE INDEX i ON t (a)'],
  ['owner', 'CREATE TRIGGER g AFTER INSERT ON t BEGIN DELETE FROM u; END'],
  ['owner', 'CREATE VIRTUAL TABLE f USING fts5(a)'],
  ['owner', 'CREATE TEMP TRIGGER k AFTER INSERT ON t BEGIN INSERT INTO u VALUES (7); END'],
  ['owner', 'DROP TABLE v'],
  ['owner', 'REINDEX'],
  ['owner', 'ANALYZE'],
  ['owner', 'VACUUM'],
  ['owner', 'PRAGMA user_version = 5'],
  ['owner', 'PRAGMA optimize'],
  ['owner', 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT'],
];

test('each statement requires its permission, and each permission includes the lower ones', async () => {
  const order: readonly PermissionLevel[] = ['read', 'write', 'owner', 'admin'];
  for (const right of order) {
    const world = await limited();
    await grant(world, ANN, right, right === 'admin' ? undefined : 'x');
    for (const [needed, sql] of STATEMENTS) {
      // As an owner, first create the object that the statement refers to.
      if (sql === 'DROP TABLE v') world.exec(world.connect('x'), 'CREATE TABLE IF NOT EXISTS v (a)');
      const client = world.connect('x', ANN);
      const answer = world.exec(client, sql);
      const isRead = answer.kind === 'failure' && answer.message.startsWith('rows yielded');
      const expected = order.indexOf(right) < order.indexOf(needed) ? 'refused' : 'done';
      const outcome = isRefused(answer) ? 'refused' : answer.kind === 'result' || isRead ? 'done' : answer;
      assert.deepEqual(outcome, expected, `${right}: ${sql}`);
      client.close();
      world.settle();
    }
    world.close();
  }
});

test('a client without permissions cannot open, dump or administer a database, and wildcard grants are honored', async () => {
  const world = await limited();
  const requestsOfAll: WireRequest[] = [
    requests.open('x'),
    requests.open('new'),
    requests.open('dqlite-node-rights'),
    { kind: 'dump', name: new TextEncoder().encode('x') },
    { kind: 'add', id: 9n, address: 'a:1' },
    { kind: 'assign', id: 9n, role: 0 },
    { kind: 'remove', id: 9n },
    { kind: 'transfer', id: 9n },
    { kind: 'weight', weight: 1n },
    { kind: 'found', isQuestion: 0 },
    { kind: 'rights', change: '' },
    { kind: 'rights', change: JSON.stringify({ kind: 'grant', client: ANN, right: 'admin' }) },
  ];
  await grant(world, BOB, 'owner');
  await grant(world, BOB, 'owner', 'x');
  for (const request of requestsOfAll) {
    assert.ok(isRefused(ask(world, world.client(ANN), request)), `${request.kind} without rights`);
    if (!['open', 'dump'].includes(request.kind)) {
      assert.ok(isRefused(ask(world, world.client(BOB), request)), `${request.kind} by an owner`);
    }
  }
  assert.deepEqual([...world.engine.databases.keys()].sort(), ['dqlite-node-rights', 'x'], 'nothing was created');
  world.exec(world.connect('new', BOB), 'CREATE TABLE t (a)');
  await grant(world, 'everybody', 'read', 'x');
  assert.deepEqual(world.query(world.connect('x', ANN), 'SELECT a FROM t'), [[1]]);
  assert.ok(isRefused(ask(world, world.client(ANN), requests.open('new'))));
  world.close();
});

test('only administrators can read the permissions database, and no client can write it', async () => {
  const world = await limited();
  await grant(world, ANN, 'admin');
  for (const user of [ANN, undefined]) {
    const client = world.connect('dqlite-node-rights', user);
    assert.deepEqual(world.query(client, 'SELECT client, database, level FROM grants'), [[ANN, '', 'admin']]);
    for (const sql of [
      'DELETE FROM grants',
      'DROP TABLE enforced',
      'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT',
    ]) {
      assert.ok(isRefused(world.exec(client, sql)), sql);
    }
  }
  world.close();
});

test('a revocation rejects statements that were prepared earlier, and rolls back an open transaction', async () => {
  const world = await limited();
  await grant(world, ANN, 'write', 'x');
  const [prepared, inTransaction, other] = [world.connect('x', ANN), world.connect('x', ANN), world.connect('x')];
  const insert = ask(world, prepared, requests.prepare('INSERT INTO t VALUES (?)'));
  assert.ok(insert.kind === 'other' && insert.statement !== undefined);
  assert.equal(ask(world, prepared, requests.exec(insert.statement, 2)).kind, 'result');
  world.exec(inTransaction, 'BEGIN IMMEDIATE; INSERT INTO t VALUES (3)');
  // This waits for the lock while the permission is revoked.
  prepared.send(requests.exec(insert.statement, 4));
  other.exec('INSERT INTO t VALUES (5)');
  world.settle();
  await grant(world, ANN, 'read', 'x');
  world.settle();
  assert.ok(isRefused(prepared.take()));
  assert.equal(other.take().kind, 'result', 'the lock is free');
  assert.ok(isRefused(ask(world, prepared, requests.exec(insert.statement, 6))));
  const commit = world.exec(inTransaction, 'COMMIT');
  assert.ok(
    commit.kind === 'failure' && /was rolled back: this client's permissions/.test(commit.message),
    JSON.stringify(commit),
  );
  assert.equal(world.exec(inTransaction, 'ROLLBACK').kind, 'result');
  assert.deepEqual(world.query(inTransaction, 'SELECT a FROM t'), [[1], [2], [5]]);
  world.close();
});

test('a client that loses its last permission gets no more rows and must reopen the database', async () => {
  const world = await limited();
  await grant(world, ANN, 'read', 'x');
  const [reader, idle, transaction] = [world.connect('x', ANN), world.connect('x', ANN), world.connect('x', ANN)];
  world.exec(transaction, 'BEGIN');
  assert.deepEqual(world.query(transaction, 'SELECT a FROM t'), [[1]]);
  reader.pendingBytes = 1e6; // reads nothing after the first piece
  reader.query('WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 1e5) SELECT n FROM c');
  world.settle();
  assert.equal(reader.answers.length, 0);
  assert.equal((await change(world, { kind: 'revoke', client: ANN, database: 'x' })).kind, 'other');
  world.settle();
  reader.drain();
  world.settle();
  assert.ok(isRefused(reader.take()));
  for (const client of [reader, idle, transaction]) {
    for (const text of ['SELECT a FROM t', 'ROLLBACK']) {
      client.query(text);
      world.settle();
      assert.ok(isRefused(client.take()), text);
    }
    assert.ok(isRefused(ask(world, client, requests.open('x'))));
  }
  assert.equal(world.database('x').sessions.size, 0);
  world.close();
});

test("each write in a commit group is checked against its own client's permissions", async () => {
  const world = await limited();
  await grant(world, ANN, 'write', 'x');
  await grant(world, BOB, 'read', 'x');
  const [ann, bob] = [world.connect('x', ANN), world.connect('x', BOB)];
  ann.exec('INSERT INTO t VALUES (2)');
  bob.exec('INSERT INTO t VALUES (2)');
  world.settle();
  assert.equal(ann.take().kind, 'result');
  assert.ok(isRefused(bob.take()));
  assert.deepEqual(world.query(bob, 'SELECT a FROM t'), [[1], [2]]);
  world.close();
});

test('an administrator cannot revoke its own admin permission, and invalid changes have no effect', async () => {
  const world = await EngineWorld.create();
  const enforce = { kind: 'enforce', isOn: true };
  const messageOf = (answer: Outcome): string => (answer.kind === 'failure' ? answer.message : answer.kind);
  assert.match(messageOf(await change(world, enforce, ANN)), /you would no longer be able to administer the cluster/);
  await grant(world, ANN, 'admin');
  assert.equal((await change(world, enforce, ANN)).kind, 'other');
  for (const loss of [
    { kind: 'revoke', client: ANN },
    { kind: 'grant', client: ANN, right: 'owner' },
  ]) {
    assert.match(messageOf(await change(world, loss, ANN)), /you would no longer be able to administer/);
  }
  assert.equal((await change(world, { kind: 'grant', client: ANN, right: 'owner', database: 'x' }, ANN)).kind, 'other');
  const wrong: readonly [object, RegExp][] = [
    [{ kind: 'grant', client: 'Ann', right: 'read' }, /the client must be "key:"/],
    [{ kind: 'grant', client: 'member', right: 'read' }, /the client must be "key:"/],
    [{ kind: 'grant', client: BOB, right: 'fly' }, /the permission must be one of read, write, owner, admin/],
    [{ kind: 'grant', client: BOB, right: 'admin', database: 'x' }, /applies to the whole cluster/],
    [
      { kind: 'grant', client: BOB, right: 'read', database: 'dqlite-node-rights' },
      /only administrators can access it/,
    ],
    [{ kind: 'grant', client: BOB, right: 'read', database: 'x\0' }, /invalid database name/],
    [
      { kind: 'grant', client: BOB, right: 'read', name: "'); DROP TABLE grants; --\n" },
      /a client name can have at most/,
    ],
    [{ kind: 'revoke', client: BOB }, /does not have that permission/],
    [{ kind: 'enforce' }, /the request must grant|the client must be/],
  ];
  for (const [fields, message] of wrong) assert.match(messageOf(await change(world, fields)), message);
  const name = "O'Hara'); DROP TABLE grants; --";
  assert.equal(
    (await change(world, { kind: 'grant', client: BOB, right: 'read', database: "x'y", name })).kind,
    'other',
  );
  const { isOn, grants } = world.engine.permissions.state;
  assert.deepEqual([isOn, grants.length], [true, 3]);
  assert.deepEqual(
    grants.find(({ client }) => client === BOB),
    { client: BOB, name, database: "x'y", right: 'read' },
  );
  world.close();
});

test('a grant limits its client before permissions are on, also after a revocation, until they are turned off', async () => {
  const world = await EngineWorld.create();
  const mayWrite = (user: string, name = 'x'): boolean => !world.engine.permissions.refusal(user, name, 'write');
  world.exec(world.connect('x'), 'CREATE TABLE t (a)');
  const open = world.connect('x', ANN);
  const before = world.engine.permissions.fingerprintOf(ANN);
  for (const client of [ANN, 'shared', 'everybody']) await grant(world, client, 'read', 'x');
  assert.ok(isRefused(world.exec(open, 'DELETE FROM t')));
  assert.deepEqual(world.query(open, 'SELECT a FROM t'), []);
  assert.notEqual(world.engine.permissions.fingerprintOf(ANN), before);
  assert.deepEqual(
    [mayWrite(ANN, 'other'), ...[BOB, 'shared', 'everybody'].map(user => mayWrite(user))],
    [false, true, true, true],
  );
  await change(world, { kind: 'revoke', client: ANN });
  assert.equal(mayWrite(ANN), false);
  assert.ok(isRefused(await change(world, { kind: 'enforce', isOn: false }, ANN)));
  await change(world, { kind: 'enforce', isOn: false });
  assert.equal(mayWrite(ANN), true);
  world.close();
});

test('a grant that an earlier version has stored limits its client only once it is changed', async () => {
  const world = await EngineWorld.create();
  await grant(world, ANN, 'read', 'x');
  assert.equal(world.exec(world.connect('dqlite-node-rights', NODE_IDENTITY), 'DROP TABLE limited').kind, 'result');
  await grant(world, ANN, 'read', 'x');
  assert.ok(world.engine.permissions.mayAdminister(ANN));
  await grant(world, ANN, 'write', 'x');
  assert.ok(!world.engine.permissions.mayAdminister(ANN));
  world.close();
});

test('a client cannot lock itself out with a grant or a revocation while permissions are off', async () => {
  const world = await EngineWorld.create();
  assert.ok(isRefused(await change(world, { kind: 'grant', client: ANN, right: 'read' }, ANN)));
  assert.equal((await change(world, { kind: 'grant', client: ANN, right: 'admin' }, ANN)).kind, 'other');
  assert.ok(isRefused(await change(world, { kind: 'revoke', client: ANN }, ANN)));
  assert.ok(world.engine.permissions.mayAdminister(ANN));
  world.close();
});

test('followers load permissions from the log and snapshots, and admit only members if the permissions are unreadable', async () => {
  const [leader, follower] = [await limited(), await EngineWorld.following()];
  await grant(leader, ANN, 'read', 'x');
  follower.follow(leader);
  assert.deepEqual(follower.engine.permissions.state, leader.engine.permissions.state);
  assert.equal(follower.engine.permissions.refusal(ANN, 'x', 'read'), undefined);
  assert.ok(follower.engine.permissions.refusal(BOB, 'x', 'read') !== undefined);

  const other = await EngineWorld.following();
  const installer = other.engine.beginInstall();
  copySnapshot(leader, installer);
  other.engine.snapshotInstalled(installer);
  assert.deepEqual(other.engine.permissions.state, leader.engine.permissions.state);
  other.close();

  // A leader of an older version lets any client write to that database.
  const old = leader.connect('dqlite-node-rights');
  leader.engine.permissions.levelOf = () => 4;
  for (const { sessions } of leader.engine.databases.values())
    for (const session of sessions) session.permissionsChanged();
  leader.exec(old, 'DROP TABLE grants');
  follower.follow(leader);
  assert.deepEqual(follower.errors.splice(0), ['the rights of clients cannot be read: only members may do anything']);
  assert.ok(follower.engine.permissions.refusal(ANN, 'x', 'read') !== undefined);
  assert.equal(follower.engine.permissions.refusal('member', 'x', 'owner'), undefined);
  leader.errors.length = 0;
  follower.close();
  leader.close();
});

test('a client with read permission cannot change the database, and one with write permission changes only rows', async () => {
  const random = new SeededRandom(FIRST_SEED);
  const texts = [sql.change, sql.definition, sql.query, sql.returning, sql.setting];
  const others = [
    'BEGIN',
    'BEGIN IMMEDIATE',
    'COMMIT',
    'ROLLBACK',
    'SAVEPOINT s',
    'RELEASE s',
    'PRAGMA delete_database',
  ];
  const world = await EngineWorld.create();
  const first = world.connect('x');
  world.exec(first, sql.SCHEMA);
  first.close();
  await change(world, { kind: 'enforce', isOn: true });
  await grant(world, ANN, 'read', 'x');
  await grant(world, BOB, 'write', 'x');
  const { store } = world.database('x');
  /** What only owners may change: the schema, and the header fields from the schema cookie on. */
  const ofOwners = (): unknown => {
    const page = store.firstPage(store.committed);
    const owner = world.connect('x');
    const definitions = world.query(owner, 'SELECT type, name, tbl_name, sql FROM sqlite_schema');
    owner.close();
    return [definitions, Buffer.from(page.subarray(40, 92)).toString('hex')];
  };
  const before = ofOwners();
  let writes = 0;
  for (const user of [ANN, BOB]) {
    let client = world.connect('x', user);
    const { newest } = store;
    for (let i = 0; i < STATEMENTS_AT_RANDOM; i++) {
      if (random.chance(0.02)) {
        client.close();
        client = world.connect('x', user);
      }
      const text = random.chance(0.2) ? random.pick(others) : random.pick(texts)(random);
      if (random.chance(0.5)) client.query(text);
      else client.exec(text);
      world.settle();
      const answer = client.take();
      if (user === BOB && answer.kind === 'result' && answer.changes > 0) writes++;
      if (user === ANN) assert.equal(store.newest, newest, `a reader has changed something with ${text}`);
    }
    client.close();
    world.settle();
    assert.deepEqual(ofOwners(), before, `what ${user === ANN ? 'a reader' : 'a writer'} has left`);
  }
  assert.ok(writes > 0, 'the writer could write');
  world.close();
});

test('a grant that an earlier version has stored keeps all history, even if it is granted again', async () => {
  const world = await limited();
  const stored = `DROP TABLE grant_indexes; REPLACE INTO grants VALUES ('${ANN}', 'x', 'owner', '')`;
  assert.equal(world.exec(world.connect('dqlite-node-rights', NODE_IDENTITY), stored).kind, 'result');
  assert.equal(historyLimitOf(world.engine, ANN, 'x', 'owner'), undefined);
  for (const client of [ANN, BOB]) await grant(world, client, 'owner', 'x');
  assert.equal(historyLimitOf(world.engine, ANN, 'x', 'owner'), undefined);
  assert.notEqual(historyLimitOf(world.engine, BOB, 'x', 'owner'), undefined);
  world.close();
});

const DELETE = 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT';
const grantsOf = ({ engine }: EngineWorld): string[] =>
  engine.permissions.state.grants.map(({ client, database }) => `${client} ${database}`);

test('a deletion ends the grants on the name before anyone can create it again', async () => {
  const world = await limited();
  await grant(world, ANN, 'owner', 'x');
  await grant(world, ANN, 'owner', 'unused');
  await grant(world, BOB, 'read');
  assert.equal(world.exec(world.connect('unused', ANN), DELETE).kind, 'result');
  const [owner, waiting, next] = [world.connect('x', ANN), world.connect('x', ANN), world.connect('x')];
  world.exec(owner, 'BEGIN IMMEDIATE; PRAGMA delete_database');
  waiting.exec('CREATE TABLE planted (a)');
  next.exec('CREATE TABLE secret (a)');
  world.settle();
  assert.equal(world.exec(owner, 'COMMIT').kind, 'result');
  assert.ok(isRefused(waiting.take()));
  assert.equal(next.take().kind, 'result');
  assert.deepEqual(world.query(next, 'SELECT name FROM sqlite_schema'), [['secret']]);
  assert.deepEqual(grantsOf(world), [`${ANN} unused`, `${BOB} `]);
  world.close();
});

test('a deletion commits only after its grants are marked, so that the next leader can end them', async () => {
  const world = await limited();
  await grant(world, ANN, 'read', 'x');
  const marked: (readonly string[])[] = [];
  world.database('x').changes.listen({ committed: () => marked.push(world.engine.permissions.suspended.markedKeys) });
  assert.equal(world.exec(world.connect('x'), DELETE).kind, 'result');
  assert.deepEqual(marked, [['x']]);
  world.close();
});

test('the script that deletes a database cannot create it again with the same grant', async () => {
  const world = await limited();
  await grant(world, ANN, 'owner', 'x');
  assert.ok(isRefused(world.exec(world.connect('x', ANN), `${DELETE}; CREATE TABLE t (a)`)));
  assert.equal(world.engine.catalog.exists('x'), false);
  world.close();
});

test('a frozen name keeps its grants until it is unfrozen, and then only those that were made after the deletion', async () => {
  const world = await limited();
  for (const client of [ANN, BOB]) await grant(world, client, 'owner', 'x');
  for (const kind of ['freeze', 'deleteFrozen'])
    assert.equal((await change(world, { kind, frozen: 'x' })).kind, 'other');
  const write = world.exec(world.connect('x', ANN), 'CREATE TABLE t (a)');
  assert.ok(write.kind === 'failure' && /is frozen/.test(write.message));
  await grant(world, BOB, 'owner', 'x');
  await change(world, { kind: 'unfreeze', frozen: 'x' });
  assert.deepEqual(grantsOf(world), [`${BOB} x`]);
  world.close();
});

test('the grants of a deleted database can be restored only for it, and not after the next deletion', async () => {
  const world = await limited();
  const recreate = (): void =>
    assert.equal(world.exec(world.connect('x'), `${DELETE}; CREATE TABLE t (a)`).kind, 'result');
  const restore = async (entry: number): Promise<string[]> => {
    assert.equal((await change(world, { kind: 'restoreGrants', database: 'x', entry })).kind, 'other');
    return grantsOf(world);
  };
  const first = world.engine.appliedIndex;
  recreate();
  const second = world.engine.appliedIndex;
  await grant(world, ANN, 'owner', 'x');
  recreate();
  assert.deepEqual([await restore(first), await restore(world.engine.appliedIndex)], [[], []]);
  assert.deepEqual(await restore(second), [`${ANN} x`]);
  recreate();
  recreate();
  assert.deepEqual(await restore(second), []);
  world.close();
});
