/** Transactions that run in the application's thread, in simulated time (design rules, "Lock grants"). */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { DqliteError, type Client } from '../../../src/client/index.ts';
import { CompiledStatement } from '../../../src/core/sqlite/statement.ts';
import type { SqlStatement } from '../../../src/core/sqlite/index.ts';
import type { Member } from '../cluster-world.ts';
import { COMMITTED, REPLAYED, watchMovedTransactions } from '../moved-transactions.ts';
import { recover } from '../recover.ts';
import { DATABASE, DISK_MS, GrantWorld, IDLE_TIMEOUT_MS, LATENCY_MS, valueOf } from './world.ts';

const ROUND_TRIP_MS = 2 * LATENCY_MS;
const STALL_MS = 300;
const INCREMENT = 'UPDATE a SET n = n + 1';
const INCREMENT_BOTH = 'BEGIN; UPDATE a SET n = n + 1; UPDATE b SET n = n + 1; COMMIT';

const isKnownFailure = (error: unknown): boolean => error instanceof DqliteError && error.committed !== 'unknown';

/** Adds 1 to `a`, and resolves with the value that the transaction has read. */
const increment = (db: Client): Promise<number> =>
  db.transaction(async tx => {
    const n = await valueOf(tx, 'a');
    await tx.exec('UPDATE a SET n = ?', [n + 1]);
    return n;
  });

test("a follower's transaction of 20 statements takes one round trip more than a single write", () =>
  GrantWorld.run(async world => {
    const db = await world.embedded();
    const [, writeMs] = await world.timed(() => db.exec(INCREMENT));
    await world.sleep(100);
    const [, transactionMs] = await world.timed(() =>
      db.transaction(async tx => {
        for (let i = 0; i < 20; i++) await tx.exec(INCREMENT);
      }),
    );
    assert.deepEqual([world.takePlacements(), await valueOf(db, 'a')], [['local'], 21]);
    assert.ok(
      transactionMs < writeMs + ROUND_TRIP_MS + 5 * DISK_MS,
      `${transactionMs} ms, and ${writeMs} ms for a write`,
    );
  }));

// --- Uncommitted pages --------------------------------------------------------------------------------------------

/** An uncommitted write, a statement whose response would reveal it, and that response once the write is committed. */
const REVEALING: Readonly<Record<string, readonly [write: string, statement: string, rows: number[][]]>> = {
  'an inserted row': ['INSERT INTO a VALUES (7)', 'SELECT n FROM a WHERE n = 7', [[7]]],
  'an updated row': ['UPDATE a SET n = 7', 'SELECT n FROM a', [[7]]],
  'a deleted row': ['DELETE FROM a', 'SELECT n FROM a', []],
  'a count': ['INSERT INTO a VALUES (7)', 'SELECT count(*) FROM a', [[2]]],
  'a value that a write returns': ['UPDATE a SET n = 7', 'UPDATE b SET n = (SELECT n FROM a) RETURNING n', [[7]]],
  'the number of changed rows': ['INSERT INTO a VALUES (7)', 'UPDATE a SET n = 8 RETURNING 1', [[1], [1]]],
  'a new table': ['CREATE TABLE c AS SELECT 7 AS n', 'SELECT n FROM c', [[7]]],
};

for (const [what, [write, statement, expected]] of Object.entries(REVEALING)) {
  test(`a transaction sees ${what} only when it is committed`, () =>
    GrantWorld.run(async world => {
      const db = await world.embedded();
      const resume = world.stallCommits();
      const written = world.outside.exec(write).then(() => {});
      await world.sleep(20);
      world.scheduler.schedule(STALL_MS, resume);
      const startMs = world.scheduler.nowMs;
      await db.transaction(async tx => {
        const rows = await tx.query(statement, [], { rows: 'array' });
        assert.ok(world.scheduler.nowMs - startMs >= STALL_MS, 'the response came before the commit');
        assert.deepEqual([...rows], expected);
      });
      await written;
      if (!write.startsWith('CREATE')) assert.deepEqual(world.takePlacements(), ['local']);
    }));
}

for (const [what, write] of Object.entries({
  statement: INCREMENT,
  grant: `BEGIN; ${INCREMENT}; CREATE TABLE c (n); COMMIT`,
})) {
  test(`an operator can abort a transaction whose ${what} waits for a commit`, () =>
    GrantWorld.run(async world => {
      const db = await world.embedded();
      const resume = world.stallCommits();
      const written = world.outside.exec(write).then(() => {});
      await world.sleep(20);
      const aborted = assert.rejects(increment(db), /an operator canceled it/);
      await world.sleep(50);
      world.holder!.cancelWork('an operator canceled it');
      resume();
      await Promise.all([written, aborted]);
      assert.equal(await valueOf(db, 'a'), 1);
    }));
}

test('a statement does not wait for a commit that leaves its rows unchanged', () =>
  GrantWorld.run(async world => {
    const db = await world.embedded();
    const resume = world.stallCommits();
    const written = world.outside.exec('INSERT INTO a VALUES (7)').then(() => {});
    await world.sleep(20);
    await db.transaction(async tx => {
      const [rows, ms] = await world.timed(() => tx.query('SELECT n FROM a WHERE n < 7'));
      assert.deepEqual([rows.length, await valueOf(tx, 'b'), ms], [1, 0, 0]);
      resume();
    });
    await written;
    assert.deepEqual(world.takePlacements(), ['local']);
  }));

test('a transaction does not see an uncommitted row if the leader fails', () =>
  GrantWorld.run(async world => {
    const [leader, db] = [world.leader()!, await world.embedded()];
    world.stallCommits();
    const written = world.outside.exec('UPDATE a SET n = 7').catch(() => {});
    await world.sleep(20);
    let seen: number | undefined;
    const running = db.transaction(async tx => {
      world.scheduler.schedule(50, () => leader.end('kill'));
      seen = await valueOf(tx, 'a');
    });
    await assert.rejects(running, isKnownFailure);
    assert.deepEqual([seen, world.takePlacements()], [undefined, ['moved aborted']]);
    await written;
  }));

test("a read on another connection sees the previous holder's writes", () =>
  GrantWorld.run(async world => {
    const [first, second] = [await world.embedded(world.followers[0]), await world.embedded(world.followers[1])];
    const resume = world.stallCommits();
    const written = increment(first);
    await world.sleep(20);
    await second.transaction(async () => {
      world.scheduler.schedule(STALL_MS, resume);
      assert.deepEqual(await Promise.all([valueOf(second, 'a'), valueOf(world.outside, 'a')]), [1, 1]);
    });
    await written;
    assert.deepEqual(world.takePlacements(), ['local', 'local']);
  }));

test('the leader survives a grant whose uncommitted pages become a backlog before the response', () =>
  GrantWorld.run(
    async world => {
      const db = await world.embedded(world.leader());
      const resume = world.stallCommits();
      const writes = [world.outside.exec(INCREMENT).then(() => {})];
      await world.sleep(20);
      // This write is divided into parts when the log takes it, which is after BEGIN, and before leadership is confirmed.
      writes.push(world.outside.exec('INSERT INTO b VALUES (zeroblob(100000))').then(() => {}));
      await world.sleep(20);
      world.scheduler.schedule(LATENCY_MS, resume);
      assert.equal(await increment(db), 1);
      await Promise.all(writes);
      assert.deepEqual([world.takePlacements(), await valueOf(db, 'a')], [['local'], 2]);
    },
    { divideBytes: 8192 },
  ));

// --- The replica --------------------------------------------------------------------------------------------------

test('the leader runs the transactions of a lagging replica, and only the first one waits for it', () =>
  GrantWorld.run(async world => {
    const member = world.followers[0]!;
    const db = await world.warmUp(world.lasting(member));
    world.cutOff(member);
    await world.outside.exec(INCREMENT);
    await world.sleep(20);
    const [first, firstMs] = await world.timed(() => increment(db));
    const [second, secondMs] = await world.timed(() => increment(db));
    assert.deepEqual([first, second, world.takePlacements()], [1, 2, ['declined lagging', 'declined lagging']]);
    const [, outsideMs] = await world.timed(() => increment(world.outside));
    // The response to GRANT also waits for a confirmation of leadership.
    assert.deepEqual([firstMs - secondMs, secondMs - outsideMs].map(Math.round), [20, ROUND_TRIP_MS]);
    world.network.heal();
    await world.sleep(2000);
    assert.deepEqual([await increment(db), world.takePlacements()], [4, ['local']]);
  }));

/** Each takes the lock from its holder, who is not told. */
const LOSSES: Readonly<Record<string, (world: GrantWorld, holder: Member, tx: Pick<Client, 'query'>) => unknown>> = {
  'the idle timeout': world => world.sleep(2 * IDLE_TIMEOUT_MS),
  'an operator': world => world.holder!.cancelWork('an operator canceled it'),
  'a failover': async (world, holder, tx) => {
    const successor = world.followers.find(member => member !== holder)!;
    world.cluster.transfer(successor.id).catch(() => {});
    // The leader waits 500 ms for open transactions. After this statement, the holder does not contact it for 100 ms.
    await world.sleep(480);
    await tx.query('SELECT 1');
    await world.until(() => successor.node!.isLeader);
  },
};

for (const [cause, loseLock] of Object.entries(LOSSES)) {
  test(`a transaction that has lost its lock through ${cause} does not read the replica's newer pages`, () =>
    GrantWorld.run(async world => {
      const member = world.followers[0]!;
      const db = await world.embedded(member);
      const local = await member.node!.connect(DATABASE, { reads: 'local' });
      const seen: number[] = [];
      const running = db.transaction(async tx => {
        seen.push(await valueOf(tx, 'a'));
        await tx.exec('UPDATE a SET n = 100');
        await loseLock(world, member, tx);
        const other = world.client({ servers: [world.leader()!.address] });
        await other.exec(INCREMENT_BOTH);
        // A new leader announces a commit only with its next entry.
        while ((await valueOf(local, 'b')) === 0) await other.exec('UPDATE b SET n = n + 1');
        seen.push(await valueOf(tx, 'b'));
      });
      await assert.rejects(running, isKnownFailure);
      const placement = cause === 'the idle timeout' ? 'moved aborted' : 'moved replica';
      assert.deepEqual([seen, world.takePlacements(), await valueOf(db, 'a')], [[0], [placement], 1]);
    }));
}

test('a deposed leader does not grant the lock', () =>
  GrantWorld.run(async world => {
    const old = world.leader()!;
    const db = await world.embedded(old);
    const others = world.followers;
    // The suspended leader does not notice that time has passed.
    world.cutOff(old);
    old.host.processor.suspend(20_000);
    await world.until(() => others.some(({ node }) => node!.isLeader));
    await world.client({ servers: others.map(({ address }) => address) }).exec(INCREMENT);
    await world.until(() => !old.host.processor.isPaused);
    assert.ok(old.node!.isLeader, 'the old leader has not stepped down yet');
    world.scheduler.schedule(STALL_MS, () => world.network.heal());
    assert.equal(await db.transaction(tx => valueOf(tx, 'a')), 1);
  }));

test('a client that outlives its node does not use the replica that the node has loaded from its snapshot', () =>
  GrantWorld.run(
    async world => {
      const member = world.followers[0]!;
      const db = await world.warmUp(world.lasting(member));
      for (let n = 0; n < 25; n++) assert.equal(await increment(db), n);
      await world.sleep(100);
      assert.equal(await db.transaction(tx => valueOf(tx, 'a')), 25);
      assert.deepEqual(new Set(world.takePlacements()), new Set(['local']));
      // Without a leader, the node does not apply the entries after its snapshot.
      member.end('kill');
      world.cutOff(member);
      await member.start();
      for (let i = 0; i < 4; i++, await world.sleep(100))
        assert.equal(await db.transaction(tx => valueOf(tx, 'a')), 25);
      assert.equal(world.takePlacements().at(-1), 'declined lagging');
      world.network.heal();
      await world.sleep(5000);
      await world.warmUp(db);
      assert.deepEqual([await increment(db), world.takePlacements()], [25, ['local']]);
    },
    { snapshotThreshold: 20 },
  ));

test('a client that outlives its node reads the new content of log indexes that a recovery has reused', () =>
  GrantWorld.run(async world => {
    const member = world.followers[0]!;
    const db = await world.warmUp(world.lasting(member));
    const restore = member.backUp();
    for (let n = 0; n < 10; n++) assert.equal(await increment(db), n);
    await world.sleep(100);
    assert.equal(await db.transaction(tx => valueOf(tx, 'a')), 10);
    for (const other of world.members) if (other !== member) other.end('kill');
    restore();
    await recover(member);
    await member.start();
    await world.client().exec('UPDATE b SET n = 5');
    await world.warmUp(db);
    for (let n = 0; n < 15; n++) assert.equal(await increment(db), n);
    assert.equal(await db.transaction(tx => valueOf(tx, 'b')), 5);
    assert.deepEqual(new Set(world.takePlacements()), new Set(['local']));
    assert.equal(await world.checkIntegrity(DATABASE), 1);
  }));

// --- Moves --------------------------------------------------------------------------------------------------------

/** Makes `sql` keep the leader's main thread busy: for `stepMs` in each step, and for `checkMs` at each check of the time limit. */
function slowDownOnLeader(t: TestContext, world: GrantWorld, sql: string, { stepMs = 0, checkMs = 0 }): void {
  const { clock, processor } = world.leader()!.host;
  const { sqlite } = world.holder!.client.engine;
  let [busyUntilMs, isStepping] = [0, false];
  const spend = (ms: number): number => (busyUntilMs = Math.max(processor.nowMs, busyUntilMs) + ms);
  clock.monotonicMs = () => spend(isStepping ? checkMs : 0);
  const { step } = CompiledStatement.prototype;
  t.after(() => void (CompiledStatement.prototype.step = step));
  CompiledStatement.prototype.step = function (this: SqlStatement) {
    if (this.connection.sqlite !== sqlite || this.sql !== sql) return step.call(this);
    spend(stepMs);
    queueMicrotask(() => processor.pause(busyUntilMs - processor.nowMs));
    isStepping = true;
    const code = step.call(this);
    isStepping = false;
    return code;
  };
}

/** Runs `sql` several times, and then a statement whose error the function catches. */
async function writeAndMove(db: Client, sql: string, times: number): Promise<void> {
  await db.transaction(async tx => {
    for (let i = 0; i < times; i++) await tx.exec(sql);
    await assert.rejects(tx.exec('INSERT INTO b (rowid) VALUES (1)'), { sqliteName: 'SQLITE_CONSTRAINT_ROWID' });
  });
}

test('a replay of 1,000 writes of 5 ms neither deposes the leader nor delays reads', t =>
  GrantWorld.run(async world => {
    const [leader, db] = [world.leader()!, await world.embedded()];
    slowDownOnLeader(t, world, INCREMENT, { stepMs: 5 });
    const elections: string[] = [];
    world.onLog = (name, _, message) => void (/elect|role changed/.test(message) && elections.push(name));
    let [isMoving, longestReadMs] = [true, 0];
    const moving = world.timed(() => writeAndMove(db, INCREMENT, 1000)).finally(() => (isMoving = false));
    for (; isMoving; await world.sleep(100))
      longestReadMs = Math.max(longestReadMs, (await world.timed(() => valueOf(world.outside, 'b')))[1]);
    const [, ms] = await moving;
    assert.ok(ms >= 5000 && longestReadMs < 100, `${ms} ms, and ${longestReadMs} ms for a read`);
    assert.deepEqual([world.leader() === leader, elections], [true, []]);
    assert.deepEqual([world.takePlacements(), await valueOf(db, 'a')], [['moved error'], 1000]);
  }));

test('a replay that is slow on the leader continues on a runner', t =>
  GrantWorld.run(async world => {
    const sql =
      'WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < 5000) UPDATE a SET n = n + (SELECT count(*) FROM c)';
    const db = await world.embedded();
    slowDownOnLeader(t, world, sql, { checkMs: 20 });
    const events = new Set<string>();
    t.after(watchMovedTransactions(what => events.add(what), undefined));
    await writeAndMove(db, sql, 3);
    assert.deepEqual([world.takePlacements(), [...events]], [['moved error'], [REPLAYED, COMMITTED]]);
    assert.equal(await valueOf(db, 'a'), 15_000);
  }));

// --- Optimistic transactions --------------------------------------------------------------------------------------

test('a default transaction runs on the leader during an optimistic one, which does not conflict with it', () =>
  GrantWorld.run(async world => {
    await world.outside.exec('INSERT INTO a (rowid, n) VALUES (2, 0)');
    const db = await world.embedded();
    await world.client({ optimistic: true }).transaction(
      async tx => {
        await tx.query('SELECT n FROM a WHERE rowid = 2');
        await db.transaction(other => other.exec('UPDATE a SET n = 1 WHERE rowid = 1'));
        await tx.exec('UPDATE a SET n = 2 WHERE rowid = 2');
      },
      { mode: 'concurrent' },
    );
    assert.deepEqual(world.takePlacements(), ['declined optimistic']);
    await world.sleep(1000);
    assert.deepEqual([await increment(db), world.takePlacements()], [1, ['local']]);
  }));

test('a client with the optimistic option asks for no grant', () =>
  GrantWorld.run(async world => {
    const member = world.followers[0]!;
    await world.embedded(member);
    world.holder = undefined;
    const db = await member.node!.connect(DATABASE, { optimistic: true });
    await db.transaction(tx => tx.exec(INCREMENT), { mode: 'immediate' });
    assert.deepEqual([world.holder, world.takePlacements()], [undefined, []]);
  }));
