/** Whole nodes during an archive outage: restarts lose no restore point, and the waiting entries never keep a disk full. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { openArchive, openRestoredState } from '../../src/recovery/index.ts';
import { simulatedHost, SimulatedObjectStore, randomStreamFor } from '../../src/base/simulation/index.ts';
import { ClusterWorld, type ClusterWorldOptions } from './cluster-world.ts';

const MIB = 1024 ** 2;
const RECOVERY_MS = 120_000;
const KEPT = 'the log keeps entries for the archive';

class Outage {
  readonly objects = new SimulatedObjectStore(randomStreamFor(1, 'archive'));
  readonly lines: string[] = [];
  readonly world: ClusterWorld;

  constructor(nodes: number, overrides: Partial<ClusterWorldOptions> = {}) {
    const options = { seed: 1, nodes, snapshotThreshold: 0, snapshotTrailing: 20_000, logCacheBytes: MIB };
    this.world = new ClusterWorld(
      { ...options, ...overrides, objects: this.objects, fileLatencyMs: () => 0.1, latencyMs: () => 1 },
      line => this.lines.push(line),
    );
  }

  async run(work: () => Promise<void>): Promise<void> {
    const { world } = this;
    await world.scheduler.run(Promise.race([world.found().then(work), world.violation]));
  }

  set isDown(isDown: boolean) {
    this.objects.faults = { failureRate: isDown ? 1 : 0, listLagMs: 0 };
  }

  /** Returns the index of the last entry. */
  async exec(...statements: string[]): Promise<number> {
    const client = await this.world.connect('x.db');
    for (const sql of statements) await client.exec(sql);
    client.close();
    return this.world.leader()!.node!.metrics().appliedIndex;
  }

  async until(what: string, isDone: () => boolean | Promise<boolean>): Promise<void> {
    for (let ms = 0; !(await isDone()); ms += 1000) {
      assert.ok(ms < RECOVERY_MS, `timed out waiting for ${what}`);
      await this.world.sleep(1000);
    }
  }

  archived(): Promise<void> {
    return this.until('a healthy archive', async () => {
      const node = this.world.leader()?.node;
      const status = await node?.status();
      return status?.isHealthy === true && status.archive?.entry === node!.metrics().appliedIndex;
    });
  }

  /** Rejects if the entry cannot be restored. */
  async restore(entry: number): Promise<void> {
    const { scheduler, network } = this.world;
    const host = simulatedHost({ seed: 1, scheduler, network, machine: 'restorer', objects: this.objects });
    const reader = await openArchive({ host, place: { to: 'archive' }, cluster: undefined, secrets: [] });
    (await openRestoredState(host, reader, entry, { directory: 'tmp' })).pages.close();
  }
}

const FILL = 'CREATE TABLE t (a); INSERT INTO t VALUES (zeroblob(100000))';
const SHRINK = ['DELETE FROM t', 'VACUUM', 'INSERT INTO t VALUES (1)'];

for (const how of ['stop', 'kill'] as const) {
  test(`restore points survive a ${how} of all nodes during an archive outage, even before a VACUUM`, async () => {
    const outage = new Outage(3);
    const { members } = outage.world;
    await outage.run(async () => {
      await outage.exec(FILL);
      await outage.archived();
      outage.isDown = true;
      const entry = await outage.exec('INSERT INTO t VALUES (0)');
      await outage.exec(...SHRINK);
      // The second time, the nodes have never seen the end of the archive.
      for (let i = 0; i < 2; i++) {
        await outage.world.sleep(15_000);
        for (const member of members) await (how === 'stop' ? member.close() : member.end('kill'));
        await Promise.all(members.map(member => member.start()));
      }
      outage.isDown = false;
      await outage.archived();
      await outage.restore(entry);
    });
    assert.equal(
      outage.lines.some(line => line.includes(KEPT)),
      how === 'stop',
    );
  });
}

test('followers that stop while the archive is healthy keep no extra log entries for archiving', async () => {
  const outage = new Outage(3);
  await outage.run(async () => {
    await outage.exec(FILL, ...SHRINK);
    await outage.world.sleep(100);
    const leader = outage.world.leader()!;
    for (const member of outage.world.members) if (member !== leader) await member.close();
  });
  assert.deepEqual(
    outage.lines.filter(line => line.includes(KEPT)),
    [],
  );
});

/** Each statement adds 1 MB to the log, and nothing to the database. */
const rewrites = (count: number): string[] =>
  Array.from({ length: count }, (_, i) => `UPDATE t SET a = printf('%.1000000c', '${i % 10}')`);

test('restore points survive the snapshot that a node with a page file takes when it stops', async () => {
  const outage = new Outage(1, { snapshotTrailing: 0, thresholds: { flushBytes: 65_536 } });
  const member = outage.world.members[0]!;
  await outage.run(async () => {
    await outage.exec(FILL);
    await outage.archived();
    outage.isDown = true;
    const entry = await outage.exec(...rewrites(1));
    await outage.exec(...rewrites(6));
    await member.close();
    await member.start();
    outage.isDown = false;
    await outage.archived();
    await outage.restore(entry);
  });
});

test('log entries kept for the archive are deleted from disk once archived, even without another write', async () => {
  const outage = new Outage(1);
  await outage.run(async () => {
    const { disk } = outage.world.members[0]!.host.files;
    await outage.exec(FILL);
    outage.isDown = true;
    const entry = await outage.exec('INSERT INTO t VALUES (0)', 'DELETE FROM t WHERE a = 0');
    await outage.exec(...rewrites(140));
    const usedBytes = disk.usedBytes;
    outage.isDown = false;
    await outage.until('free space', () => disk.usedBytes < usedBytes - 30 * MIB);
    await outage.archived();
    await outage.restore(entry);
  });
});

test('commits continue on a disk that is too small for the backlog, and the archive recovers', async () => {
  const outage = new Outage(1);
  await outage.run(async () => {
    const [member] = outage.world.members;
    member!.host.files.disk.capacity = 200 * MIB;
    await outage.exec(FILL);
    outage.isDown = true;
    await outage.world.sleep(2000);
    const entry = await outage.exec(...rewrites(220));
    await outage.until('a warning', async () => /only 80 MiB/.test((await member!.node!.status()).warnings.join()));
    outage.isDown = false;
    await outage.archived();
    await outage.restore(entry);
  });
});
