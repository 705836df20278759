/** A client must tell a slow statement from a socket that a rebooted leader no longer knows. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../src/client/client.ts';
import { SocketProber } from '../../src/client/pool/socket-prober.ts';
import { ClusterWorld } from './cluster-world.ts';

/** Runs the scenario while a client's only call waits for the write lock of another client. */
async function withWaitingWrite(
  scenario: (world: ClusterWorld, write: Promise<unknown>, holder: Pick<Client, 'exec'>) => Promise<void>,
): Promise<void> {
  const world = new ClusterWorld(
    {
      seed: 1,
      nodes: 1,
      snapshotThreshold: 0,
      snapshotTrailing: 100,
      logCacheBytes: 2 ** 20,
      hasDefaultTimes: true,
      fileLatencyMs: () => 1,
      latencyMs: () => 0.5,
    },
    () => {},
  );
  async function live(): Promise<void> {
    await world.found();
    const options = { servers: world.addresses, database: 'x.db', busyTimeoutMs: 120_000 };
    const other = await Client.connect(options, world.clientHost);
    const db = await Client.connect(options, world.clientHost);
    await other.exec('CREATE TABLE t (x)');
    const holder = await other.reserve();
    await holder.exec('BEGIN IMMEDIATE');
    const write = db.exec('INSERT INTO t VALUES (1)');
    await world.sleep(100);
    await scenario(world, write, holder);
  }
  await world.scheduler.run(Promise.race([live(), world.violation]));
}

test('a call fails within the check interval if its leader reboots between two checks', () =>
  withWaitingWrite(async (world, write) => {
    const startMs = world.scheduler.nowMs;
    const leader = world.leader()!;
    leader.end('crash');
    await leader.start();
    await assert.rejects(write, { code: 'CONNECTION', committed: 'unknown' });
    const waitedMs = world.scheduler.nowMs - startMs;
    assert.ok(waitedMs < 5100, `${waitedMs} ms`);
  }));

test('a call that waits for a lock survives the probes of its socket', t =>
  withWaitingWrite(async (world, write, holder) => {
    const probe = t.mock.method(SocketProber.prototype, 'probe');
    for (let elapsedMs = 0; elapsedMs < 40_000; elapsedMs += 200) {
      await world.sleep(200);
      await holder.exec('DELETE FROM t');
    }
    await holder.exec('COMMIT');
    await write;
    assert.ok(probe.mock.callCount() > 3);
  }));
