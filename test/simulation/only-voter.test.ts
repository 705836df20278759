/**
 * The only voter hands its vote to a standby when it stops gracefully, in simulated time. The tests kill or stop either
 * node at each step of the handover, and start old copies of the voter's directory.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../src/client/index.ts';
import { ClusterWorld, type ClusterWorldOptions, type Member } from './cluster-world.ts';
import { recover } from './recover.ts';

/** Less than any timeout of a handover. */
const PROMPT_STOP_MS = 500;
/** The limit of the handover, and the time to close the node. */
const MAX_STOP_MS = 2500;
/** These delays after the start of a stop reach each step of the handover, and its end. */
const STEPS_MS = Array.from({ length: 20 }, (_, ms) => ms);
const UNCONFIRMED = 'the standby has not confirmed that it has taken over the vote';

interface Pair {
  readonly world: ClusterWorld;
  readonly voter: Member;
  readonly standby: Member;
  /** Its table `t` has one row. */
  readonly db: Client;
}

async function simulate(options: Partial<ClusterWorldOptions>, scenario: (pair: Pair) => Promise<void>): Promise<void> {
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes: 2, roles: {}, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 },
      ...{ hasDefaultTimes: true, fileLatencyMs: () => 2, latencyMs: () => 0.5, ...options },
    },
    process.env['TRACE'] === undefined ? () => {} : line => console.log(world.scheduler.nowMs.toFixed(1), line),
  );
  async function live(): Promise<void> {
    await world.found();
    const [voter, standby] = world.members as [Member, Member];
    if (standby.node!.role === 'voter') await world.cluster.assign(standby.id, 'standby');
    while (standby.node!.role !== 'standby') await world.sleep(100);
    const settings = { servers: world.addresses, database: 'x.db', acquireTimeoutMs: 20_000 };
    await using db = await Client.connect(settings, world.clientHost);
    await db.exec('CREATE TABLE t (x); INSERT INTO t VALUES (1)');
    await world.sleep(1000);
    await scenario({ world, voter, standby, db });
  }
  await world.scheduler.run(Promise.race([world.answered(live(), 'the scenario', 120_000), world.violation]));
}

/** Stops a member gracefully, and returns how long that took. */
async function stop({ scheduler }: ClusterWorld, member: Member): Promise<number> {
  const startMs = scheduler.nowMs;
  await member.close();
  return scheduler.nowMs - startMs;
}

const rowCountOf = async (db: Client): Promise<number> => (await db.query('SELECT * FROM t')).length;

/** Checks that both nodes agree on one voter, and that no write is missing. */
async function assertRecovers({ world, db }: Pair, rows: number, when: string): Promise<void> {
  assert.equal(await rowCountOf(db), rows, when);
  await db.exec('INSERT INTO t VALUES (0)');
  await world.sleep(1000);
  assert.deepEqual(world.members.map(({ node }) => node!.role).toSorted(), ['standby', 'voter'], when);
  assert.equal(world.members.filter(({ node }) => node!.isLeader).length, 1, when);
}

for (const leases of [false, true]) {
  test(`two nodes restart in turn under load without a failed or slow write${leases ? ', with leases' : ''}`, () =>
    simulate({ leases }, async pair => {
      const { world, voter, standby, db } = pair;
      let [rows, longestMs, isDone] = [1, 0, false];
      const write = async (): Promise<void> => {
        for (; !isDone; rows++) {
          const startMs = world.scheduler.nowMs;
          await db.exec('INSERT INTO t VALUES (2)');
          longestMs = Math.max(longestMs, world.scheduler.nowMs - startMs);
          await world.sleep(20);
        }
      };
      const restart = async (): Promise<void> => {
        for (const member of [voter, standby, voter]) {
          assert.equal(member.node!.role, 'voter');
          assert.ok((await stop(world, member)) < PROMPT_STOP_MS);
          await world.sleep(1000);
          await member.start();
          await world.sleep(1500);
        }
        isDone = true;
      };
      await Promise.all([write(), write(), restart()]);
      assert.ok(longestMs < PROMPT_STOP_MS, `a write took ${longestMs} ms`);
      await assertRecovers(pair, rows, 'after the restarts');
    }));
}

test('the voter hands over to a standby that has only just restarted', async () => {
  for (const downMs of [0, 300, 1100, 4000, 4100, 30_000]) {
    await simulate({}, async ({ world, voter, standby, db }) => {
      await standby.close();
      await db.exec('INSERT INTO t VALUES (2)');
      await world.sleep(downMs);
      await standby.start();
      assert.ok((await stop(world, voter)) < MAX_STOP_MS);
      assert.equal(standby.node!.isLeader, true, `after ${downMs} ms of downtime`);
      assert.equal(await rowCountOf(db), 2);
    });
  }
});

test('a standby that is down does not delay the stop', () =>
  simulate({}, async ({ world, voter, standby }) => {
    await standby.close();
    await world.sleep(2000);
    assert.ok((await stop(world, voter)) < PROMPT_STOP_MS);
  }));

test('a power cut on the voter at any step of the handover leaves one cluster, also if the nodes cannot reach each other', async () => {
  const leaders = new Set<string>();
  for (const delayMs of STEPS_MS) {
    await simulate({}, async pair => {
      const { world, voter, standby, db } = pair;
      // A slow disk would let the standby store the change first, if it got it too early.
      voter.host.files.delay({ kinds: ['write'], ms: 5 });
      voter.node!.close().catch(() => {});
      await world.sleep(delayMs);
      voter.end('crash');
      world.network.partition([voter.machine], [standby.machine]);
      await voter.start();
      await world.sleep(8000);
      const leading = world.members.filter(({ node }) => node!.isLeader).map(({ machine }) => machine);
      assert.ok(leading.length <= 1, `two leaders after a power cut at ${delayMs} ms`);
      leaders.add(leading[0] ?? 'none');
      if (leading.length === 1) {
        // The read replaces a connection that the power cut has broken.
        assert.equal(await rowCountOf(db), 1);
        await db.exec('INSERT INTO t VALUES (2)');
      }
      world.network.heal();
      await world.sleep(8000);
      await assertRecovers(pair, 1 + leading.length, `after a power cut at ${delayMs} ms`);
    });
  }
  assert.deepEqual([...leaders], ['n1', 'none', 'n2'], 'the power cuts came before, during and after the handover');
});

test('the stop is bounded and the cluster recovers if the standby is killed at any step of the handover', async () => {
  let unconfirmed = 0;
  for (const delayMs of STEPS_MS.slice(0, 12)) {
    await simulate({}, async pair => {
      const { world, voter, standby } = pair;
      world.onLog = (_name, _fields, message) => void (unconfirmed += Number(message === UNCONFIRMED));
      const [stopMs] = await Promise.all([stop(world, voter), world.sleep(delayMs).then(() => standby.end('crash'))]);
      assert.ok(stopMs < MAX_STOP_MS, `the stop took ${stopMs} ms, with a kill at ${delayMs} ms`);
      await Promise.all([voter.start(), standby.start()]);
      await assertRecovers(pair, 1, `after a kill at ${delayMs} ms`);
    });
  }
  assert.ok(unconfirmed > 0, 'a kill has interrupted the handover');
});

test('both nodes stop at about the same time, and recover after a restart', async () => {
  for (const gapMs of [-2, 0, 2, 4, 6, 8, 10, 14, 30]) {
    await simulate({}, async pair => {
      const { world, voter, standby } = pair;
      const stopsMs = await Promise.all([
        world.sleep(2).then(() => stop(world, voter)),
        world.sleep(2 + gapMs).then(() => stop(world, standby)),
      ]);
      assert.ok(Math.max(...stopsMs) < MAX_STOP_MS, `the stops took ${stopsMs.join()} ms, with a gap of ${gapMs} ms`);
      await Promise.all([voter.start(), standby.start()]);
      await assertRecovers(pair, 1, `with a gap of ${gapMs} ms`);
    });
  }
});

for (const code of ['ENOSPC', 'EIO'] as const) {
  test(`the cluster recovers if the voter's write of the change fails with ${code}`, () =>
    simulate({}, async pair => {
      const { world, voter } = pair;
      voter.hasFaults = true;
      voter.host.files.inject({ code, at: 1, kinds: ['write', 'sync'], file: /open-/ });
      assert.ok((await stop(world, voter)) < MAX_STOP_MS);
      await world.sleep(8000);
      assert.equal(world.leader(), undefined, 'the standby has not received the change');
      await voter.start();
      await assertRecovers(pair, 1, 'after the restart');
    }));
}

const OBSTACLES: Record<string, (pair: Pair) => Promise<unknown>> = {
  'is silent': async ({ world, voter, standby }) => world.network.partition([voter.machine], [standby.machine]),
  'is stopping': async ({ world, standby }) => void standby.close().catch((error: Error) => world.violated(error)),
  'is behind': ({ standby, db }) => {
    standby.host.files.delay({ kinds: ['write'], ms: Infinity });
    return db.exec('CREATE TABLE u (x)');
  },
};

for (const [name, arrange] of Object.entries(OBSTACLES)) {
  test(`the voter keeps its vote if the standby ${name}`, () =>
    simulate({}, async pair => {
      const { world, voter, db } = pair;
      await arrange(pair);
      assert.ok((await stop(world, voter)) < MAX_STOP_MS);
      await voter.start();
      assert.equal(voter.node!.isLeader, true);
      assert.equal(await rowCountOf(db), 1);
    }));
}

test('the voter keeps its vote if roles are managed manually', () =>
  simulate({ roles: undefined }, async ({ voter }) => {
    await voter.close();
    await voter.start();
    assert.equal(voter.node!.isLeader, true);
  }));

const OLD_COPY = { code: 'CONFIGURATION', message: /is an old copy.*: its log ends at entry \d+, but n2.example:9001/ };

test('an old copy of a former only voter does not start, and the node rejoins with an empty directory', () =>
  simulate({}, async pair => {
    const { world, voter, db } = pair;
    const restore = voter.backUp();
    await voter.close();
    await db.exec('INSERT INTO t VALUES (2)');
    restore();
    await assert.rejects(voter.start(), OLD_COPY);
    voter.wipe(2);
    await voter.start();
    await world.sleep(30_000);
    await assertRecovers(pair, 2, 'after the replacement');
  }));

test('an old copy of the only voter does not start while its standby has later commits, nor after that one has stopped', () =>
  simulate({}, async ({ world, voter, standby, db }) => {
    const restore = voter.backUp();
    await db.exec('INSERT INTO t VALUES (2)');
    await world.sleep(1000);
    restore();
    await assert.rejects(voter.start(), OLD_COPY);
    await standby.close();
    await assert.rejects(voter.start(), /is an old copy.*an earlier start found/);
  }));

test('a standby does not mix its log with that of an old copy that has started during a partition', async () => {
  const simulation = simulate({}, async ({ world, voter, standby, db }) => {
    const restore = voter.backUp();
    await db.exec('INSERT INTO t VALUES (2)');
    await world.sleep(1000);
    restore();
    world.network.partition([voter.machine], [standby.machine]);
    await voter.start();
    assert.equal(await rowCountOf(db), 1);
    await db.exec('INSERT INTO t VALUES (3)');
    world.network.heal();
    await world.sleep(10_000);
  });
  // The simulation ends at the standby's warning, which no other scenario may cause.
  await assert.rejects(simulation, /n2: a peer broke the protocol: .*differs from the committed entry.*older copy/);
});

test('an old copy of the only voter does not start while its restarted standby has entries of a later term', () =>
  simulate({}, async ({ world, voter, standby, db }) => {
    const restore = voter.backUp();
    voter.end('kill');
    await voter.start();
    assert.equal(await rowCountOf(db), 1);
    await db.exec('INSERT INTO t VALUES (2)');
    await world.sleep(5000);
    restore();
    standby.end('crash');
    await standby.start();
    await assert.rejects(
      voter.start(),
      /is an old copy.*: its term is 1, but n2.example:9001 has an entry of term \d+/,
    );
  }));

test('an old copy of the only voter does not start if its standby begins to listen within a second', async () => {
  for (const delayMs of [0, 300, 700]) {
    await simulate({}, async ({ world, voter, standby, db }) => {
      const restore = voter.backUp();
      voter.end('kill');
      await voter.start();
      assert.equal(await rowCountOf(db), 1);
      await db.exec('INSERT INTO t VALUES (2)');
      await world.sleep(5000);
      restore();
      standby.end('crash');
      await Promise.all([
        assert.rejects(voter.start(), /is an old copy.*has an entry of term/, `with a delay of ${delayMs} ms`),
        world.sleep(delayMs).then(() => standby.start()),
      ]);
    });
  }
});

test('after a power cut, the only voter waits at most a second for its standby', async () => {
  let undelayedMs: number | undefined;
  for (const delayMs of [0, 300, 950, 5000]) {
    await simulate({}, async pair => {
      const { world, voter, standby } = pair;
      for (const member of [voter, standby]) member.end('crash');
      const startMs = world.scheduler.nowMs;
      const [waitedMs] = await Promise.all([
        voter.start().then(() => world.scheduler.nowMs - startMs),
        world.sleep(delayMs).then(() => standby.start()),
      ]);
      const extraMs = waitedMs - (undelayedMs ??= waitedMs);
      assert.ok(extraMs < Math.min(delayMs + 100, 1000), `a delay of ${delayMs} ms added ${extraMs} ms to the start`);
      await assertRecovers(pair, 1, `with a delay of ${delayMs} ms`);
      assert.deepEqual((await voter.node!.status()).warnings, []);
    });
  }
});

test('a restarted standby warns when it removes entries that the only voter has not stored', () =>
  simulate({}, async pair => {
    const { world, voter, standby, db } = pair;
    const messages: string[] = [];
    world.onLog = (name, _fields, message) => void messages.push(`${name}: ${message}`);
    // A power cut during the voter's write leaves the same directories, so the voter must start.
    const restore = voter.backUp();
    await db.exec('INSERT INTO t VALUES (2)');
    await world.sleep(1000);
    restore();
    standby.end('crash');
    await standby.start();
    await voter.start();
    await assertRecovers(pair, 1, 'after the power cut');
    assert.ok(messages.includes('n2: entries that the only voter does not have are removed'));
    const { isHealthy, findings } = await voter.node!.status();
    const removals = findings.filter(({ kind }) => kind === 'entries-removed');
    assert.deepEqual(
      [isHealthy, removals.map(({ severity, address }) => [severity, address])],
      [true, [['warning', standby.address]]],
    );
  }));

test('an only voter that a recovery has excluded does not start, until its own directory is recovered', () =>
  simulate({}, async ({ voter, standby }) => {
    for (const member of [voter, standby]) member.end('kill');
    await recover(standby);
    await standby.start();
    await assert.rejects(voter.start(), /this node is excluded/);
    await standby.close();
    await assert.rejects(voter.start(), /this node is excluded/);
    await recover(voter, { isCopy: true });
    await voter.start();
    assert.equal(voter.node!.isLeader, true);
  }));

test('a recovered node starts although the voter that it has excluded runs in a later term', () =>
  simulate({}, async ({ voter, standby }) => {
    for (const member of [voter, standby]) member.end('kill');
    await voter.start();
    await recover(standby);
    await standby.start();
    assert.equal(standby.node!.isLeader, true);
  }));
