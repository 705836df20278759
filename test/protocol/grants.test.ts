/**
 * GRANT, HOLD, REPLAY, CHANGES and GRANT_REPORT with invalid fields and in invalid orders (design rules, "Lock grants"). The valid
 * requests come from a real client. A COMMIT must never succeed after one of them was rejected.
 */

import assert from 'node:assert/strict';
import { after, before, mock, test } from 'node:test';
import { SQL_RUNTIME } from '../../src/base/host/index.ts';
import { encodeUtf8 } from '../../src/base/lib/bytes.ts';
import { SeededRandom } from '../../src/base/lib/random.ts';
import { Session } from '../../src/core/engine/index.ts';
import { PAGE_SIZE } from '../../src/core/pages/index.ts';
import { decodeRequest, EXTENSION_ID, feature, GRANT_LIMITS, requestType } from '../../src/protocol/wire/index.ts';
import type { ChangesRequest, GrantResponse, ReplayRequest, WireRequest } from '../../src/protocol/wire/index.ts';
import { encoded, Failure, fails, message, parameters, requests, words } from '../support/client/connection.ts';
import type { Connection } from '../support/client/connection.ts';
import { NODE_ID, TestNode } from '../support/cluster/node.ts';
import { Placements } from '../support/cluster/placements.ts';
import { repetitions } from '../support/gate.ts';
import { freePort } from '../support/ports.ts';
import { seeds } from '../support/seeds.ts';
import { until } from '../support/wait.ts';

const DATABASE = 'app.db';
const [MISUSE, ABORT_ROLLBACK] = [21, 516];
const MEMBER_FEATURES = (feature.transactions | feature.readEvidence) >>> 0;
const GRANT = { kind: 'grant', member: NODE_ID, writer: 1n, sequence: 1, runtime: SQL_RUNTIME } as const;
const HOLD = { kind: 'hold', waitsForCommit: 0 } as const;
const COMMIT = requests.execSql('COMMIT');
const HUGE = Number.MAX_SAFE_INTEGER;

let node: TestNode;
let owner: Connection;
/** A transaction that inserts the rows 1 and 2 into the empty table, as statements and as pages. */
let first: ReplayRequest, second: ReplayRequest, shipped: ChangesRequest;

/** The node reuses the memory of a request. */
function copyOf<Request extends WireRequest>(request: Request): Request {
  const bytes = encoded(request);
  return decodeRequest(bytes[4]!, bytes[5]!, bytes.subarray(8)) as Request;
}

before(async () => {
  const address = `127.0.0.1:${await freePort()}`;
  node = await TestNode.start({ address, bind: address });
  owner = await node.connect(DATABASE);
  await owner.exec('CREATE TABLE t (v)');
  const placements = new Placements(node.node);
  await using db = await node.node.connect(DATABASE);
  const { recordGrantedWrite, shipPages } = Session.prototype;
  mock.method(Session.prototype, 'recordGrantedWrite', function (this: Session, request: ReplayRequest) {
    [first, second] = [second, copyOf(request)];
    recordGrantedWrite.call(this, request);
  });
  mock.method(Session.prototype, 'shipPages', function (this: Session, request: ChangesRequest, index: number) {
    shipped = copyOf(request);
    shipPages.call(this, request, index);
  });
  for (const [placement, last] of [
    ['local', 'SELECT 1'],
    ['moved statement', 'PRAGMA user_version'],
  ] as const) {
    await placements.expect(placement, async () => {
      await db.transaction(async tx => {
        for (const v of [1, 2]) await tx.exec('INSERT INTO t VALUES (?)', [v]);
        await tx.query(last);
      });
      await takeRows();
    });
  }
  mock.restoreAll();
});

after(() => node.close());

async function takeRows(): Promise<unknown[]> {
  const rows = (await owner.query('SELECT v FROM t')).flat();
  await owner.exec('DELETE FROM t');
  return rows;
}

async function member(database = DATABASE, features = MEMBER_FEATURES): Promise<Connection> {
  const connection = await node.raw();
  await connection.call(requests.client(EXTENSION_ID, features));
  await connection.open(database);
  return connection;
}

const grantOf = async (connection: Connection, fields = {}): Promise<GrantResponse> =>
  (await connection.call({ ...GRANT, ...fields })) as GrantResponse;

const isAccepted = (response: Promise<unknown>): Promise<boolean> =>
  response.then(
    () => true,
    (error: unknown) => (error instanceof Failure ? false : Promise.reject(error)),
  );

/** `changes` is the valid CHANGES for the grant. */
type Script = (changes: ChangesRequest, grant: GrantResponse) => readonly WireRequest[];

/** Pipelines the requests and a COMMIT under a grant. Returns which of them were accepted, and the committed rows. */
async function play(script: Script): Promise<{ accepted: boolean[]; rows: unknown[] }> {
  const connection = await member();
  const grant = await grantOf(connection);
  assert.equal(grant.declined, '');
  const all = [...script({ ...shipped, base: grant.index }, grant), COMMIT];
  const accepted = await Promise.all(all.map(request => isAccepted(connection.call(request))));
  connection.close();
  await until(() => node.database(DATABASE).lock.owner === undefined, 'the lock is free');
  assert.deepEqual(await owner.query('PRAGMA integrity_check'), [['ok']]);
  return { accepted, rows: await takeRows() };
}

const withSql = (sql: string): ReplayRequest => ({ ...second, sql: encodeUtf8(sql) });
const page = (number: number | bigint): Buffer => Buffer.concat([words(number), shipped.pages.subarray(-PAGE_SIZE)]);
const withPages = (changes: ChangesRequest, ...parts: Uint8Array[]): ChangesRequest => ({
  ...changes,
  pages: Buffer.concat([changes.pages, ...parts]),
});
const report = (fields: object): WireRequest => ({
  kind: 'grantReport',
  json: JSON.stringify({ placements: {}, texts: [], samples: [], ...fields }),
});

const VALID: Record<string, Script> = {
  pages: changes => [HOLD, { ...HOLD, waitsForCommit: 1 }, changes],
  'a replay': () => [first, HOLD, second],
  'a replay that a PREPARE starts': () => [first, second, requests.prepare('SELECT 1')],
  'a replay and a further write': () => [first, requests.execSql('INSERT INTO t VALUES (2)')],
};

for (const [name, script] of Object.entries(VALID)) {
  test(`a granted transaction commits with ${name}`, async () => {
    const { accepted, rows } = await play(script);
    assert.deepEqual([accepted.includes(false), rows], [false, [1, 2]]);
  });
}

/** The last request of each is invalid. */
const INVALID: Record<string, Script> = {
  'CHANGES without a base': changes => [{ ...changes, base: undefined }],
  'CHANGES with a base before the grant': (changes, { index }) => [{ ...changes, base: index - 1 }],
  'CHANGES with a base that is not committed': (changes, { commitIndex }) => [{ ...changes, base: commitIndex + 1000 }],
  'CHANGES for another database id': changes => [{ ...changes, database: 1 }],
  'CHANGES with pages but no size': changes => [{ ...changes, size: 0 }],
  'CHANGES with a size but no pages': changes => [{ ...changes, pages: new Uint8Array() }],
  'CHANGES with a huge size': changes => [{ ...changes, size: HUGE }],
  'CHANGES that lacks a new page': changes => [{ ...changes, size: changes.size + 1 }],
  'CHANGES with a size below its pages': changes => [{ ...changes, size: 1 }],
  'CHANGES with a page beyond its size': changes => [{ ...changes, pages: page(3) }],
  'CHANGES with the same page twice': changes => [withPages(changes, page(2))],
  'CHANGES with page 0': changes => [withPages(changes, page(0))],
  'CHANGES with a page number above 32 bits': changes => [{ ...changes, pages: page(2n ** 32n + 2n) }],
  'CHANGES with an invalid database header': changes => [{ ...changes, pages: page(1) }],
  'CHANGES that ends inside a page': changes => [withPages(changes, words(2, 0))],
  'CHANGES with an unknown option': changes => [withPages(changes, words(2n ** 40n))],
  'CHANGES with too many changed rows': changes => [{ ...changes, changes: HUGE }],
  'CHANGES with too large a total': changes => [{ ...changes, totalChanges: HUGE }],
  'a second CHANGES': changes => [changes, changes],
  'CHANGES after REPLAY': changes => [first, changes],
  'CHANGES after a write': changes => [requests.execSql('INSERT INTO t VALUES (1)'), changes],
  'REPLAY after CHANGES': changes => [changes, first],
  'REPLAY after a statement': () => [first, requests.querySql('SELECT 1'), second],
  'HOLD after CHANGES': changes => [changes, HOLD],
  'HOLD with an unknown flag': () => [first, { ...HOLD, waitsForCommit: 2 }],
  'a second GRANT': () => [first, GRANT],
  'REPLAY with an unknown flag': () => [first, { ...second, isQuery: 2 }],
  'REPLAY with the digest of an error': () => [first, { ...second, resultDigest: '19 constraint failed' }],
  'REPLAY with a long digest': () => [first, { ...second, changesDigest: '1'.repeat(65) }],
  'REPLAY with too many changed rows': () => [first, { ...second, changes: HUGE }],
  'REPLAY with too large a total': () => [first, { ...second, totalChanges: HUGE }],
  'REPLAY with long SQL': () => [first, withSql(`INSERT INTO t VALUES (?)${' '.repeat(GRANT_LIMITS.sqlBytes)}`)],
  'REPLAY with large values': () => [
    first,
    { ...second, parameters: parameters([new Uint8Array(GRANT_LIMITS.recordBytes)]) },
  ],
  ...Object.fromEntries(
    ['', 'COMMIT', 'ROLLBACK', 'SELECT 1', 'DROP TABLE t', 'PRAGMA delete_database', 'VACUUM'].map(sql => [
      `REPLAY of "${sql}"`,
      () => [first, withSql(sql)],
    ]),
  ),
};

for (const [name, script] of Object.entries(INVALID)) {
  test(`rejects ${name}, and then the COMMIT`, async () => {
    const { accepted, rows } = await play(script);
    assert.deepEqual([accepted, rows], [accepted.map((_, i) => i < accepted.length - 2), []]);
  });
}

test('valid requests after a rejection do not revive the transaction', async () => {
  const scripts: Script[] = [
    changes => [{ ...changes, base: undefined }, changes],
    changes => [{ ...changes, size: 0 }, first, second],
    changes => [{ ...changes, size: 0 }, requests.execSql('INSERT INTO t VALUES (1)')],
    changes => [{ ...first, isQuery: 2 }, changes],
    () => [{ ...first, isQuery: 2 }, second],
    () => [first, { ...second, isQuery: 2 }, requests.execSql('INSERT INTO t VALUES (3)')],
  ];
  for (const script of scripts) {
    const { accepted, rows } = await play(script);
    assert.deepEqual([accepted.at(-1), rows], [false, []], String(script));
  }
});

/** The leader notices these only when it replays them. */
const DIFFERING: Record<string, () => ReplayRequest> = {
  'another result': () => ({ ...second, resultDigest: '2' }),
  'other changed rows': () => ({ ...second, changesDigest: first.changesDigest }),
  'another rowid': () => ({ ...second, lastInsertId: 7n }),
  'other parameters': () => ({ ...second, parameters: parameters([3]) }),
  'a syntax error': () => withSql('INSERT INTO'),
  'a missing savepoint': () => withSql('RELEASE missing'),
  'an edit of the schema': () => withSql('DELETE FROM sqlite_schema'),
  'a time that SQLite cannot represent': () => ({ ...withSql('INSERT INTO t SELECT date()'), wallMs: HUGE }),
};

for (const [name, request] of Object.entries(DIFFERING)) {
  test(`a replay with ${name} aborts the transaction`, async () => {
    for (const next of [[], [requests.querySql('SELECT 1')], [requests.prepare('SELECT 1')]]) {
      const { accepted, rows } = await play(() => [first, request(), ...next]);
      assert.deepEqual([accepted.at(-1), rows], [false, []]);
    }
  });
}

test('a COMMIT in the tail of a replayed statement does not run', async () => {
  const { rows } = await play(() => [first, withSql('INSERT INTO t VALUES (?); COMMIT'), requests.execSql('ROLLBACK')]);
  assert.deepEqual(rows, []);
});

test('a REPLAY with an unknown schema aborts the transaction', async () => {
  const connection = await member();
  await grantOf(connection);
  await connection.call(first);
  connection.write(message(requestType.replay, encoded(second).subarray(8), { schema: 2 }));
  await fails(connection.response(), 1, 'unrecognized schema version');
  await fails(connection.call(COMMIT), ABORT_ROLLBACK, /unrecognized schema version/);
  assert.deepEqual(await takeRows(), []);
});

test('HOLD and REPLAY require a grant, and all four requests an open database', async () => {
  const connection = await member();
  for (const request of [HOLD, first]) await fails(connection.call(request), MISUSE, /must follow GRANT/);
  await connection.exec('BEGIN IMMEDIATE');
  await fails(connection.call(GRANT), MISUSE, /not allowed inside a transaction/);
  for (const request of [HOLD, first]) await fails(connection.call(request), MISUSE, /must follow GRANT/);
  await connection.exec('ROLLBACK');
  const unopened = await node.raw();
  await unopened.call(requests.client(EXTENSION_ID, MEMBER_FEATURES));
  for (const request of [GRANT, HOLD, first, report({})]) await fails(unopened.call(request), 12, /no database opened/);
});

test('a client without the features of a member gets no grant', async () => {
  for (const connection of [await node.connect(DATABASE), await member(DATABASE, feature.transactions)]) {
    for (const request of [GRANT, HOLD, first, report({})])
      await fails(connection.call(request), MISUSE, /only a member/);
  }
  assert.equal(node.database(DATABASE).lock.owner, undefined);
});

test('a declined GRANT has no pages, and begins an ordinary transaction', async () => {
  for (const [reason, fields, database] of [
    ['version', { runtime: 'another' }, DATABASE],
    ['no-replica', { member: 99n }, DATABASE],
    ['empty', {}, 'empty.db'],
  ] as const) {
    const connection = await member(database);
    const { declined, pages } = await grantOf(connection, fields);
    assert.deepEqual([declined, pages.length], [reason, 0]);
    await fails(connection.call(first), MISUSE, /must follow GRANT/);
    await connection.exec('ROLLBACK');
  }
});

test('rejects a malformed GRANT_REPORT, and counts nothing of it', async () => {
  const connection = await member();
  const sample = [0, 0, 0, 0, 0, 0, 0, 0, 0];
  const valid = { placements: { local: 1 }, texts: ['SELECT ?'], samples: sample };
  const counted = node.engine.placements.get('local') ?? 0;
  const malformed = [
    ...[null, 1, { local: -1 }, { local: 0.5 }, { local: '1' }].map(placements => ({ placements })),
    ...[null, 'text', [1], [], ['x'.repeat(3 * GRANT_LIMITS.sqlBytes)]].map(texts => ({ texts })),
    ...[null, {}, [0], sample.with(0, 1), sample.with(3, -1), sample.with(4, 1e300)].map(samples => ({ samples })),
    { samples: Array.from({ length: 20_001 }, () => sample).flat() },
  ].map(fields => report({ ...valid, ...fields }));
  for (const json of ['', 'null', '[]', '{', '7']) malformed.push({ kind: 'grantReport', json });
  for (const request of malformed) await fails(connection.call(request), MISUSE, /malformed/);
  await connection.call(report({ ...valid, placements: { local: 1, 'of a later version': 1 } }));
  assert.equal(node.engine.placements.get('local'), counted + 1);
});

test('random sequences of valid and invalid requests commit all of their writes or none', async () => {
  const invalid = Object.values(INVALID);
  const neutral = [HOLD, report({}), requests.querySql('SELECT 1'), requests.prepare('SELECT 1'), requests.leader];
  for (const seed of seeds(repetitions(500, { gate: 60 }))) {
    const random = new SeededRandom(seed);
    let isWrite: boolean[] = [];
    const { accepted, rows } = await play((changes, grant) => {
      const all: WireRequest[] = random.chance(0.5) ? [changes] : [first, second];
      for (let left = random.below(4); left > 0; left--) {
        const extra = random.chance(0.7) ? random.pick(neutral) : random.pick(invalid)(changes, grant).at(-1)!;
        // These two are invalid only in some places, and would make another transaction elsewhere.
        if (extra !== first && extra !== second) all.splice(random.below(all.length + 1), 0, extra);
      }
      isWrite = all.map(({ kind }) => kind === 'changes' || kind === 'replay');
      return all;
    });
    const isCommitted = accepted.at(-1)!;
    assert.deepEqual(rows, isCommitted ? [1, 2] : [], `SEED=${seed}`);
    assert.ok(!isCommitted || isWrite.every((is, i) => !is || accepted[i]), `SEED=${seed}: a write was rejected`);
  }
});
