/** Long writes on a real node, with real threads. */

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { connect, DqliteError, type Client } from '../../../src/client/index.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { TIMED_PATHS } from '../../support/cluster/timing.ts';
import { within } from '../../support/wait.ts';

const ENDLESS = 'WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s)';
/** Neither statement terminates. The first keeps changing pages, and the second never returns a row. */
const WRITES = [
  `${ENDLESS} INSERT INTO t (n) SELECT n % 10 FROM s`,
  `${ENDLESS} DELETE FROM t WHERE id = (SELECT max(n) FROM s)`,
];

let server: TestNode;
let db: Client;
let other: Client;

before(async () => {
  server = await TestNode.start({ engine: { ...TIMED_PATHS, maxStatementMs: 0, maxStepMs: 60_000 } });
  const servers = [server.address];
  db = await connect({ servers, database: 'a' });
  other = await connect({ servers, database: 'b' });
  await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, n); INSERT INTO t VALUES (1, 1)');
  await other.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, n)');
});

after(async () => {
  await db.close();
  await other.close();
  await server.close();
});

const failureOf = (work: Promise<unknown>): Promise<DqliteError> =>
  work.then(
    () => assert.fail('it succeeded'),
    (error: unknown) => {
      assert.ok(error instanceof DqliteError, String(error));
      return error;
    },
  );

test('other clients are served during a long write, until its client cancels it', async () => {
  for (const sql of WRITES) {
    const controller = new AbortController();
    let isOver = false;
    const failure = failureOf(db.exec(sql, [], { signal: controller.signal })).finally(() => (isOver = true));
    for (let served = 0; served < 3; served++) {
      await other.exec('INSERT INTO t (n) VALUES (1)');
      assert.deepEqual(await db.query('SELECT count(*) AS rows FROM t'), [{ rows: 1 }]);
      assert.equal(isOver, false, 'it has no end');
    }
    controller.abort();
    const { code, committed } = await within(failure, sql);
    assert.deepEqual([code, committed], ['ABORTED', false]);
    assert.equal((await db.exec('UPDATE t SET n = n + 1')).rowsAffected, 1);
  }
});

test('a long write is aborted after maxStatementMs and changes nothing', async () => {
  Object.assign(server.engine.options, { maxStatementMs: 300 });
  for (const sql of WRITES) {
    const { message, committed } = await within(failureOf(db.exec(sql)), sql);
    assert.match(message, /maxStatementMs/);
    assert.equal(committed, false);
  }
  assert.deepEqual(await db.query('SELECT * FROM t'), [{ id: 1, n: 3 }]);
});
