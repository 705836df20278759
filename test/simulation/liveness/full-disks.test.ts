/** All disks fill up, through the databases or through another program, while clients check every response. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MIB } from '../../../src/base/lib/bytes.ts';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import { SQLITE_FULL } from '../../../src/base/lib/sqlite-codes.ts';
import { requestFork, uploadChunk } from '../../../src/client/admin/requests.ts';
import { LeaderAccess } from '../../../src/client/internal.ts';
import { LeaderFinder } from '../../../src/client/transport/leader.ts';
import { SnapshotManager } from '../../../src/core/replica/snapshots.ts';
import { SpaceBudget } from '../../../src/core/replica/space-budget.ts';
import { gateTestIf, repetitions } from '../../support/gate.ts';
import { seeds } from '../../support/seeds.ts';
import type { Machine } from '../witness/world.ts';
import { LivenessWorld, RESUME_MS } from './world.ts';

const DATABASE = 'bulk';
const TABLE = 'CREATE TABLE IF NOT EXISTS t (v)';
const FULL = { sqliteCode: SQLITE_FULL, message: /database or disk is full: no space for this write on n\d/ };
/** Only the same database can reuse the pages that these free. */
const DELETES = ['DELETE FROM t', 'DROP TABLE t'];
const REMEDIES = [...DELETES, 'DROP TABLE t; VACUUM', 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT'];

class FillingWorld extends LivenessWorld {
  /** The bytes that acknowledged inserts have added. */
  insertedBytes = 0;
  failedAppends = 0;

  /** Runs `script` on disks of about this size. */
  runOn(capacity: number, script: () => Promise<void>): Promise<void> {
    this.paceMs = 2000;
    this.onLog = (_name, _fields, message) => {
      if (message.startsWith('the disk is full')) this.failedAppends++;
    };
    return this.run(async () => {
      for (const { host } of this.members) host.files.disk.capacity = capacity + this.random.below(capacity / 16);
      await this.keepsWriting(2000);
      await this.insert(1000);
      await script();
    });
  }

  get addresses(): string[] {
    return this.members.map(({ address }) => address);
  }

  /** Retries if leadership moves to a voter with more space. A transfer commits all executed writes first. */
  async exec(sql: string): Promise<void> {
    for (;;) {
      try {
        const client = await this.connect(DATABASE);
        await this.answered(client.exec(sql), sql).finally(() => client.close());
        return;
      } catch (error) {
        if (!(error instanceof DqliteError) || error.code !== 'NOT_LEADER') throw error;
      }
    }
  }

  async insert(bytes: number): Promise<void> {
    await this.exec(`${TABLE}; INSERT INTO t VALUES (zeroblob(${bytes}))`);
    this.insertedBytes += bytes;
  }

  /** Inserts `totalBytes`. Rejects if a row still does not fit after the nodes have had time to compact their logs. */
  async load(totalBytes: number): Promise<void> {
    const endBytes = this.insertedBytes + totalBytes;
    while (this.insertedBytes < endBytes) {
      const bytes = this.random.pick([100_000, 400_000, 800_000]);
      await this.insert(bytes).catch(async (error: DqliteError) => {
        if (error.sqliteCode !== SQLITE_FULL) throw error;
        await this.sleep(5000);
        await this.insert(bytes);
      });
    }
  }

  async checkReads(): Promise<void> {
    await this.until(() => this.leader !== undefined, 'a leader serves reads', RESUME_MS);
    await this.verify();
    const client = await this.connect(DATABASE);
    assert.deepEqual(await client.query('SELECT sum(length(v)) FROM t'), [[BigInt(this.insertedBytes)]]);
    client.close();
  }

  /** Checks reads after a failover, and after a restart of all nodes. */
  async checkRestarts(): Promise<void> {
    await this.checkReads();
    if (this.members.length > 2) {
      endKeepingCapacity(this.leader!, 'kill');
      await this.checkReads();
    }
    for (const machine of this.members) endKeepingCapacity(machine, this.random.pick(['kill', 'crash']));
    await Promise.all(this.members.map(machine => machine.start()));
    await this.sleep(RESUME_MS);
    await this.checkReads();
  }

  async checkRecovery(): Promise<void> {
    const remedy = this.random.pick(REMEDIES);
    await this.exec(remedy);
    this.insertedBytes = 0;
    await this.load(6 * MIB);
    if (DELETES.includes(remedy)) {
      await this.checkReads();
      // The clients write to another database, which may be unable to grow until this one shrinks.
      await this.exec('DROP TABLE t; VACUUM');
      this.insertedBytes = 0;
      await this.load(MIB);
    }
    await this.writes(RESUME_MS);
    await this.checkReads();
  }
}

function endKeepingCapacity(machine: Machine, how: 'kill' | 'crash'): void {
  const { capacity } = machine.host.files.disk;
  machine.end(how);
  machine.host.files.disk.capacity = capacity;
}

function takeFreeSpace({ host: { files } }: Machine): void {
  files.disk.capacity = files.disk.usedBytes;
}

const isReportedFull = ({ replica }: Machine): boolean => replica!.disk.fault?.kind === 'disk-full';

for (const [size, name] of [
  [1, 'a single node'],
  [2, 'a pair with a witness'],
  [3, 'three voters'],
] as const) {
  gateTestIf(size === 3)(`reads continue and deletes make room when a database fills all disks: ${name}`, async t => {
    for (const seed of seeds(repetitions(6, { gate: 1 }))) {
      const world = new FillingWorld({ seed, size });
      await t.test(`seed ${seed}`, () =>
        world.runOn(28 * MIB, async () => {
          await assert.rejects(world.load(40 * MIB), FULL);
          assert.ok(world.insertedBytes > 10 * MIB, `only ${world.insertedBytes} bytes fit`);
          await world.until(() => world.members.some(isReportedFull), 'the finding', 11_000);
          await world.checkRestarts();
          await world.checkRecovery();
          assert.equal(world.failedAppends, 0);
        }),
      );
    }
  });

  test(`reads and deletes continue when another program fills all disks: ${name}`, async t => {
    for (const seed of seeds(repetitions(6, { gate: 1 }))) {
      const world = new FillingWorld({ seed, size });
      await t.test(`seed ${seed}`, () =>
        world.runOn(200 * MIB, async () => {
          await world.load(world.random.pick([1, 5]) * MIB);
          await world.sleep(1000);
          world.members.forEach(takeFreeSpace);
          await assert.rejects(world.load(40 * MIB), FULL);
          await world.until(() => world.members.every(isReportedFull), 'the finding', 11_000);
          await world.checkRestarts();
          await world.exec(world.random.pick(REMEDIES));
          for (const { host } of world.members) host.files.disk.capacity += 50 * MIB;
          await world.writes(RESUME_MS);
          await world.until(() => !world.members.some(isReportedFull), 'the finding ends', 3000);
          await world.verify();
          assert.equal(world.failedAppends, 0);
        }),
      );
    }
  });
}

for (const size of [2, 3]) {
  for (const role of ['leader', 'follower']) {
    gateTestIf(role === 'leader')(`${size} voters reject no write while only a ${role}'s disk is full`, () => {
      const world = new FillingWorld({ seed: 1, size });
      return world.runOn(200 * MIB, async () => {
        takeFreeSpace(role === 'leader' ? world.leader! : world.othersThan(world.leader!)[0]!);
        for (let row = 0; row < 12; row++) {
          await world.insert(MIB / 2);
          await world.sleep(500);
        }
        await world.checkReads();
      });
    });
  }
}

test('a leader with space rejects writes, forks and uploads that its followers cannot store', () => {
  const world = new FillingWorld({ seed: 1, size: 3 });
  return world.runOn(200 * MIB, async () => {
    const followers = world.othersThan(world.leader!);
    followers.forEach(takeFreeSpace);
    await world.sleep(2000);
    const namesFollowers = ({ message }: Error): boolean =>
      world.members.every(machine => message.includes(machine.address) === followers.includes(machine));
    await assert.rejects(world.insert(10), namesFollowers);
    assert.match((await world.leader!.node!.status()).warnings.join(), /a write was rejected for lack of disk space/);
    const [file] = await new LeaderAccess(world.clientHost, world.addresses).cluster.dump(DATABASE);
    const connection = await new LeaderFinder(world.clientHost, world.addresses, 1000).connect();
    await assert.rejects(requestFork(connection, DATABASE, 'fork'), FULL);
    const chunk = { database: 'upload', content: file!.content, isLast: true, replacesDatabase: false };
    await assert.rejects(uploadChunk(connection, chunk), FULL);
    await new LeaderAccess(world.clientHost, world.addresses).cluster.setQuota('other', MIB);
    await world.checkReads();
  });
});

test('a small database stays writable on a disk that is smaller than its log', () => {
  const world = new FillingWorld({ seed: 1, size: 1 });
  return world.runOn(12 * MIB, async () => {
    for (let update = 0; update < 150; update++) {
      await world.exec('UPDATE t SET v = randomblob(100000)');
      await world.sleep(50);
    }
    assert.equal(world.leader!.replica!.log.storedDatabases, undefined, "the snapshots keep C dqlite's format");
  });
});

test("a database keeps C dqlite's format on a disk with room for three copies", () => {
  const world = new FillingWorld({ seed: 1, size: 1 });
  return world.runOn(16 * MIB, async () => {
    for (let write = 0; write < 60; write++) {
      await world.exec(`REPLACE INTO t (rowid, v) VALUES (${write % 15}, randomblob(200000))`);
      await world.sleep(200);
      assert.ok(world.leader!.replica!.log.storedDatabases === undefined, `in the page file after ${write} writes`);
    }
  });
});

test('members compact a segment that their last snapshot covers only partly', () => {
  const world = new FillingWorld({ seed: 103, size: 3 });
  return world.runOn(28 * MIB, () => world.load(10 * MIB));
});

test('VACUUM returns the space of the page file to a full disk', () => {
  const world = new FillingWorld({ seed: 1, size: 1 });
  return world.runOn(28 * MIB, async () => {
    await assert.rejects(world.load(40 * MIB), FULL);
    await world.exec('DROP TABLE t; VACUUM');
    await world.until(() => world.leader!.host.files.disk.usedBytes < 14 * MIB, 'half the disk is free', 60_000);
  });
});

test('an entry that arrives while a snapshot makes room does not keep the covered segment', t => {
  const world = new FillingWorld({ seed: 1, size: 1 });
  return world.runOn(60 * MIB, async () => {
    const checks = t.mock.method(SnapshotManager.prototype, 'takeIfDue');
    await world.load(MIB);
    await world.sleep(100);
    const { log } = world.leader!.replica!;
    const index = log.lastIndex;
    const room = Promise.resolve().then(() => world.insert(1000));
    const { prepareSnapshot } = SpaceBudget.prototype;
    t.mock.method(SpaceBudget.prototype, 'prepareSnapshot', async function (this: SpaceBudget, isRetry: boolean) {
      await prepareSnapshot.call(this, isRetry);
      await room;
    });
    (checks.mock.calls[0]!.this as SnapshotManager).takeAnother();
    await world.until(() => log.snapshot?.index === index, 'the snapshot', 1000);
    assert.ok(log.lastIndex > index);
    assert.equal(log.segmentEndOf(index), index);
  });
});

test('no member blocks its thread to measure a disk with plenty of space', t => {
  const world = new FillingWorld({ seed: 1, size: 3 });
  return world.runOn(4096 * MIB, async () => {
    const spies = world.members.map(({ replica }) => t.mock.method(replica!.engine.pool, 'freeDiskBytes'));
    await world.load(2 * MIB);
    for (const { mock } of spies) assert.equal(mock.callCount(), 0);
  });
});

test("a client's error names the disks if the reserve is gone too", () => {
  const world = new FillingWorld({ seed: 1, size: 3 });
  return world.runOn(200 * MIB, async () => {
    // Other programs take all space that the nodes free.
    for (const { host } of world.members) host.files.disk.capacity = 0;
    await assert.rejects(world.insert(400_000));
    await world.sleep(RESUME_MS);
    await assert.rejects(new LeaderFinder(world.clientHost, world.addresses, 1000).connect(), {
      code: 'NO_LEADER',
      message: /n1.example:9001 reports no leader and a full disk/,
      hint: /free some disk space/,
    });
    for (const { host } of world.members) host.files.heal();
    await world.writes(RESUME_MS);
    await world.verify();
  });
});
