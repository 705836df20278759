/** The leader is lost at every point of a synchronous write. The application gets the result, and the write happens once. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../src/client/client.ts';
import type { SyncAnswer, SyncOrder } from '../support/sync/client.ts';
import { ClusterWorld, type Member } from './cluster-world.ts';
import { SimulatedApplication } from './simulated-application.ts';

const LATENCY_MS = 1;
const INSERT = "INSERT INTO t (v) VALUES ('x')";

interface Scene {
  readonly world: ClusterWorld;
  readonly other: Client;
  /** Sends a command from a secondary process, and calls `fault` with the leader after `delayMs`. */
  interrupt(order: SyncOrder, delayMs: number, fault: (leader: Member) => unknown): Promise<SyncAnswer>;
}

async function play(work: (scene: Scene) => Promise<void>): Promise<void> {
  const options = { seed: 1, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 };
  const world = new ClusterWorld({ ...options, fileLatencyMs: () => 0.1, latencyMs: () => LATENCY_MS }, () => {});
  const other = Client.create({ servers: world.servers, database: 'app.db' }, world.clientHost);
  const interrupt: Scene['interrupt'] = async (order, delayMs, fault) => {
    world.network.heal();
    for (const member of world.members) if (!member.isRunning) await member.start();
    await world.sleep(1000);
    await other.exec("DELETE FROM t; INSERT INTO t VALUES (1, 'first')");
    const leader = world.leader()!;
    const follower = world.members.find(member => member !== leader)!;
    const application = new SimulatedApplication(world, follower, 'secondary', 'app.db', () => {});
    await application.execute({ statements: [['SELECT 1']], isTransaction: true });
    const faulted = world.sleep(delayMs).then(() => fault(leader));
    const answer = await application.execute(order);
    await faulted;
    application.close();
    return answer!;
  };
  const live = async (): Promise<void> => {
    await world.found();
    await other.exec("CREATE TABLE t (id INTEGER PRIMARY KEY, v CHECK (v != 'bad'))");
    await work({ world, other, interrupt });
  };
  await world.scheduler.run(Promise.race([live(), world.violation]));
}

const kill = (leader: Member): void => leader.end('kill');
const changed = (changes: number, lastInsertRowid: bigint): object => ({
  changes,
  latestChanges: changes,
  lastInsertRowid,
});
const FAILED = {
  code: 'SQLITE_CONSTRAINT_CHECK',
  message: "CHECK constraint failed: v != 'bad'",
  committed: 'unknown',
};

/** A command, the rows that it adds, its response, and its duration in milliseconds. */
const CASES: Readonly<Record<string, readonly [SyncOrder, readonly string[], object, number]>> = {
  'an INSERT': [{ statements: [[INSERT]] }, ['x'], { results: [changed(1, 2n)] }, 6],
  RETURNING: [{ statements: [[`${INSERT} RETURNING id, v`]] }, ['x'], { results: [[[2n, 'x']]] }, 10],
  'OR FAIL': [{ statements: [["INSERT OR FAIL INTO t (v) VALUES ('x'), ('bad')"]] }, ['x'], { error: FAILED }, 6],
  'a script': [
    { statements: [[`${INSERT}; /* ü */ INSERT INTO t (v) VALUES ('id ' || last_insert_rowid())`]], isScript: true },
    ['x', 'id 2'],
    { results: [undefined] },
    6,
  ],
  'a transaction': [{ statements: [[INSERT]], isTransaction: true }, ['x'], { results: [changed(1, 2n)] }, 14],
};

for (const [name, [order, added, expected, lastMs]] of Object.entries(CASES)) {
  test(`${name} takes effect once and returns its result, no matter when the leader is killed`, () =>
    play(async ({ other, interrupt }) => {
      for (let delayMs = 0.5; delayMs < lastMs; delayMs++) {
        assert.deepEqual(await interrupt(order, delayMs, kill), expected, `killed after ${delayMs} ms`);
        const rows = await other.query('SELECT v FROM t WHERE id > 1', [], { rows: 'array' });
        assert.deepEqual(rows.flat(), added, `killed after ${delayMs} ms`);
      }
    }));
}

test('a write takes effect once if its leader becomes unresponsive', () =>
  play(async ({ world, other, interrupt }) => {
    const isolate = ({ machine }: Member): void =>
      world.network.partition(
        [machine],
        ['clients', 'n1', 'n2', 'n3'].filter(name => name !== machine),
      );
    for (const delayMs of [0.5, 2.5]) {
      assert.deepEqual(await interrupt({ statements: [[INSERT]] }, delayMs, isolate), { results: [changed(1, 2n)] });
      world.network.heal();
      assert.deepEqual(await other.query('SELECT count(*) AS n FROM t'), [{ n: 2 }]);
    }
  }));

test('a write takes effect once if its leader loses power and is soon re-elected', () =>
  play(async ({ world, other, interrupt }) => {
    const reboot = async (leader: Member): Promise<void> => {
      leader.end('crash');
      await leader.start();
      while (world.leader() !== leader) {
        await world.sleep(100);
        await world.cluster.transfer(leader.id).catch(() => {});
      }
    };
    assert.deepEqual(await interrupt({ statements: [[INSERT]] }, 2.5, reboot), { results: [changed(1, 2n)] });
    assert.deepEqual(await other.query('SELECT count(*) AS n FROM t'), [{ n: 2 }]);
  }));

test('a transaction is rolled back if other clients write during its failover', () =>
  play(async ({ other, interrupt }) => {
    const order = { statements: [['SELECT 1'], [INSERT]], isTransaction: true, pauseMs: 5000 } as const;
    const { error } = await interrupt(order, 100, async leader => {
      kill(leader);
      await other.query('SELECT 1');
      await other.exec("INSERT INTO t (v) VALUES ('other')");
    });
    assert.deepEqual([error?.code, error?.committed], ['SQLITE_ABORT_ROLLBACK', false]);
    assert.deepEqual(await other.query('SELECT v FROM t', [], { rows: 'array' }), [['first'], ['other']]);
  }));

test('the outcome of a write is reported as unknown if no leader responds', () =>
  play(async ({ world, interrupt }) => {
    const { error } = await interrupt({ statements: [[INSERT]] }, 2.5, () => world.members.forEach(kill));
    assert.deepEqual([error?.code, error?.committed], ['DQLITE_OUTCOME_UNKNOWN', 'unknown']);
    assert.match(error!.message, /no leader has responded since/);
  }));
