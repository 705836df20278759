/** A firewall drops the packets of the drop-in drivers' open sockets, while new sockets work and the leader stays. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withNet } from '../../src/base/host/index.ts';
import type { Connection, Net } from '../../src/base/host/types.ts';
import { Client } from '../../src/client/client.ts';
import type { CallReply, DriverArguments, DriverMethod } from '../../src/drivers/sync/replicated/messages.ts';
import { OpenDatabases } from '../../src/drivers/sync/thread/databases.ts';
import { ClusterWorld } from './cluster-world.ts';

const RECOVERY_MS = 30_000;
const INSERT = 'INSERT INTO t VALUES (1)';

interface Scene {
  readonly world: ClusterWorld;
  /** A client that the firewall does not affect. */
  readonly other: Client;
  /** Rejects if the driver has not responded within `limitMs`. */
  call<M extends DriverMethod>(limitMs: number, method: M, ...values: DriverArguments<M>): Promise<CallReply>;
  /** Drops all further traffic of the driver's open sockets. */
  forgetSockets(): void;
}

async function play(timeoutMs: number, isAsync: boolean, work: (scene: Scene) => Promise<void>): Promise<void> {
  const options = { seed: 1, nodes: 1, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 };
  const times = { hasDefaultTimes: true, fileLatencyMs: () => 1, latencyMs: () => 1 };
  const world = new ClusterWorld({ ...options, ...times }, () => {});
  const { clientHost: host, servers } = world;
  const sockets: Connection[] = [];
  const net: Net = {
    listen: (address, accept) => host.net.listen(address, accept),
    flush: () => host.net.flush(),
    async connect(address, connectTimeoutMs) {
      const attach = await host.net.connect(address, connectTimeoutMs);
      return handlers => sockets[sockets.push(attach(handlers)) - 1]!;
    },
  };
  const forgetSockets = (): void => {
    for (const socket of sockets) {
      socket.send = () => true;
      socket.pause();
    }
  };
  const databases = new OpenDatabases({
    clock: host.clock,
    random: host.random,
    node: () => undefined,
    tryStartNode: async () => false,
    startNodeIfLost: () => () => {},
    connect: async (database, more) => Client.create({ ...more, servers, database }, withNet(host, net)),
    follow: () => Promise.reject(new Error('this process has no mirror')),
    report: () => {},
  });
  databases.markStarted();
  async function live(): Promise<void> {
    await world.found();
    const other = Client.create({ servers, database: 'app.db' }, host);
    await other.exec('CREATE TABLE t (v)');
    const id = await databases.open({ database: 'app.db', timeoutMs, isReadOnly: false, isAsync });
    const call: Scene['call'] = (limitMs, method, ...values) =>
      Promise.race([
        databases.call(id, method, ...values),
        world.sleep(limitMs).then(() => assert.fail(`no response to ${method} within ${limitMs} ms`)),
      ]);
    assert.equal((await call(1000, 'run', INSERT, [])).failed, undefined);
    await work({ world, other, call, forgetSockets });
  }
  await world.scheduler.run(Promise.race([live(), world.violation]));
}

const rowCount = async (db: Client): Promise<number> => (await db.query('SELECT * FROM t')).length;

for (const [driver, isAsync] of [
  ['the synchronous driver', false],
  ['the sqlite3 driver', true],
] as const) {
  test(`${driver} reconnects within 30 s, and runs each write once`, async () => {
    for (const idleMs of [0, 1500, 4900, 5100, 8000]) {
      await play(5000, isAsync, async ({ world, other, call, forgetSockets }) => {
        await world.sleep(idleMs);
        forgetSockets();
        assert.equal((await call(RECOVERY_MS, 'run', INSERT, [])).failed, undefined, `idle for ${idleMs} ms`);
        forgetSockets();
        assert.equal((await call(RECOVERY_MS, 'rows', 'SELECT * FROM t', [], Infinity)).failed, undefined);
        forgetSockets();
        assert.equal((await call(RECOVERY_MS, 'run', 'BEGIN', [])).failed, undefined);
        assert.equal(await rowCount(other), 2);
      });
    }
  });
}

test('a write whose response is dropped returns its result, and is not sent again', () =>
  play(5000, false, async ({ world, other, call, forgetSockets }) => {
    const reply = call(RECOVERY_MS, 'run', INSERT, []);
    await world.sleep(0.5);
    forgetSockets();
    await world.sleep(1000);
    assert.equal(await rowCount(other), 2);
    assert.deepEqual((await reply).value, { changes: 1, latestChanges: 1, lastInsertRowid: 2n });
    assert.equal(await rowCount(other), 2);
  }));

test('a transaction on a forgotten socket is reported as rolled back within 30 s', () =>
  play(5000, false, async ({ other, call, forgetSockets }) => {
    await call(1000, 'run', 'BEGIN', []);
    forgetSockets();
    assert.equal((await call(RECOVERY_MS, 'run', INSERT, [])).failed?.code, 'SQLITE_ABORT_ROLLBACK');
    assert.equal(await rowCount(other), 1);
  }));

test('a statement that waits for a minute on a working socket is not cut off', () =>
  play(120_000, false, async ({ world, other, call }) => {
    await call(1000, 'run', 'CREATE TEMP TABLE state (v)', []);
    const holder = await other.reserve();
    await holder.exec('BEGIN IMMEDIATE');
    const reply = call(70_000, 'run', INSERT, []);
    for (let elapsedMs = 0; elapsedMs < 60_000; elapsedMs += 500) {
      await world.sleep(500);
      await holder.exec('UPDATE t SET v = 2');
    }
    await holder.exec('COMMIT');
    assert.equal((await reply).failed, undefined);
    // A new connection would have lost this table.
    assert.equal((await call(1000, 'run', 'DELETE FROM state', [])).failed, undefined);
  }));
