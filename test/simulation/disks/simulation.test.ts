/** A few runs of the full-disk simulation, and cases that it rarely reaches. `npm run sim -- --kind disks` runs more. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../../src/base/host/index.ts';
import { MIB } from '../../../src/base/lib/bytes.ts';
import { PAGE_SIZE } from '../../../src/core/pages/index.ts';
import { fullTest, repetitions } from '../../support/gate.ts';
import { seeds } from '../../support/seeds.ts';
import { RESUME_MS } from '../liveness/world.ts';
import type { Machine } from '../witness/world.ts';
import { simulateDisks } from './simulation.ts';
import { DiskWorld, FORK, keepingCapacity, ROWS_PER_MIB } from './world.ts';

test('SQL never costs the cluster its leader, and the runbook restores writes', async () => {
  for (const seed of seeds(repetitions(12, { gate: 2 }))) {
    const { failure } = await simulateDisks({ seed });
    assert.equal(failure, undefined, `npm run sim -- --kind disks --seed ${seed}: ${failure?.stack}`);
  }
});

for (const [diskMib, isFlushed] of [
  [60, false],
  [4000, true],
] as const) {
  test(`on a disk of ${diskMib} MiB, ${isFlushed ? 'a' : 'no'} flush starts beside a running snapshot`, () => {
    const world = new DiskWorld({ seed: 1, size: 1, engine: { flushBytes: 4 * MIB } });
    return world.runOn([diskMib], async () => {
      const { host, replica } = world.leader!;
      const insert = async (mib: number): Promise<void> => {
        for (let done = 0; done < mib; done++) await world.require('INSERT', () => world.insert(ROWS_PER_MIB));
        await world.sleep(2000);
      };
      host.files.delay({ kinds: ['create'], file: /snapshot-/, ms: 20_000 });
      await insert(13);
      const { slots } = replica!.log.pages!.file;
      const slotsBefore = slots.count;
      assert.ok(slotsBefore * PAGE_SIZE > 11 * MIB, 'a snapshot has flushed its pages');
      await insert(8);
      assert.equal(replica!.log.snapshot, undefined, 'the snapshot is still running');
      assert.equal(slots.count > slotsBefore, isFlushed);
    });
  });
}

for (const hasArchive of [false, true]) {
  test(`deletes wait briefly for a voter whose snapshots are late, ${hasArchive ? 'with' : 'without'} an archive`, () => {
    const world = new DiskWorld({ seed: 1, size: 3, hasArchive });
    return world.runOn([32, 32, 32], async () => {
      await world.fillUp();
      world.othersThan(world.leader!)[0]!.host.files.delay({ kinds: ['create'], file: /snapshot-/, ms: 1000 });
      for (let first = 1; first <= world.lastId; first += ROWS_PER_MIB / 2) {
        await world.require('DELETE', () => world.delete({ first, last: first + ROWS_PER_MIB / 2 }, 2), 8000);
      }
      assert.equal((await world.findLagging(5000)).length, 0, world.usage);
    });
  });
}

test('a flush that would need the reserve leaves its pages to the snapshot', t => {
  const world = new DiskWorld({ seed: 1, size: 1, engine: { flushBytes: 4 * MIB } });
  return world.runOn([60], async () => {
    const leader = world.leader!;
    const failures: string[] = [];
    world.onLog = (_name, _fields, message) => void (message.includes('page file failed') && failures.push(message));
    await world.require('INSERT', () => world.insert(6 * ROWS_PER_MIB));
    await world.sleep(2000);
    // The flusher starts at 5 MiB of changed pages, which the DELETE exceeds.
    await world.require('UPDATE', () => world.update({ first: 1, last: 4.5 * ROWS_PER_MIB }));
    leaveFree(leader, 5.25);
    // The next periodic measurement starts the snapshot, so make it late.
    const { files } = leader.host;
    const freeBytes = files.freeBytes.bind(files);
    t.mock.method(files, 'freeBytes', () => sleep(leader.host.clock, 2000).then(freeBytes));
    assert.equal(await world.delete({ first: 5 * ROWS_PER_MIB, last: 5.75 * ROWS_PER_MIB }, 2), true);
    await world.until(() => leader.replica!.log.snapshot !== undefined, 'a snapshot', 5000);
    assert.deepEqual(failures, []);
    await world.checkRows();
  });
});

test('updates during a slow flush leave room for a snapshot', () => {
  const world = new DiskWorld({ seed: 1, size: 1, engine: { flushBytes: 12 * MIB } });
  return world.runOn([300], async () => {
    const leader = world.leader!;
    const insertMib = (): Promise<void> => world.require('INSERT', () => world.insert(ROWS_PER_MIB));
    for (let mib = 0; mib < 14; mib++) await insertMib();
    leader.host.files.delay({ kinds: ['sync'], file: /pages/, ms: 1000 });
    for (let mib = 0; mib < 2; mib++) await insertMib();
    leaveFree(leader, 19);
    await world.sleep(600);
    assert.equal(leader.replica!.engine.flusher.isFlushingAll, true);
    for (let first = 1; first <= world.lastId; first += ROWS_PER_MIB) {
      if (!(await world.update({ first, last: first + ROWS_PER_MIB - 1 }))) break;
    }
    for (let first = 1; first <= world.lastId; first += ROWS_PER_MIB / 2) {
      await world.require('DELETE', () => world.delete({ first, last: first + ROWS_PER_MIB / 2 }, 2));
    }
    await world.checkRows();
  });
});

test('deletes succeed in a pair after growth has left one voter without room for a snapshot', () => {
  const world = new DiskWorld({ seed: 1, size: 2 });
  return world.runOn([34, 46], async () => {
    world.members[0]!.host.files.delay({ kinds: ['create'], file: /snapshot-/, ms: 1500 });
    await world.fillUp();
    for (let first = 1; first <= world.lastId; first += ROWS_PER_MIB / 2) {
      await world.require('DELETE', () => world.delete({ first, last: first + ROWS_PER_MIB / 2 }, 2));
    }
    await world.checkRows();
  });
});

test('deletes restore writes in a pair after other programs have filled one disk and nearly filled the other', () => {
  const world = new DiskWorld({ seed: 1, size: 2, engine: { flushBytes: 4 * MIB } });
  return world.runOn([70, 70], async () => {
    const leader = world.leader!;
    const peerDisk = world.othersThan(leader)[0]!.host.files.disk;
    for (let mib = 0; mib < 12; mib++) await world.require('INSERT', () => world.insert(ROWS_PER_MIB));
    for (let mib = 0; mib < 3; mib++) {
      await world.require('UPDATE', () => world.update({ first: mib * ROWS_PER_MIB, last: (mib + 1) * ROWS_PER_MIB }));
    }
    // The peer makes room, which is taken too.
    for (let round = 0; round < 4; round++) {
      await world.sleep(15_000);
      peerDisk.capacity = peerDisk.usedBytes;
    }
    // Without a compaction, the log and the free slots take over 4 MiB of this.
    leader.host.files.disk.capacity = leader.replica!.engine.databaseBytes + 20.6 * MIB;
    await world.sleep(30_000);
    assert.equal(await world.insert(ROWS_PER_MIB), false);
    for (let first = 1; first <= world.lastId / 2; first += ROWS_PER_MIB / 4) {
      await world.require('DELETE', () => world.delete({ first, last: first + ROWS_PER_MIB / 4 }, 1));
    }
    for (let step = 0; step < 16; step++) await world.require('INSERT', () => world.insert(ROWS_PER_MIB / 4));
    await world.checkRows();
  });
});

test('followers with more than 1 GiB limit the size of a transaction', () => {
  const world = new DiskWorld({ seed: 1, size: 3 });
  return world.runOn([1060, 1060, 1060], async () => {
    const { host, replica } = world.leader!;
    host.files.disk.capacity = 4000 * MIB;
    const rejection = (mib: number): string | undefined =>
      replica!.spaceRejection({ pages: (mib * MIB) / PAGE_SIZE, unspilledPages: 0, grows: true, mayUseReserve: false });
    assert.match(rejection(600)!, /no space for this write on n\d.example:9001, n\d.example:9001\./);
    assert.equal(rejection(500), undefined);
  });
});

fullTest('a transaction of 600 MiB is rejected while the followers have 1,060 MiB', () => {
  const world = new DiskWorld({ seed: 1, size: 3 });
  return world.runOn([1060, 1060, 1060], async () => {
    world.leader!.host.files.disk.capacity = 4000 * MIB;
    assert.equal(await world.insert(600 * ROWS_PER_MIB), false);
    assert.equal(await world.insert(1), true);
    await world.checkRows();
  });
});

test('a statement does not spill to a nearly full disk', () => {
  const world = new DiskWorld({ seed: 1, size: 1, engine: { spillBytes: 4 * MIB } });
  return world.runOn([24], async () => {
    const { slots } = world.leader!.replica!.log.pages!.file;
    assert.equal(await world.insert(30 * ROWS_PER_MIB), false);
    assert.equal(slots.count, 1);
    assert.equal(await world.insert(6 * ROWS_PER_MIB), true);
  });
});

test('status advises replacing the member with the smallest disk, but only beside an up-to-date majority', () => {
  const world = new DiskWorld({ seed: 1, size: 3 });
  return world.runOn([90, 90, 24], async () => {
    const smallest = world.members[2]!;
    const findAdvice = async () =>
      (await world.leader!.node!.status()).findings.filter(({ kind }) => kind === 'member-out-of-space');
    for (let mib = 0; mib < 30; mib++) await world.require('INSERT', () => world.insert(ROWS_PER_MIB));
    await world.findLagging(30_000);
    const [advice, ...others] = await findAdvice();
    assert.deepEqual([advice?.address, others], [smallest.address, []]);
    assert.match(advice!.message, /replace the member .* empty directory of a larger disk/);
    const follower = world.othersThan(world.leader!)[0]!;
    keepingCapacity(follower, () => follower.end('kill'));
    assert.deepEqual(await findAdvice(), []);
  });
});

test('a member gets its snapshot soon after its disk is enlarged', () => {
  const world = new DiskWorld({ seed: 1, size: 3 });
  return world.runOn([50, 50, 20], async () => {
    await world.fillUp();
    assert.equal((await world.findLagging(150_000)).length, 1);
    leaveFree(world.members[2]!, 60);
    assert.equal((await world.findLagging(10_000)).length, 0);
  });
});

test('every member recovers after deletes of shared rows have spent the reserve', () => {
  const world = new DiskWorld({ seed: 1, size: 3, engine: { flushBytes: 4 * MIB } });
  return world.runOn([44, 44, 44], async () => {
    for (let mib = 0; mib < 24; mib++) await world.require('INSERT', () => world.insert(ROWS_PER_MIB));
    await world.require('a fork', () => world.fork());
    const failures: string[] = [];
    world.onLog = (name, _fields, message) => void (message.includes('could not be written') && failures.push(name));
    let first = 1;
    for (const rows of [ROWS_PER_MIB, 16]) {
      while (await world.retry(() => world.delete({ first, last: first + rows }, 2), 2000)) {
        first += rows;
        assert.ok(first < world.lastId, 'the disks fill up');
      }
    }
    await world.deleteDatabase(FORK);
    await world.require('INSERT', () => world.insert(ROWS_PER_MIB));
    assert.deepEqual([failures, (await world.findLagging(5000)).length], [[], 0], world.usage);
  });
});

function leaveFree({ host: { files } }: Machine, mib: number): void {
  files.disk.capacity = files.disk.usedBytes + mib * MIB;
}

test('a leader that needs a full voter hands over to one that reaches the others', () => {
  const world = new DiskWorld({ seed: 1, size: 5 });
  return world.runOn([200, 200, 200, 200, 200], async () => {
    const leader = world.leader!;
    const [full, , ...hidden] = world.othersThan(leader);
    leaveFree(full!, 0);
    for (const { name } of hidden) world.network.block(leader.name, name);
    await world.sleep(4000);
    await world.require('INSERT', () => world.insert(ROWS_PER_MIB), RESUME_MS);
    assert.notEqual(world.leader?.name, leader.name);
  });
});

test('an exhausted leader hands over to a voter that is only full', () => {
  const world = new DiskWorld({ seed: 1, size: 3 });
  return world.runOn([200, 200, 200], async () => {
    const leader = world.leader!;
    for (const follower of world.othersThan(leader)) leaveFree(follower, 9);
    await world.sleep(11_000);
    leaveFree(leader, 0);
    await world.require('INSERT', () => world.insert(2 * ROWS_PER_MIB), RESUME_MS);
    assert.notEqual(world.leader?.name, leader.name);
  });
});

test('the log gets back the space that pinned pages have taken', () => {
  const world = new DiskWorld({ seed: 1, size: 1 });
  return world.runOn([32], async () => {
    await world.fillUp();
    leaveFree(world.leader!, 4);
    // This is how the upload of a base snapshot pins pages.
    const stream = await world.leader!.replica!.log.openSnapshot();
    const update = (first: number): Promise<boolean> => world.update({ first, last: first + ROWS_PER_MIB / 2 });
    let first = 1;
    while (await world.retry(() => update(first), 2000)) first += ROWS_PER_MIB / 2;
    await stream.close();
    await world.require('UPDATE', () => world.update({ first: 1, last: 1.25 * ROWS_PER_MIB }));
  });
});
