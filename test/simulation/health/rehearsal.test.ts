/** What the rehearsals report, how soon, and what they cost. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { writeAndClose } from '../../../src/base/host/index.ts';
import { encodeUtf8 } from '../../../src/base/lib/bytes.ts';
import { resolvePath } from '../../../src/base/simulation/disk.ts';
import { randomStreamFor } from '../../../src/base/simulation/index.ts';
import { runningNodeOf } from '../../../src/node/node.ts';
import { DIRECTORY } from '../node-world.ts';
import { World } from '../world.ts';
import { ARCHIVE_NOTICE_MS, ARCHIVE_WRITE_NOTICE_MS, LINK_NOTICE_MS, START_NOTICE_MS } from './accidents.ts';
import { Site, Store, TABLE, type Machine } from './site.ts';

class RehearsalWorld extends World {
  readonly store = new Store(randomStreamFor(1, 'objects'));
  readonly site = new Site(this, {
    name: 'production',
    seed: 1,
    nodes: 3,
    store: this.store,
    secret: undefined,
    settings: { latencyMs: 400, archive: { to: 'archive' } },
  });

  override connect(): never {
    throw new Error('this simulation uses the real client');
  }

  /** Waits until `status` has exactly the findings of these kinds. */
  async expectKinds(expected: readonly string[], withinMs: number): Promise<void> {
    const endMs = this.scheduler.nowMs + withinMs;
    for (;;) {
      const { findings } = await this.site.status();
      if (findings.map(({ kind }) => kind).join() === expected.join()) return;
      assert.ok(this.scheduler.nowMs < endMs, `expected [${expected.join()}], found ${JSON.stringify(findings)}`);
      await this.sleep(1000);
    }
  }
}

function scenario(
  name: string,
  run: (world: RehearsalWorld, follower: Machine, other: Machine) => Promise<void>,
): void {
  test(name, async () => {
    const world = new RehearsalWorld(1, () => {});
    const { site } = world;
    const main = async (): Promise<void> => {
      await site.bootstrap();
      await site.withClient(db => db.exec(TABLE), 60_000);
      await world.expectKinds([], 60_000);
      const [follower, other] = site.machines.filter(({ node }) => !node!.isLeader);
      await run(world, follower!, other!);
      site.destroy();
    };
    await world.scheduler.run(main(), Infinity);
  });
}

scenario('an unreadable data file blocks a restart until it is repaired', async (world, { host }) => {
  host.files.disk.deniedPaths = [resolvePath(`${DIRECTORY}/metadata1`)];
  await world.expectKinds(['cannot-start'], START_NOTICE_MS);
  assert.match((await world.site.status()).restartBlockers.join(), /metadata1/);
  host.files.disk.deniedPaths = [];
  await world.expectKinds([], 2000);
});

scenario('a stray file that a start rejects is reported', async (world, { host: { files } }) => {
  for (const name of ['info.yaml', 'dqlite-node-unfinished']) {
    const path = files.join(DIRECTORY, name);
    await writeAndClose(await files.open(path, { mode: 'create' }), encodeUtf8('Address: other:1\n'));
    await world.expectKinds(['cannot-start'], START_NOTICE_MS);
    await files.remove(path);
    await world.expectKinds([], 2000);
  }
});

scenario('followers that cannot reach each other are reported', async (world, follower, other) => {
  world.site.network.block(follower.name, other.name);
  await world.expectKinds(['voter-unreachable', 'voter-unreachable'], LINK_NOTICE_MS);
  world.site.network.heal();
  await world.expectKinds([], 8000);
});

scenario('a voter that is down or has just returned is not reported as unreachable', async (world, follower) => {
  follower.kill();
  await world.sleep(LINK_NOTICE_MS);
  await world.expectKinds(['member-down'], 0);
  await follower.start();
  for (let poll = 0; poll < 40; poll++) {
    assert.ok((await world.site.status()).findings.every(({ kind }) => kind !== 'voter-unreachable'));
    await world.sleep(200);
  }
});

scenario('a follower that may not write the archive is reported', async (world, follower) => {
  world.store.readOnlyFor = [follower];
  await world.expectKinds(['archive-unusable'], ARCHIVE_NOTICE_MS);
  world.store.readOnlyFor = [];
  await world.expectKinds([], 62_000);
});

scenario("a follower's lower limit is a warning, and a problem once the data exceeds it", async (world, follower) => {
  follower.flags = { engine: { maxDatabaseBytes: 100_000 } };
  await follower.stop();
  await follower.start();
  await world.expectKinds(['limit-lower'], 20_000);
  await world.site.withClient(db => db.exec('INSERT INTO t VALUES (1, zeroblob(200000))'), 60_000);
  await world.expectKinds(['limit-exceeded', 'limit-lower'], 2000);
});

scenario('a task that hangs is reported, and is not started again meanwhile', async (world, { node }) => {
  let attempts = 0;
  runningNodeOf(node!).repeat({ kind: 'example', severity: 'problem', failure: 'it fails' }, async () => {
    if (++attempts === 1) await world.sleep(40_000);
  });
  await world.expectKinds(['example'], 21_000);
  await world.expectKinds([], 31_000);
  assert.equal(attempts, 1);
});

scenario('rehearsals add no log entry, and each follower uploads once an hour', async (world, follower) => {
  const { lastIndex } = follower.node!.metrics();
  const requests: string[] = [];
  world.store.onServed = ({ kind, names }) => void (names[0]?.endsWith('/probe') && requests.push(kind));
  await world.sleep(100 * 60_000);
  assert.equal(requests.filter(kind => kind === 'write').length, 4);
  assert.ok(requests.length <= 200, `${requests.length} requests`);
  assert.equal(follower.node!.metrics().lastIndex, lastIndex);
  await world.expectKinds([], 0);
});

scenario('a permission that is lost just after an upload is reported within an hour', async (world, follower) => {
  await world.sleep(ARCHIVE_NOTICE_MS);
  world.store.readOnlyFor = [follower];
  await world.sleep(ARCHIVE_WRITE_NOTICE_MS - ARCHIVE_NOTICE_MS / 3);
  await world.expectKinds(['archive-unusable'], 0);
  world.store.readOnlyFor = [];
  await world.expectKinds([], 62_000);
});

scenario('an unreachable archive is reported between uploads', async (world, { address }) => {
  await world.sleep(ARCHIVE_NOTICE_MS);
  world.store.denied = ['list', 'read', 'write', 'remove'];
  await world.sleep(ARCHIVE_NOTICE_MS);
  const { findings } = await world.site.status();
  assert.ok(findings.some(finding => finding.kind === 'archive-unusable' && finding.address === address));
});

scenario('an idle node fires few timers, and writes one test file every 10 s', async world => {
  await world.sleep(60_000);
  const counters = world.site.machines.map(({ host: { clock, files } }) => {
    const [setTimer, perform] = [clock.setTimer.bind(clock), files.perform.bind(files)];
    const events: string[] = [];
    clock.setTimer = (delayMs, callback) =>
      setTimer(delayMs, () => {
        events.push('timer');
        callback();
      });
    files.perform = operation => {
      events.push(operation.kind);
      return perform(operation);
    };
    return (kind: RegExp): number => events.filter(event => kind.test(event)).length;
  });
  await world.sleep(320_000);
  for (const count of counters) {
    assert.ok(count(/timer/) <= 320 * 3.6, `${count(/timer/)} timers`);
    assert.ok(count(/write/) >= 30 && count(/write/) <= 32, `${count(/write/)} writes`);
    assert.equal(count(/create/), count(/write/));
    assert.equal(count(/^(?!timer|create|write|sync|close|remove)/), 0);
  }
});

for (const kind of ['create', 'write'] as const) {
  scenario(`an idle node reports in time that it cannot ${kind} files`, async (world, { host }) => {
    await world.sleep(60_000);
    host.files.inject({ code: 'EIO', kinds: [kind], at: 1, repeat: true });
    await world.expectKinds(['disk-failing'], 12_000);
    host.files.heal();
    await world.expectKinds([], 2000);
  });
}

scenario('an idle node reports in time that writes hang', async (world, { host }) => {
  await world.sleep(60_000);
  host.files.delay({ kinds: ['write'], ms: Infinity });
  // This cluster's election timeout is twice the default, which adds 4.5 s.
  await world.expectKinds(['disk-unresponsive'], 20_500);
});

for (const [state, kind] of [
  ['computing', 'thread-pool-busy'],
  ['full', 'disk-unresponsive'],
] as const) {
  scenario(`a thread pool that is ${state} is reported only as ${kind}`, async (world, { host }) => {
    const { files, threads } = host;
    const drained = world.sleep(60_000);
    const [stamps, open] = [files.stamps.bind(files), files.open.bind(files)];
    files.stamps = (...args) => drained.then(() => stamps(...args));
    files.open = (...args) => drained.then(() => open(...args));
    Object.assign(threads, { samplePool: () => state });
    await world.sleep(40_000);
    await world.expectKinds([kind], 0);
    assert.match((await world.site.status()).restartBlockers.join(), /UV_THREADPOOL_SIZE/);
    await drained;
    await world.expectKinds([], 5000);
  });
}
