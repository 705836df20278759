/** The synchronous driver, while its node receives no entries but the application can reach the leader. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../src/client/client.ts';
import type { DriverArguments, CallReply, DriverMethod } from '../../src/drivers/sync/replicated/messages.ts';
import { OpenDatabases } from '../../src/drivers/sync/thread/databases.ts';
import { ClusterWorld } from './cluster-world.ts';
import { MirrorStream } from '../../src/drivers/sync/thread/mirror-stream.ts';

const TIMEOUT_MS = 5000;

async function play(isPrimary: boolean): Promise<void> {
  const options = { seed: 1, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 };
  const world = new ClusterWorld({ ...options, fileLatencyMs: () => 0.1, latencyMs: () => 1 }, () => {});
  const live = async (): Promise<void> => {
    await world.found();
    const member = world.members.find(one => one !== world.leader())!;
    const databases = new OpenDatabases({
      clock: member.host.clock,
      random: member.host.random,
      node: () => (isPrimary ? member.node : undefined),
      tryStartNode: async () => isPrimary,
      startNodeIfLost: () => () => {},
      connect: async (database, more) => Client.create({ ...more, servers: world.servers, database }, world.clientHost),
      follow: (wanted, receiver) => MirrorStream.open(member.host.net, member.address, wanted, receiver),
      report: () => {},
    });
    const opening = { database: 'app.db', timeoutMs: TIMEOUT_MS, isReadOnly: false };
    const id = await databases.open(opening);
    const call = async <M extends DriverMethod>(
      method: M,
      ...values: DriverArguments<M>
    ): Promise<CallReply & { waits: number }> => {
      const startMs = world.scheduler.nowMs;
      const answer = await databases.call(id, method, ...values);
      assert.equal(answer.failed, undefined);
      return { ...answer, waits: Math.round((world.scheduler.nowMs - startMs) / TIMEOUT_MS) };
    };
    await call('run', 'CREATE TABLE t (v)', []);
    await call('ensureReplica');
    const others = world.members.filter(one => one !== member).map(({ machine }) => machine);
    world.network.partition([member.machine], others);
    const insert = ['run', 'INSERT INTO t VALUES (1)', []] as const;
    for (const [waits, method, ...values] of [
      // A mirror catches up in the background, so only a transaction waits for it.
      ...(isPrimary
        ? [[1, ...insert] as const]
        : [[0, ...insert] as const, [1, 'begin', false] as const, [0, 'run', 'COMMIT', []] as const]),
      [0, ...insert],
      [0, 'rows', 'SELECT * FROM t', [], 1],
      [0, 'begin', false],
      [0, ...insert],
      [0, 'run', 'COMMIT', []],
      [1, 'begin', true],
      [0, 'run', 'ROLLBACK', []],
    ] as const) {
      const answer = await call(method, ...values);
      assert.deepEqual([answer.waits, answer.isReplicaBehind], [waits, true], `${method} ${values[0]}`);
    }
    world.network.heal();
    await world.sleep(10_000);
    if (isPrimary) assert.equal((await call(...insert)).isReplicaBehind, false);
    assert.equal((await call('begin', false)).isReplicaBehind, false);
  };
  await world.scheduler.run(Promise.race([live(), world.violation]));
}

test('a primary process waits only once for a stalled replica, unless it needs that replica', () => play(true));
test('a secondary process waits only once for a stalled mirror, unless it needs that mirror', () => play(false));
