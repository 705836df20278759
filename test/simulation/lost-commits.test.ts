/** The response to a transaction's COMMIT is lost, and the client asks for its receipt (design rules, "Receipts"). */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sql as drizzleSql } from 'drizzle-orm';
import { Kysely, sql } from 'kysely';
import { Client } from '../../src/client/client.ts';
import { DqliteError, type ConnectOptions, type TransactionOptions } from '../../src/client/index.ts';
import { drizzle } from '../../src/drivers/drizzle/index.ts';
import { DqliteDialect } from '../../src/drivers/kysely/index.ts';
import { ClusterWorld, type ClusterWorldOptions, type Member } from './cluster-world.ts';

const DATABASE = 'app.db';
const LATENCY_MS = 1;
/** Times after the function has returned. At `SENT_MS`, COMMIT is in the network. At `STORED_MS`, the followers have its entry. */
const [SENT_MS, STORED_MS] = [0.5, 2.5];
const INSERT = 'INSERT INTO t (v) VALUES (zeroblob(20000))';
const RESULT = 'the result';

/** Runs `INSERT` in a transaction, whose function must end with `return last()`. */
type Write = (db: Client, last: () => string) => Promise<unknown>;
type Fault = (world: CommitWorld) => unknown;

const inTransaction =
  (options: TransactionOptions = {}, statement = INSERT): Write =>
  (db, last) =>
    db.transaction(tx => tx.exec(statement).then(last), options);

const killLeader: Fault = world => world.leader()!.end('kill');
const resetConnections: Fault = world => world.clientHost.net.resetConnections();

class CommitWorld extends ClusterWorld {
  readonly db: Client = this.client();
  /** How often the latest `interrupt` has run the function. */
  runs = 0;

  static async run(work: (world: CommitWorld) => Promise<void>, options?: Partial<ClusterWorldOptions>): Promise<void> {
    const storage = { snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20, fileLatencyMs: () => 0.1 };
    const world = new CommitWorld({ seed: 1, nodes: 3, latencyMs: () => LATENCY_MS, ...storage, ...options }, () => {});
    const live = async (): Promise<void> => {
      await world.found();
      await world.db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, v)');
      await work(world);
    };
    await world.scheduler.run(Promise.race([live(), world.violation]));
  }

  client(options?: Partial<ConnectOptions>): Client {
    return Client.create({ servers: this.servers, database: DATABASE, ...options }, this.clientHost);
  }

  follower(): Member {
    return this.members.find(member => member !== this.leader())!;
  }

  /**
   * Empties the table, and injects `fault` at `delayMs` after the function has first returned. Resolves with true if the call
   * returns the function's result, and otherwise with the error's `committed`.
   */
  async interrupt(write: Write, delayMs: number, fault: Fault, db = this.db): Promise<DqliteError['committed']> {
    this.network.heal();
    for (const member of this.members) if (!member.isRunning) await member.start();
    await this.sleep(1000);
    await this.count();
    await this.db.exec('DELETE FROM t');
    this.runs = 0;
    const last = (): string => {
      if (this.runs++ === 0) this.scheduler.schedule(delayMs, () => void fault(this));
      return RESULT;
    };
    try {
      assert.equal(await write(db, last), RESULT);
      return true;
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      return error.committed;
    }
  }

  async count(db = this.db): Promise<number> {
    return (await db.query<{ n: number }>('SELECT count(*) AS n FROM t'))[0]!.n;
  }

  /** Injects `fault` after each delay. The reported outcome must be known and true, and both outcomes must occur. */
  async sweep(write: Write, fault: Fault, delaysMs = [SENT_MS, STORED_MS]): Promise<void> {
    const outcomes = new Set<unknown>();
    for (const delayMs of delaysMs) {
      const committed = await this.interrupt(write, delayMs, fault);
      await this.sleep(100);
      assert.deepEqual([committed, this.runs], [(await this.count()) === 1, 1], `after ${delayMs} ms`);
      outcomes.add(committed);
    }
    assert.equal(outcomes.size, 2);
  }
}

const WRITES: Readonly<Record<string, Write>> = {
  'a default transaction': inTransaction(),
  'a lazy transaction': inTransaction({ mode: 'lazy' }),
  'a deferred transaction': inTransaction({ mode: 'deferred' }),
  'a transaction of Drizzle': (db, last) =>
    drizzle(db).transaction(async tx => (await tx.run(drizzleSql.raw(INSERT)), last())),
  'a transaction of Kysely': (db, last) =>
    new Kysely({ dialect: new DqliteDialect(db) }).transaction().execute(tx => sql.raw(INSERT).execute(tx).then(last)),
};

for (const [name, write] of Object.entries(WRITES)) {
  test(`${name} reports its true outcome if the leader is killed during COMMIT`, () =>
    CommitWorld.run(world => world.sweep(write, killLeader)));
}

test('a transaction that has moved to a runner reports its true outcome', () =>
  CommitWorld.run(world => world.sweep(inTransaction(), killLeader), { runnerHangs: () => false }));

test('a transaction that is split into several log entries is committed only with the last one', () =>
  CommitWorld.run(world => world.sweep(inTransaction(), killLeader, [10.5, 12.5]), { divideBytes: 16_384 }));

test('a transaction reports its true outcome if the leader becomes unreachable', () =>
  CommitWorld.run(world =>
    world.sweep(inTransaction(), () => {
      const { machine } = world.leader()!;
      world.network.partition(
        [machine],
        ['clients', 'n1', 'n2', 'n3'].filter(name => name !== machine),
      );
    }),
  ));

test('a transaction with retries runs again only if its lost COMMIT had no effect', () =>
  CommitWorld.run(async world => {
    const write = inTransaction({ mode: 'immediate', retries: 1 });
    for (const [delayMs, runs] of [
      [SENT_MS, 2],
      [STORED_MS, 1],
    ] as const) {
      assert.equal(await world.interrupt(write, delayMs, killLeader), true);
      assert.deepEqual([world.runs, await world.count()], [runs, 1]);
    }
  }));

test("the receipt of a connection's earlier transaction does not count for a later one", () =>
  CommitWorld.run(async world => {
    const twice: Write = async (db, last) => {
      await db.transaction(tx => tx.exec(INSERT));
      return inTransaction()(db, last);
    };
    assert.equal(await world.interrupt(twice, SENT_MS, killLeader, world.client({ maxConnections: 1 })), false);
    assert.equal(await world.count(), 1);
  }));

test('a transaction that deletes its database has a receipt', () =>
  CommitWorld.run(async world => {
    assert.equal(await world.interrupt(inTransaction({}, 'PRAGMA delete_database'), STORED_MS, killLeader), true);
    assert.deepEqual(await world.cluster.databases(), []);
  }));

test('a local read sees a transaction that has committed after its connection broke', () =>
  CommitWorld.run(
    async world => {
      const reader = world.follower();
      const db = await reader.node!.connect(DATABASE, { reads: 'local' });
      const write: Write = async (_, last) => {
        // The client polls the commit index several times before the commit. Its replica applies that much later.
        for (const member of world.members) member.host.files.delay({ ms: member === reader ? 3000 : 600 });
        const result = await inTransaction()(db, last);
        assert.equal(await world.count(db), 1);
        return result;
      };
      assert.equal(await world.interrupt(write, STORED_MS, () => reader.host.net.resetConnections()), true);
    },
    { hasDefaultTimes: true },
  ));

test('the outcome of an optimistic transaction stays unknown, even on a connection that has had a tag', () =>
  CommitWorld.run(async world => {
    const write: Write = async (db, last) => {
      await db.transaction(tx => tx.exec('DELETE FROM t'));
      return inTransaction({ mode: 'concurrent' })(db, last);
    };
    assert.equal(await world.interrupt(write, STORED_MS, killLeader, world.client({ maxConnections: 1 })), 'unknown');
    assert.equal(await world.count(), 1);
  }));

test('the outcome stays unknown if the next leader has only a snapshot of the commit', () =>
  CommitWorld.run(
    async world => {
      const committed = await world.interrupt(inTransaction(), SENT_MS, async () => {
        const leader = world.leader()!;
        world.network.block(leader.machine, 'clients');
        await world.sleep(100);
        const local = await leader.node!.connect(DATABASE);
        for (let i = 0; i < 20; i++) await local.exec('UPDATE t SET v = ?', [i]);
        await world.sleep(500);
        await local.close();
        leader.end('crash');
        resetConnections(world);
        await leader.start();
        world.network.heal();
      });
      assert.deepEqual([committed, await world.count()], ['unknown', 1]);
    },
    { nodes: 1, snapshotThreshold: 8, snapshotTrailing: 4 },
  ));

test('the outcome stays unknown if no leader is found in time', () =>
  CommitWorld.run(async world => {
    const killAll: Fault = () => world.members.forEach(member => member.end('kill'));
    assert.equal(await world.interrupt(inTransaction(), STORED_MS, killAll), 'unknown');
  }));

for (const [what, stop] of Object.entries<(db: Client, controller: AbortController) => unknown>({
  'the call is canceled': (_, controller) => controller.abort(),
  'the client is closed': db => db.close({ timeoutMs: 0 }),
})) {
  test(`the lookup ends at once, with an unknown outcome, if ${what}`, () =>
    CommitWorld.run(async world => {
      const [db, controller] = [world.client(), new AbortController()];
      let stoppedMs = Infinity;
      const fault: Fault = async () => {
        world.members.forEach(member => member.end('kill'));
        await world.sleep(1000);
        stoppedMs = world.scheduler.nowMs;
        await stop(db, controller);
      };
      const write = inTransaction({ signal: controller.signal, mode: 'immediate', retries: 1 });
      assert.equal(await world.interrupt(write, STORED_MS, fault, db), 'unknown');
      assert.equal(Math.round((world.scheduler.nowMs - stoppedMs) / 1000), 0);
    }));
}

test('a client that is closing finishes its lookup', () =>
  CommitWorld.run(async world => {
    const db = world.client();
    const fault: Fault = () => (killLeader(world), db.close());
    assert.equal(await world.interrupt(inTransaction(), STORED_MS, fault, db), true);
  }));
